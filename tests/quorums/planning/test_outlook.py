"""`look_ahead` predicts what works with some replicas down, and what each further failure stops."""

from coord.core.quorums import parse
from coord.core.quorums.planning import look_ahead


def test_the_outlook_names_the_next_critical_failure_and_what_it_stops():
    outlook = look_ahead(parse("replication=1*3+2*4", (1, 2, 3, 4)), [4])
    assert outlook.now.commits
    assert outlook.now.elects
    assert [(f.replica, f.stops) for f in outlook.next_failures] == [
        (1, ("commits", "reads")),
        (2, ("elections",)),
        (3, ("commits", "reads")),
    ]


def test_the_outlook_names_what_has_stopped_and_which_replicas_are_missing():
    outlook = look_ahead(parse("majority", (1, 2, 3)), [2, 3])
    assert not outlook.now.commits
    assert not outlook.now.elects
    assert outlook.next_failures == ()
    assert outlook.missing_for_commits == outlook.missing_for_elections == "1 of 2, 3"


def test_reads_stop_without_a_replication_quorum_even_if_no_election_is_possible():
    assert not look_ahead(parse("simple L=3 R=2", (1, 2, 3)), down=(2, 3)).now.reads
