"""A fixture for all tests of commands, which replaces the client's probe for `coord dev`."""

import pytest


@pytest.fixture(autouse=True)
def kit_counts_as_dev(monkeypatch):
    """Pretend that `coord dev` answers, so that clients in this process skip their probe for it."""

    async def dev_answers():
        return True

    monkeypatch.setattr("coord.client._network.dev_addresses.dev_answers", dev_answers)
