"""The subprocess that records one workload in one checkout: `python -m … WORKLOAD FILE`.

It imports coord late, because tests/conftest.py must be imported first.
"""

import random
import re
import sys
from pathlib import Path

import pytest

from tests.compare.traces import writing_traces

SEEDS = re.compile(r"(\w+):(\d+):(\d+)")


def record_seeds(kind, seeds, write):
    from tests.compare.recorder import Recorder
    from tests.compare.stories import story_of
    from tests.simulation.__main__ import PARTS

    if kind != "stories" and kind not in PARTS:
        sys.exit(f"There is no kind {kind}. Choose among: stories, {', '.join(PARTS)}")
    if not seeds:
        sys.exit("KIND:A:B runs the seeds A to B - 1, so B must be greater than A")
    recorder = Recorder(write)
    for seed in seeds:
        random.seed(seed)
        run = story_of(seed, recorder.note) if kind == "stories" else PARTS[kind].of(seed)
        timeline = None if kind == "stories" else run.world.timeline
        with recorder.tracing(f"{kind}:{seed}:{seed + 1}", timeline):
            try:
                run.to_the_end()
            except Exception as error:
                if kind == "stories":  # a story asserts nothing, so this is a crash
                    error.add_note(f"in stories:{seed}:{seed + 1}")
                    raise
                recorder.note_outcome(f"failed, {error!r}", has_failed=True)
            else:
                recorder.note_outcome(f"passed, {run}", has_failed=False)


class RecordedTests:
    """A pytest plugin that runs only tests that use virtual time, and records a trace of each."""

    def __init__(self, write):
        self._write = write

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items[:] = filter(is_in_virtual_time, items)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self):
        from tests.compare.recorder import Recorder

        self._recorder = Recorder(self._write)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        with self._recorder.tracing(item.nodeid):
            return (yield)

    def pytest_runtest_logreport(self, report):
        if report.when == "call" or not report.passed:
            self._recorder.note_outcome(report.outcome, has_failed=report.failed)


def is_in_virtual_time(test):
    from tests.support.plugins.stalls import has_real_servers

    has_threads = "beside_threads" in test.fixturenames
    return "autojump_clock" in test.fixturenames and not (has_threads or has_real_servers(test))


def record_tests(path, write):
    options = ["-n0", "--assert=plain", "--tb=line"]
    if Path(path).is_dir():
        options += ["-m", "not costly"]
    status = pytest.main([path, *options], plugins=[RecordedTests(write)])
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        sys.exit("A workload is KIND:A:B, or a path with tests that use `autojump_clock`")


def main(workload, file):
    with writing_traces(Path(file)) as write:
        if seeds := SEEDS.fullmatch(workload):
            record_seeds(seeds[1], range(int(seeds[2]), int(seeds[3])), write)
        else:
            record_tests(workload, write)


if __name__ == "__main__":
    main(*sys.argv[1:])
