"""Decision tables on the command line: of a file, and of the slots of a log."""

import json
import re

import pytest
from click.testing import CliRunner

from coord.cli.quorum import quorum
from coord.cli.slots import slot_record, uncommitted_slots, voted_slots
from tests.pages import blocks, page

MAJORITIES = "choose(2, 0, 1, 2)"


def explain(tmp_path, content, *options):
    path = tmp_path / "registers.toml"
    path.write_text(content)
    return CliRunner().invoke(quorum, ["explain", str(path), *options])


def written(rows, quorums):
    registers = "".join(f'R{number} = "{row}"\n' for number, row in enumerate(rows))
    starts = "".join(f'{name} = "{text}"\n' for name, text in quorums.items())
    return f"[registers]\n{registers}[quorums]\n{starts}"


def test_a_state_table_and_a_quorum_table_are_explained(tmp_path):
    [content] = blocks(page("operating/quorums"), "toml")
    assert "{1,2} Yes A" in explain(tmp_path, content).output
    broken = explain(tmp_path, written(("C A A", "B B A"), {"R0": MAJORITIES}))
    assert "A and B are decided: a rule was broken" in broken.output
    assert broken.exit_code == 1


def test_what_a_reader_may_conclude_is_shown_where_registers_have_owners(tmp_path):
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
        ("", "[registers] and [quorums] are needed"),
        ("[registers", "Expected"),
        (written(("A A", "A"), {"R0": "0"}), "one word per server"),
        (written(("A A",), {"R0": "0*2"}), "names a server after S1"),
        (written(("A A",), {"R0": "0*"}), "is expected, not the end"),
        (written(("A A",), {"R0": "0)"}), "unexpected ')'"),
        (written(("A A",), {"R1": "0"}), "must begin with R0"),
        (written(("A A",), {"0": "0"}), "'0' is not a register set"),
        (written(("A A",), {"Rx": "0"}), "'Rx' is not a register set"),
        ('[registers]\n[quorums]\nR0 = "0"', "[registers] and [quorums] are needed"),
        ('[registers]\nR0 = "A A"\n[quorums]', "must begin with R0"),
        (written(("A A",), {"R0": "0"}).replace('R0 = "A', 'X0 = "A'), "R0 = "),
        ("colour = 1\n" + written(("A A",), {"R0": "0"}), "'colour': the keys are"),
        ("owned = 1\n" + written(("A A",), {"R0": "0"}), "a list is expected"),
        (written(("A " * 99,), {"R0": "0"}), "up to 64 servers"),
        (written(("A " * 40,), {"R0": f"choose(20,{','.join(map(str, range(40)))})"}), "too many"),
    ],
)
def test_a_file_that_is_no_table_is_refused(tmp_path, content, complaint):
    done = explain(tmp_path, content)
    assert done.exit_code == 2
    assert complaint in " ".join(done.output.split()), done.output


E1, E2, E3 = (1 << 16) | (1 << 8), (2 << 16) | (2 << 8), (3 << 16) | (1 << 8)


def replica(number, *, adopted, promised, entries, durable=0):
    return {
        "coord_replica": str(number),
        "coord_quorums": "majority",
        "coord_voters": "1 2 3",
        "coord_commit_index": "7",
        "coord_epoch": str(promised),
        "coord_adopted_epoch": str(adopted),
        "coord_durable_index": str(durable or max([7, *map(int, re.findall(r"(\d+):", entries))])),
        "coord_newest": entries,
        "server_state": "follower",
    }


def test_an_entry_that_a_later_leader_has_not_seen_can_no_more_be_decided():
    """2 and 3 went on without 1, and both hold nil in its epoch, as their promise says."""
    one = replica(1, adopted=E1, promised=E1, entries=f"8:{E1}")
    others = [replica(number, adopted=0, promised=E2, entries="", durable=7) for number in (2, 3)]
    (slot,) = uncommitted_slots([one, *others])
    assert slot.epochs == (E1, E2)
    assert slot.registers[0] == {1: "1.1", 2: "-", 3: "-"}
    assert {str(found) for found in slot.table[0].values()} == {"No"}
    assert {str(found) for found in slot.table[1].values()} == {"Any"}


def test_what_is_not_on_the_disk_is_not_written_and_what_was_adopted_carries_the_rest():
    one = replica(1, adopted=E3, promised=E3, entries=f"8:{E1} 9:{E3}", durable=8)
    two = replica(2, adopted=E3, promised=E3, entries=f"8:{E1} 9:{E3}")
    first, second = uncommitted_slots([one, two])
    assert first.registers == ({1: "1.1", 2: "1.1", 3: "?"},)
    assert str(first.table[0][0b110]) == "Yes 1.1"
    assert second.registers == ({1: "_", 2: "3.1", 3: "?"},)


def test_an_entry_that_a_replica_has_and_does_not_tell_is_unknown():
    one = replica(1, adopted=E1, promised=E1, entries=f"8:{E1} 9:{E1}")
    two = replica(2, adopted=E1, promised=E1, entries=f"9:{E1}")  # just restarted
    first, second = uncommitted_slots([one, two])
    assert first.registers == ({1: "1.1", 2: "?", 3: "?"},)
    assert second.registers == ({1: "1.1", 2: "1.1", 3: "?"},)


def test_committed_entries_observers_and_the_silent_are_left_out():
    assert uncommitted_slots([{"fault": "refused"}]) == []
    one = replica(1, adopted=E1, promised=E1, entries=f"6:{E1} 7:{E1}")
    assert uncommitted_slots([one]) == []
    watching = replica(2, adopted=E1, promised=E1, entries=f"8:{E1}") | {"server_state": "observer"}
    assert uncommitted_slots([one, watching]) == []


def test_votes_without_the_leader_show_what_a_fast_quorum_can_still_decide() -> None:
    votes = {1: f"8:{0xA1B2 << 48:016x}", 2: f"8:{0xA1B2 << 48:016x}", 3: ""}
    rows = [
        replica(voter, adopted=E1, promised=E1, entries="")
        | {"coord_quorums": "simple L=2 R=2 F=3", "coord_votes": cast}
        for voter, cast in votes.items()
    ]
    (slot,) = voted_slots(rows)
    assert slot.index == 8
    assert slot.names == ["votes in 1.1"]
    assert slot.registers == ({1: "a1b2", 2: "a1b2", 3: "_"},)
    assert [str(found) for found in slot.table[0].values()] == ["Maybe a1b2"]
    assert voted_slots(rows[:2])[0].registers == ({1: "a1b2", 2: "a1b2", 3: "?"},)
    many = {"coord_quorums": "simple L=15 R=13 F=18", "coord_voters": " ".join(map(str, range(25)))}
    assert voted_slots([row | many for row in rows]) == []  # more quorums than can be shown


def test_epochs_before_the_adopted_one_are_unknown_also_in_json():
    one = replica(1, adopted=E1, promised=E1, entries=f"8:{E1}")
    two = replica(2, adopted=E2, promised=E2, entries="", durable=7)
    told = slot_record(*uncommitted_slots([one, two]))
    assert (told["slot"], told["epochs"], told["votes"]) == (8, ["1.1", "2.2"], False)
    assert told["registers"] == [["1.1", "?", "?"], ["_", "_", "?"]]


def test_many_quorums_are_only_counted_and_nil_frees_the_next_write(tmp_path):
    said = explain(tmp_path, written(["- " * 6], {"R0": "choose(3, 0, 1, 2, 3, 4, 5)"})).output
    assert "20 x No" in said
    assert said.endswith("any value may be written next\n")
