"""`benchmarks breadth` measures each of its uses, and counts requests and round trips."""

import json

import pytest

from benchmarks.breadth import ROWS
from tests.support.commands import run_python
from tests.support.servers import zookeeper_missing

pytestmark = pytest.mark.release


def table_of(tmp_path, *options):
    tiny = ["--sizes=2", "--samples=1", "--seconds=0.1", "--warm-up=0"]
    run_python("-m", "benchmarks", "breadth", *tiny, f"--json={tmp_path / 'table.json'}", *options)
    table = json.loads((tmp_path / "table.json").read_text())["table"]
    return {(line["row"], line["client"]): line for line in table}


def test_each_row_is_measured_with_tls_and_closed_access(tmp_path):
    table = table_of(tmp_path, "--secure", "--peers")
    assert [*table] == [(row, "coord") for row in ROWS]
    assert all(line["requests"] >= 1 and line["client_ms"] > 0 for line in table.values())


@pytest.mark.skipif(bool(zookeeper_missing()), reason=str(zookeeper_missing()))
def test_kazoo_is_measured_where_it_has_the_feature(tmp_path):
    rows = ["children", "delete", "counter"]
    assert rows == [name for name, row in ROWS.items() if row.kazoo]
    table = table_of(tmp_path, "--rows", *rows)
    assert all(table[row, "kazoo on ZooKeeper"]["requests"] >= 1 for row in rows)
