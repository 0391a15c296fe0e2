"""Skips a test that needs a C compiler if none is installed."""

import shutil

import pytest

from tests.support.machine import COMPILER

needs_compiler = pytest.mark.skipif(shutil.which(COMPILER) is None, reason="no C compiler")
