"""Writes of more than 4 MiB, where `request_bytes_max` admits them."""

import attrs

from coord.base.wire import requests as r
from coord.base.wire.errors import BadArguments
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.core.operations.machine import LONG_MULTI_PARTS_MAX, LONG_WRITE_BYTES
from coord.core.state.genesis import LONG_WRITES_LEVEL
from tests.operations.server import SETTINGS, configuration
from tests.replica.served import Served

LONG = bytes(LONG_WRITE_BYTES)


def errors_of(served: Served, client) -> list[int]:
    served.commit()
    return [error for _, error, _ in client.replies()]


def test_a_long_write_is_refused_with_a_warning_until_all_members_are_upgraded():
    served = Served(request_bytes_max=10 << 20)
    served.machine.configure(
        configuration(attrs.evolve(SETTINGS, format_level=LONG_WRITES_LEVEL - 1)), 0
    )
    client = served.attached()
    client.create("/fits", LONG[100:])
    assert errors_of(served, client) == [0]
    client.create("/long", LONG)
    assert errors_of(served, client) == [BadArguments.code]
    assert "until all members are upgraded" in served.warnings[-1]
    served.machine.configure(
        configuration(attrs.evolve(SETTINGS, format_level=LONG_WRITES_LEVEL)), 0
    )
    client.create("/long", LONG)
    assert errors_of(served, client) == [0]


def test_a_long_multi_has_a_limit_on_its_parts():
    served = Served(request_bytes_max=10 << 20)
    client = served.attached()
    long = MultiOperation(OpCode.SET_DATA, r.SetDataRequest("/none", LONG, -1))
    short = MultiOperation(OpCode.DELETE, r.DeleteRequest("/none", -1))
    for count, error in ((LONG_MULTI_PARTS_MAX - 1, 0), (LONG_MULTI_PARTS_MAX, BadArguments.code)):
        client.send(OpCode.MULTI, MultiRequest((long, *[short] * count)))
        assert errors_of(served, client) == [error]
    assert "may have 20000 parts at most" in served.warnings[-1]
