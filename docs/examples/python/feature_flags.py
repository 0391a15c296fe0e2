"""Feature flags. If new flags are invalid, the program logs that and keeps the old ones.

Output:
    new
"""

import asyncio

import attrs

from coord import client


@attrs.frozen
class Flags:
    new_checkout: bool = False
    testers: tuple[str, ...] = ()

    def checkout(self, user: str) -> str:
        return "new" if self.new_checkout or user in self.testers else "old"


async def main() -> None:
    async with client.asyncio.connect() as zk:
        await zk.put("/flags", b'{"testers": ["ann"]}')
        async with zk.config("/flags", Flags) as flags:
            await flags.ready()
            print(flags.current.checkout("ann"))


asyncio.run(main())
