"""How the console finds and shows leases, which have no ephemeral znode.

A *lease* (`zk.lease`) is a lock that lasts a fixed time from each renewal.
"""

import json
from datetime import UTC, datetime

import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import SetAclRequest
from coord.core.console import search
from tests.console.queues import HEX, QueueStage
from tests.console.visitors import BOBS

TERM = f"term-{HEX}"


@pytest.fixture
def stage():
    return QueueStage()


def begin(stage, path, data=b"3\nann"):
    stage.create(path, TERM.encode())
    stage.create(f"{path}/{TERM}", data)


def paths(stage):
    return [each["path"] for each in stage.visitor.told("locks", kind="lease")["queues"]]


def test_a_lease_is_shown_with_its_holder_until_it_runs_out(stage):
    begin(stage, "/q/l")
    stage.wait(1)
    (holder,) = stage.queue()["contenders"]
    assert (holder["says"], holder["left_ms"] // 1000) == ("ann", 1)
    stage.wait(2)  # others must allow a second for the skew of clocks
    assert stage.queue()["contenders"][0]["left_ms"] == 0
    stage.wait(1)
    assert stage.visitor.told("locks")["holders"] == 0
    (former,) = stage.queue()["contenders"]
    assert (former["says"], former["holds"], former["expired"]) == ("ann", False, True)


def test_a_lease_that_begins_after_the_search_is_found_by_the_release_of_its_lock(stage):
    assert not stage.visitor.told("locks")["is_searching"]
    begin(stage, "/q/l")
    stage.leave(stage.join(parent="/q/l"))
    assert paths(stage) == ["/q/l"]


def test_a_lease_whose_beginning_was_missed_is_found_by_the_next_search(stage):
    assert paths(stage) == []
    begin(stage, "/q/l", b"100\n")
    stage.wait(60)
    assert paths(stage) == ["/q/l"]


def test_the_search_of_a_large_tree_goes_on_from_answer_to_answer(stage, monkeypatch):
    monkeypatch.setattr(search, "LOOKED_AT_MAX", 3)
    begin(stage, "/zz")
    answers = [stage.visitor.told("locks") for _ in range(4)]
    states = [(each["is_searching"], each["holders"]) for each in answers]
    assert (states[0], states[-1]) == ((True, 0), (False, 1))


def test_the_first_in_the_queue_of_a_lease_waits(stage):
    begin(stage, "/q/l")
    stage.join(parent="/q/l")
    queue = stage.queue()
    assert (queue["what"], [each["holds"] for each in queue["contenders"]]) == ("lease", [1, 0])


def test_kazoos_lease_is_shown_but_not_the_copy_that_our_client_writes_for_kazoo(stage):
    end = datetime.fromtimestamp(stage.ensemble[1].wall_ms() // 1000 + 30, UTC)
    for path, holder in (("/theirs", "host-1"), ("/ours", f"coord {HEX}")):
        data = {"version": 1, "holder": holder, "end": f"{end:%Y-%m-%dT%H:%M:%S}"}
        stage.create(f"{stage.create(path)}/lease_holder", json.dumps(data).encode())
    assert paths(stage) == ["/theirs"]
    (holder,) = stage.queue()["contenders"]
    assert (holder["says"], holder["library"], holder["token"]) == ("host-1", "kazoo", None)


@pytest.mark.parametrize("data", [b"", b"inf\n", b"nan\n", b"[]", b'{"holder": 1, "end": 2}'])
def test_other_data_under_these_names_make_no_running_lease(stage, data):
    begin(stage, "/q/l", data)
    stage.create("/q/l/lease_holder", data)
    stage.wait(1)
    assert [(each["name"], each["expired"]) for each in stage.queue()["contenders"]] == [
        (TERM, True)
    ]


def test_a_lease_below_a_protected_znode_is_neither_named_nor_counted(stage):
    begin(stage, "/q/l")
    stage.client.send(OpCode.SET_ACL, SetAclRequest("/q", BOBS, -1))
    stage.wait(1)
    assert (paths(stage), stage.visitor.told("locks")["holders"]) == ([], 0)
    stage.visitor.authorization = b"digest bob:secret"
    assert paths(stage) == ["/q/l"]
