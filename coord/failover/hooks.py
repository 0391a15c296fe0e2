"""Runs the operator's shell lines. Rule 6: one that hangs is killed with its process group."""

import os
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import trio

from coord.host import unix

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


class HookError(Exception):
    """A hook has failed. Other clients can read the text, so it has none of the hook's output."""


async def run_hook(lines: Mapping[str, str], hook: str, variables: Mapping[str, str]) -> int | None:
    """Run a hook's line, and kill it if cancelled. Return the number that --position prints.

    Raises HookError.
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
        raise HookError(f"--{hook} could not be started: {error.strerror}") from None
    try:
        output = await _beginning_of(process.stdout) if process.stdout else None
        status = await process.wait()
    finally:
        await _end(process)
    if status:
        raise HookError(f"--{hook} has exited with {status}")
    if output is None:
        return None
    if len(output) > POSITION_BYTES_MAX or not output.strip().isdigit():
        raise HookError("--position must print one whole number, and nothing else")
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
