"""ZooKeeper's error codes and their exception classes."""

import pytest

from coord.base.wire.errors import ERRORS, NoNode, ZooKeeperError, error_for

CODES = {
    -1, -2, -3, -4, -5, -6, -7, -8, -12, -13, -14, -100, -101, -102, -103, -108, -110, -111, -112,
    -113, -114, -115, -118, -119, -120, -121, -122, -123, -124, -125, -127,
}  # fmt: skip


def test_each_code_that_zookeeper_knows_has_one_class_and_no_other_has():
    assert set(ERRORS) == CODES
    assert len(ERRORS) == len(ZooKeeperError.__subclasses__())
    error = error_for(-101, "/a")
    assert (type(error), error.args, error.code) == (NoNode, ("/a",), -101)


@pytest.mark.parametrize("code", [0, 1, -126, -999])
def test_a_code_that_nobody_knows_is_still_an_error_with_that_code(code):
    error = error_for(code)
    assert type(error) is ZooKeeperError
    assert error.code == code
    assert str(code) in str(error)
