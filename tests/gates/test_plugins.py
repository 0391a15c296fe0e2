"""The pytest plugins fail a test that hangs, leaks or, with `--all-installed`, skips needlessly.

They also hide a machine's stalls from Trio's clock, and seed the usual sources of randomness.
"""

import sys
from xml.etree import ElementTree as ET

import pytest
import trio

from coord.base.host.clock import monotonic
from tests.support.commands import run, run_python
from tests.support.plugins import stalls

TESTS = """
import signal, subprocess, sys, threading, time
import freezegun, pytest, trio.testing

short = pytest.mark.timeout(200)
cleaned = []

def ring():  # lets the time limit pass now, if one is set
    left, interval = signal.getitimer(signal.ITIMER_REAL)
    assert 0 < left <= 200
    signal.setitimer(signal.ITIMER_REAL, 0.001, interval)

def sleeper():
    program = "import time; print(flush=True); time.sleep(300)"
    process = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE)
    process.stdout.readline()
    return process

def stuck():
    ring()
    threading.Event().wait()

async def stuck_task():
    try:
        await trio.sleep_forever()
    finally:
        await trio.lowlevel.cancel_shielded_checkpoint()
        cleaned.append(True)

@pytest.fixture
def bad_start():
    stuck()

@pytest.fixture
def bad_end():
    yield
    stuck()

@short
def test_setup(bad_start): pass

@short
def test_teardown_after_a_failure(bad_end): assert False

@short
def test_cleanup():
    try:
        stuck()
    finally:
        stuck()

@short
def test_caught():
    with pytest.raises(BaseException):
        stuck()

@short
def test_frozen():
    with freezegun.freeze_time("2020-01-01"):
        stuck()

@short
def test_thread():
    thread = threading.Thread(target=stuck, daemon=True)
    thread.start()
    thread.join()

@short
def test_process():
    with sleeper() as process:
        try:
            ring()
            process.wait()
        finally:
            process.kill()

@short
async def test_task(nursery, autojump_clock):
    nursery.start_soon(stuck_task)
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM):
        await trio.testing.wait_all_tasks_blocked()
        ring()
        await trio.sleep_forever()

@short
async def test_spinning():
    ring()
    while True: pass

def test_leaves_a_thread():
    threading.Thread(target=threading.Event().wait, name="forgotten", daemon=True).start()

def test_leaves_a_process():
    cleaned.append(sleeper())

def test_lacks_a_program():
    pytest.skip("spin is not installed")

def test_lacks_a_right():
    pytest.skip("only root can give files away")

@pytest.fixture(scope="module")
def server():
    with sleeper() as process:
        yield
        process.kill()

def test_shares(server): pass

def test_last(server):
    assert cleaned[0] is True
    assert cleaned[1].wait(60) == -signal.SIGKILL
"""


@pytest.fixture(scope="module")
def failures(tmp_path_factory):
    """Run the sample tests under pytest-xdist, and return each test's failure text by name."""
    folder = tmp_path_factory.mktemp("plugins")
    (folder / "test_them.py").write_text(TESTS)
    (folder / "test_module.py").write_text("import pytest; pytest.importorskip('no_such_module')")
    (folder / "pytest.ini").write_text("[pytest]\ntrio_mode = true\nleak_grace = 1\n")
    plugins = [f"-ptests.support.plugins.{name}" for name in ("leaks", "hangs", "skips")]
    options = ["-n1", "--all-installed", "--junitxml=report.xml"]
    run(sys.executable, "-m", "pytest", *plugins, *options, folder=folder)
    found = {}
    for case in ET.parse(folder / "report.xml").iter("testcase"):
        name = case.get("name").removeprefix("test_")
        found[name] = found.get(name, "") + "".join(x.text for x in case if x.tag != "skipped")
    return found


@pytest.mark.parametrize(
    ("name", "place"),
    [
        ("setup", "in bad_start"),
        ("teardown_after_a_failure", "in bad_end"),
        ("cleanup", "in test_cleanup"),
        ("caught", "in test_caught"),
        ("frozen", "in test_frozen"),
        ("thread", "in stuck"),
        ("process", "time.sleep"),
        ("task", "in stuck_task"),
        ("spinning", "in test_spinning"),
    ],
)
def test_a_hang_is_a_failure_that_shows_the_place(failures, name, place):
    assert "Timeout: no end after" in failures[name]
    assert place in failures[name]


def test_a_leak_is_a_failure_of_the_test_that_caused_it(failures):
    assert "test_leaves_a_thread left thread forgotten" in failures["leaves_a_thread"]
    assert "test_leaves_a_process left process" in failures["leaves_a_process"]


def test_only_a_limit_of_the_machine_excuses_a_skip(failures):
    assert "spin is not installed" in failures["lacks_a_program"]
    assert "no_such_module" in failures["module"]
    assert failures["lacks_a_right"] == ""


def test_the_run_goes_on_after_tasks_have_cleaned_up_and_processes_were_killed(failures):
    assert failures["shares"] == failures["last"] == ""


async def test_trios_clock_counts_a_stall_as_one_step(monkeypatch):
    before = trio.current_time()
    monkeypatch.setattr(stalls, "monotonic", lambda: monotonic() + 60)
    assert trio.current_time() - before == pytest.approx(stalls.STEP_S)


DRAWS = """
import os, random, secrets, sys
import hypothesis.strategies, pytest, trio

@pytest.mark.trio
async def test_it():
    async def note(number):
        order.append(number)

    order, examples = [], []
    async with trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(note, number)

    @hypothesis.given(hypothesis.strategies.integers())
    def draw(number):
        examples.append(number)

    draw()
    for each in order, examples, random.random(), os.urandom(8), secrets.token_hex(), hash("a"):
        print("drawn", each, file=sys.stderr)
"""


def test_a_seed_decides_all_that_a_test_draws(tmp_path):
    def drawn(seed):
        plugins = ("-ptests.support.plugins.chance", "-pcoord.client.testing.pytest_plugin")
        options = ("-n1", "-rP", f"--seed={seed}")
        said = run_python("-m", "pytest", *plugins, *options, folder=tmp_path)
        return [line for line in said.splitlines() if line.startswith("drawn")]

    (tmp_path / "test_it.py").write_text(DRAWS)
    first, again, other = drawn(1), drawn(1), drawn(2)
    assert first == again
    assert [one != another for one, another in zip(first, other, strict=True)] == [True] * 6
