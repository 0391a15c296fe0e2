"""Tests how the transactions in a history are grouped into the release that a revert undoes.

A *release* is one published version of a configuration. It may take several transactions.
"""

import pytest

from coord.core.state.record import OPEN_ACL, NodeKind
from coord.programs.publishing.notes import Note
from coord.programs.publishing.reverts.subtree_revert import before_last_release
from coord.server.history.changes import Action, Author, Gap, ZnodeChange, ZnodeVersion
from coord.server.history.reading import NoSuchVersion, ZnodeHistory

pytestmark = pytest.mark.short


def history(script):
    """Build a history from transactions of the form `SESSION WORD…`, separated by semicolons.

    A word such as `x` sets the znode of that name, `X` sets a large value, and `-x` deletes the
    znode. `#2` numbers the transaction as part 2 of a release, and `wait` lets a minute pass. `gap`
    in place of a transaction is a gap in the history.
    """
    events = []
    time_ms = 0
    for zxid, line in enumerate(script.split("; "), 1):
        session, *words = line.split()
        if session == "gap":
            events.append(Gap(None, time_ms, "lost", (-1, zxid)))
        for word in words:
            time_ms += 60_000 * (word == "wait")
            name = word.lstrip("-")
            data = str(zxid).encode() * (600_000 if word.isupper() else 1)
            if word[0] == "#":
                name = f"op-once-{zxid:032x}"
                data = Note(part=int(word[1:])).encoded
            old, new = (
                ZnodeVersion(each, 0, 0, 0, 0, NodeKind.PERSISTENT, OPEN_ACL)
                for each in (b"", data)
            )
            action, new = (Action.DELETED, None) if word[0] == "-" else (Action.SET, new)
            if word != "wait":
                by = Author(int(session))
                events.append(ZnodeChange(f"/a/{name}", action, time_ms, zxid, old, new, by))
    return ZnodeHistory("/a", events, None)


BURST = "; ".join(f"1 -d/{number}" for number in range(10))
STEPS = "; ".join("1" + "".join(f" -{step}/{n}" for n in range(200)) for step in "de")


@pytest.mark.parametrize(
    ("script", "zxid"),
    [
        ("1 x y; 1 z", 1),
        ("2 x; 1 x y; 1 wait z #2; 1 w #3", 1),
        ("2 x; 1 x; 3 other; 1 y #2", 1),
        ("2 x; 3 p; 1 x; 3 q #2; 1 y #2", 1),
        ("1 x; 1 X; 1 Y", 1),
        ("1 X; 1 X", 1),
        ("1 X; 2 Y", 1),
        ("1 X; 1 wait Y", 1),
        ("1 -x; 1 -y", 1),
        ("1 -x; 1 -d/e/1; 2 d/2; 1 -d/2; 1 -d/e; 1 -d", 1),
        ("1 -d/1; 1 wait -d", 1),
        (f"1 x; {BURST}", 1),
        (f"1 x; {STEPS}", 1),
        (f"gap; 1 wait -x; 1 wait x; {BURST}", 3),
    ],
)
def test_a_revert_undoes_all_transactions_of_the_last_release(script, zxid):
    assert before_last_release(history(script)) == zxid


@pytest.mark.parametrize("script", ["gap; 1 x #3", "gap; 1 x #2; 1 y #3", f"gap; {BURST}"])
def test_a_revert_fails_if_the_history_lacks_the_first_transactions_of_the_release(script):
    with pytest.raises(NoSuchVersion, match="cannot be undone whole"):
        before_last_release(history(script))
