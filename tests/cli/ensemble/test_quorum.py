"""The `coord quorum` commands: their text output, their JSON and their exit status."""

import json
import re

import click
import pytest
from click.testing import CliRunner

from coord.cli.ensemble.quorum import quorum, read_delays
from coord.cli.ensemble.quorum_figures import examples
from coord.cli.main import main
from coord.core.quorums import parse
from tests.quorums.sited import ANY_TWO, delays
from tests.support.pages import example, page

DELAYS = """\
# one-way, in ms; on the diagonal a replica's disk
0.5, 1,   40
1    0.5  40

40   40   0.5
"""


def run(*arguments, exit_code=0):
    """Run `coord quorum` with these arguments, check its exit status, and return its output."""
    done = CliRunner().invoke(quorum, arguments)
    assert done.exit_code == exit_code, done.output
    return done.output


def told(*arguments, exit_code=0):
    """Run `coord quorum` with these arguments and `--json`, and return the parsed output."""
    return json.loads(run(*arguments, "--json", exit_code=exit_code))


def test_an_unsafe_system_is_refused_with_the_witness():
    unsafe = ("check", "simple L=7 R=3", "--replicas", "10")
    witness = "election quorum {1, 2, 3, 4, 5, 6, 7} and replication quorum {8, 9, 10}"
    assert witness in run(*unsafe, exit_code=1)
    assert "share no voter" in told(*unsafe, exit_code=1)["reason"]


def test_a_legal_system_is_accepted_with_its_figures():
    legal = ("check", "simple L=8 R=3", "--replicas", "10")
    for line in ("accepted: simple L=8 R=3 over 10", "copies at commit: 3", "slack: 0", "any 7"):
        assert line in run(*legal)
    found = told(*legal)
    assert (found["accepted"], found["copies"], found["fast"]) == (True, 3, 7)
    assert found["replication"]["resilience"] == 7
    assert found["replication"]["quorums"] == 120


@pytest.mark.parametrize(("text", "copies"), [("simple L=5 R=4 F=3", 3), ("simple L=4 R=2 F=4", 2)])
def test_copies_at_commit_is_the_smaller_of_the_replication_and_the_fast_quorum(text, copies):
    printed = run("check", text, "--replicas", "5")
    assert f"copies at commit: {copies}" in printed
    assert "the slack does not cover writes that a fast quorum has committed" in printed


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("majority", 3),
        ("grid [[1,2],[3,4]]", 4),
        ("weighted 1=9 2=1 R=9", 2),
        ("hierarchical [1=7,2] [3,4] [5]", 5),
        ("replication=(1+2)*(3+4)", 4),
        ("replication=choose(2, 1=9, 3)", 3),
        ("election=5 ", 5),
    ],
)
def test_the_number_of_voters_is_read_off_a_text_that_names_them(text, count):
    assert f"over {count} replicas" in run("check", text)


def test_figures_of_too_many_different_replicas_are_left_out():
    weights = " ".join(f"{replica}={replica}" for replica in range(1, 40))
    assert "too many quorums for figures" in run("check", f"weighted {weights} R=400")


def test_a_plan_is_a_table_or_json_sorted_by_the_objective():
    assert run("plan", "--replicas", "4").splitlines()[2].split()[:2] == ["majority", "even"]
    found = told("plan", "--replicas", "4", "--objective", "load")
    loads = [analysis["replication"]["load"] for analysis in found]
    assert loads == sorted(loads)


def test_a_check_says_when_it_would_pay_to_commit_without_the_leader(tmp_path):
    five = tmp_path / "five.txt"
    three = tmp_path / "three.txt"
    for path, sites in ((five, 5), (three, 3)):
        rows = [[0 if a == b else 25 for a in range(sites)] for b in range(sites)]
        path.write_text("\n".join(" ".join(map(str, row)) for row in rows))
    said = run("check", "simple L=3 R=3 F=4", "--replicas", "5", "--delays", str(five))
    said = " ".join(said.split())
    assert "waits 90 ms through the leader, and would wait 50 ms" in said
    assert "such as {2,3,4,5}, committed without it: that pays" in said
    # With three replicas, a follower's disk and the leader's form a quorum, and the follower knows
    # that without another message.
    assert "does not pay" in run("check", "majority", "--delays", str(three))
    assert "without the leader, run" not in run("check", "majority", "--delays", str(three))
    found = told("check", "majority", "--delays", str(three))
    assert (found["fast"], found["client_wait"], found["fast_wait"]) == (3, 50, 50)
    assert "its wait with a fast quorum" in run("plan", "--replicas", "3", "--delays", str(three))
    advice = run("check", "majority", "--replicas", "5", "--delays", str(five))
    assert 'coord quorum set "simple L=3 R=3 F=4"' in advice


def test_a_check_names_the_fast_quorums_and_what_they_risk():
    aboard = run("check", "replication=(1+2)*(3+4) fast=1*2*3*4")
    assert "(All Aboard)\nfast quorums here: {1,2,3,4}; writes go" in aboard
    assert "until it is back" not in aboard
    assert "until it is back" in run("check", "simple L=5 R=1 F=3", "--replicas", "5")


def test_delays_are_a_matrix_in_a_file(tmp_path):
    path = tmp_path / "delays.txt"
    path.write_text(DELAYS)
    plan = ("plan", "--replicas", "3", "--delays", str(path))
    found = {analysis["text"]: analysis for analysis in told(*plan, "--objective", "latency")}
    assert found["majority"]["commit_wait"] == pytest.approx((2.5 + 2.5 + 80.5) / 3)
    assert "write" in run(*plan)
    assert "fast" in run(*plan).splitlines()[0]


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (("plan", "--replicas", "13"), "13"),
        (("plan",), "give --replicas"),
        (("plan", "--site", "a=13"), "at most 12 voters"),
        (("plan", "--site", "fra"), "such as fra=1,2"),
        (("plan", "--site", "a=1", "--site", "b=1"), "replica 1 twice"),
        (("plan", "--replicas", "3", "--site", "a=4"), "remove replica 4"),
        (("plan", "--replicas", "3", "--mttf", "soon"), "'soon' is not a duration: write"),
        (("plan", "--replicas", "3", "--p", "1"), "1"),
        (("plan", "--replicas", "3", "--mttr", "0"), "0 is not a usable duration"),
        (("whatif", "majority", "--down", "two"), "must be replica ids"),
        (("check", "majority", "--replicas", "0"), "0"),
        (("whatif", "majority", "--down", "9"), "not among the voters"),
    ],
)
def test_a_bad_option_is_named(arguments, complaint):
    assert complaint in run(*arguments, exit_code=2)


def test_whatif_says_what_still_works_and_what_the_next_failure_stops():
    said = run("whatif", "grid [[1,2],[3,4]]", "--down", "4")
    assert "if 1 fails too, this stops: commits, reads" in said
    assert "if 2 fails too, this stops: elections" in said
    said = run("whatif", "grid [[1,2],[3,4]]", "--down", "3,4", exit_code=1)
    assert "no, it needs 3 or 4" in said
    assert said.splitlines()[0].endswith(", down: 3, 4")
    assert "one more failure stops nothing that" not in said
    said = run("whatif", "majority", "--replicas", "5", "--down", "1")
    assert "one more failure stops nothing that" in said
    found = told("whatif", "majority", "--down", "1")
    assert found["now"] == {"commits": True, "reads": True, "elects": True}


@pytest.mark.parametrize(
    "content",
    [
        "\ufeff0.5;0.2;20\r\n0.2;0.5;20\r\n20;20;0.5\r\n",
        '"0.5","0.2","20"\n"0.2","0.5","20"\n"20","20","0.5"\n',
        "0.5\t0.2\t20\t\n0.2\t0.5\t20\t\n20\t20\t0.5\t\n",
    ],
)
def test_a_matrix_may_come_from_a_spreadsheet(tmp_path, content):
    path = tmp_path / "delays.csv"
    path.write_bytes(content.encode())
    assert read_delays(path).ms == ((0.5, 0.2, 20), (0.2, 0.5, 20), (20, 20, 0.5))


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        ("1 2\n", "must be square"),
        ("a b\nc d\n", "line 1: a delay must be a number of ms, not 'a'"),
        ("0,5;0,2\n0,2;0,5\n", "line 1: a delay must be a number of ms, not '0,5'"),
        ("-1", "0 or"),
    ],
)
def test_a_file_that_is_no_matrix_is_refused(tmp_path, content, complaint):
    path = tmp_path / "delays.txt"
    path.write_text(content)
    with pytest.raises(click.UsageError, match=complaint):
        read_delays(path)


@pytest.mark.parametrize("written", ["30d", "720", "720h", "29d24h", "43200m"])
def test_a_time_without_a_unit_is_in_hours(written):
    assert told("check", "majority", "--mttf", written) == told("check", "majority")


def test_the_manuals_delays_give_the_manuals_figures(tmp_path):
    path = tmp_path / "delays.txt"
    path.write_text(example(page("operating/quorums"), "delays"))
    _, _, sentence = " ".join(page("operating/quorums").split()).partition(
        "With the delays above, "
    )
    for text in ("majority", "simple L=4 R=2"):
        found = told("check", text, "--replicas", "5", "--delays", str(path))
        assert re.search(rf"{found['client_wait']:.3g} ms[a-z ]* with `{text}`", sentence)
        assert f"for {found['failover_wait']:.3g} ms" in sentence


@pytest.mark.parametrize(
    ("command", "exit_code"),
    [
        ("quorum check {}", 0),
        ("quorum whatif {} --down 1", 0),
        ("quorum migrate {} majority", 0),
        ("quorum migrate majority {}", 0),
        ("quorum set {} --hosts :", 2),
        ("member remove 3 --quorums {} --hosts :", 2),
    ],
)
def test_a_command_warns_of_a_size_that_has_no_effect(command, exit_code):
    for size, is_warned in (("RF", True), ("R", False)):
        done = CliRunner().invoke(main, command.format(f"'simple L=2 {size}=2'"))
        assert done.exit_code == exit_code, done.output
        assert ("warning: RF= has no effect" in done.output) is is_warned


def test_the_steps_of_a_migration_as_json_and_when_there_are_none():
    [step] = told("migrate", "majority", "majority", "--replicas", "4", "--new-replicas", "3")
    assert (step["command"], step["quorums"]) == ("coord member remove 4", "majority")
    assert not step["obstacle"]
    assert run("migrate", "majority", "majority").endswith(
        "OLD and NEW are the same quorum system\n"
    )


@pytest.mark.parametrize("command", [("plan",), ("check", "majority")])
def test_delays_must_have_a_row_for_each_replica(tmp_path, command):
    (tmp_path / "delays").write_text(DELAYS)
    run(*command, "--replicas", "4", "--delays", str(tmp_path / "delays"), exit_code=2)


def test_a_plan_says_how_many_rows_it_leaves_out(monkeypatch):
    monkeypatch.setattr("coord.cli.ensemble.quorum.ROWS", 1)
    more = len(told("plan", "--replicas", "4")) - 1
    assert f"\n{more} more quorum systems are shown with --all\n" in run("plan", "--replicas", "4")
    assert "more quorum systems are shown with --all" not in run("plan", "--replicas", "4", "--all")


def test_a_check_shows_election_and_replication_side_by_side():
    said = " ".join(run("check", "simple L=4 R=2", "--replicas", "5").split())
    assert "election replication minimal quorums 5 10 " in said
    assert "smallest 4 2 failures tolerated 1 3 " in said


def test_a_list_of_quorums_says_when_there_are_more():
    four, five = (parse("majority", range(1, count + 1)).replicates for count in (4, 5))
    assert [examples(each).count("{") for each in (four, five)] == [4, 4]
    assert [examples(each).endswith("…") for each in (four, five)] == [False, True]


@pytest.mark.parametrize(("down", "status"), [("1", 0), ("1,2", 1), ("1-2", 2), ("1,x", 2)])
def test_replicas_that_are_down_are_listed_with_commas(down, status):
    assert CliRunner().invoke(quorum, ["whatif", "majority", "--down", down]).exit_code == status


@pytest.fixture
def three_sites(tmp_path):
    path = tmp_path / "delays"
    path.write_text("\n".join(" ".join(map(str, row)) for row in delays("AABBC").ms))
    return str(path)


@pytest.mark.parametrize("objective", ["latency", "availability", "load"])
def test_plan_infers_sites_from_delays_and_prints_the_example_in_the_manual(three_sites, objective):
    said = " ".join(run("plan", "--delays", three_sites, "--objective", objective).split())
    assert "sites, inferred from the delays: A=1,2 B=3,4 C=5" in said
    assert "coord member site REPLICA SITE" in said
    shown = example(page("operating/quorums"), "plan")
    assert " ".join(shown.split()) in said
    assert "each sync closes the fast path" in said


def test_plan_as_json_includes_latency_per_site_and_the_quorum_set_command(three_sites):
    found = {each["text"]: each for each in told("plan", "--delays", three_sites)}
    assert found[ANY_TWO]["command"] == f'coord quorum set "{ANY_TWO}"'
    assert found[ANY_TWO]["sites_inferred"]
    assert found[ANY_TWO]["sites"][1]["write_ms"]["A"] == 40.5
    assert found["majority"]["sites"][1]["write_ms"]["A"] == 80.5
    assert found["simple L=4 R=2"]["sites"][0]["loss"] == "acknowledged writes can be lost"


def test_check_warns_of_data_loss_if_a_replication_quorum_fits_in_one_site():
    said = run("check", "majority even", "--site", "fra=1,2", "--site", "ams=3,4")
    assert said.count("acknowledged writes can be lost") == 2
    assert "fits into one site" in run("check", "majority even", "--replicas", "4")


def test_plan_ignores_the_coord_hosts_environment_variable(monkeypatch):
    monkeypatch.setenv("COORD_HOSTS", ":")
    assert "majority" in run("plan", "--replicas", "3")
