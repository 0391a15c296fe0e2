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
        await zk.put("/flags", b'{"testers": ["ann"]}')  # for this example; it replaces all flags
        # ignore_unknown skips the flags of newer programs, but also a misspelt flag.
        async with zk.config("/flags", Flags, ignore_unknown=True) as flags:
            await flags.ready(timeout=10)  # raises if the flags stay missing or invalid
            print(flags.current.checkout("ann"))


asyncio.run(main())
