"""`MultiFailed.raise_unless` raises the error of a recipe's transaction unless it is expected."""

import pytest

from coord import client
from coord.client._base.errors import MultiFailed


def test_only_an_unexpected_failure_is_raised():
    failed = MultiFailed(0, client.NoNode("/a"))
    failed.raise_unless(client.NodeExists, client.NoNode)
    with pytest.raises(client.NoNode):
        failed.raise_unless(client.NodeExists)
