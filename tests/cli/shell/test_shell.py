"""The shell's commands, on an ensemble in memory."""

import json
from fnmatch import fnmatchcase

import pytest

from tests.cli.shell.in_memory import outcome, shell
from tests.client.conftest import autojump_clock, fake

__all__ = ["autojump_clock", "fake", "shell"]


SESSIONS = {
    "znodes": """
create /a one | /a
create -s /a/s- x | /a/s-0000000000
create -e /a/e | /a/e
create -p /b/c/d | /b/c/d
set /a two
get /a | two
ls /a | e | s-0000000000
ls -R /b | /b | /b/c | /b/c/d
getEphemerals | /a/e
delete -v 0 /a/e
deleteall /b
deleteall -b 1 /a
ls / | zookeeper
get /a | coord: get: NoNode: /a
get "/a | coord: a quote is not closed: "/a; add the closing "
sync / | Sync is OK
""",
    "a watch writes one event, one that stays each": """
create /a one | /a
get -w /a | one
ls -w /a
get -w /c | coord: get: NoNode: -w /c
create /c | /c
stat -w /b | coord: stat: NoNode: -w /b
get -w /b | coord: get: NoNode: -w /b
set /a x | event: NodeDataChanged /a
set /a y
create /a/c | /a/c | event: NodeChildrenChanged /a
create /b | /b | event: NodeCreated /b
addWatch /a
set /a z | event: NodeDataChanged /a zxid *
set /a/c z | event: NodeDataChanged /a/c zxid *
removewatches /a
set /a q
removewatches /a | coord: removewatches: NoWatcher: /a
get -w /a | q
printwatches off | printwatches is off
set /a x
addWatch /a
addWatch -m PERSISTENT /p
removewatches -r /p | coord: removewatches: NoWatcher: -r /p
removewatches -p /p
""",
    "checks before a write": """
create --json /a {"size":1,} | coord: the data is not JSON: *
create --dry-run /a/b x | coord: create: NoNode: *
create --dry-run --json /a {"size":1} | + {"size":1}
create --json /a {"size":1} | /a
create --dry-run /a x | coord: create: NodeExists: *
set --json /a NaN | coord: the data is not JSON: *
set --dry-run /a {"size":2} | - size: 1 | + size: 2
set --dry-run --if-version 1 /a {} | coord: set: BadVersion: *
set --if-version=1 /a {} | coord: set: BadVersion: *
get /a | {"size":1}
set -b --json /a MTIz --if-version 0
set --dry-run --if-version 0 /a {} | coord: set: BadVersion: *
set /a {} --json --if-version 1
set /a -- --json
get /a | --json
create /a/b | /a/b
delete /a | coord: delete: NotEmpty: /a
""",
    "data that is no text": """
create /a | /a
set -b /a /wBoZWxsbw==
get -b /a | /wBoZWxsbw==
get -x /a | 00000000  ff 00 68 65 6c 6c 6f                             ..hello
set -b /a one! | coord: one! is not base64: *
""",
    "permissions": """
create /a x world:anyone:cdrr,digest:ann:7RJfAeI=:w,x509:CN=a,O=b:r | /a
getAcl /a | world:anyone:cdr | digest:ann:x:w | x509:CN=a,O=b:r
create /b x anyone | coord: an ACL must be written scheme:id:cdrwa,*
whoami | Auth scheme: User | ip: 127.0.0.1
""",
    "quotas are znodes as zkCli.sh writes them": """
create -p /q/a | /q/a
setquota -n 5 /q
setquota -B 100 /q
get /zookeeper/quota/q/zookeeper_limits | count=5,bytes=-1=;byteHardLimit=100;countHardLimit=-1
listquota /q | Output quota for /q count=5,bytes=-1=;* | Output stat for /q count=2,bytes=0
setquota -n 1 /q/a | coord: /q/a has a parent /q which has a quota. *`delquota /q`
create /q/a/b | /q/a/b
setquota -n 1 /q/a/b | coord: /q/a/b has a parent /q which has a quota. *`delquota /q`
delquota -n /q
listquota /q | Output quota for /q count=-1,bytes=-1=;byteHardLimit=100;countHardLimit=-1 | *
delquota /q
listquota /q | quota for /q does not exist.
setquota -n 1 /q/a/b
delquota /q/a/b
ls /zookeeper/quota
""",
    "wrong usage": """
create -p /q/a | /q/a
create -c -e /a | coord: a container cannot be *
create -c -s /a | coord: a container cannot be *
create -t 5 -e /a | coord: a TTL znode cannot be *
create -t 5 -c /a | coord: a TTL znode cannot be *
deleteall -b 0 /q | coord: -b, the number of deletes per transaction, must be at least 1, not 0
ls -w /none | coord: ls: NoNode: -w /none
stat /none | coord: stat: NoNode: /none
help frob | coord: unknown command 'frob': *
addWatch -m OTHER /q | coord: the mode -m of addWatch must be PERSISTENT or *_RECURSIVE, not 'OTHER'
printwatches maybe | coord: printwatches takes on or off, not 'maybe'
reconfig | coord: reconfig needs a change: *
reconfig -members a -file b | coord: reconfig got options that *: give only one of *
reconfig -members a -remove 1 | coord: reconfig got options that *: give only one of *
setquota /q | coord: *; write: setquota *
setquota -n 1 -b 1 /q | coord: *; write: setquota *
setquota -n 1 / | coord: / cannot have a quota: *
setquota -n 1 /zookeeper/quota | coord: /zookeeper/quota cannot have a quota: *
setquota -n 1 /none | coord: setquota: NoNode: *
listquota /none | coord: listquota: NoNode: /none
delquota /q | coord: quota for /q does not exist, so nothing was removed: *
setquota -n 1 /q/a
setquota -n 1 /q | coord: /q has a child /q/a which has a quota. *`delquota /q/a`
ls / | q | zookeeper
""",
    "a second watch adds no event, and a deletion ends each": """
create /a x | /a
ls -w /a
ls -w /a
delete /a | event: NodeDeleted /a
create /a x | /a
get -w /a | x
get -w /a | x
delete /a | event: NodeDeleted /a
version | coord CLI version: ?*
""",
    "history": """
create -s /a/ x | coord: create: NoNode: /a/; its parent /a does not exist: * create -p)
create -s /b x | /b0000000000
redo 1 | /b0000000001
redo 7 | coord: the history has no line 7: *
history | 0 - create -s /a/ x | 1 - create -s /b x | 2 - create -s /b x | 3 - redo 7 | 4 - history
""",
    "without a session": """
create -e /e | /e
create /p | /p
close
ls / | coord: ls: there is no session; open one with `connect`
connect | session 0x*
ls / | p | zookeeper
""",
}
"""Shell transcripts. A line has a command, then its output lines, all separated by ` | `.

In the output, `*` matches anything.
"""


@pytest.mark.parametrize("session", SESSIONS.values(), ids=SESSIONS)
async def test_each_scripted_session_prints_the_expected_lines(shell, capfd, session):
    for line in session.strip().splitlines():
        typed, *expected = line.split(" | ")
        found = await outcome(shell, capfd, typed)
        assert len(found) == len(expected), (typed, found)
        assert all(map(fnmatchcase, found, expected, strict=False)), (typed, found)


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("delete /a", {"deleted": "/a"}),
        ("setAcl -R /a world:anyone:r", {"paths": ["/a"]}),
        ("delquota /a", {"path": "/a"}),
    ],
)
async def test_a_silent_command_has_a_result_as_json(shell, capfd, line, shown):
    await outcome(shell, capfd, "create /a", "setquota -n 3 /a")
    shell.output.as_json = True
    assert [*map(json.loads, await outcome(shell, capfd, line))] == [shown]
