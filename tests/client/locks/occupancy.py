"""Records who is inside a lock or a semaphore, and in which order they entered."""

import trio


class Occupancy:
    """Records which tasks hold a lock now, the most that held it at once, and their order."""

    def __init__(self):
        self.inside: set[str] = set()
        self.came: list[str] = []
        self.most = 0

    async def stay(self, name, hold, seconds=1.0):
        async with hold:
            self.came.append(name)
            self.inside.add(name)
            self.most = max(self.most, len(self.inside))
            assert len(self.inside) == 1 or not any(each.startswith("w") for each in self.inside)
            await trio.sleep(seconds)
            self.inside.remove(name)

    async def line_up(self, nursery, holds, seconds=0.01):
        """Start a task for each lock in `holds`, 1 ms apart. Return the tasks' names."""
        names = [f"w{number}" for number in range(len(holds))]
        for name, hold in zip(names, holds, strict=True):
            nursery.start_soon(self.stay, name, hold, seconds)
            await trio.sleep(0.001)
        return names
