"""Short runs of `benchmarks uses`: its rows, skipped systems, and its check for two holders."""

import json
import os
import re
import subprocess
import sys

import pytest

from benchmarks import uses
from benchmarks.uses import round_counters
from benchmarks.uses.client_processes import Failed
from benchmarks.uses.curator import CuratorOnCoord, CuratorOnZooKeeper
from benchmarks.uses.java_client import curator_missing
from benchmarks.uses.libraries import LIBRARIES, Coord, Kazoo
from benchmarks.uses.measurement import Figure
from benchmarks.uses.rates import passed_share
from benchmarks.uses.rows import BARE, PLAIN, WRITES
from tests.ensemble.support.c_compiler import needs_compiler
from tests.support.processes import REPOSITORY, stretched

pytestmark = pytest.mark.release

PROGRAM = """
import contextlib, sys, attrs
from benchmarks import uses
uses.ROWS["watchers"] = attrs.evolve(uses.ROWS["watchers"], count=3)
{change}
sys.exit(uses.main(sys.argv[1:]))
"""


def run(tmp_path, *options, change="", **environment):
    """Run `benchmarks uses` briefly, and return its rows and its output.

    It runs in a process of its own, because the benchmark forks.
    """
    output = tmp_path / "table.json"
    short = ["--rounds=1", f"--seconds={stretched(0.5)}", "--samples=1", "--warm-up=0"]
    command = [sys.executable, "-c", PROGRAM.format(change=change), *short, f"--json={output}"]
    done = subprocess.run(
        [*command, *options],
        cwd=REPOSITORY,
        env=os.environ | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert output.exists(), done.stderr
    rows = {row["row"]: row for row in json.loads(output.read_text())["table"]}
    assert done.returncode == any(row["failures"] for row in rows.values())
    return rows, done.stdout


@pytest.mark.parametrize("library", LIBRARIES[1:], ids=lambda library: library.server)
def test_a_peer_is_measured_beside_coord(tmp_path, library):
    if reason := uses.MISSING[library.server]():
        pytest.skip(reason)
    pytest.importorskip(library.module)
    rows, _ = run(tmp_path, "--peers", library.server, "--rows", "two", "watchers")
    assert list(rows["two"]["figures"]) == [PLAIN, BARE, "coord", library.label]
    assert list(rows["watchers"]["figures"]) == ["coord", library.label]
    assert all(each["value"] > 0 for row in rows.values() for each in row["figures"].values())


def test_curator_is_measured_on_both_kinds_of_server_in_alternating_rounds(tmp_path):
    if reason := uses.MISSING["zookeeper"]() or curator_missing(None):
        pytest.skip(reason)
    rows, printed = run(tmp_path, "--rows", "curator1", "curator2", "--rounds=2")
    assert list(rows) == ["curator1", "curator2"]
    for row in rows.values():
        assert list(row["figures"]) == [CuratorOnCoord.label, CuratorOnZooKeeper.label]
        assert [len(each["rounds"]) for each in row["figures"].values()] == [2, 2]
        assert row["verdict"].endswith(f"times as fast as {CuratorOnZooKeeper.label}")
    assert re.search(r"^Curator 5\.\d+\.\d+$", printed, re.MULTILINE)


def test_a_folder_without_curators_jars_is_refused(tmp_path, capsys):
    with pytest.raises(SystemExit, match="2"):
        uses.parse(["--curator", str(tmp_path)])
    assert "must have one curator-recipes*.jar" in capsys.readouterr().err


def test_a_join_interrupts_all_shards_of_kazoo_and_only_the_moved_ones_of_coord(tmp_path):
    if reason := uses.MISSING["zookeeper"]():
        pytest.skip(reason)
    change = 'uses.ROWS["shards"] = attrs.evolve(uses.ROWS["shards"], count=1)'
    change += "; uses.shards.SHARDS = 8"
    rows, _ = run(tmp_path, "--peers", "zookeeper", "--rows", "shards", change=change)
    figures = rows["shards"]["figures"].values()
    assert [each["details"]["shards interrupted"] for each in figures] == [4, 8]


def test_locks_with_a_timeout_are_measured_and_zookeepers_version_is_printed(tmp_path):
    if reason := uses.MISSING["zookeeper"]():
        pytest.skip(reason)
    rows, printed = run(tmp_path, "--peers", "zookeeper", "--rows", "timeout")
    assert list(rows["timeout"]["figures"]) == [Coord.label, Kazoo.label]
    assert re.search(r"^ZooKeeper 3\.\d+\.\d+$", printed, re.MULTILINE)


@needs_compiler
def test_tasks_and_round_trips_need_no_peer(tmp_path):
    rows, _ = run(tmp_path, "--rows", "one", "tasks", "enter", "pass", "--peers")
    assert [row["failures"] for row in rows.values()] == [{}] * 4
    assert "times as fast as plain calls" in rows["tasks"]["verdict"]
    assert rows["pass"]["figures"]["coord"]["value"] > 0.5


@needs_compiler
def test_every_kind_of_client_logs_in_to_a_secure_ensemble(tmp_path):
    change = 'uses.ROWS["release"] = attrs.evolve(uses.ROWS["release"], count=2)'
    names = ["two", "tasks", "release", "enter"]
    rows, _ = run(tmp_path, "--secure", "--rows", *names, "--peers", change=change)
    assert [row["failures"] for row in rows.values()] == [{}] * len(names)


def test_the_cost_of_tls_and_of_a_timeout_is_printed_for_every_flavour(tmp_path):
    rows, printed = run(tmp_path, "--secure", "--rows", "costs", "--peers", "--seconds=0.1")
    assert [row["failures"] for row in rows.values()] == [{}] * 2
    for flavour in ("threads", "asyncio", "Trio"):
        assert len(re.findall(rf"^ +{flavour} +\d+\.\d\d ", printed, re.MULTILINE)) == 3


def test_the_slowest_rounds_of_watchers_are_listed_with_what_took_the_time():
    parts = [{round_counters.CLIENTS: 40, round_counters.SERVERS: 10, round_counters.OTHERS: 57}]
    parts += [{round_counters.COLLECTING: 15}] * 2
    rest = dict.fromkeys(round_counters.COLUMNS, 0)
    rounds = [
        round_counters.round_of([rest, {round_counters.WAIT: ms}, *parts]) for ms in (900, 100, 200)
    ]
    median, slowest = (line.split() for line in round_counters.table_of(rounds)[2:])
    assert (median[:2], slowest) == (
        ["3", "200"],
        ["1", "900", "0", "40", "30", "10", "7", "0", "0"],
    )


def test_a_secure_run_measures_zookeeper_and_names_what_it_skips(tmp_path):
    if reason := uses.MISSING["zookeeper"]():
        pytest.skip(reason)
    rows, printed = run(tmp_path, "--secure", "--rows", "watchers", "http-lock")
    assert list(rows) == ["watchers"]
    assert list(rows["watchers"]["figures"]) == [Coord.label, Kazoo.label]
    for label in ("etcd", "one PostgreSQL", "one Redis", "coord over HTTP"):
        assert f"{label} is skipped: --secure does not set up TLS" in printed


def test_the_gateway_is_measured_beside_etcds_http_api(tmp_path):
    if reason := uses.MISSING["etcd"]():
        pytest.skip(reason)
    change = """
uses.over_http.WAITING = 20
uses.ROWS["http-wait"] = attrs.evolve(uses.ROWS["http-wait"], count=5)
"""
    rows, _ = run(tmp_path, "--rows", "http", change=change)
    assert [row["failures"] for row in rows.values()] == [{}] * 4
    for name in ("http-lock", "http-lease", "http-wait"):
        assert "times as fast as etcd over HTTP" in rows[name]["verdict"]
    assert 10 < rows["http-size"]["figures"]["coord over HTTP"]["value"] < 300


def test_a_lock_that_excludes_nobody_fails_its_row(tmp_path):
    change = "uses.Coord.lock = lambda self, name: contextlib.nullcontext"
    rows, printed = run(tmp_path, "--rows", "two", "--peers", change=change)
    assert "two holders at once" in rows["two"]["failures"]["coord"]
    assert "FAILED: two holders at once" in printed
    assert "replica 3: started" in printed, "the servers' logs may explain a failure"


def test_a_peer_that_is_not_installed_is_skipped(tmp_path):
    chosen = ("--rows", "one", "curator1", "--peers", "zookeeper")
    rows, printed = run(tmp_path, *chosen, PATH=str(tmp_path))
    assert "Curator on coord is skipped: javac is not installed" in printed
    assert "kazoo on ZooKeeper is skipped: no ZooKeeper to compare with: java" in printed
    assert list(rows["one"]["figures"]) == [PLAIN, WRITES, "coord"]


def test_holds_may_touch_but_not_overlap():
    assert passed_share([[(0, 1), (1, 2)], [(2, 3)]]) == 0.5
    with pytest.raises(Failed, match="processes 0 and 1"):
        passed_share([[(0, 1), (3, 6)], [(1, 2), (4, 5)]])


@pytest.mark.parametrize(("name", "ratio"), [("one", "0.50"), ("watchers", "2.00")])
def test_a_row_is_compared_with_kazoo_and_fails_for_no_ratio(name, ratio):
    row = uses.reported(name, 1, {Coord.label: Figure(100), Kazoo.label: Figure(200)})
    assert row["verdict"] == f"{ratio} times as fast as {Kazoo.label}"
    assert (row["failures"], row["met"]) == ({}, True)


@needs_compiler
def test_the_overload_row_reports_the_goodput_at_each_load(tmp_path):
    change = "from benchmarks.uses import overload as it"
    change += "; it.LOADS = it.JUDGED; it.LENGTH = 1; it.TIMEOUT_S = it.SETTLING_S = 0.1"
    rows, _ = run(tmp_path, "--rows", "overload", "--peers", change=change)
    curve = rows["overload"]["figures"]["coord"]["curve"]
    assert list(curve) == ["25.0", "125.0"]
    assert all(rate > 0 for rate in curve.values())


def test_the_web_row_counts_the_calls_that_are_served(tmp_path):
    change = "from benchmarks.uses import fairness as it"
    change += f"; it.LENGTH = 1; it.WORKER_BODY_S = 0.02; it.TIMEOUT_S = {stretched(1)}"
    rows, printed = run(tmp_path, "--rows", "web", "--peers", change=change)
    assert 0 < rows["web"]["figures"]["coord"]["value"] <= 100
    assert "the workers had" in printed
