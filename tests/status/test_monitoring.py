"""What monitoring reads, in all that a replica goes through: each reader understands all of it."""

import re
import shutil
from collections.abc import Iterator

import pytest

from coord.replica.disk_reserve import MIB, Space
from coord.status.four_letter_words import answer
from coord.status.metrics import metrics
from coord.status.status import ServerFacts, Status
from tests.replica.ensemble import ServedEnsemble
from tests.support.commands import run

TEXTS = {"version", "server_state", "peer_state"}
WARNING = 'the file\tsays "majority"\nand more: 100 % \\ <b>'


def told(word: str, status: Status) -> str:
    text = answer(word, status)
    assert isinstance(text, bytes)
    return text.decode()


def moments() -> Iterator[Status]:
    """A replica's states: alone, leading, following, with writes under way, without a quorum."""
    single, three = ServedEnsemble(1), ServedEnsemble(3)
    for ensemble in (single, three):
        yield Status(ensemble[1].replica)
        ensemble.run(2000)
    yield Status(single[1].replica)
    leader = three.leader
    warned = ServerFacts(warnings=(WARNING,))
    yield from (Status(three[number].replica, warned) for number in (1, 2, 3))
    client = three.client(leader)
    client.create("/a")
    three.run(100)
    yield Status(three[leader].replica)
    three.pause(*three.followers)
    client.create("/uncommitted")
    client.sync()
    three.run(300)
    three[leader].clients.disk_reserve.looked(Space(800 * MIB, 1 * MIB, 0, 0))
    yield Status(three[leader].replica)
    three.run(2000)
    yield Status(three[leader].replica)


TELEGRAF = re.compile(r"zk_(\w+)\s+([\w.\-]+)")
"""Of its older releases, the stricter ones: one line that is different, and all is dropped."""


def telegraf(answer: str) -> dict[str, int | str]:
    """The fields as they go to the database, which refuses one that changes its type."""
    fields: dict[str, int | str] = {}
    for line in answer.splitlines():
        match = TELEGRAF.match(line)
        if match is None:
            raise ValueError(f"unexpected line in mntr response: {line!r}")
        name, value = match.groups()
        is_integer = re.fullmatch(r"-?\d+", value) and -(2**63) <= int(value) < 2**63
        fields[name] = int(value) if is_integer else value
    return fields


def exporter(answer: str) -> dict[str, float]:
    """The page that an exporter for Prometheus makes: one value that is none spoils all of it."""
    pairs = (re.split(r"[\t ]", line) for line in answer.splitlines())
    return {name: float(value) for name, value, *_ in pairs if name[3:] not in TEXTS}


def test_every_line_of_mntr_is_a_name_and_a_number_of_one_type():
    types: dict[str, type] = {}
    for status in moments():
        for name, value in telegraf(told("mntr", status)).items():
            assert type(value) is types.setdefault(name, type(value)), name
        assert exporter(told("mntr", status))["zk_znode_count"] == status.node_count
    floats = {name for name in types if name.startswith("avg_")}
    assert {name for name, kind in types.items() if kind is str} == TEXTS | floats


def test_followers_are_counted_as_long_as_they_answer():
    three = ServedEnsemble.led(3)
    leader = three.leader

    def followers() -> tuple[float, ...]:
        table = exporter(told("mntr", Status(three[leader].replica)))
        names = ("synced_followers", "learners", "coord_voters_counting", "coord_voters_configured")
        return tuple(table[f"zk_{name}"] for name in names)

    assert followers() == (2, 2, 3, 3)
    three.pause(three.followers[0])
    three.run(1200)
    assert followers() == (1, 1, 2, 3)
    three.resume()
    three.run(500)
    assert followers() == (2, 2, 3, 3)
    three.change({leader, three.followers[0]}, learners={three.followers[1]})
    table = exporter(told("mntr", Status(three[leader].replica)))
    assert table["zk_synced_non_voting_followers"] == 1


def test_syncs_that_wait_are_counted():
    waiting = [exporter(told("mntr", status))["zk_pending_syncs"] for status in moments()]
    assert waiting[-3:] == [0, 1, 1]


def test_all_that_mntr_told_in_texts_is_told_by_a_word_of_its_own():
    leading = next(status for status in moments() if status.mode == "leader")
    lines = dict(line.split("\t") for line in told("tell", leading).splitlines())
    assert lines["zk_coord_voters"] == "1 2 3"
    assert lines["zk_coord_quorums"] == "majority"
    assert lines["zk_coord_missing"] == ""
    assert lines["zk_coord_warning_1"] == 'the file says "majority" and more: 100 % \\ <b>'
    assert int(lines["zk_coord_digest"], 16) == leading.digest


def test_the_metrics_are_as_prometheus_wants_them():
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed: it comes with the package prometheus")
    for status in moments():
        page = metrics(status)
        checked = run("promtool", "check", "metrics", typed=page)
        assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", ""), page
