"""Shared set-up for access control tests: admin commands, and an ensemble with closed access."""

from contextlib import contextmanager

import pytest

from coord.core.state.passwords import digest_id
from tests.support.commands import coord_here
from tests.support.servers import CoordEnsemble

SUPER = "digest:super:secret"
SUPER_DIGEST = digest_id(b"super:secret")


def coord_as(auth, hosts, *words):
    """Run a command in this process, with a login."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COORD_AUTH", auth)
        patch.setenv("COORD_HOSTS", hosts)
        return coord_here(*words)


def operate(hosts, *words, auth=SUPER):
    """Run a command that must succeed, by default as the super user; return its output."""
    done = coord_as(auth, hosts, *words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


@contextmanager
def closed_ensemble(folder, **settings):
    """Start one replica with closed access: clients can use only paths that they are granted."""
    with CoordEnsemble(folder, 1, super_digest=SUPER_DIGEST, **settings) as ensemble:
        operate(ensemble.hosts, "settings", "--access", "closed")
        yield ensemble
