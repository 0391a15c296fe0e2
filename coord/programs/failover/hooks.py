"""The driver of `coord failover run`, which runs the operator's shell lines, the *hooks*.

Rule 6: a hook that hangs is killed with its process group.
"""

import os
import subprocess
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final

import trio

from coord.base.frozen import frozen
from coord.base.host import unix
from coord.programs.failover.driver import Order, StepError, time_limit
from coord.programs.failover.rules import timing
from coord.programs.failover.rules.actions import Probe

POSITION_BYTES_MAX: Final = 100
_GUARDED: Final = """\
exec 3<&0 </dev/null
{ read -r _ <&3; kill -s KILL 0; } >/dev/null &
/bin/sh -c "$1" 3<&-
status=$?
{ kill -s KILL $!; wait; } 2>/dev/null
exit $status
"""
"""Runs the line $1, and kills its group when standard input closes, as it does if the sidecar dies.

Otherwise a promotion could outlive its sidecar's session, and make a second primary.
"""


@frozen
class Hooks:
    """A `Driver` that runs a hook for each step."""

    _run: Callable[[str, Mapping[str, str]], Awaitable[int | None]]
    """Runs the hook of this name with these variables, as `run_hook` does."""
    _has_position: bool

    async def probe(self, order: Order) -> Probe:
        """Run --check, and then --position."""
        await self._hook("check", order, timing.SHORT_LIMIT)
        if not self._has_position:
            return Probe()
        return Probe(await self._hook("position", order, timing.SHORT_LIMIT))

    async def promote(self, order: Order) -> None:
        """Run --promote."""
        await self._hook("promote", order, timing.LONG_LIMIT)

    async def demote(self, order: Order) -> None:
        """Run --demote."""
        await self._hook("demote", order, timing.LONG_LIMIT)

    async def follow(self, order: Order) -> None:
        """Run --follow."""
        await self._hook("follow", order, timing.LONG_LIMIT)

    async def _hook(self, hook: str, order: Order, share: float) -> int | None:
        values = {
            "DATA": order.name,
            "ROLE": order.duty.value,
            "TOKEN": "" if order.token is None else str(order.token),
            "PRIMARY": order.primary if hook == "follow" else "",
            "UNFENCED": " ".join(order.unfenced),
        }
        variables = {f"COORD_FAILOVER_{key}": value for key, value in values.items()}
        with time_limit(share * order.timeout, f"--{hook} was killed"):
            return await self._run(hook, variables)


async def run_hook(lines: Mapping[str, str], hook: str, variables: Mapping[str, str]) -> int | None:
    """Run a hook's line, and kill it if cancelled. Return the number that --position prints.

    Raises StepError, whose text has none of the hook's output: that may hold a secret.
    """
    try:
        process = await trio.lowlevel.open_process(  # type: ignore[call-arg,unused-ignore]
            ["/bin/sh", "-c", _GUARDED, "sh", lines[hook]],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE if hook == "position" else None,
            env={**os.environ, **variables},
            start_new_session=True,
        )
    except OSError as error:
        raise StepError(f"--{hook} could not be started: {error.strerror}") from None
    try:
        output = await _beginning_of(process.stdout) if process.stdout else None
        status = await process.wait()
    finally:
        await _end(process)
    if status:
        raise StepError(f"--{hook} has exited with {status}")
    if output is None:
        return None
    if len(output) > POSITION_BYTES_MAX or not output.strip().isdigit():
        raise StepError("--position must print one whole number, and nothing else")
    return int(output)


async def _beginning_of(stream: trio.abc.ReceiveStream) -> bytes:
    """Read to the end, but keep only enough to tell whether it was a position."""
    output = b""
    async for part in stream:
        output = (output + part)[: POSITION_BYTES_MAX + 1]
    return output


async def _end(process: trio.Process) -> None:
    if process.returncode is None:
        with suppress(OSError):
            unix.killpg(process.pid, unix.SIGKILL)
    with trio.CancelScope(shield=True):
        await process.wait()
        for pipe in filter(None, (process.stdin, process.stdout)):
            await pipe.aclose()
