"""How `coord status` queries replicas, and reports failed queries.

One host name may resolve to several addresses of one replica, or to several replicas.
"""

import ssl

import pytest

from coord.base.host.dns import served_family
from coord.base.wire.address import Address
from coord.cli import connecting
from coord.cli.ensemble import status_queries
from coord.cli.ensemble.status_queries import one_per_replica
from coord.core.status.diagnosis import diagnose
from tests.status.rows import replica, report, reports

MEMBERS = {1: "zk-1:2181", 2: "zk-2:2181", 3: "zk-3:2181"}
OWNERS = {"a": 1, "b": 2, "c": 3, "also a": 1}


@pytest.mark.parametrize(
    ("answers", "shown"),
    [
        ({"a": 1, "b": 2, "c": 3}, ["a", "b", "c"]),
        ({"a": 1, "b": 0, "c": 0}, ["a", "zk-2:2181", "zk-3:2181"]),
        ({"a": 1, "nobody's": 0, "c": 3}, ["a", "c", "nobody's"]),
        ({"x": 0, "y": 0}, ["x", "y"]),
        ({"a": 1}, ["zk:2181"]),
        ({"a": 0}, ["zk:2181"]),
        ({"a": 1, "also a": 1}, ["zk:2181"]),
        ({"also a": 0, "a": 1, "its loopback": 0}, ["zk:2181"]),
    ],
)
def test_each_replica_behind_a_name_has_one_row(answers, shown):
    rows = [
        {"address": ip, **({"coord_replica": str(replica)} if replica else {"fault": "refused"})}
        for ip, replica in answers.items()
    ]
    found = one_per_replica(Address("zk", 2181), reports(rows), MEMBERS, OWNERS)
    assert [row.address for row in found] == shown


def test_replicas_with_the_same_id_in_different_ensembles_get_separate_status_rows():
    rows = [{"address": each, "coord_replica": "1", "coord_ensemble": each} for each in "ab"]
    found = one_per_replica(Address("zk", 2181), reports(rows), MEMBERS, {})
    assert [each.raw for each in found] == rows


def test_a_family_of_addresses_at_which_nobody_listens_is_left_out():
    assert served_family({"::1": False, "10.0.0.1": True, "10.0.0.2": False}) == [
        "10.0.0.1",
        "10.0.0.2",
    ]
    assert served_family({"10.0.0.1": False, "::1": True}) == ["::1"]
    assert served_family({"::1": False}) == ["::1"]


def replying(*answers):
    """A stand-in for `monitor` that returns or raises each answer in turn."""
    left = list(answers)

    def monitor(*_):
        if isinstance(answer := left.pop(0), Exception):
            raise answer
        return report(answer) if isinstance(answer, dict) else answer

    return monitor


@pytest.mark.parametrize(
    ("answer", "fault"),
    [
        (TimeoutError("OpenSSL's words"), "no answer within 2 s"),
        (
            ConnectionResetError(),
            "it accepts connections, but reports no status; if it uses TLS, set COORD_TLS_CA",
        ),
        (ConnectionRefusedError(111, "Connection refused"), "Connection refused"),
        ({"server_state": "leader"}, ""),
    ],
)
def test_a_failed_query_is_reported_in_plain_words(monkeypatch, answer, fault):
    monkeypatch.setattr(status_queries, "monitor", replying(answer))
    assert status_queries._answer(Address("a", 1), "", None).fault == fault


def refused_certificate():
    error = ssl.SSLCertVerificationError()
    error.reason, error.verify_code = "CERTIFICATE_VERIFY_FAILED", 20
    error.verify_message = "unable to get local issuer certificate"
    return error


@pytest.mark.parametrize(
    ("error", "is_stopped"),
    [
        (refused_certificate(), False),
        (ConnectionRefusedError(10061, "Verbindung verweigert"), True),
    ],
)
def test_only_a_closed_port_means_a_stopped_replica(monkeypatch, error, is_stopped):
    monkeypatch.setattr(status_queries, "monitor", replying(error))
    second = status_queries._answer(Address("c2", 2181), "", None).at("c2:2181")
    others = reports([replica(1, "leader", "1 3"), replica(3, "follower", "1 3")])
    findings = diagnose([second, *others]).findings
    assert ("not running: replica 2. Start it again" in findings) == is_stopped
    assert second.raw.keys() == {"address", "fault"}


@pytest.mark.parametrize(
    ("answers", "said"),
    [
        ([ConnectionResetError(), {"a": "1"}], {"a": "1"}),
        ([{}, ssl.SSLError()], {}),
        ([ConnectionRefusedError()], None),
    ],
)
def test_a_replica_is_asked_without_tls_and_then_with_it(monkeypatch, answers, said):
    monkeypatch.setattr(connecting, "monitor", replying(*answers))
    found = connecting.said_by(Address("a", 1), tls=object())
    assert (found and found.raw) == said


def test_an_older_replica_is_asked_with_mntr_and_control_characters_are_dropped(monkeypatch):
    monkeypatch.setattr(connecting, "_ask", replying(ConnectionResetError(), "zk_a\tb\x1bc\n"))
    assert connecting.monitor("a", 1).raw == {"a": "b c"}
