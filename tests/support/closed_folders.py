"""Closes a folder to a test, even if the test runs as root."""

import ctypes
import os
import sys
from contextlib import contextmanager

import pytest

_CAPABILITIES_V3 = 0x20080522
_READS_EVERYTHING = 0b110
"""CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH."""


@contextmanager
def closed(folder, mode=0):
    """Give a folder this mode within the block. The calling thread has to obey it."""
    if sys.platform != "linux":
        pytest.skip("only Linux lets one thread give up root's right to read everything")
    libc = ctypes.CDLL(None)
    header, sets = (ctypes.c_uint32 * 2)(_CAPABILITIES_V3, 0), (ctypes.c_uint32 * 6)()
    assert libc.capget(header, sets) == 0
    effective, before = sets[0], os.stat(folder).st_mode
    os.chmod(folder, mode)
    sets[0] &= ~_READS_EVERYTHING
    assert libc.capset(header, sets) == 0
    try:
        yield
    finally:
        sets[0] = effective
        assert libc.capset(header, sets) == 0
        os.chmod(folder, before)
