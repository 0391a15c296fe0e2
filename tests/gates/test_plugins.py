"""A hang, a leak and a needless skip each fail their test, and the run goes on."""

import sys
from xml.etree import ElementTree as ET

import pytest

from tests.ensemble.commands import run

TESTS = """
import signal, subprocess, sys, threading, time
import freezegun, pytest, trio

SLEEPER = [sys.executable, "-c", "import time; time.sleep(300)"]
short = pytest.mark.timeout(1)
cleaned = []

def stuck():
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

@pytest.mark.timeout(3)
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
    subprocess.run(SLEEPER)

@short
async def test_task(nursery, autojump_clock):
    nursery.start_soon(stuck_task)
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM):
        await trio.sleep_forever()

@short
async def test_spinning():
    while True: pass

def test_leaves_a_thread():
    threading.Thread(target=stuck, name="forgotten", daemon=True).start()

def test_leaves_a_process():
    cleaned.append(subprocess.Popen(SLEEPER))

def test_lacks_a_program():
    pytest.skip("spin is not installed")

def test_lacks_a_right():
    pytest.skip("only root can give files away")

@pytest.fixture(scope="module")
def server():
    with subprocess.Popen(SLEEPER) as process:
        yield
        process.kill()

def test_shares(server): pass

def test_last(server):
    assert cleaned[0] is True
    assert cleaned[1].wait(60) == -signal.SIGKILL
"""


@pytest.fixture(scope="module")
def failures(tmp_path_factory):
    """The text of each test's failures, from a run under pytest-xdist."""
    folder = tmp_path_factory.mktemp("plugins")
    (folder / "test_them.py").write_text(TESTS)
    (folder / "test_module.py").write_text("import pytest; pytest.importorskip('no_such_module')")
    (folder / "pytest.ini").write_text("[pytest]\ntrio_mode = true\nleak_grace = 1\n")
    plugins = [f"-ptests.plugins.{name}" for name in ("leaks", "hangs", "skips")]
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
