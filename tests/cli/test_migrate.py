"""What `coord migrate` refuses before it moves anything."""

import pytest
from click.testing import CliRunner

from coord.cli.migrate import migrate


@pytest.mark.parametrize("wrong", ["zks://a", "a/app", "_zookeeper._tcp.a"])
@pytest.mark.parametrize("sides", [("--from", "--hosts"), ("--hosts", "--from")])
def test_ensembles_to_which_no_program_can_be_passed_on_are_refused(wrong, sides):
    """The switch would leave all of them without servers, or without their znodes."""
    done = CliRunner().invoke(migrate, [sides[0], wrong, sides[1], "b"])
    assert done.exit_code == 2
    assert ("without TLS" if "zks" in wrong else "their own chroots") in done.output


def test_one_ensemble_does_not_take_the_place_of_itself():
    """Whoever is told to empty the new one would lose all."""
    done = CliRunner().invoke(migrate, ["--from", "a,b", "--hosts", "b:2181"])
    assert done.exit_code == 2
    assert "are one ensemble: b:2181" in done.output
