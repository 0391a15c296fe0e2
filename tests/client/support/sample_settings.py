"""For the tests of configurations: a small settings class, and a read of the published state."""

import attrs

from coord.client._settings.releases import watch_releases


@attrs.frozen
class Limits:
    rate: int = attrs.field(validator=attrs.validators.gt(0))
    burst: int = 1


async def state_of(zk, path="/app"):
    await zk.sync()
    async with watch_releases(zk, path) as releases:
        return await anext(releases)
