"""The `ensemble` and `client` benchmarks run, and the load generator rejects wrong replies."""

import json
import socket
import struct
import threading
from xml.etree import ElementTree

import pytest

from benchmarks import etcd, plot, workloads
from benchmarks.ensemble import main
from benchmarks.load import Load, LoadSession, Pipeline, WrongReply, pipeline
from tests.ensemble.support.c_compiler import needs_compiler

DEPTH = 5
VALUE = workloads.value(0)


class ScriptedSession(LoadSession):
    """A `LoadSession` on a socket pair, without a handshake.

    The test writes the server's replies.
    """

    def __init__(self):
        self.socket, self.server = socket.socketpair()

    def close(self):
        self.socket.close()
        self.server.close()

    def answer(self, *replies):
        self.server.sendall(b"".join(struct.pack(">i", len(r)) + r for r in replies))


@pytest.fixture
def wire():
    opened = ScriptedSession()
    yield opened
    opened.close()


def reply(xid, *, error=0, data=VALUE, zxid=9):
    head = struct.pack(">iqi", xid, zxid, error)
    return head + struct.pack(">i", len(data)) + data + bytes(workloads.STAT_BYTES)


def reads(count):
    requests = [workloads.read(xid, workloads.key(0)) for xid in range(1, count + 1)]
    yield workloads.batch(requests, [workloads.get_want(0)] * count)


def test_right_replies_are_counted(wire):
    one = Pipeline(wire, reads(DEPTH), DEPTH)
    wire.answer(*(reply(xid) for xid in range(1, DEPTH + 1)))
    Load([one]).run_out()
    assert one.done == DEPTH


@pytest.mark.parametrize("depth", [1, DEPTH])
def test_a_reply_may_come_in_pieces(wire, depth):
    one = pipeline(wire, reads(DEPTH), depth)
    whole = struct.pack(">i", len(reply(1))) + reply(1)
    wire.server.sendall(whole[:4])
    sender = threading.Thread(target=lambda: wire.server.sendall(whole[4:]))
    sender.start()
    while not one.done:
        one.turn([], sending=False)
    sender.join()
    assert one.done == 1


@pytest.mark.parametrize(
    "wrong",
    [
        reply(2),
        reply(1, error=-101),
        reply(1, data=workloads.value(1)),
        reply(1, data=b""),
        reply(1) + b"!",
    ],
    ids=["xid", "error", "value", "length", "more"],
)
@pytest.mark.parametrize("depth", [1, DEPTH])
def test_a_wrong_reply_ends_the_run(wire, wrong, depth):
    one = pipeline(wire, reads(DEPTH), depth)
    wire.answer(wrong)
    with pytest.raises(WrongReply):
        one.turn([], sending=False)


def test_replies_recognised_in_bulk_are_still_checked(wire):
    constant = next(workloads.mixed(seed=1, read_percent=100))
    number = len(constant.wants)
    answers = [reply(xid, data=want[3]) for xid, want in enumerate(constant.wants, 1)]
    one = Pipeline(wire, iter([constant]), number)
    latencies: list[tuple[int, int]] = []
    for _ in range(3):
        for first in range(0, number, 100):
            wire.answer(*answers[first : first + 100])
            while one.done % number < first + 100 and one.in_flight:
                one.turn(latencies, sending=False)
                if one.done % number == 0:
                    break
        one.send(number)
    assert one.done == 3 * number
    wire.answer(reply(1, error=-101))
    with pytest.raises(WrongReply):
        one.turn(latencies, sending=False)


def test_a_short_run_of_the_benchmark_fills_its_table(tmp_path, capsys):
    output = tmp_path / "table.json"
    times = ["--rounds", "1", "--seconds", "0.1", "--warm-up", "0.1", "--settle", "0"]
    rows = ["--replicas", "1", "--rows", "set", "create", "1x1", "8x100"]
    assert main([*times, *rows, "--json", str(output)]) == 0
    table = json.loads(output.read_text())["table"]
    assert [row["row"] for row in table] == ["set 1x1", "set 8x100", "create 1x1", "create 8x100"]
    for row in table:
        assert row["coord"]["throughput"] > 0
        assert row["coord"]["syncs"] > 0
    assert "create 8x100" in capsys.readouterr().out


needs_etcd = pytest.mark.skipif(etcd.etcd_missing() is not None, reason=str(etcd.etcd_missing()))


@needs_etcd
def test_etcd_is_measured_beside_coord(tmp_path):
    output = tmp_path / "table.json"
    times = ["--rounds", "1", "--seconds", "0.3", "--warm-up", "0.1", "--settle", "0"]
    rows = ["--replicas", "1", "--rows", "create", "mixed", "8x100"]
    assert main([*times, *rows, "--against", "etcd", "--json", str(output)]) == 0
    told = json.loads(output.read_text())
    assert told["options"]["against"] == "etcd"
    assert [row["row"] for row in told["table"]] == ["create 8x100", "mixed 8x100"]
    for row in told["table"]:
        assert row["etcd"]["syncs"] > 0
        assert row["ratios"] == row["ratios_to"]["etcd"]
        assert row["ratios"]["throughput"] == row["coord"]["throughput"] / row["etcd"]["throughput"]


@needs_etcd
def test_an_error_from_etcd_ends_the_run(tmp_path):
    create = next(etcd.creates(b"/p"))
    no_key = etcd.put(0)._replace(message=b"")
    with etcd.EtcdEnsemble(tmp_path, 1, tick_ms=0) as ensemble:
        for right, wrong in (
            ([create], create),
            ([etcd.put(0), etcd.get(0)], etcd.get(1)),
            ([], no_key),
        ):
            connection = etcd.connect(ensemble.address(1))
            with connection.socket:
                etcd.run_out(connection, right)
                with pytest.raises(WrongReply):
                    etcd.run_out(connection, [wrong])


@needs_compiler
def test_servers_on_a_slower_machine_take_longer(tmp_path):
    """A write must take at least 20 ms: a flush of 10 ms, and a round trip of twice 5 ms."""
    output = tmp_path / "table.json"
    times = ["--rounds", "1", "--seconds", "0.2", "--warm-up", "0.1", "--settle", "0"]
    machine = ["--replicas", "2", "--disk-ms", "10", "--delay-ms", "5"]
    assert main([*times, *machine, "--rows", "set", "1x1", "--json", str(output)]) == 0
    [row] = json.loads(output.read_text())["table"]
    assert row["coord"]["p50_ms"] >= 20


def test_a_benchmark_that_cannot_run_says_so_at_the_start(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(plot, "MISSING", plot.MISSING or plot.NEEDED)
    monkeypatch.setenv("PATH", str(tmp_path))
    refused = {
        f"{option}={wrong}": option
        for option in ("--disk-ms", "--delay-ms")
        for wrong in ("", "-1", "nan", "two", "2 s", "1e400")
    }
    refused |= {
        "--disk-ms=2": "`cc` is not installed",
        "--against=etcd": "etcd-server is not installed",
        "--plot=table.svg": "[benchmarks]",
        f"--json={tmp_path}/gone/table.json": "there is no folder",
    }
    for option, words in refused.items():
        with pytest.raises(SystemExit) as ended:
            main([option])
        assert words in f"{ended.value} {capsys.readouterr().err}"


@pytest.mark.skipif(plot.MISSING is not None, reason=str(plot.MISSING))
def test_every_figure_appears_in_the_drawing(tmp_path):
    ours = {"throughput": 12345.6, "p50_ms": 1.234, "p99_ms": 5.0, "cpu_us": 150.0}
    theirs = {"throughput": 2345.6, "p50_ms": 2.345, "p99_ms": 5.0, "cpu_us": 250.0}
    third = {"throughput": 4567.0, "p50_ms": 3.0, "p99_ms": 7.0, "cpu_us": 350.0}
    row = {"row": "set 1x1", "coord": ours, "zookeeper": theirs, "etcd": third}
    plot.draw([row], "a title", tmp_path / "svg")
    written = [text.strip() for text in ElementTree.parse(tmp_path / "svg").getroot().itertext()]
    for word in ("a title", "set 1x1", "coord", "zookeeper", "12,346", "2,346", "1.23", "2.35"):
        assert word in written
    assert {"etcd", "4,567", "350"} <= set(written)
    assert written.count("5") == 2  # two equal values are both labelled
