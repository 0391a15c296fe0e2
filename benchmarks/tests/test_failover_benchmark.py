"""`benchmarks failover` puts real services through faults, and finds no harm."""

import pytest

from benchmarks import failover
from tests.support.commands import run_python


@pytest.mark.release  # each takes minutes
@pytest.mark.timeout(900)
@pytest.mark.parametrize("service", ["redis", "postgres", "address"])
def test_a_service_comes_through_its_faults(service):
    if reason := failover.unmet_needs():
        pytest.skip(reason)
    printed = run_python("-m", "benchmarks", "failover", "--services", service, "--runs", "1")
    assert "a planned switch" in printed
    assert printed.endswith("no harm\n")


@pytest.mark.timeout(600)
def test_voters_of_postgres_lose_no_commit_in_a_round_of_faults(request):
    if reason := failover.unmet_needs():
        pytest.skip(reason)
    seed = request.config.getoption("seed")
    words = f"--seeds={seed}:{seed + 1}", "--bursts=2"
    assert "right" in run_python("-m", "benchmarks.failover.postgres_rounds", *words)
