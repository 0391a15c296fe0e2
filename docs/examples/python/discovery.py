"""Service discovery: instances are registered while they serve.

A caller picks an instance from its cached list, and skips that instance for a while after three
failures in a row.

Output:
    asking 10.0.0.1:8080
    asking 10.0.0.2:8080
    asking 10.0.0.1:8080
    asking 10.0.0.2:8080
"""

import signal

import trio

from coord import client


async def instance(zk: client.Client, address: str, *, task_status: trio.TaskStatus[None]) -> None:
    async with zk.member("/services/web", client.Instance(address).encode(), name=address):
        task_status.started()
        await trio.sleep_forever()  # serve


async def cancel_at_sigterm(scope: trio.CancelScope) -> None:
    """Without this, a stopped instance would stay registered until its session expires."""
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        await anext(signals)
        scope.cancel()


async def main() -> None:
    async with client.connect() as zk, trio.open_nursery() as nursery:
        nursery.start_soon(cancel_at_sigterm, nursery.cancel_scope)
        for number in (1, 2):
            await nursery.start(instance, zk, f"10.0.0.{number}:8080")
        async with zk.discover("/services/web") as web:
            for _ in range(4):
                with web.using() as chosen:  # an error in here counts against this instance
                    print("asking", chosen.address)
        nursery.cancel_scope.cancel()  # for this example; without it the instances serve on


trio.run(main)
