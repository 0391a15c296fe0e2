"""The fleet benchmark connects its clients, and computes how fast the servers admit them."""

import pytest

from benchmarks.fleet.events import admission_rates
from benchmarks.fleet.generator import LoadGenerator, generating
from benchmarks.fleet.servers import FLEET, OFFENDER, serving
from tests.support.processes import PATIENCE_S, wait_for

pytestmark = pytest.mark.release


def test_fleet_clients_read_and_reconnect_and_a_runaway_writer_grows_the_log(tmp_path):
    with serving("coord", tmp_path) as servers:
        with generating(servers.team(FLEET)) as clients:
            clients.call(LoadGenerator.add_readers)
            clients.call(LoadGenerator.add_clients, 5)
            assert clients.wait_until_connected(PATIENCE_S) == 0
            clients.call(LoadGenerator.reconnect_all)
            assert clients.wait_until_connected(PATIENCE_S) == 0
            assert clients.call(LoadGenerator.tally).reconnects >= 5
            assert len(clients.call(LoadGenerator.admission_times)) == 5
            wait_for(lambda: clients.call(LoadGenerator.tally).reads, "a read is answered")
        with generating(servers.team(OFFENDER)) as writers:
            before = servers.zxid()
            writers.call(LoadGenerator.add_writers, 1)
            writers.call(LoadGenerator.start_writers, 1)
            wait_for(lambda: servers.zxid() > before + 1000, "the log grows")


def test_a_stall_lowers_the_admission_rate_and_an_unfinished_last_second_does_not():
    steady = [number / 4 for number in range(10)]
    assert admission_rates(0, steady) == [4, 4, 4]
    assert admission_rates(0, [*steady, 5.0]) == [4, 4, 2, 0, 0]
    assert admission_rates(-2, steady) == [0, 4, 4, 4]
