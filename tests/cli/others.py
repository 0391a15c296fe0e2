"""Fakes the status replies that `coord restore` and `coord rescue` get from other replicas."""

from click.testing import CliRunner

from tests.status.rows import report


def run(command, *words, typed=""):
    return CliRunner().invoke(command, [*map(str, words)], typed, catch_exceptions=False)


def others_say(monkeypatch, command, told):
    """Make the replicas that `command` queries report `told`; return a list of those queried."""
    asked = []

    def said_by(address, _tls):
        asked.append(str(address))
        return report(told)

    monkeypatch.setattr(f"coord.cli.data.{command.name}.said_by", said_by)
    return asked
