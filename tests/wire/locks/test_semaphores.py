"""Recognising a semaphore from the znode names of each client library, and reading its limit."""

import pytest

from coord.base.wire.locks.fetched import Fetched
from coord.base.wire.locks.semaphores import (
    PERMITS,
    SemaphorePlace,
    limit_in,
    recipe_path,
    semaphores_at,
)
from coord.client._locks.queue.layouts import SEMAPHORES


def listed(tree):
    fetched = Fetched()
    fetched.listings = {path: dict.fromkeys(names) for path, names in tree.items()}
    return fetched


@pytest.mark.parametrize("library", SEMAPHORES)
def test_a_semaphore_is_found_from_its_door_and_from_its_permits(library):
    layout = SEMAPHORES[library]
    door = layout.door.format(path="/s")
    permits = layout.permits.format(path="/s")
    permit = layout.name(layout.door_layout.marker(), 7) + "0000000003" * layout.sequential
    tree = {"/s": [layout.twin.format(name=permit)] if layout.twin else [], door: []}
    tree[permits] = [permit]
    assert PERMITS[library].fullmatch(permit)
    assert semaphores_at(listed(tree), "/s") == [SemaphorePlace(library, "/s", door, permits)]
    assert {recipe_path(listed(tree), parent) for parent in (door, permits)} == {"/s"}


@pytest.mark.parametrize("parent", ["/app", "/app/door", "/app/locks", "/app/leases"])
def test_an_applications_own_znodes_are_no_semaphore(parent):
    tree = {"/app": ["door", "locks", "leases"], "/app/leases": ["release-0000000001"]}
    assert (semaphores_at(listed(tree), parent), recipe_path(listed(tree), parent)) == ([], parent)


@pytest.mark.parametrize(("data", "limit"), [(b"3", 3), (b" 12\n", 12), (b"", None), (b"x", None)])
def test_only_a_number_is_a_limit(data, limit):
    assert limit_in(data) == limit
