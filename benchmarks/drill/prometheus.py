"""Scrapes the servers' metrics, and asks promtool which alerts would fire if the fault lasted.

An alert may fire only after several minutes, which is longer than the drill's usual fault. So
the scrapes are repeated in promtool's simulated time: each gauge cycles through its scraped values,
and each counter keeps its rate.
"""

import http.client
import itertools
import json
import re
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

from benchmarks.drill.plan import GATEWAY_PORT, METRICS_PORT, REPLICAS, ip_of
from benchmarks.drill.signals import Alert
from tests.support.processes import REPOSITORY

RULES = REPOSITORY / "docs/deployment/alerts.yaml"
SCRAPES = 5
APART_S = 1
TIMEOUT_S = 5
STEP_S = 15
STEPS = 48
"""The number of evaluation steps: twelve minutes of promtool's simulated time."""
SAMPLE = re.compile(r"^(\w+)(?:\{(.*)\})? ([\d.e+-]+)$", re.MULTILINE)
COUNTER = re.compile(r"\w+_(total|bucket|seconds_count)\{")

Connect = Callable[..., http.client.HTTPConnection]
Targets = Mapping[str, Connect]
"""Maps the Prometheus labels of each scrape target to a function that connects to it."""
Scrape = Mapping[str, float]


def replicas() -> Targets:
    return {
        f'job="coord",instance="{each}"': partial(
            http.client.HTTPConnection, ip_of(each), METRICS_PORT
        )
        for each in REPLICAS
    }


def gateway(authority: Path) -> Targets:
    tls = ssl.create_default_context(cafile=authority)
    tls.check_hostname = False  # the gateway runs on the clients' host, with a replica's files
    connect = partial(http.client.HTTPSConnection, "127.0.0.1", GATEWAY_PORT, context=tls)
    return {'job="coord-http",instance="gateway"': connect}


def firing(targets: Targets, folder: Path, patience: float) -> list[Alert]:
    """Scrape the targets for a few seconds; return the alerts that fire if that state lasts."""
    with ThreadPoolExecutor(SCRAPES * len(targets)) as threads:
        jobs = [
            [
                threads.submit(_scrape, labels, connect, turn * APART_S, TIMEOUT_S * patience)
                for turn in range(SCRAPES)
            ]
            for labels, connect in targets.items()
        ]
    return evaluated([[job.result() for job in of_target] for of_target in jobs], folder)


def _scrape(labels: str, connect: Connect, after_s: float, timeout_s: float) -> Scrape:
    time.sleep(after_s)
    try:
        with closing(connect(timeout=timeout_s)) as connection:
            connection.request("GET", "/metrics")
            response = connection.getresponse()
            page = f"{response.read().decode()}\nup 1" if response.status == 200 else "up 0"
    except OSError, http.client.HTTPException:
        page = "up 0"
    return {f"{name}{{{labels},{own}}}": float(value) for name, own, value in SAMPLE.findall(page)}


def evaluated(scrapes: Sequence[Sequence[Scrape]], folder: Path) -> list[Alert]:
    """Return the alerts that fire if the scraped metrics go on like this for twelve minutes."""
    names = re.findall(r"alert: (\w+)", RULES.read_text())
    # promtool prints an alert only if a test does not expect it.
    test = {
        "interval": f"{STEP_S}s",
        "input_series": [series for of_target in scrapes for series in _repeated(of_target)],
        "alert_rule_test": [{"alertname": n, "eval_time": f"{STEPS * STEP_S}s"} for n in names],
    }
    content = {"rule_files": [str(RULES)], "evaluation_interval": f"{STEP_S}s", "tests": [test]}
    file = folder / "scrapes.json"
    file.write_text(json.dumps(content, indent=1))
    command = ["promtool", "test", "rules", str(file)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    output = done.stdout + done.stderr
    alerts = [_alert_in(text) for text in re.findall(r"Labels:.*\s+Annotations:.*", output)]
    if done.returncode and not alerts:
        raise RuntimeError(f"promtool has failed: {output}")
    return alerts


def _repeated(scrapes: Sequence[Scrape]) -> Iterator[dict[str, str]]:
    for series in sorted({series for scrape in scrapes for series in scrape}):
        if COUNTER.match(series):
            seen = [scrape[series] for scrape in scrapes if series in scrape]
            rise = (max(seen) - min(seen)) * STEP_S / ((len(scrapes) - 1) * APART_S)
            values = f"{min(seen):f}+{rise:f}x{STEPS}"
        else:
            turns = [f"{scrape[series]:f}" if series in scrape else "stale" for scrape in scrapes]
            values = " ".join(itertools.islice(itertools.cycle(turns), STEPS + 1))
        yield {"series": series, "values": values}


def _alert_in(text: str) -> Alert:
    fields = dict(re.findall(r'(\w+)="((?:\\.|[^"\\])*)"', text))
    named = fields.get("instance", ""), fields.get("peer", "")
    return Alert(
        name=fields["alertname"],
        replicas=frozenset(int(each) for each in named if each.isdigit()),
        is_critical=fields.get("severity") == "critical",
        summary=fields["summary"],
    )
