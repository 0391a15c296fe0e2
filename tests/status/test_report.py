"""Parsing a replica's status into a `Report`: its keys, older releases and malformed figures."""

import pytest

from coord.core.status.report import Report, report_in
from coord.core.status.status import ServerFacts, Status
from tests.replica.ensemble import ServedEnsemble
from tests.status.rows import row_of


def test_a_leader_sends_each_key_that_is_parsed():
    """A leader's status has each key that `Report` reads, except "address" and "fault".

    The parser tolerates missing keys, since old releases lack some. So a mistyped key would
    otherwise go unnoticed.
    """

    class Asked(dict):
        def __contains__(self, key):
            asked.add(key)
            return super().__contains__(key)

    asked = set()
    ensemble = ServedEnsemble.led(3)
    facts = ServerFacts(warnings=("w",), security_warnings=("s",))
    status = Status(ensemble[ensemble.leader].replica, facts)
    status.sites = lambda: {1: "fra"}
    status.round_trips = lambda: [(1, 2, 40.0)]
    row = Asked(row_of(status))
    report = Report(row)
    assert asked - row.keys() == {"address", "fault"}
    numbered = [name for name, kind in Report.__annotations__.items() if "dict[" in str(kind)]
    assert numbered
    assert [name for name in numbered if not getattr(report, name)] == []


def test_what_an_older_release_does_not_report_is_unknown():
    report = report_in("zk_coord_replica\t2\nzk_coord_serving\t1\nzk_coord_voters\t1 2 3\n")
    assert (report.replica, report.has_leader, report.voters) == (2, True, (1, 2, 3))
    assert {report.counting, report.unlinked, report.lag_ms} == {None}


def test_the_numbers_that_mntr_has_in_place_of_texts_are_no_fault():
    report = report_in("zk_coord_replica\t2\nzk_coord_newest\t17\nzk_coord_missing\t1\n")
    assert (report.fault, report.newest) == ("", {})


@pytest.mark.parametrize("line", ["zk_coord_epoch\tx", "zk_coord_voters\t1,2", "zk_uptime\t"])
def test_a_malformed_figure_makes_the_answer_a_fault(line):
    report = report_in(f"zk_coord_replica\t2\n{line}\n")
    assert (report.replica, report.is_empty) == (0, True)
    assert report.fault.startswith("its status is malformed")
