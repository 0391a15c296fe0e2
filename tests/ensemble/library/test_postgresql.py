"""The manual's fencing recipe, and other examples that use a database, on a real PostgreSQL."""

import os
import re
import runpy
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack

import psycopg
import pytest

from coord.client import blocking, shard_of
from tests.support.commands import coord_here
from tests.support.pages import EXAMPLES, PYTHON_PROGRAMS, example, example_and_output, page
from tests.support.postgres import PostgresServer, postgres_missing
from tests.support.processes import PATIENCE_S, ServerProcess, wait_for
from tests.support.servers import CoordEnsemble

SCHEMA = example(page("guide/locks"), "fence-schema")
PROGRAM, OUTPUT = example_and_output(page("guide/locks"), "fenced-write")
SHIPPING = EXAMPLES / "python" / "shipping.py"
FENCE = "SELECT fence('nightly', %s)"


@pytest.fixture(scope="module")
def postgres(tmp_path_factory):
    if reason := postgres_missing():
        pytest.skip(reason)
    with PostgresServer(tmp_path_factory.mktemp("postgres"), 30) as server:
        yield server


@pytest.fixture
def database(postgres, monkeypatch):
    """A connection to an empty database with the recipe's table and function."""
    for name, value in postgres.variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("PGCLIENTENCODING", "UTF8")
    with psycopg.connect(autocommit=True) as connection:
        connection.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        connection.execute(SCHEMA)
        yield connection


def test_the_recipe_admits_each_new_holder_and_refuses_earlier_ones_across_a_restore(
    database, tmp_path, monkeypatch, capsys
):
    (program := tmp_path / "example.py").write_text(PROGRAM)

    def token_of_a_run(ensemble):
        monkeypatch.setenv("COORD_HOSTS", ensemble.hosts)
        runpy.run_path(str(program), run_name="__main__")
        printed = capsys.readouterr().out
        assert re.sub(r"\d+", "N", printed) == re.sub(r"\d+", "N", OUTPUT)
        return int(printed.split()[-1])

    backup = str(tmp_path / "backup")
    with CoordEnsemble(tmp_path / "old", 1) as old:
        first = token_of_a_run(old)
        assert coord_here("backup", backup, "--hosts", old.hosts).returncode == 0
        forgotten = token_of_a_run(old)
    new = CoordEnsemble(tmp_path / "new", 1)
    assert coord_here("restore", backup, str(tmp_path / "new/1/coord.toml")).returncode == 0
    with new:
        restored = token_of_a_run(new)
        assert first < forgotten < 2**50 < restored
        database.execute(FENCE, [restored])  # a holder may make several transactions
        with pytest.raises(psycopg.errors.RaiseException, match="stale"):
            database.execute(FENCE, [forgotten])
        with blocking.connect(new.hosts) as zk, zk.lock("/locks/nightly") as held:
            database.execute(FENCE, [held.token])
    with pytest.raises(psycopg.errors.RaiseException, match="stale"):
        database.execute(FENCE, [restored])


def test_a_holder_that_pauses_in_its_transaction_is_rolled_back_and_the_next_one_enters(database):
    assert SCHEMA.count("'10s'") == 1
    database.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    database.execute(SCHEMA.replace("'10s'", "'500ms'") + "; CREATE TABLE reports (total int)")
    database.execute("SET lock_timeout = '60s'")
    paused = psycopg.connect()
    try:
        paused.execute("SELECT fence('nightly', 1); INSERT INTO reports VALUES (1)")
        database.execute(FENCE, [2])
        with pytest.raises(psycopg.Error):
            paused.commit()
    finally:
        paused.close()
    assert database.execute("SELECT * FROM reports").fetchall() == []


def test_the_standby_takes_over_from_a_paused_leader_which_then_stands_by_again(
    database, tmp_path, monkeypatch
):
    def tokens(process):
        assert process.running, process.output
        return [int(each) for each in re.findall(r"writing with token (\d+)\n", process.output)]

    command = [sys.executable, "-c", example(page("guide/elections"), "standby")]
    with CoordEnsemble(tmp_path / "servers", 1, tick_ms=2000) as servers, ExitStack() as stack:
        monkeypatch.setenv("COORD_HOSTS", servers.hosts)

        def start(name):
            (tmp_path / name).mkdir()
            process = ServerProcess(command, tmp_path / name)
            process.start()
            stack.callback(process.kill)
            return process

        first = start("first")
        wait_for(lambda: tokens(first), "the first one leads")
        second = start("second")
        os.kill(first.pid, signal.SIGSTOP)
        wait_for(lambda: tokens(second), "the standby takes over")
        token = max(tokens(second))
        os.kill(first.pid, signal.SIGCONT)
        assert max(tokens(first)) < token
        assert second.terminate() == 0
        wait_for(lambda: max(tokens(first)) > token, "the first one leads again")


def test_the_statements_of_the_nightly_job_work_on_postgresql_with_large_tokens(database):
    program = PYTHON_PROGRAMS["nightly_job"]
    database.execute(re.search(r'"(CREATE TABLE .*)"', program)[1])
    save = re.search(r'SAVE = """(.*?)"""', program, re.DOTALL)[1].replace("?", "%s")
    tokens = [5, 2**62, 2**41]
    assert [database.execute(save, ("day", 1, each)).rowcount for each in tokens] == [1, 1, 0]


def test_the_sharded_workers_ship_each_order_once_fence_each_shard_and_stop_at_sigterm(
    database, tmp_path, monkeypatch
):
    database.execute(SHIPPING.with_name("orders.sql").read_text())
    customers = [f"customer-{number}" for number in range(200)]

    def ship_orders():
        subprocess.run([sys.executable, SHIPPING, *customers], check=True)
        waiting = "SELECT 1 FROM orders WHERE shipped = 0"
        wait_for(lambda: not database.execute(waiting).fetchall(), "all orders are shipped")

    def fences():
        return dict(database.execute("SELECT name, token FROM fences").fetchall())

    with CoordEnsemble(tmp_path / "servers", 1) as servers, ExitStack() as stack:
        monkeypatch.setenv("COORD_HOSTS", servers.hosts)

        def start_worker(name):
            monkeypatch.setenv("WORKER_NAME", name)
            worker = stack.enter_context(subprocess.Popen([sys.executable, SHIPPING]))
            stack.callback(worker.kill)
            return worker

        first = start_worker("first")
        ship_orders()
        wait_for(lambda: len(fences()) == 64, "a fence for each shard")
        earlier = fences()
        second = start_worker("second")
        wait_for(lambda: len(fences().items() - earlier.items()) == 32, "half of the shards move")
        with blocking.connect() as zk:
            assert sorted(zk.get_children("/workers/shipping/members")) == ["first", "second"]
        first.terminate()
        ship_orders()
        assert first.wait(PATIENCE_S) == 0
        wait_for(lambda: not fences().items() & earlier.items(), "all shards move")
        second.terminate()
        assert second.wait(PATIENCE_S) == 0
    counts = database.execute("SELECT shipped, count(*) FROM orders GROUP BY 1").fetchall()
    assert counts == [(1, 400)]
    with pytest.raises(psycopg.errors.RaiseException, match="stale"):
        database.execute("SELECT fence(%s, %s)", earlier.popitem())


def test_a_sharded_worker_stops_at_sigterm_before_any_server_has_answered(database, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(PATIENCE_S)
        monkeypatch.setenv("COORD_HOSTS", f"127.0.0.1:{silent.getsockname()[1]}")
        with subprocess.Popen([sys.executable, SHIPPING]) as worker, ExitStack() as stack:
            stack.callback(worker.kill)
            stack.enter_context(silent.accept()[0])
            worker.terminate()
            assert worker.wait(PATIENCE_S) == 0


def test_postgresql_computes_the_same_shard_for_a_key(database):
    query = example(page("guide/shards"), "shard-of")
    for key in ("", "customer-7", "zoë"):
        [number] = database.execute(query.replace("customer-7", key)).fetchone()
        assert str(number) == shard_of(key, 64)
