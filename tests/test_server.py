"""Tests a server inside this process: how it starts, is rebuilt after a fault, and stops."""

import json
import os
import re
import signal
import socket
import sys
import threading
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import attrs
import pytest
import trio
import trio.testing

from coord.base import jute
from coord.base.wire.address import Address
from coord.base.wire.records import Id
from coord.core.consensus.configuration import Configuration
from coord.core.replica.clients.origin import OvertakenError
from coord.core.replica.peers.divergence import StateDiffersError
from coord.core.replica.peers.exits import (
    ForeignEnsembleError,
    OutdatedFolderError,
    ReplacedEnsembleError,
    Witness,
)
from coord.core.replica.peers.links import RemovedError
from coord.core.state.genesis import WRITE_AHEAD_LEVEL, NewerReleaseError, Settings
from coord.core.status import admin_pages
from coord.core.status.admin_pages import AdminRequest
from coord.core.status.four_letter_words import refusal
from coord.server import main as server
from coord.server.config import structure
from coord.server.config.config import FileFacts
from coord.server.driver.admin.console_site import AdminSite
from coord.server.driver.admin.http_server import only_metrics
from coord.server.driver.disk.checkpointer import SLICE_S
from coord.server.driver.service_manager import ServiceManager
from coord.server.main import (
    RELOADS_MAX,
    STARTS_SKIPPED,
    NoRoomError,
    Server,
    StartError,
    StopError,
)
from coord.server.storage.errors import (
    DamagedEntry,
    DamagedLog,
    DamagedTree,
    DataFolderError,
    DiskFull,
)
from coord.server.storage.folder import remember_lost_disks
from coord.server.storage.quarantine import LIFT, Cause, impose, records_in
from coord.server.storage.storage import Storage
from tests.backups.restores import config, survivor
from tests.storage.survivors import StoredReplica
from tests.support.processes import reserve_ports

__all__ = ["survivor"]
WRONG_TREES = [DamagedTree("a page is damaged"), StateDiffersError("the digests differ")]
OUTDATED = OutdatedFolderError(Witness(2, "10.0.0.2"), "its log ends earlier")
REPLACED = ReplacedEnsembleError(Witness(2, "10.0.0.2"), 0xAB)


def loopback(tmp_path, count=1, **more):
    """Return the configuration of replica 1 of `count`, on loopback. The others never start."""
    places = (f"127.0.0.1:{port}" for port in reserve_ports(2 * count))
    replicas = [{"id": n + 1, "peer": next(places), "client": next(places)} for n in range(count)]
    return structure({"id": 1, "data_dir": str(tmp_path / "data"), "replicas": replicas, **more})


class ScriptedStarts:
    """Runs a server, and raises the next exception of `faults` in it each time it has started.

    When none is left, it ends the server with a simulated SIGTERM.
    """

    def __init__(self):
        self.signal, self.signals = trio.open_memory_channel(1)
        self.faults = []
        self.servers = []
        self.suspects_log = []

    def started(self, started):
        self.servers.append(started)
        if self.faults:
            raise self.faults.pop(0)
        self.signal.send_nowait(signal.SIGTERM)

    async def run(self, file, *faults, join=None):
        self.faults = list(faults)
        await server.run(file, join)

    @property
    def lacked_tree(self):
        return [each._storage.lacks_tree for each in self.servers]


@pytest.fixture
def starts(monkeypatch):
    """Return a `ScriptedStarts`, which runs a server in this process and injects faults.

    The server is patched to leave this process's signals, limits and garbage collector alone.
    """
    script = ScriptedStarts()
    open_storage = Storage.open

    def opened(*arguments, **options):
        script.suspects_log.append(options.get("suspects_log"))
        return open_storage(*arguments, **options)

    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    monkeypatch.setattr(trio, "open_signal_receiver", lambda *_: nullcontext(script.signals))
    monkeypatch.setattr(server, "take_descriptors", lambda: None)
    monkeypatch.setattr(server, "gc", SimpleNamespace(unfreeze=lambda: None))
    monkeypatch.setattr(server, "Storage", SimpleNamespace(open=opened))
    monkeypatch.setattr(Server, "_started", lambda self: script.started(self))
    return script


def assert_released(file):
    """Assert that the data folder and the ports are free, and no log or tree writer runs."""
    Storage.open(file.data_dir, file.id, may_lack_tree=True).close()
    for place in file.places.values():
        socket.create_server((place.host, place.port)).close()
    assert not [each for each in threading.enumerate() if each.name.endswith(" writer")]


async def test_a_signal_ends_a_replica_and_releases_all_that_it_held(starts, tmp_path, caplog):
    admin, metrics = (f"127.0.0.1:{port}" for port in reserve_ports(2))
    file = loopback(tmp_path, 3, admin_address=admin, metrics_address=metrics)
    caplog.set_level("INFO", logger="coord.server")
    await starts.run(file)
    assert (starts.suspects_log, caplog.messages[-1]) == ([False], "ending: SIGTERM")
    assert_released(file)


@pytest.mark.parametrize("fault", WRONG_TREES)
async def test_a_wrong_tree_is_given_up_where_others_can_send_one(starts, tmp_path, fault):
    await starts.run(loopback(tmp_path, 3), fault)
    assert (starts.lacked_tree, starts.suspects_log) == ([False, True], [False, True])


@pytest.mark.parametrize("fault", WRONG_TREES)
async def test_a_single_voter_stops_at_a_wrong_tree_and_keeps_it(starts, tmp_path, fault):
    file = loopback(tmp_path)
    with pytest.raises(StopError, match=str(fault)):
        await starts.run(file, fault)
    await starts.run(file)
    assert starts.lacked_tree == [False, False]


@pytest.mark.parametrize("count", [1, 3])
async def test_a_tree_that_is_damaged_at_the_start_is_treated_alike(
    starts, tmp_path, monkeypatch, count
):
    def damaged_once(*_arguments):
        monkeypatch.setattr(server, "Replica", replica)
        raise DamagedTree("the root is damaged")

    file = loopback(tmp_path, count)
    replica = server.Replica
    monkeypatch.setattr(server, "Replica", damaged_once)
    with pytest.raises(StopError, match="the root") if count == 1 else nullcontext():
        await starts.run(file)
    assert starts.lacked_tree == [True] * (count > 1)
    assert_released(file)


@pytest.mark.parametrize("count", [1, 3])
async def test_a_damaged_entry_has_the_whole_log_checked_and_the_tree_kept(starts, tmp_path, count):
    await starts.run(loopback(tmp_path, count), DamagedEntry(1))
    assert (starts.lacked_tree, starts.suspects_log) == ([False, False], [False, True])


@pytest.mark.parametrize("count", [1, 3])
async def test_an_overtaken_replica_begins_far_beyond_the_other(starts, tmp_path, caplog, count):
    newest = 1 << 60
    await starts.run(loopback(tmp_path, count), OvertakenError(1, newest, 1))
    assert starts.servers[1]._storage.log.start > newest + STARTS_SKIPPED
    assert starts.lacked_tree == [False, False]
    assert "it begins anew with a later one" in caplog.text


async def test_the_number_of_rebuilds_is_limited(starts, tmp_path):
    file = loopback(tmp_path, 3)
    faults = [DamagedEntry(n) for n in range(RELOADS_MAX + 1)]
    await starts.run(file, *faults[:-1])
    with pytest.raises(StopError, match=f"entry {RELOADS_MAX} of the log"):
        await starts.run(file, *faults)
    assert len(starts.servers) == 2 * (RELOADS_MAX + 1)


@pytest.mark.parametrize(
    ("fault", "text"),
    [
        (DiskFull("no room"), "^no room$"),
        (DamagedLog("a bad page"), "^a bad page. This counts as a lost disk: if other replicas"),
        (ForeignEnsembleError("founded later"), "^founded later$"),
        (NewerReleaseError("newer"), "^newer$"),
    ],
)
async def test_an_error_that_no_rebuild_repairs_stops_the_replica(starts, tmp_path, fault, text):
    file = loopback(tmp_path, 3)
    with pytest.raises(StopError, match=text):
        await starts.run(file, fault)
    assert_released(file)
    await starts.run(file)
    assert starts.lacked_tree == [False, False]


async def test_a_full_volume_stops_the_replica_with_an_error_of_its_own(starts, tmp_path, caplog):
    file = loopback(tmp_path, 3)
    with pytest.raises(NoRoomError, match="no room"):
        await starts.run(file, DiskFull("no room", file.data_dir))
    assert "waits up to 30 s for room" in caplog.text
    assert_released(file)


async def test_a_signal_ends_the_wait_for_room(starts, tmp_path, caplog):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(starts.run, loopback(tmp_path, 3), DiskFull("no room", Path("/proc")))
        while "for room" not in caplog.text:
            await trio.testing.wait_all_tasks_blocked()
        starts.signal.send_nowait(signal.SIGTERM)


async def test_a_replica_that_was_told_to_end_waits_for_no_room(
    starts, tmp_path, monkeypatch, caplog
):
    async def fills_up(*_arguments):
        raise DiskFull("no room", tmp_path)

    monkeypatch.setattr(server.lifecycle, "prepare_stop", fills_up)
    with pytest.raises(NoRoomError):
        await starts.run(loopback(tmp_path, 3))
    assert "for room" not in caplog.text


async def last_line(starts, file, *faults):
    with pytest.raises(StopError) as stopped:
        await starts.run(file, *faults)
    return str(stopped.value)


def key_in(line):
    return re.search(rf"{LIFT}=(\S+)", line)[1]


@pytest.mark.parametrize("fault", [OUTDATED, REPLACED])
async def test_a_quarantined_folder_is_refused_before_the_network_or_the_folder_is_touched(
    starts, tmp_path, monkeypatch, fault
):
    file = loopback(tmp_path, 3)
    first = await last_line(starts, file, fault)
    assert str(fault) in first
    assert_released(file)
    monkeypatch.delattr(server.lifecycle, "can_begin")
    assert await last_line(starts, file) == first
    assert len(starts.suspects_log) == 1


async def test_a_key_lifts_one_quarantine_for_good_and_no_later_one(
    starts, tmp_path, monkeypatch, caplog
):
    file = loopback(tmp_path, 3)
    monkeypatch.setenv(LIFT, key_in(await last_line(starts, file, REPLACED)))
    renewed = await last_line(starts, file, REPLACED)
    assert (len(starts.servers), caplog.text.count("has lifted the quarantine")) == (2, 1)
    assert await last_line(starts, file) == renewed
    monkeypatch.setenv(LIFT, key_in(renewed))
    await starts.run(file)
    monkeypatch.delenv(LIFT)
    await starts.run(file)
    assert len(starts.servers) == 4


@pytest.mark.parametrize("cause", Cause)
@pytest.mark.parametrize("lost", [(2,), (2, 3)])
async def test_a_quarantined_replica_starts_alone_only_by_rescuing_itself(
    starts, survivor, tmp_path, cause, lost
):
    with closing(Storage.open(survivor, 1)) as storage:
        members = Configuration.decode(storage.configuration()).members
    remember_lost_disks(survivor, frozenset((m.id, m.disk_id) for m in members if m.id in lost))
    impose(survivor, cause, "a peer knew better", "key")
    is_last = len(lost) == 2
    file = loopback(tmp_path)
    with nullcontext() if is_last else pytest.raises(StopError, match="is quarantined"):
        await starts.run(file)
    assert (len(starts.servers), len(records_in(survivor))) == (is_last, not is_last)
    assert_released(file)


async def test_a_script_that_cannot_be_read_stops_only_the_first_start(starts, tmp_path):
    file = loopback(tmp_path)
    beside_script = attrs.evolve(file, file=FileFacts(unread_scripts=("java.env cannot be read",)))
    with pytest.raises(StartError, match=r"java\.env cannot be read"):
        await starts.run(beside_script)
    assert not file.data_dir.exists()
    StoredReplica(file.data_dir, voters=[1]).storage.close()
    await starts.run(beside_script)
    assert len(starts.servers) == 1


async def test_a_removed_replica_ends_with_a_warning_and_no_error(starts, tmp_path, caplog):
    await starts.run(loopback(tmp_path, 3), RemovedError(1))
    assert (len(starts.servers), caplog.messages[-1]) == (1, str(RemovedError(1)))


@pytest.mark.parametrize("key", ["client", "peer", "admin_address", "metrics_address"])
async def test_a_port_that_is_taken_is_named_by_its_key(starts, tmp_path, key):
    admin, metrics = (f"127.0.0.1:{port}" for port in reserve_ports(2))
    file = loopback(tmp_path, 3, admin_address=admin, metrics_address=metrics)
    taken = socket.create_server(("127.0.0.1", file.places[key].port))
    with taken, pytest.raises(StartError, match=f"^{key}: cannot listen on"):
        await starts.run(file)
    assert_released(file)


@pytest.mark.parametrize("key", ["admin_address", "metrics_address"])
async def test_an_address_whose_library_is_missing_says_so(starts, tmp_path, monkeypatch, key):
    for name in ("http_server", "console_site"):
        monkeypatch.setitem(sys.modules, f"coord.server.driver.admin.{name}", None)
    with pytest.raises(StartError, match=f"^{key} needs a package that is not installed"):
        await starts.run(loopback(tmp_path, **{key: f"127.0.0.1:{reserve_ports(1)[0]}"}))


async def test_a_joining_replica_adopts_the_members_that_the_ensemble_reports(starts, tmp_path):
    told = attrs.evolve(loopback(tmp_path, 3), join="127.0.0.1:1")

    async def join(_file):
        return told

    await starts.run(attrs.evolve(told, replicas=told.replicas[:1]), join=join)
    assert starts.servers[0].config is told


async def test_a_signal_ends_the_wait_for_an_ensemble_to_join(starts, tmp_path):
    async def join(_file):
        starts.signal.send_nowait(signal.SIGTERM)
        await trio.sleep_forever()

    file = attrs.evolve(loopback(tmp_path), join="127.0.0.1:1")
    await starts.run(file, join=join)
    assert starts.servers == []
    assert_released(file)


async def test_a_signal_ends_the_wait_for_an_address_after_the_doubts_are_logged(
    starts, tmp_path, monkeypatch, caplog
):
    async def await_places(*_arguments):
        starts.signal.send_nowait(signal.SIGTERM)
        await trio.sleep_forever()

    monkeypatch.setattr("coord.server.driver.lifecycle.await_places", await_places)
    file = loopback(tmp_path, super_digest="super:secret")
    await starts.run(file)
    assert (starts.suspects_log, caplog.messages) == ([], file.doubts)


@pytest.mark.parametrize(
    ("fault", "kind", "text"),
    [
        (DataFolderError("in use"), StartError, "^in use$"),
        (DamagedEntry(5), StopError, "no other voter can send it: run `coord rescue .*data`"),
        (DamagedLog("a bad page"), StopError, "counts as a lost disk"),
    ],
)
async def test_a_folder_that_cannot_be_opened_is_explained(starts, tmp_path, fault, kind, text):
    def refuse(*_arguments, **_options):
        raise fault

    server.Storage.open = refuse
    with pytest.raises(kind, match=text):
        await starts.run(loopback(tmp_path))


@pytest.mark.parametrize("count", [1, 3])
async def test_only_a_replica_that_is_alone_in_its_file_may_found_a_new_ensemble(
    starts, tmp_path, monkeypatch, caplog, count
):
    monkeypatch.setattr(server, "rescue_last_disk", lambda _folder, _warn: "/kept")
    await starts.run(loopback(tmp_path, count))
    assert ("the old data are kept in /kept" in caplog.text) == (count == 1)


@pytest.fixture
def built(tmp_path, request):
    """Yield a `Server` that is constructed, but does not run or listen."""
    file = config(tmp_path, **getattr(request, "param", {}))
    with closing(Storage.open(file.data_dir, file.id)) as storage:
        made = Server(file, storage, ServiceManager({}))
        yield made
        made._stop()


@pytest.mark.parametrize(
    ("built", "refused"),
    [
        ({"four_letter_words": listed}, refused)
        for listed, refused in ((["ruok"], {"envi"}), (["envi"], {"ruok"}), (["*"], set()))
    ],
    indirect=["built"],
)
def test_tell_and_isro_are_answered_whichever_words_are_listed(built, refused):
    words = ("tell", "isro", "ruok", "envi")
    assert {word for word in words if built.answer_command(word) == refusal(word)} == refused


def test_the_servers_own_figures_are_in_its_answers(built):
    built.backups.followed_until_s = 11
    built.backups.rehearsed_s = 22
    built._monitoring.reporter._log_disk.is_there = True
    assert {"zk_coord_disk_hangs\t1", "zk_coord_files_gone\t0"} <= told(built, "tell")
    built._monitoring.open_files.warning = "files are gone"
    assert {
        "zk_coord_backup_until_seconds\t11",
        "zk_coord_backup_rehearsed_seconds\t22",
        "zk_coord_backup_uncopied_seconds\t0",
        "zk_coord_files_gone\t1",
        "zk_coord_warnings\t2",
        "zk_coord_warning_1\tfiles are gone",
    } <= told(built, "tell")
    assert f"process.pid={os.getpid()}" in told(built, "envi")
    assert "serverId=1" in told(built, "conf")


@pytest.mark.parametrize("built", [{"four_letter_words": ["*"]}], indirect=True)
def test_only_srst_resets_the_latencies(built):
    latency = built.replica.clients.latency
    latency.add(5)
    for word, count in (("srvr", 1), ("srst", 0)):
        built.answer_command(word)
        assert latency.recent().count == count


def told(built, word):
    return set(built.answer_command(word).decode().splitlines())


async def test_the_admin_site_resets_only_for_a_get_and_contains_a_failing_chore(built, caplog):
    address = Address("127.0.0.1", reserve_ports(1)[0])
    file = attrs.evolve(built.config, admin_address=address)
    listeners = SimpleNamespace(client_context=None)
    site = AdminSite(file, built._monitoring, built._poller, listeners, built)
    site.admin._listeners[0].socket.close()
    latency = built.replica.clients.latency
    latency.add(5)
    for is_probe in (True, False):
        await site._answer(AdminRequest("/commands/srst", is_probe=is_probe))
        assert latency.recent().count == is_probe
    assert (await site._answer(AdminRequest("/console"))).body.lower().startswith(b"<!doctype")
    assert site._contained(lambda: 1 / 0) > 0
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.parametrize("place", ["locks", "sessions"])
async def test_the_console_asks_the_others_where_sessions_are_connected(built, monkeypatch, place):
    async def ask_for_clients(neighbours):
        neighbours.answers.unlisted = [9]

    monkeypatch.setattr(
        "coord.server.driver.admin.peer_queries.Neighbours.ask_for_clients", ask_for_clients
    )
    monkeypatch.setattr("coord.server.driver.admin.console_site.listen", lambda *_: [])
    file = attrs.evolve(built.config, admin_address=Address("127.0.0.1", 1))
    listeners = SimpleNamespace(client_context=None)
    site = AdminSite(file, built._monitoring, built._poller, listeners, built)
    assert b'"unlisted": [9]' in (await site._answer(AdminRequest(f"/console/{place}"))).body


def test_the_metrics_address_has_only_metrics_and_health_checks_without_warnings(built):
    ask = partial(only_metrics, built._monitoring.status)
    assert [ask(AdminRequest(path)).status for path in ("/metrics", "/commands")] == [200, 404]
    assert ask(AdminRequest("/commands/ruok")).status == 200
    for path in ("/health", "/ready"):
        private = admin_pages.page(path, built._monitoring.status())
        public = ask(AdminRequest(path))
        assert public.status == private.status
        assert json.loads(private.body).keys() - json.loads(public.body).keys() == {"warnings"}


def test_the_status_warns_of_a_tree_that_does_not_fit_in_memory(built):
    built._storage.tree.file.used_bytes = 1 << 60
    for chore in built._folder_chores():
        chore()
    built._chore_writer.run(lambda: None)
    built._chore_writer.ready(0)
    assert any("MiB of memory" in each for each in built._monitoring.status().warnings)


def test_each_key_of_the_file_reaches_its_setting(tmp_path):
    limits = {
        "outstanding_max": 11,
        "write_shares": False,
        "request_bytes_max": 2 << 20,
        "connects_max": 12,
        "connects_per_s": 13,
        "connections_per_host": 14,
        "local_sessions": "keep",
    }
    times = {"tick_ms": 100, "heartbeat_ms": 30, "election_ms": 400, "session_max_ms": 900}
    users = {"super_users": ["x509:CN=a:b"], "require_auth": ["sasl"], "super_digest": "super:x"}
    file = config(tmp_path, readmit="manual", ttl=True, audit=True, **limits, **times, **users)
    made, plain = (server._settings_of(each, 7, 0) for each in (file, config(tmp_path)))
    assert {key: getattr(made.limits, key) for key in limits} == limits
    assert (made.tick_ms, made.node.heartbeat_ms, made.node.election_ms) == (100, 30, 400)
    assert (made.limits.session_timeouts_ms, made.limits.require_auth) == ((200, 900), {"sasl"})
    assert (made.super_users, made.super_digest) == ({Id("x509", "CN=a:b")}, "super:x")
    assert (made.readmits, plain.readmits, bool(made.audit), plain.audit) == (0, 1, 1, None)
    assert (plain.super_digest, plain.joins, plain.limits.deletions_kept) == (None, False, 0)
    first, second = (jute.decode_all(Settings, each.node.genesis) for each in (made, plain))
    assert (first.ttl_nodes, first.super_digest, second.ttl_nodes) == (True, "super:x", False)
    assert first.password_key != second.password_key
    assert first.path_key != second.path_key


@pytest.mark.parametrize(
    ("applied", "level", "calls"), [(0, WRITE_AHEAD_LEVEL, 0), (1, 1, 0), (1, WRITE_AHEAD_LEVEL, 2)]
)
async def test_the_write_ahead_file_waits_for_its_level_and_for_room(
    autojump_clock, monkeypatch, applied, level, calls
):
    async def in_thread(_job):
        tried.append(1)
        if len(tried) == 1:
            raise DiskFull

    tried = []
    machine = SimpleNamespace(settings=SimpleNamespace(format_level=level))
    replica = SimpleNamespace(machine=machine, applied=SimpleNamespace(index=applied))
    running = SimpleNamespace(replica=replica, _storage=SimpleNamespace(write_ahead=None))
    monkeypatch.setattr(trio.to_thread, "run_sync", in_thread)
    with trio.move_on_after(100):
        await Server._create_write_ahead_file(running)
    assert len(tried) == calls


@pytest.mark.parametrize("step", ["rebuild", "name_tree"])
def test_the_log_is_changed_only_after_the_writes_in_flight(built, monkeypatch, step):
    done = []
    with monkeypatch.context() as patch:
        writers = [SimpleNamespace(run=lambda _job: done.append("waited"))] * 2
        log = SimpleNamespace(name_tree=done.append)
        patch.setattr(built, "_log_writers", writers)
        patch.setattr(built, "_storage", SimpleNamespace(log=log, distrust_tree=done.append))
        if step == "rebuild":
            built._prepare_rebuild(DamagedTree("changed"))
        else:
            built.name_tree("changed")
    assert done == ["waited", "waited", "changed"]


async def test_a_replica_with_data_does_not_ask_to_join_again(starts, tmp_path, monkeypatch):
    monkeypatch.setattr(Storage, "is_new", False)
    await starts.run(attrs.evolve(loopback(tmp_path, 3), join="127.0.0.1:1"), join=pytest.fail)
    assert len(starts.servers) == 1


async def test_the_end_closes_a_backup_and_a_checkpoint_and_gives_the_folder_back(
    starts, tmp_path, monkeypatch
):
    done = []
    file = loopback(tmp_path, 3)
    monkeypatch.setattr(server.LiveBackups, "end", lambda _self: done.append("backup"))
    monkeypatch.setattr(server.Checkpointer, "stop", lambda _self: done.append("checkpoint"))
    monkeypatch.setattr(server, "give_to_owner", done.append)
    await starts.run(file)
    assert done == ["backup", "checkpoint", file.data_dir]


def test_the_start_is_logged(built, monkeypatch, caplog):
    monkeypatch.setattr(server.lifecycle, "finish_loading", lambda: None)  # it freezes the heap
    caplog.set_level("INFO", logger="coord.server")
    built._started()
    assert str(built.config.data_dir) in caplog.text


async def test_while_a_replica_runs_its_threads_demand_the_gil_within_a_slice_of_the_loop(
    starts, tmp_path, monkeypatch
):
    async def note_interval(_server):
        during_s.append(sys.getswitchinterval())

    during_s = []
    before_s = sys.getswitchinterval()
    monkeypatch.setattr(Server, "_create_write_ahead_file", note_interval)
    await starts.run(loopback(tmp_path))
    assert during_s[0] < SLICE_S / 2
    assert sys.getswitchinterval() == pytest.approx(before_s, abs=2e-6)


async def test_a_running_replica_creates_its_write_ahead_file(starts, tmp_path, monkeypatch):
    async def create(started):
        asked.append(started)

    asked = []
    monkeypatch.setattr(Server, "_create_write_ahead_file", create)
    await starts.run(loopback(tmp_path))
    assert asked == starts.servers
