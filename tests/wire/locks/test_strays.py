"""Which znodes count as left behind by a failed Lock call of go-zookeeper."""

import pytest

from coord.wire.locks.strays import GoShield, failed_among

GO = f"_c_{'f' * 32}-lock-0000000003"


@pytest.mark.parametrize(
    ("data", "failed"),
    [(b"[", set()), (b'{"first": null}', set()), (b'{"first": 0, "sessions": [[]]}', {GO})],
)
def test_malformed_data_in_the_shield_znode_raises_no_error(data, failed):
    assert failed_among([GO], data, lambda _name: 7) == failed


def test_the_shield_znode_records_only_the_32_latest_sessions_of_go_clients():
    shield = GoShield(0)
    for session in (*range(100), 70):
        shield = shield.knowing(session)
    assert shield.sessions == (68, 69, *range(71, 100), 70)
