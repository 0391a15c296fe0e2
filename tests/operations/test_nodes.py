"""Creating, deleting and changing znodes: results, and which error comes first."""

import attrs
import pytest

from tests.operations.server import SETTINGS
from tests.operations.shell import MachineShell, answers

# Each case is (title, script, expected reply to its last command).
CREATE = [
    ("data is kept", "create /a hello; get /a", "hello"),
    ("null data stays null", "create /a null; get /a", "null"),
    ("empty data stays empty", 'create /a ""; get /a', '""'),
    ("null data has length 0", "create /a null; stat /a data_length", "0"),
    ("create2 answers the Stat too", "create2 /a", "/a 2"),
    ("a node is created once", "create /a; create /a", "-110"),
    ("the root exists", "create /", "-110"),
    ("a path needs a slash", "create a", "-8"),
    ("a path begins with a slash", "create a/b", "-101"),
    ("the parent must exist, which comes before a bad path", "create /a//b", "-101"),
    ("a slash at the end is no name", "create /q; create /q/", "-8"),
    ("two dots are no name", "create /..", "-8"),
    ("two slashes are no path", "create //b", "-8"),
    ("a NUL is refused before the parent is sought", "create /no/\0", "-8"),
    ("a NUL is refused before the ACL is looked at", 'create /\0 x ""', "-8"),
    ("the ACL comes before the parent", 'create /no/a x ""', "-114"),
    ("an ephemeral node has no children", "create:1 /e; create /e/a", "-108"),
    ("that it exists comes before the ephemeral parent", "create:1 /e; create /e", "-110"),
    ("flag 4 in a plain create gives a plain node", "create:4 /c; wait 999999; reap", ""),
    ("createContainer takes flag 0", "container:0 /c; wait 999999; reap", "/c"),
    ("createContainer takes flag 1", "container:1 /c; wait 999999; reap", "/c"),
    ("createContainer takes flag 4", "container:4 /c; wait 999999; reap", "/c"),
    ("a container stays once its data is set", "container /c; set /c x; wait 999999; reap", ""),
    ("also after its last child", "container /c; create /c/a; set /c x; delete /c/a; reap", ""),
    ("it goes when it is emptied", 'container /c; set /c x; set /c ""; wait 999999; reap', "/c"),
    ("a container may be numbered", "container:2 /c", "/c0000000000"),
    ("a flag nobody knows is refused", "create:7 /a", "-8"),
    ("a negative flag is refused", "create:-1 /a", "-8"),
    ("a TTL flag needs a TTL", "create:5 /a", "-8"),
    ("a TTL flag needs a TTL in a container too", "container:6 /a", "-8"),
    ("createTTL needs a TTL flag", "ttl:0 /a 10", "-8"),
    ("a TTL is at most 2**40 - 1", "ttl:5 /a 1099511627775", "/a"),
    ("a longer TTL is refused", "ttl:5 /a 1099511627776", "-8"),
    ("a TTL is at least 1, whether or not there is a parent", "ttl:5 /no/a 0", "-8"),
    ("a TTL node may be numbered", "ttl:6 /t- 10", "/t-0000000000"),
    ("nodes are created below /zookeeper", "create /zookeeper/x", "/zookeeper/x"),
]

SEQUENCE = [
    ("all prefixes share one", "create /p; create:2 /p/a-; create:2 /p/b-", "/p/b-0000000001"),
    ("every create counts", "create /p; create /p/x; create:3 /p/a", "/p/a0000000001"),
    ("deletes do not count", "create:2 /a; delete /a0000000000; create:2 /a", "/a0000000001"),
    ("failed creates do not count", "create /x; create /x; create:2 /a", "/a0000000001"),
    ("numbers begin at 0, and may be the name", "create /p; create:2 /p/", "/p/0000000000"),
    ("below the root too", "create:2 /", "/0000000000"),
    ("a bad prefix is refused", "create:2 /p\x01", "-8"),
    ("dots may be numbered", "create:2 /..", "/..0000000000"),
    ("an occupied number is refused", "create /p; create /p/a0000000001; create:2 /p/a", "-110"),
]

DELETE = [
    ("a deleted node is gone", "create /a; delete /a; get /a", "-101"),
    ("a node must exist", "delete /a", "-101"),
    ("the root stays", "delete /", "-8"),
    ("/zookeeper stays", "delete /zookeeper", "-8"),
    ("/zookeeper/quota stays", "delete /zookeeper/quota", "-8"),
    ("/zookeeper/config stays", "delete /zookeeper/config", "-8"),
    ("a path needs a slash", "delete a", "-8"),
    ("a NUL is no path", "delete /a\0", "-8"),
    ("other odd paths are just missing", "delete /a/", "-101"),
    ("children keep a node", "create /a; create /a/b; delete /a", "-111"),
    ("the right version will do", "create /a; set /a y; delete /a 1", ""),
    ("any version is -1", "create /a; set /a y; delete /a -1", ""),
    ("-2 is a version like others", "create /a; delete /a -2", "-103"),
    ("the version must match, children or not", "create /a; create /a/b; delete /a 7", "-103"),
    ("an emptied parent can go", "create /a; create /a/b; delete /a/b; delete /a", ""),
    ("a name may come again", "create /a x; delete /a; create /a y; get /a", "y"),
]

SET = [
    ("data may become null", "create /a x; set /a null; get /a", "null"),
    ("a node must exist", "set /a y", "-101"),
    ("a path must be legal", "set a y", "-8"),
    ("a path must not end in a slash", "create /a; set /a/ y", "-8"),
    ("the right version will do, and rises", "create /a; set /a y 0", "1"),
    ("another will not", "create /a; set /a y 1", "-103"),
    ("-2 is a version like others", "create /a; set /a y -2", "-103"),
    ("the root takes data", "set / y; get /", "y"),
    ("/zookeeper takes data", "set /zookeeper y", "1"),
    ("/zookeeper/config is read-only", "set /zookeeper/config y", "-102"),
    ("no right comes before a version", "create /a x :1; set /a y 7", "-102"),
]

STAT = [
    ("the root is as old as time", "stat / czxid,ctime,num_children,cversion", "0 0 1 -1"),
    ("/zookeeper has two children", "stat /zookeeper num_children,cversion", "2 -2"),
    ("the configuration has no version", "stat /zookeeper/config version,aversion", "-1 -1"),
    ("a clock set back counts", "wait 9; create /a; wait -5; create /b; stat /b ctime", "4"),
]
"""Cases for the Stat. `test_model` covers how writes change it, and which znodes expire."""

test_a_script_answers = answers(*CREATE, *SEQUENCE, *DELETE, *SET, *STAT)


@pytest.mark.parametrize("script", ["ttl:6 /no/t -1", "create:5 /t", "container:6 /t"])
def test_without_the_setting_ttl_nodes_are_unimplemented(script):
    assert MachineShell(attrs.evolve(SETTINGS, ttl_nodes=False)).run(script) == "-6"
