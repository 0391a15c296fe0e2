"""Writes docs/reference/metrics.md from the declarations of a replica's and a gateway's metrics.

A replica's declarations are read from the source, because a running replica reports only the
metrics of its present role and state.
"""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from markdown_text import document, paragraph, table

from coord.programs.gateway.metrics import LABELS, METRICS

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "docs/reference/metrics.md"
KINDS = {"counter", "gauge", "histogram", "summary", "untyped", "plain"}
INTRODUCTION = """Replicas and gateways serve these metrics at `/metrics`, in Prometheus's text
format. [Monitoring](../operating/monitoring.md) shows how to scrape them, and which alerts to set.
Names that begin with `coord_` are coord's own."""
SHARED = """The four-letter words `mntr` and `tell` report these too, with `zk_` before each name.
ZooKeeper's metrics keep their names and units, so that its dashboards and alert rules work. There
is no counterpart of `jvm_…`, `snapshottime`, `connection_token_deficit` or the queues of request
processors."""
PLAIN = """These figures have no series in `/metrics`, but most texts among them are labels of
`coord_info`. Exporters expect numbers from `mntr`, so it omits coord's own texts or gives a number
instead. `tell` and `/commands/monitor` have the texts. Capitals stand for a part that varies."""
GATEWAY = """A gateway serves `/metrics` at its `--listen` address. The page needs no login and no
quorum, and names no path or user. The label `operation` is an `operationId` of `/v1/openapi.json`,
such as `putLock`, or else `getDescription`, `getMetrics` or `other`. The label `code` is an
[error's code](http.md#errors), and `status` is 499 for a caller that hung up."""
SHARED_SECTIONS = {
    "Clients and znodes": ("_zookeepers_figures",),
    "Replication": ("_log_figures",),
    "Voters": ("_ensemble_figures", "_leaders_figures"),
    "Disks": ("_disk_figures",),
    "Refusals, backups and access": ("_service_figures",),
}
"""Each heading, with the functions that declare its metrics."""
PROMETHEUS_SECTIONS = {
    "Requests, quorums and lag": ("_page_only", "_ungranted"),
    "Durations": ("_durations",),
    "Peers and links": ("_peers",),
    "The process": ("_process",),
}


class Declaration(NamedTuple):
    name: str
    kind: str
    labels: tuple[str, ...]
    text: str
    function: str = ""


def shown_name(name: ast.expr) -> str:
    """Return the name with its variables in capitals, such as `coord_peer_PEER_index`."""
    if isinstance(name, ast.JoinedStr):
        return "".join(map(shown_name, name.values))
    if isinstance(name, ast.FormattedValue):
        return ast.unparse(name.value).rpartition(".")[2].upper()
    return str(ast.literal_eval(name))


def declared_in(function: ast.FunctionDef) -> Iterator[Declaration]:
    """Find each `KIND(NAME, VALUE).help(TEXT, labels=LABELS)`, in the order of the source."""
    calls = [node for node in ast.walk(function) if isinstance(node, ast.Call)]
    helps = {call.func.value: call for call in calls if isinstance(call.func, ast.Attribute)}
    for call in sorted(calls, key=lambda call: call.lineno):
        if isinstance(call.func, ast.Name) and call.func.id in KINDS:
            name = shown_name(call.args[0])
            if call not in helps:
                raise ValueError(f'the metric {name} needs .help("TEXT")')
            text = ast.literal_eval(helps[call].args[0])
            keywords = {word.arg: ast.literal_eval(word.value) for word in helps[call].keywords}
            yield Declaration(name, call.func.id, keywords.get("labels", ()), text, function.name)


def replica_metrics() -> list[Declaration]:
    source = ast.parse((ROOT / "coord/core/status/metrics.py").read_text(encoding="utf-8"))
    functions = [node for node in source.body if isinstance(node, ast.FunctionDef)]
    return [metric for function in functions for metric in declared_in(function)]


def gateway_metrics() -> list[Declaration]:
    return [
        Declaration(name, kind, LABELS.get(name, ()), text)
        for name, (kind, text) in METRICS.items()
    ]


def metric_table(metrics: list[Declaration]) -> str:
    rows = [
        (
            f"`{metric.name}`",
            "" if metric.kind == "plain" else metric.kind,
            ", ".join(f"`{label}`" for label in metric.labels),
            metric.text,
        )
        for metric in metrics
    ]
    return table(("Name", "Type", "Labels", "Meaning"), rows)


def sections(headings: dict[str, tuple[str, ...]], metrics: list[Declaration]) -> Iterator[str]:
    for heading, functions in headings.items():
        yield f"### {heading}"
        yield metric_table([metric for metric in metrics if metric.function in functions])


def page() -> str:
    metrics = replica_metrics()
    typed = [metric for metric in metrics if metric.kind != "plain"]
    plain = [metric for metric in metrics if metric.kind == "plain"]
    parts = [
        "# Metrics",
        paragraph(INTRODUCTION),
        "## In `/metrics` and `mntr`",
        paragraph(SHARED),
        *sections(SHARED_SECTIONS, typed),
        "## Only in `/metrics`",
        *sections(PROMETHEUS_SECTIONS, typed),
        "## Only in `mntr` and `tell`",
        paragraph(PLAIN),
        metric_table([metric for metric in plain if metric.function != "_tell_only"]),
        "## Only in `tell`",
        "`coord status` and the console read these texts.",
        metric_table([metric for metric in plain if metric.function == "_tell_only"]),
        "## The gateway's metrics",
        paragraph(GATEWAY),
        metric_table(gateway_metrics()),
    ]
    return document("the metrics' declarations", parts)


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
