"""The warnings about a configuration file that differs from the ensemble's live settings."""

from functools import reduce

import attrs
import pytest

from coord.base import jute
from coord.core.consensus.configuration import Configuration, MemberRole
from coord.core.state.genesis import Settings
from coord.server.config import structure
from coord.server.config.config import FileFacts
from coord.server.config.drift import drift as differences
from coord.server.config.drift import is_of_another_open_ensemble, is_open_against

REPLICAS = [{"id": i, "peer": f"h{i}:2888", "client": f"h{i}:2181"} for i in (1, 2, 3)]
FILE = structure({"id": 1, "data_dir": "/d", "replicas": REPLICAS})
SETTINGS = jute.encode(Settings(1, b"k" * 32, b"p" * 16, None, False))
RULING = Configuration(1, SETTINGS, FILE.quorums, FILE.members)


def drift(config, in_force):
    return tuple(differences(config, in_force))


def test_each_difference_names_the_key_and_both_values():
    moved = [{**REPLICAS[0], "role": "observer"}, {**REPLICAS[1], "peer": "new:2888"}]
    added = {"id": 4, "peer": "h4:2888", "client": "h4:2181"}
    raw = {"id": 1, "data_dir": "/d", "replicas": [*moved, added], "ttl": True}
    assert drift(structure({**raw, "quorums": "simple L=2 R=1"}), RULING) == (
        'quorums = "simple L=2 R=1" in the file, "majority" in the ensemble',
        'replica 1: role = "observer" in the file, "voter" in the ensemble',
        'replica 2: peer = "new:2888" in the file, "h2:2888" in the ensemble',
        "replica 3 is a member, but is not listed in the file",
        "replica 4 is listed in the file, but is not a member",
        "ttl = true in the file, false in the ensemble",
    )


def test_password_hashes_are_hidden_and_another_replicas_text_is_quoted():
    config = attrs.evolve(FILE, super_digest="super:c2VjcmV0")
    assert drift(config, RULING) == (
        "super_digest: the ensemble has no super user; set one with"
        " `coord settings --super-password`",
    )
    (line,) = drift(FILE, attrs.evolve(RULING, quorums='majority"\n2026 INFO forged'))
    assert (
        line == 'quorums = "majority" in the file, "majority\\"\\n2026 INFO forged" in the ensemble'
    )


def test_site_settings_count_as_config_drift_only_if_the_file_sets_them():
    replicas = [{**REPLICAS[0], "site": "fra"}, *REPLICAS[1:]]
    keys = {"leader_sites": ["fra"], "leader_by_links": False}
    config = structure({"id": 1, "data_dir": "/d", "replicas": replicas, **keys})
    settings = config.sites.applied_to(jute.decode_all(Settings, SETTINGS))
    named = attrs.evolve(RULING, settings=jute.encode(settings))
    assert drift(FILE, named) == drift(config, named) == ()
    assert drift(config, RULING) == (
        'replica 1: site = "fra" in the file, "" in the ensemble',
        'leader_sites = ["fra"] in the file, [] in the ensemble',
        "leader_by_links = false in the file, true in the ensemble",
    )


def test_the_access_mode_counts_as_config_drift_only_if_the_file_sets_it():
    settings = Settings(11, b"", b"", super_digest=None, ttl_nodes=False).with_access("closed")
    closed = attrs.evolve(RULING, settings=jute.encode(settings))
    assert drift(FILE, closed) == drift(attrs.evolve(FILE, access="closed"), closed) == ()
    assert drift(attrs.evolve(FILE, access="closed"), RULING) == (
        'access = "closed" in the file, "open" in the ensemble',
    )


def test_a_file_may_omit_the_super_user_and_later_voters():
    settings = jute.encode(Settings(1, b"k" * 32, b"p" * 16, "super:c2VjcmV0", False))
    assert drift(FILE, RULING) == ()
    first, *others = FILE.members
    learner = attrs.evolve(first, role=MemberRole.LEARNER)
    assert drift(FILE, attrs.evolve(RULING, settings=settings, members=(learner, *others))) == ()


def test_a_file_with_another_algorithm_or_super_password_is_told_which_one_applies():
    settings = Settings(8, b"", b"", super_digest="super:b2xk", ttl_nodes=FILE.ttl)
    config = attrs.evolve(FILE, super_digest="super:bmV3", digest_algorithm="sha3-256")
    algorithm, password = drift(config, attrs.evolve(RULING, settings=jute.encode(settings)))
    assert algorithm == 'digest_algorithm = "SHA3-256" in the file, "SHA-1" in the ensemble'
    assert "A forgotten super password" in password


def test_a_zoo_cfg_that_wants_times_to_live_too_late_is_told_the_command():
    [difference] = drift(attrs.evolve(FILE, ttl=True, file=FileFacts(is_zoo_cfg=True)), RULING)
    assert "extendedTypesEnabled" in difference
    assert "`coord settings --ttl`" in difference


def test_a_file_that_says_open_need_not_change_when_the_ensemble_is_closed():
    closed = jute.encode(jute.decode_all(Settings, SETTINGS).with_access("closed"))
    assert drift(attrs.evolve(FILE, access="open"), attrs.evolve(RULING, settings=closed)) == ()


@pytest.mark.parametrize(
    ("access", "stored_digest", "modes", "is_against", "is_foreign"),
    [
        ("closed", "super:other", ["open"], True, True),
        ("closed", None, ["open"], True, True),
        ("closed", "super:own", ["open"], True, False),
        ("closed", "super:changed", ["closed", "open"], True, False),
        ("closed", "super:changed", ["closed", "open", "open"], True, False),
        ("closed", "super:changed", ["closed"], False, False),
        ("open", "super:other", ["open"], False, False),
        (None, "super:other", ["open"], False, False),
    ],
)
def test_a_closed_file_tells_another_open_ensemble_from_its_own_that_was_opened(
    access, stored_digest, modes, is_against, is_foreign
):
    file = attrs.evolve(FILE, access=access, super_digest="super:own")
    founded = attrs.evolve(jute.decode_all(Settings, SETTINGS), super_digest=stored_digest)
    settings = reduce(Settings.with_access, modes, founded)
    assert is_open_against(file, settings) == is_against
    assert is_of_another_open_ensemble(file, settings) == is_foreign
