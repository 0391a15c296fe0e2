"""How a replica survives and logs its own bugs.

`Containment` logs and swallows an exception, unless it is a storage error. `Complaints`
suppresses repeated warnings, but remembers only the newest ones.
"""

import pytest

from coord.server.driver.bug_containment import REMEMBERED_MAX, Complaints, Containment
from coord.server.storage.errors import DamagedTree


def test_only_the_newest_warnings_are_remembered():
    lines = []
    complaints = Complaints(lines.append, lambda: 0.0)
    for number in (*range(REMEMBERED_MAX + 1), REMEMBERED_MAX, 1, 0):
        complaints.say(str(number))
    assert lines[REMEMBERED_MAX + 1 :] == ["0"]


def test_an_answer_contains_a_bug_but_not_a_damaged_tree():
    lines = []
    with Containment(lines.append):
        raise KeyError("gone")
    with pytest.raises(DamagedTree), Containment(lines.append):
        raise DamagedTree("a page")
    assert ["KeyError" in line for line in lines] == [True]
