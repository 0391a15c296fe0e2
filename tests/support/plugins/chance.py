"""Makes tests repeatable: `--seed` seeds `random`, Hypothesis, Trio's scheduler and `os.urandom`.

Each test is seeded anew, whichever tests ran before. Tests of real servers (`has_real_servers`)
keep the real `os.urandom`, and the choice of free ports ignores the seed.
"""

import gc
import os
import random
from collections.abc import Generator
from contextlib import suppress

import pytest
from hypothesis import settings
from trio._core import _run

from tests.support.plugins.stalls import has_real_servers


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--seed",
        type=int,
        default=0,
        help="seed of Hypothesis, of the order of Trio's tasks, and of all other chance in a test",
    )


@pytest.hookimpl(tryfirst=True)  # before Hypothesis reads its option
def pytest_configure(config: pytest.Config) -> None:
    option = config.option
    option.hypothesis_seed = option.hypothesis_seed or str(option.seed)
    # Where the variable CI is set, Hypothesis derandomizes, and then ignores the seed.
    settings.register_profile("seeded", settings(), derandomize=False)
    settings.load_profile("seeded")
    option.ensemble_seed = option.ensemble_seed or option.seed
    with suppress(ImportError):  # newer versions draw constants from whatever is imported so far
        from hypothesis.internal.conjecture import providers

        providers._get_local_constants = lambda: providers._local_constants
    if hasattr(config, "workerinput"):  # real replicas must agree although their hashes differ
        os.environ.pop("PYTHONHASHSEED", None)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes(config: pytest.Config) -> None:
    os.environ.setdefault("PYTHONHASHSEED", str(config.option.seed))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    seed = f"{item.config.option.seed} {item.nodeid}"
    random.seed(f"random {seed}")
    _run._r.seed(f"scheduler {seed}")  # pytest-trio makes Trio sort its tasks before it shuffles
    with pytest.MonkeyPatch.context() as patch:
        if not has_real_servers(item):
            draw = random.Random(f"urandom {seed}").randbytes
            patch.setattr(os, "urandom", draw)
            patch.setattr(random, "_urandom", draw)  # `secrets` uses this one
        return (yield)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
    """Collect a file's garbage, whose finalizers might warn or log in a test of the next file."""
    yield
    if nextitem is None or nextitem.path != item.path:
        gc.collect()
        gc.freeze()  # otherwise each later collection would scan what earlier files have left
