"""The initial state of an ensemble, and its settings as bytes."""

import pytest

from coord.base import jute
from coord.core.state import genesis
from coord.core.state import record as znode
from coord.core.state.dict_store import DictStore
from coord.core.state.genesis import FORMAT_LEVEL, Settings
from coord.core.state.permissions import READ_ACL
from coord.core.state.record import OPEN_ACL
from coord.core.state.store import Table
from coord.core.state.tree import DataTree
from tests.state.trees import SETTINGS, check, founded

OLD = Settings(7, b"", b"", super_digest=None, ttl_nodes=False)


def test_a_founded_tree_is_zookeepers_and_rows_that_are_not_there_may_be_deleted():
    tree = founded()
    tree.delete_row(Table.SESSIONS, b"none")
    assert tree.node_count == 4
    check(tree)
    assert genesis.settings_of(tree) == SETTINGS
    acls = {path: znode.acl_of(tree.store.get(path)) for path in genesis.SPECIAL_PATHS}
    assert acls.pop(genesis.CONFIG_PATH) == READ_ACL
    assert set(acls.values()) == {OPEN_ACL}


@pytest.mark.parametrize("level", [2, 6])
def test_settings_of_a_level_that_was_never_released_are_refused(level):
    """Format levels 2 to 6 were never released, and coord no longer has their rules.

    A restart would replay their logs by the rules of level 1. Those rules reject the writes of
    local sessions, so the replica would lose writes that had succeeded.
    """
    tree = DataTree(DictStore())
    genesis.found(tree, Settings(level, b"", b"", None, ttl_nodes=False))
    with pytest.raises(genesis.NewerReleaseError, match=f"level {level}, of an unreleased"):
        genesis.settings_of(tree)


def test_settings_of_a_newer_format_are_refused():
    tree = DataTree(DictStore())
    genesis.found(tree, Settings(FORMAT_LEVEL + 1, b"", b"", None, ttl_nodes=False))
    with pytest.raises(ValueError, match="newer"):
        genesis.settings_of(tree)


def test_settings_have_the_bytes_of_older_releases_unless_they_name_an_algorithm():
    settings = OLD.with_election_port(10, 4).with_election_port(9, 5)
    assert jute.encode(settings) == jute.encode(OLD) + b"9:5 10:4"
    named = settings.with_digest_algorithms(("SHA3-256",)).with_election_port(9, None)
    assert (named.election_port_of, named.digest_algorithms) == ({10: 4}, ("SHA3-256",))
    assert named.with_digest_algorithms(("SHA-1",)).with_election_port(10, None) == OLD
