"""`Origin` numbers a replica's writes, and keeps each for resending until it is applied."""

import pytest

from coord.core.operations.batch import bundles_of, encode_entry
from coord.core.replica.clients.origin import BYTES_MAX, OPERATIONS_MAX, Origin, OvertakenError

START = 5


def origin_with(count: int, size: int = 10) -> Origin:
    origin = Origin(1, START)
    for _ in range(count):
        origin.add(bytes(size), None)
    return origin


def sent(origin: Origin) -> list[tuple[int, int]]:
    """Take all unsent batches of writes. Return each one's first write number and write count."""
    entry = encode_entry(0, iter(origin.take_bundle, None))
    return [(bundle.first, bundle.size) for bundle in bundles_of(entry)]


@pytest.mark.parametrize(
    ("count", "size", "bundles"),
    [
        (OPERATIONS_MAX + 1, 10, [(1, OPERATIONS_MAX), (OPERATIONS_MAX + 1, 1)]),
        (5, BYTES_MAX // 4, [(1, 4), (5, 1)]),
        (2, BYTES_MAX + 1, [(1, 1), (2, 1)]),
    ],
)
def test_a_bundle_is_bounded_but_takes_any_single_write(count, size, bundles):
    assert sent(origin_with(count, size)) == bundles


def test_only_writes_that_are_not_applied_are_sent_again():
    origin = origin_with(3)
    assert sent(origin) == [(1, 3)]
    origin.send_again()
    origin.resolve(START, 1)  # the first copy has arrived after all
    assert (sent(origin), origin.pending_bytes) == ([(2, 2)], 20)
    origin.add(b"new", None)
    assert sent(origin) == [(4, 1)]


@pytest.mark.parametrize(
    ("start", "last", "left"), [(START, 2, [(3, 1)]), (START, 3, []), (START - 1, 9, [(1, 3)])]
)
def test_a_snapshot_resolves_the_writes_of_this_start_that_it_includes(start, last, left):
    origin = origin_with(3)
    origin.forget(start, last)
    assert sent(origin) == left


def test_revised_writes_count_with_their_new_size():
    origin = origin_with(3)
    origin.revise(lambda _operation, _request: b"xy")
    assert origin.pending_bytes == 6


def test_a_write_that_this_process_has_not_numbered_is_of_another_process():
    origin = origin_with(3)
    origin.compare(START, 3)
    origin.compare(START - 1, 99)
    for start, number in ((START, 4), (START + 1, 1)):
        for check in (origin.compare, origin.resolve):
            with pytest.raises(OvertakenError):
                check(start, number)
