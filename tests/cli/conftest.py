"""A fixture for all tests of commands, which keeps them away from a real `coord dev`."""

import pytest


@pytest.fixture(autouse=True)
def kit_counts_as_dev(monkeypatch):
    """Pretend that `coord dev` answers, so that no command probes this machine's port 2181."""

    async def dev_answers():
        return True

    monkeypatch.setattr("coord.client._network.dev_addresses.dev_answers", dev_answers)
