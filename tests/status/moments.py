"""A replica's status in several typical states, and parsers like those of monitoring tools."""

import re
from collections.abc import Iterator

from coord.core.replica.disk_reserve import MIB, Space
from coord.core.status.admin_pages import page
from coord.core.status.four_letter_words import answer
from coord.core.status.status import ServerFacts, Status
from tests.replica.ensemble import ServedEnsemble

TEXT_KEYS = {"version", "server_state", "peer_state"}
WARNING = 'the file\tsays "majority"\nand more: 100 % \\ <b>'


def answer_to(word: str, status: Status) -> str:
    text = answer(word, status)
    assert isinstance(text, bytes)
    return text.decode()


def moments() -> Iterator[Status]:
    """Yield a replica's status when alone, leading, following, mid-write and without a quorum."""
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
    three[leader].clients.disk_reserve.measured(Space(800 * MIB, 1 * MIB, 0, 0))
    yield Status(three[leader].replica)
    three.run(2000)
    yield Status(three[leader].replica)


def exporter(answer: str) -> dict[str, float]:
    """Parse `mntr` output as a Prometheus exporter does, where one non-number fails the scrape."""
    pairs = (re.split(r"[\t ]", line) for line in answer.splitlines())
    return {name: float(value) for name, value, *_ in pairs if name[3:] not in TEXT_KEYS}


def exported(ensemble):
    """Return the leader's `coord_majority_lag`, once from `mntr` and once from /metrics."""
    status = Status(ensemble[ensemble.leader].replica)
    told = answer("mntr", status).decode() + page("/metrics", status).body.decode()
    return tuple(map(int, re.findall(r"^(?:zk_)?coord_majority_lag\s(\d+)$", told, re.MULTILINE)))
