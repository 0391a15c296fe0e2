"""A restore asks which state is meant if a followed backup holds several ensembles."""

import re

import attrs
import pytest
from click.testing import CliRunner

from coord.cli.data.restore import restore
from coord.core.consensus.configuration import Configuration, ensemble_number
from tests.backups.followed import followed
from tests.backups.followed_folders import CONFIG

__all__ = ["followed"]

pytestmark = pytest.mark.short

BETWEEN = "2023-11-14T22:14"


def replace(followed, number):
    """Add an ensemble with a backup and a later write. Return the zxids of those two."""
    machine = followed.replica.server.machine
    other = attrs.evolve(Configuration.decode(machine.configuration), ensemble=number)
    machine.configuration = other.encode()
    followed.replica.run("wait 60123; set /a 6")
    followed.replica.server.time_ms += 500
    followed.back_up()
    followed.replica.run("wait 1000; set /a 7")
    followed.add_log()
    return machine.zxid - 1, machine.zxid


def empty(chance=1):
    return ensemble_number(1_700_000_060_000, chance)


RESTORED = ensemble_number(1_700_000_060_000, 0, before=7)


def restored(followed, *options):
    """Return the restored zxid, or None after a refusal, and the messages."""
    data = followed.path / f"data{len([*followed.path.iterdir()])}"
    (file := followed.path / "new.toml").write_text(CONFIG.format(data))
    done = CliRunner().invoke(restore, [str(followed.writer.folder), str(file), *options])
    assert (done.exit_code, data.exists()) in ((0, True), (2, False)), done.output
    found = re.search("zxid 0x([0-9a-f]+)", done.stdout)
    return found and int(found[1], 16), done.stderr


def advised(followed, *options):
    """Return what each time in the refusal restores, and its warnings."""
    zxid, said = restored(followed, *options)
    assert zxid is None
    return [restored(followed, "--at", time) for time in re.findall(r"--at (\d\S+)", said)]


@pytest.mark.parametrize("number", [empty(), 9], ids=["this release's", "an early release's"])
def test_the_newest_state_of_an_ensemble_that_began_empty_is_restored_only_on_request(
    followed, number
):
    before = followed.replica.server.machine.zxid
    _first, newest = replace(followed, number)
    assert advised(followed) == [(before, ""), (newest, "")]
    assert restored(followed, "--zxid", hex(before))[0] == before


def test_after_two_empty_ensembles_the_first_advice_leads_to_the_data(followed):
    _first, data = replace(followed, RESTORED)
    (_, between), (_, newest) = replace(followed, empty(1)), replace(followed, empty(2))
    assert advised(followed) == [(data, ""), (newest, ""), (between, "")]


def test_an_ensemble_that_has_returned_after_an_empty_one_needs_no_time(followed):
    """The replicas ran on empty folders until their volumes were mounted again."""
    original = Configuration.decode(followed.replica.server.machine.configuration).ensemble
    replace(followed, empty())
    _first, newest = replace(followed, original)
    assert restored(followed) == (newest, "")
    _first, lost = replace(followed, empty(2))
    assert advised(followed) == [(newest, ""), (lost, "")]


def test_the_only_ensemble_and_a_restored_one_need_no_time(followed):
    assert restored(followed) == (followed.replica.server.machine.zxid, "")
    replace(followed, empty())
    _first, newest = replace(followed, RESTORED)
    assert restored(followed) == (newest, "")


@pytest.mark.parametrize("ends_with_backup", [False, True])
def test_a_time_before_a_restored_ensembles_first_backup_is_refused(followed, ends_with_backup):
    before = followed.replica.server.machine.zxid
    if ends_with_backup:
        followed.replica.server.time_ms += 500
        followed.back_up()
    first, _newest = replace(followed, RESTORED)
    assert advised(followed, "--at", BETWEEN) == [(before, ""), (first, "")]
    assert restored(followed, "--at", "2023-11-14T22:13:24") == (before - 1, "")


def test_a_time_before_an_empty_ensemble_gives_the_last_recorded_state(followed):
    before = followed.replica.server.machine.zxid
    replace(followed, empty())
    zxid, said = restored(followed, "--at", BETWEEN)
    assert zxid == before
    assert "last recorded state is restored, of 2023-11-14 22:13:25 UTC" in said
