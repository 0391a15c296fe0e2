"""The hash algorithm for digest passwords is a setting of the whole ensemble."""

import attrs
import pytest

from coord.base import jute
from coord.base.wire.records import Id
from coord.base.wire.requests import ReconfigRequest
from coord.core.console.grants import identities_of
from coord.core.operations.reconfiguration import WrongChangeError, next_configuration
from coord.core.state.genesis import Settings
from coord.core.state.passwords import digest_id
from tests.replica.ensemble import superuser
from tests.replica.peers.reconfiguring import alter


@pytest.mark.parametrize(
    "line", ["digest_algorithm=sha3-256", f"super_digest={digest_id(b'super:x', 'SHA3-256')}"]
)
def test_other_hashes_than_sha1_wait_until_every_replica_knows_them(ensemble, line):
    now = ensemble[ensemble.leader].node.configuration
    older = attrs.evolve(jute.decode_all(Settings, now.settings), format_level=7)
    before = attrs.evolve(now, settings=jute.encode(older))
    with pytest.raises(WrongChangeError, match="upgrade every replica first"):
        next_configuration(before, ReconfigRequest(line, None, None, -1), {})
    assert alter(ensemble, superuser(ensemble, 1), line).refusal == ""


def test_another_algorithm_holds_at_every_replica_and_console_and_keeps_the_super_user(ensemble):
    reply = alter(ensemble, superuser(ensemble, 1), "digest_algorithm=SHA256, sha1")
    assert reply.digest_algorithms == ("SHA-256", "SHA-1")
    assert alter(ensemble, superuser(ensemble, 2), "digest_algorithm=SHA3-256").refusal == ""
    bob = Id("digest", digest_id(b"bob:secret", "SHA3-256"))
    assert identities_of(ensemble[3].replica, b"digest bob:secret") == (bob,)
    assert "must be one of" in alter(ensemble, superuser(ensemble, 3), "digest_algorithm=x").refusal
