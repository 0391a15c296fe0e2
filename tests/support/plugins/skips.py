"""With `--all-installed`, a skipped test fails, so that a missing package cannot hide a test.

`BEYOND_PACKAGES` matches the skip reasons that are still allowed, such as a host without IPv6.
"""

import re
from collections.abc import Generator

import pytest

BEYOND_PACKAGES = re.compile(
    "no network namespace can be made|mounting is not permitted|there is no IPv6|only root can"
    "|not in memory|a process may open only|this clone has no history|Linux|has no shared library"
)
"""Matches the skip reasons that name a limit of the kernel, the user, Python or the git clone."""

Report = pytest.TestReport | pytest.CollectReport


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--all-installed",
        action="store_true",
        help="fail a test that is skipped for want of a program or a package",
    )


def judged(report: Report, config: pytest.Config) -> Report:
    if report.skipped and isinstance(report.longrepr, tuple) and config.option.all_installed:
        reason = report.longrepr[2]
        if not BEYOND_PACKAGES.search(reason):
            report.outcome = "failed"
            report.longrepr = (
                f"{reason}\nInstall what is missing in .ci/run. If no package can help, "
                "add the reason to BEYOND_PACKAGES in tests/support/plugins/skips.py."
            )
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Report, Report]:
    return judged((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, Report, Report]:
    return judged((yield), collector.config)
