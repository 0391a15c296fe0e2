"""The encoding of log entries, and of the bundles of writes in them."""

import pytest

from coord.core.operations import batch


@pytest.mark.parametrize(("replica", "start", "first"), [(1, 1, 1), (255, 2**32 - 1, 2**40)])
def test_a_bundle_is_read_as_it_was_written(replica, start, first):
    head = batch.operation_head(-7, batch.OVERTAKEN, ())
    operation = batch.encode_operation(head, batch.encode_request(-100, b"body"))
    entry = batch.encode_entry(5, [batch.encode_bundle(replica, start, first, [operation] * 2)])
    (bundle,) = batch.bundles_of(entry)
    assert (bundle.replica, bundle.start, bundle.first, bundle.size) == (replica, start, first, 2)
    session, attachment, _, opcode, at, end = batch.operation_at(entry, bundle.at)
    assert (session, attachment, opcode, entry[at:end]) == (-7, batch.OVERTAKEN, -100, b"body")


def test_a_bundle_from_a_peer_is_complete_its_own_and_not_empty():
    bundle = batch.encode_bundle(2, 1, 1, [b"write"])
    assert batch.is_bundle(bundle, 2)
    assert not batch.is_bundle(bundle, 3)
    for wrong in (bundle[:-1], bundle + b"x", bundle[:5], batch.encode_bundle(2, 1, 1, [])):
        assert not batch.is_bundle(wrong, 2)
