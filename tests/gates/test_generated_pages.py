"""The generated pages of commands and metrics are current and complete."""

import ast
import re

import click
import command_reference
import metric_reference
import pytest

from coord.core.status.metrics import figures, metrics, tell_figures
from coord.core.status.status import Status
from tests.replica.ensemble import ServedEnsemble
from tests.support.pages import page


@pytest.mark.short
@pytest.mark.parametrize("generator", [command_reference, metric_reference])
def test_the_page_is_current(generator):
    written = generator.PAGE.read_text(encoding="utf-8")
    assert written == generator.page(), "run python3 .build/generate.py"


def test_the_page_of_commands_does_not_depend_on_the_environment(monkeypatch):
    expected = command_reference.page()
    for name, value in {"COLUMNS": "30", "COORD_HOSTS": "a:1", "COORD_LOG_LEVEL": "debug"}.items():
        monkeypatch.setenv(name, value)
    assert command_reference.page() == expected


def test_an_option_without_a_default_shows_none():
    """click marks a missing default with None or with a sentinel, depending on its version."""
    assert command_reference.default(click.Option(["--name"], show_default=True)) == ""
    assert command_reference.default(click.Option(["--on/--off"], default=None)) == ""


def test_each_declared_metric_has_a_row():
    declared = [*metric_reference.replica_metrics(), *metric_reference.gateway_metrics()]
    rows = re.findall(r"^\| `(\w+)` \|", page("reference/metrics"), re.MULTILINE)
    assert sorted(rows) == sorted(metric.name for metric in declared), (
        "a new function of metrics needs a heading in .build/metric_reference.py"
    )


def test_a_metric_without_help_is_refused():
    [function] = ast.parse("def rare(): yield plain('coord_rare', 1)").body
    assert isinstance(function, ast.FunctionDef)
    with pytest.raises(ValueError, match="coord_rare needs"):
        list(metric_reference.declared_in(function))


def test_running_replicas_report_only_declared_names_and_labels():
    declared = {metric.name: metric for metric in metric_reference.replica_metrics()}
    names = "|".join(declared).replace("NAME", "(fsynctime|election_time)")
    known = re.compile(re.sub("[A-Z]+", "[0-9]+", names))
    ensemble = ServedEnsemble.led(3)
    for replica in (1, 2, 3):
        status = Status(ensemble[replica].replica)
        reported = dict(figures(status) + tell_figures(status))
        assert [name for name in reported if not known.fullmatch(name)] == []
        for family in metrics(status).split("# TYPE ")[1:]:
            head, sample, *_ = family.splitlines()
            name, kind = head.split()
            assert declared[name].kind == kind
            if name != "coord_info":  # its labels are figures, with rows of their own
                assert set(re.findall(r'(\w+)="', sample)) - {"le"} == set(declared[name].labels)
