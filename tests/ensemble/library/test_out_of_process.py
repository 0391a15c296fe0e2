"""`out_of_process_lock`: a helper process holds a lock, while it or its program is disturbed."""

import copy
import enum
import gc
import math
import os
import pickle
import re
import signal
import socket
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from coord import client
from coord.client import blocking
from coord.client._flavours import out_of_process
from tests.ensemble.library.out_of_process_programs import (
    Program,
    children_of,
    command_line,
    helper_of,
    helpers_of,
    is_helper,
    thread_states,
)
from tests.support.commands import coord_here, run_python
from tests.support.processes import PATIENCE_S, reserve_ports, stretched, wait_for
from tests.support.secure_servers import SecureCoordEnsemble
from tests.support.servers import CoordEnsemble
from tests.support.systems.stubs import LIKE

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or LIKE in os.environ, reason="only Linux lists a process's children"
)

SHORT_S = 4
"""The session timeout of a test that waits for an expiry."""
LONG_S = 600
"""The session timeout of most other tests, so long that their waits end before an expiry."""
ME = os.getpid()


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    folder = tmp_path_factory.mktemp("coord")
    with CoordEnsemble(folder, 1, tick_ms=500, session_max_ms=LONG_S * 1000) as ensemble:
        yield ensemble


@pytest.fixture
def zk(servers):
    with blocking.connect(servers.hosts, session_timeout=LONG_S) as connected:
        yield connected


@pytest.fixture
def path(request):
    return "/" + request.node.name


@pytest.fixture
def lock(servers, path):
    """A function that returns an `out_of_process_lock` on the test's path, for this process."""
    return partial(blocking.out_of_process_lock, path, hosts=servers.hosts, session_timeout=LONG_S)


@pytest.fixture
def program(servers, path):
    return partial(Program, f"{servers.hosts}?session_timeout={LONG_S}s", path)


def line(zk, path):
    """Return the queue of the lock at `path`: the holder, then the waiters."""
    zk.sync()
    found = zk.describe_lock(path)
    return [*found.holders, *found.waiting]


def is_valid(held):
    try:
        held.check()
    except client.LockLost:
        return False
    return True


def unlock(zk, path):
    zk.delete(f"{path}/{line(zk, path)[0].name}")


def is_shown_with_pid(servers, path):
    """Whether the output of `coord locks` for `path` contains this process's pid."""
    shown = coord_here("locks", path, "--hosts", servers.hosts).stdout
    return re.search(rf"\b{ME}\b", shown) is not None


def write_guarded(zk, guard):
    with zk.transaction() as both:
        both.add(guard)
        both.set_data("/", b"")


@contextmanager
def deaf_server():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", reserve_ports(1)[0]))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


# An ordinary lock.


def test_the_lock_outlasts_a_call_that_keeps_the_gil_beyond_the_session_timeout(program, zk, path):
    code = f"""
        with lock(session_timeout={SHORT_S}) as held:
            say("in")
            keep_gil({SHORT_S + 2})
            say(outcome(held.check))
            wait_for_test()
        say("left")
    """
    with program(code) as job:
        assert [job.said(), job.said()] == ["in", "passed"]
        assert len(line(zk, path)) == 1
        job.go_on()
        assert (job.said(), line(zk, path)) == ("left", [])


def test_it_excludes_an_ordinary_lock_both_ways_and_has_a_token_and_a_guard(lock, zk, path):
    with zk.lock(path) as before, pytest.raises(client.Taken), lock(timeout=0):
        pass
    with lock(b"x" * 300_000) as held:
        with pytest.raises(client.Taken), zk.lock(path, timeout=0):
            pass
        assert (held.path, line(zk, path)[0].data) == (path, b"x" * 300_000)
        write_guarded(zk, guard := held.guard())
    with zk.lock(path, timeout=0) as after:
        assert before.token < held.token < after.token
    for late in (held.check, held.guard):
        with pytest.raises(client.LockLost, match="block"):
            late()
    with pytest.raises(client.NoNode):
        write_guarded(zk, pickle.loads(pickle.dumps(guard)))


def test_the_hold_has_four_members_and_stays_in_its_process(lock):
    with lock() as held:
        assert [name for name in dir(held) if name[0] != "_"] == ["check", "guard", "path", "token"]
        for duplicate in (pickle.dumps, copy.deepcopy):
            with pytest.raises(TypeError, match=r"pass held\.token or held\.guard"):
                duplicate(held)


def test_arguments_may_have_types_that_only_the_program_knows(servers, zk):
    names = enum.StrEnum("Names", {"JOB": "/named", "PROOF": "sync"})
    settings = {"hosts": servers.hosts, "prove": names.PROOF}
    with blocking.out_of_process_lock(names.JOB, memoryview(b"a"), **settings):
        assert line(zk, "/named")[0].data == b"a"


def test_operators_see_the_pid_of_the_program(servers, lock, path):
    with lock():
        wait_for(lambda: is_shown_with_pid(servers, path), "the pid", seconds=stretched(10))


def test_a_login_with_tls_works_and_no_command_line_has_its_password(tmp_path):
    with SecureCoordEnsemble(tmp_path, 1) as secure:
        config = client.ClientConfig.from_env(secure.super_variables)
        password = secure.super_variables["COORD_AUTH"].rpartition(":")[2]
        with blocking.out_of_process_lock("/a", hosts=config, session_timeout=40):
            helper = helper_of(ME)
            assert password not in command_line(helper)
            assert password not in Path(f"/proc/{helper}/environ").read_text()
        wrong = blocking.out_of_process_lock("/a", hosts=config, auth="digest:super:wrong")
        with pytest.raises(client.AuthFailed), wrong:
            pass


def test_the_helper_imports_nothing_from_a_folder_that_the_program_has_added_since(
    program, tmp_path
):
    for name in ("coord", "trio", "outcome", "queue"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit")
    code = f"""
        entering = lock()
        os.chdir({str(tmp_path)!r})
        sys.path.insert(0, os.getcwd())
        with entering:
            say("in")
    """
    with program(code) as job:
        assert job.said() == "in"


def test_the_helper_starts_in_a_deleted_folder(program, tmp_path):
    """Like a notebook's kernel, the program has "" in its `sys.path`."""
    code = f"""
        os.chdir({str(tmp_path)!r})
        os.rmdir(os.getcwd())
        with lock():
            say("in")
    """
    with program(code) as job:
        assert job.said() == "in"


def board_file(helper):
    """Return the name that the kernel shows for the file which a helper shares with its program."""
    descriptor = command_line(helper).split("\0")[-2]
    return str(Path(f"/proc/{helper}/fd/{descriptor}").readlink())


@pytest.mark.parametrize("has_room", [True, False])
def test_a_python_without_memfd_shares_memory_with_its_helper_if_there_is_room(
    lock, monkeypatch, has_room
):
    """conda's Python is one. On a disk, a stall would keep the helper from confirming the hold."""
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr(tempfile, "tempdir", "/var/tmp")
    if not has_room:
        monkeypatch.setattr(out_of_process, "SHARED_BYTES_MIN", math.inf)
    with lock():
        assert board_file(helper_of(ME)).startswith("/dev/shm/" if has_room else "/var/tmp/")


def test_the_helper_keeps_no_file_of_the_program_open(lock):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.set_inheritable(True)
        with lock():
            theirs.close()
            assert ours.recv(1, socket.MSG_DONTWAIT) == b""


@pytest.mark.parametrize(
    "holds", [4, pytest.param(200, marks=[pytest.mark.release, pytest.mark.timeout(1800)])]
)
def test_descriptors_and_processes_stay_level(lock, holds):
    def after(count):
        for _ in range(count):
            with lock() as held:
                kept.append(held)
        return len(os.listdir("/proc/self/fd")), children_of(ME)

    kept = []
    gc.collect()  # garbage of earlier tests may have descriptors
    assert after(1) == after(holds)


# A loss.


@pytest.mark.parametrize("number", [signal.SIGSTOP, signal.SIGKILL])
def test_no_check_passes_after_a_rival_has_entered_beside_a_stopped_or_killed_helper(
    servers, lock, zk, path, monkeypatch, number
):
    """Even with `release_on_crash`, the helper's death must not free the lock at once."""
    with ExitStack() as stack:
        held = stack.enter_context(lock(session_timeout=SHORT_S, release_on_crash=True))
        monkeypatch.setattr(out_of_process, "SILENT_TICKS_MAX", 2)
        wait_for(lambda: is_shown_with_pid(servers, path), "the helper has read all replies")
        os.kill(helper_of(ME), number)
        with zk.lock(path, timeout=PATIENCE_S):
            assert not is_valid(held)
        with pytest.raises(client.LockLost, match="stopped or dead"):
            stack.close()
    assert helpers_of(ME) == []


def test_a_loss_is_final_even_if_a_later_deadline_arrives(lock, monkeypatch):
    with ExitStack() as stack:
        held = stack.enter_context(lock())
        with monkeypatch.context() as patch:
            patch.setattr(out_of_process, "boottime", lambda: float("inf"))
            assert not is_valid(held)
        assert not is_valid(held)
        with pytest.raises(client.LockLost):
            stack.close()


def test_a_check_reports_that_an_operator_has_unlocked(lock, zk, path):
    with ExitStack() as stack:
        held = stack.enter_context(lock())
        unlock(zk, path)
        wait_for(lambda: not is_valid(held), "the loss")
        for later in (held.check, stack.close):
            with pytest.raises(client.LockLost, match="znode was deleted"):
                later()


def test_the_end_of_the_block_reports_a_loss_that_no_check_has_seen(lock, zk, path):
    def fail_unlocked(error):
        with lock():
            unlock(zk, path)
            raise error

    with pytest.raises(client.LockLost) as lost:
        fail_unlocked(error := KeyError())
    assert lost.value.__cause__ is error
    with pytest.raises(KeyboardInterrupt):
        fail_unlocked(KeyboardInterrupt())


def test_after_a_loss_the_znode_stays_until_the_block_ends(servers, lock, zk, path):
    """While its session lives, a lock that counts as lost excludes rivals until its block ends.

    The server is paused until the helper process gives the lock up for lost, but not until the
    session expires.
    """
    with ExitStack() as stack:
        held = stack.enter_context(lock(session_timeout=2 * SHORT_S))
        with servers.paused(1):
            wait_for(lambda: held._helper._board.reason, "the helper gives up")
        with pytest.raises(client.Taken), zk.lock(path, timeout=3):
            pass
        with pytest.raises(client.LockLost, match="no server confirmed in time"):
            stack.close()


def test_the_helper_ignores_every_signal_that_it_can(lock, zk, path):
    """`systemctl kill` sends a signal, such as SIGUSR1, to all processes of a service."""
    with lock() as held:
        helper = helper_of(ME)
        for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
            os.kill(helper, number)
        with pytest.raises(client.Taken), zk.lock(path, timeout=0.3):
            pass
        assert is_helper(helper)
        assert os.getpgid(helper) != os.getpgrp(), "Ctrl-Z would stop the helper"
        held.check()


def test_a_fork_has_no_hold_and_releases_nothing(program, zk, path):
    code = """
        with lock() as held:
            if not (child := os.fork()):
                say(outcome(held.check))
                sys.exit()
            os.waitpid(child, 0)
            say(outcome(held.check))
            wait_for_test()
    """
    with program(code) as job:
        assert [job.said(), job.said()] == ["LockLost", "passed"]
        assert len(line(zk, path)) == 1


# The end of the program.

HOLDS_IN_A_THREAD = """
    def hold():
        with lock({options}):
            say("in")
            threading.Event().wait()
    threading.Thread(target=hold, daemon=True).start()
    wait_for_test()
    {ending}
"""
KILL = "os.kill(os.getpid(), signal.SIGKILL)"
EXEC = "os.execvp('cat', ['cat'])"
KILL_BESIDE_A_FORK = f"{KILL} if ctypes.PyDLL(None).fork() else os.read(0, 1)"
"""This fork runs none of Python's hooks, so it keeps the link to the helper open."""


@pytest.mark.parametrize(
    ("ending", "options", "is_released"),
    [
        pytest.param("sys.exit()", "", True, id="exit"),
        pytest.param(KILL, "release_on_crash=True", True, id="kill-with-release-on-crash"),
        pytest.param(KILL, "", False, id="kill"),
        pytest.param(EXEC, "", False, id="exec"),
        pytest.param(KILL_BESIDE_A_FORK, "", False, id="kill-beside-a-fork"),
    ],
)
def test_the_helper_ends_with_its_program_and_releases_only_when_an_ordinary_holder_would(
    program, zk, path, ending, options, is_released
):
    with program(HOLDS_IN_A_THREAD.format(options=options, ending=ending)) as job:
        assert job.said() == "in"
        helper = helper_of(job.pid)
        job.go_on()
        wait_for(lambda: not is_helper(helper), "the helper ends", seconds=stretched(10))
        assert (line(zk, path) == []) is is_released


def test_a_stopped_helper_ends_with_its_program(program):
    code = HOLDS_IN_A_THREAD.format(options="", ending=KILL)
    with program(code, start_new_session=True) as job:
        assert job.said() == "in"
        os.kill(helper := helper_of(job.pid), signal.SIGSTOP)
        # When the program dies, the kernel wakes only a helper whose last thread has stopped.
        wait_for(lambda: thread_states(helper) == {"T"}, "all of the helper's threads stop")
        job.go_on()
        wait_for(lambda: not is_helper(helper), "the helper ends")


def test_a_waiter_that_is_killed_leaves_the_queue(program, zk, path):
    with zk.lock(path), program("with lock(): pass") as job:
        wait_for(lambda: len(line(zk, path)) == 2, "the program waits")
        job.process.kill()
        wait_for(lambda: len(line(zk, path)) == 1, "its place is gone")


# Every wait ends.


def test_ctrl_c_ends_the_wait_and_leaves_nothing(program, zk, path):
    code = """
        say(outcome(lock().__enter__))
        wait_for_test()
    """
    with zk.lock(path), program(code) as job:
        wait_for(lambda: len(line(zk, path)) == 2, "the program waits")
        job.process.send_signal(signal.SIGINT)
        assert job.said() == "KeyboardInterrupt"
        assert (len(line(zk, path)), children_of(job.pid)) == (1, [])


@pytest.mark.parametrize("seconds", [0.01, 1.5])
def test_fail_after_ends_the_start_or_the_wait_and_leaves_nothing(lock, zk, path, seconds):
    with zk.lock(path):
        with pytest.raises(TimeoutError, match="fail_after"), blocking.fail_after(seconds), lock():
            pass
        assert (len(line(zk, path)), helpers_of(ME)) == (1, [])


@pytest.mark.parametrize(
    ("limit", "error"), [("timeout", client.TimedOut), ("connect_timeout", client.Away)]
)
def test_a_time_limit_ends_the_wait_for_servers(lock, limit, error):
    with deaf_server() as hosts, pytest.raises(error), lock(hosts=hosts, **{limit: 0.2}):
        pass


@pytest.mark.parametrize("number", [signal.SIGSTOP, signal.SIGKILL])
def test_the_wait_ends_if_the_helper_is_stopped_or_killed_at_its_start(
    lock, zk, path, monkeypatch, number
):
    """The lock's data exceed a pipe's buffer. Sending them to the helper must not block."""
    with zk.lock(path), ThreadPoolExecutor() as pool:
        entering = pool.submit(lock(b"x" * 300_000).__enter__)
        os.kill(helper_of(ME), number)
        monkeypatch.setattr(out_of_process, "SILENT_TICKS_MAX", 2)
        with pytest.raises(client.ClientClosed, match="helper process"):
            entering.result(PATIENCE_S)
    assert helpers_of(ME) == []


def test_a_helper_with_a_pulse_may_wait_for_longer_than_a_silent_one(lock, zk, path, monkeypatch):
    ticks = round(stretched(1) / out_of_process.TICK_SECONDS)
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        with zk.lock(path):
            entering = pool.submit(stack.enter_context, lock())
            wait_for(lambda: len(line(zk, path)) == 2, "the helper waits")
            monkeypatch.setattr(out_of_process, "SILENT_TICKS_MAX", ticks)
            with pytest.raises(TimeoutError):
                entering.result(1.5 * ticks * out_of_process.TICK_SECONDS)
            monkeypatch.undo()
        entering.result(PATIENCE_S).check()


def test_forks_in_another_thread_do_not_stall_the_start(program):
    """The lock's helper process starts although another thread of the program keeps forking.

    Each forked child lives until the test ends, and keeps its inherited file descriptors open.
    """
    code = """
        def fork_often():
            for _ in range(40):
                if not os.fork():
                    os._exit(len(os.read(0, 1)))
                threading.Event().wait(0.0005)
        entering = lock()
        threading.Thread(target=fork_often).start()
        with entering as held:
            say(outcome(held.check))
        say("left")
    """
    with program(code) as job:
        assert [job.said(), job.said()] == ["passed", "left"]


@pytest.mark.parametrize(
    "change",
    [
        pytest.param("signal.signal(signal.SIGCHLD, signal.SIG_IGN)", id="reap"),
        pytest.param("os.getuid() or os.setuid(65534)", id="kill"),
    ],
)
def test_a_program_that_cannot_reap_or_kill_its_helper_can_leave_its_block(program, change):
    code = f"""
        with lock():
            {change}
        say("left")
    """
    with program(code) as job:
        assert job.said() == "left"


def test_a_thread_that_would_wait_for_itself_is_refused_even_after_a_loss(lock, zk, path):
    def ask_twice():
        with lock() as held:
            with pytest.raises(client.Taken), lock(timeout=0):
                pass
            unlock(zk, path)
            wait_for(lambda: not is_valid(held), "the loss")
            with pytest.raises(RuntimeError, match="would wait for itself"), lock():
                pass

    with pytest.raises(client.LockLost):
        ask_twice()


# Its price.


def test_it_loads_at_its_first_use():
    code = (
        "import sys; from coord.client import blocking; dir(blocking); print(*sys.modules);"
        "blocking.out_of_process_lock; print(*sys.modules)"
    )
    before, after = run_python("-c", code).splitlines()
    for name in ("out_of_process", "helper_process"):
        assert (name in before, name in after) == (False, True)


def test_the_helper_needs_at_most_40_mib_of_its_own(lock):
    with lock():
        status = Path(f"/proc/{helper_of(ME)}/status").read_text()
    assert int(status.partition("RssAnon:")[2].split()[0]) < 40 * 1024
