"""The command lines and the output of `coord failover`. Its rules are tested in tests/failover."""

import json

import pytest
from attrs import evolve

from coord.cli.failover.commands import failover
from coord.client import ClientConfig
from coord.programs.failover.rules.state import Election, Health, Phase, Report
from coord.programs.failover.znodes import STATE, encoded, member
from tests.cli.in_memory import KitCommands

HOOKS = ["--check=true", "--promote=true", "--demote=true"]
TERM = Election(Phase.PRIMARY, "a", 7, last_primary="a", candidates=("a", "b", "c"), floor=5)


@pytest.fixture
def coord(monkeypatch):
    """Returns a function that runs a subcommand at /db, which has this election and reports."""
    kit = KitCommands(monkeypatch)

    def run(words, election, **reports):
        async def prepare(zk):
            await zk.create(f"/db{STATE}", encoded(election), makepath=True)
            for name, report in reports.items():
                await zk.create(f"/db{member(name)}", encoded(report), ephemeral=True)

        kit.preparations = [prepare]
        command, *others = words.split()
        status, lines = kit.run(failover, [command, "--hosts=replica:1", "/db", *others])
        return status, [" ".join(line.split()) for line in lines]

    return run


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["run", "/db", "--data=a b", *HOOKS], "write one word"),
        (["run", "/db", "--data=a", *HOOKS, "--demote= "], "the line is empty"),
        (["run", "/db", "--data=a", *HOOKS, "--timeout=3s"], "4s or more"),
        (["run", "/db", "--data=a", *HOOKS, "--position=true"], "--position needs --follow"),
        (["run", "/", "--data=a", *HOOKS], "PATH must be below /"),
        (["redis", "run", "/db", "--data=a"], "write IP:PORT"),
        (["redis", "run", "/db", "--data=a:1", f"--key={__file__}"], "--key needs --cert"),
        (["postgres", "run", "/db", "--data=a:1"], "Give either --voters"),
        (["postgres", "run", "/db", "--data=a:1", "--async", "--voters=a:1 b:1 c:1"], "either"),
        (["postgres", "run", "/db", "--data=a:1", "--voters=a:1 b:1 b:1"], "exactly 3 different"),
        (["postgres", "run", "/db", "--data=a:1", "--voters=a b c"], "write IP:PORT"),
        (["postgres", "rewind", "--data=a:1", "--pgdata=/a", "--pgbin=/", "b:1"], "set PGBIN"),
        (["switch", "/db", "--force"], "--force needs --to"),
    ],
)
def test_a_wrong_command_line_exits_with_2(monkeypatch, words, message):
    status, lines = KitCommands(monkeypatch).run(failover, words)
    assert (status, message in lines[-1]) == (2, True)


def test_status_says_why_each_copy_is_unfit(coord):
    sick = Report(health=Health.SICK, why="--check has exited with 1")
    primary = Report(host="anna boot-1", position=9)
    assert coord("status", TERM, a=primary, b=Report(position=4), d=sick) == (
        0,
        [
            "data state position host why",
            "a primary 9 anna",
            "b behind 4 it is far behind a",
            "c absent its sidecar is not connected",
            "d sick --check has exited with 1",
        ],
    )


def test_status_as_json_has_the_primary_its_token_and_the_members(coord):
    _, [line] = coord("status --json", TERM, a=Report(host="anna boot-1", position=9))
    shown = json.loads(line)
    assert (shown["primary"], shown["token"]) == ("a", 7)
    assert shown["members"][0] == {
        "data": "a",
        "state": "primary",
        "position": 9,
        "host": "anna",
        "why": "",
    }


@pytest.mark.parametrize(
    ("election", "advice"),
    [(Election(candidates=()), "--to NAME"), (TERM.without_holder(), "--to NAME --force")],
)
def test_without_a_primary_status_exits_with_75_and_says_what_to_do(coord, election, advice):
    status, lines = coord("status", election, b=Report(position=1))
    assert status == 75
    assert lines[-1].endswith(f"coord failover switch /db {advice}")


def test_status_exits_with_75_if_no_sidecar_is_left_to_remove_the_primarys_name(coord):
    status, [line, advice] = coord("status --json", TERM)
    assert (status, json.loads(line)["primary"], json.loads(line)["token"]) == (75, None, None)
    assert "no sidecar runs" in advice


def test_status_exits_with_5_if_no_standby_could_be_promoted(coord):
    settled, primary = evolve(TERM, is_settled=True), Report(position=9)
    assert coord("status", settled, a=primary, b=Report(position=5))[0] == 0
    status, lines = coord("status", settled, a=primary, b=Report(position=4))
    assert (status, lines[-1].endswith("coord failover forget /db NAME")) == (5, True)


def test_status_shows_a_harmful_setting_and_exits_with_5(coord):
    status, lines = coord("status", TERM, a=Report(position=9, flaws="write `x yes`"))
    assert (status, lines[1]) == (5, "a primary 9 write `x yes`")


def test_a_switch_without_a_result_in_time_exits_with_75(coord):
    assert coord("switch --wait=1s", TERM, a=Report(position=9), b=Report(position=9)) == (
        75,
        ["coord: there is no result yet. See `coord failover status /db`"],
    )


def test_a_switch_to_the_primary_says_that_it_has_done_nothing(coord):
    status, lines = coord("switch --to=a", TERM, a=Report(position=9))
    assert status == 0
    assert set(lines) == {"a", "coord: a is the primary already, so nothing was switched"}


def test_forget_exits_with_1_only_while_the_sidecar_lives(coord):
    assert [coord(f"forget {name}", TERM, a=Report())[0] for name in "ab"] == [1, 0]


def test_a_hook_can_call_coord_although_it_has_the_sidecars_variables():
    variables = {"COORD_HOSTS": "a:1", "COORD_FAILOVER_ROLE": "primary"}
    assert ClientConfig.from_env(variables) == ClientConfig.from_env({"COORD_HOSTS": "a:1"})
