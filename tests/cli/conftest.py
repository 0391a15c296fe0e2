"""What all tests of the commands in memory need."""

import pytest


@pytest.fixture(autouse=True)
def kit_counts_as_dev(monkeypatch):
    """A command without --hosts must not ask whatever listens at this machine's port 2181."""

    async def dev_answers():
        return True

    monkeypatch.setattr("coord.client._network.dev_addresses.dev_answers", dev_answers)
