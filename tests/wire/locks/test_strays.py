"""Which znodes count as left behind by a failed Lock call of go-zookeeper."""

import pytest

from coord.wire.locks.strays import failed_among

GO = f"_c_{'f' * 32}-lock-0000000003"


@pytest.mark.parametrize(
    ("data", "failed"),
    [(b"[", set()), (b'{"first": null}', set()), (b'{"first": 0, "sessions": [[]]}', {GO})],
)
def test_malformed_data_in_the_shield_znode_raises_no_error(data, failed):
    assert failed_among([GO], data, lambda _name: 7) == failed
