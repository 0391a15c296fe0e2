"""After a mistake is undone, each long-lived part works again, or has ended with an error.

tests/ensemble/security/test_comeback.py has the mistakes that need real replicas.
"""

import pytest

from coord import client
from tests.client.comeback.mistakes import MISTAKES, SHOP
from tests.client.comeback.table import Table


@pytest.mark.parametrize("mistake", MISTAKES)
async def test_no_part_stays_alive_and_useless(servers, root, skip, mistake):
    table = Table(client.ClientConfig(servers.hosts, auth=SHOP, session_timeout=15), 15)
    async with table.running(root):
        async with mistake(servers, root):
            table.made.set()
            await skip(20)
        await skip(30)
