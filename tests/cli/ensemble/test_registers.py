"""`coord quorum explain` reads a table of Paxos registers, and prints which values are decided."""

import json

import pytest
from click.testing import CliRunner

from coord.cli.ensemble.quorum import quorum
from tests.support.pages import example_and_output, page

MAJORITIES = "choose(2, 0, 1, 2)"


def explain(tmp_path, content, *options):
    path = tmp_path / "registers.toml"
    path.write_text(content)
    return CliRunner().invoke(quorum, ["explain", str(path), *options])


def written(rows, quorums):
    registers = "".join(f'R{number} = "{row}"\n' for number, row in enumerate(rows))
    starts = "".join(f'{name} = "{text}"\n' for name, text in quorums.items())
    return f"[registers]\n{registers}[quorums]\n{starts}"


def test_explain_prints_the_state_table_and_the_quorum_table(tmp_path):
    content, shown = example_and_output(page("design/protocol"), "registers")
    assert explain(tmp_path, content).output.split() == shown.split()
    broken = explain(tmp_path, written(("C A A", "B B A"), {"R0": MAJORITIES}))
    assert "A and B are decided: a rule was broken" in broken.output
    assert broken.exit_code == 1


def test_explain_shows_a_readers_conclusions_if_registers_have_owners(tmp_path):
    content = 'owned = ["R0"]\n' + written(("A ? ?",), {"R0": MAJORITIES})
    done = explain(tmp_path, content)
    assert "{0,1} Maybe A   {0,2} Maybe A   {1,2} Any" in done.output
    assert "only A can be decided: it may be written next" in done.output
    found = json.loads(explain(tmp_path, content, "--json").output)
    assert found["contents"]["outcome"].startswith("more than one value")
    assert [item["decision"] for item in found["conclusions"]["quorums"][0]] == ["Maybe A"] * 3


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        ("", "needs the tables [registers] and [quorums]"),
        ("[registers", "Expected"),
        (written(("A A", "A"), {"R0": "0"}), "one word per server"),
        (written(("A A",), {"R0": "0*2"}), "names a server after S1"),
        (written(("A A",), {"R0": "0*"}), "in the quorum text, not the end"),
        (written(("A A",), {"R0": "0)"}), "unexpected ')'"),
        (written(("A A",), {"R1": "0"}), "must begin with R0"),
        (written(("A A",), {"0": "0"}), "'0' is not a register set"),
        (written(("A A",), {"Rx": "0"}), "'Rx' is not a register set"),
        ('[registers]\n[quorums]\nR0 = "0"', "needs the tables [registers] and [quorums]"),
        ('[registers]\nR0 = "A A"\n[quorums]', "must begin with R0"),
        (written(("A A",), {"R0": "0"}).replace('R0 = "A', 'X0 = "A'), "R0 = "),
        ("colour = 1\n" + written(("A A",), {"R0": "0"}), "'colour' is an unknown key"),
        (written(("A A",), {"R0": "0"}) + '\nowned = ["R0"]', "owned"),
        ("owned = 1\n" + written(("A A",), {"R0": "0"}), "owned must be a list"),
        (written(("A " * 99,), {"R0": "0"}), "up to 64 servers"),
        (written(("A " * 40,), {"R0": f"choose(20,{','.join(map(str, range(40)))})"}), "too many"),
    ],
)
def test_a_file_that_is_no_table_is_refused(tmp_path, content, complaint):
    done = explain(tmp_path, content)
    assert done.exit_code == 2
    assert complaint in " ".join(done.output.split()), done.output


def test_many_quorums_are_only_counted_and_nil_frees_the_next_write(tmp_path):
    said = explain(tmp_path, written(["- " * 6], {"R0": "choose(3, 0, 1, 2, 3, 4, 5)"})).output
    assert "20 x No" in said
    assert said.endswith("any value may be written next\n")
