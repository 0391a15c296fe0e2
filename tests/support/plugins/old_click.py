"""Makes the CliRunner of click 8.1, the oldest that coord supports, behave like that of click 8.2.

A result then has a separate `stderr`, and its `output` contains both streams.
"""

import inspect
import sys
from contextlib import contextmanager
from functools import partial

from click.testing import CliRunner, Result


@contextmanager
def apart(runner, *arguments, isolation=CliRunner.isolation, **options):
    def write(data, own):
        runner.both += data
        return own(data)

    runner.mix_stderr, runner.both = False, bytearray()
    with isolation(runner, *arguments, **options) as streams:
        for stream in (sys.stdout, sys.stderr):
            stream.reconfigure(write_through=True)
            stream.buffer.write = partial(write, own=stream.buffer.write)
        yield streams


if "mix_stderr" in inspect.signature(CliRunner).parameters:
    CliRunner.isolation = apart
    Result.output = property(lambda result: result.runner.both.decode(errors="replace"))
