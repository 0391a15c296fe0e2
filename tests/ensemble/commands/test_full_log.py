"""If standard output is a file on a full disk, the exit status still agrees with the znodes."""

import os
import subprocess
import sys

import pytest

from coord.client import blocking
from coord.core.state.passwords import digest_id
from tests.publishing.folders import write
from tests.support.commands import Background
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import CoordEnsemble

pytestmark = pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs Linux")


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    digest = digest_id(b"super:secret")
    with CoordEnsemble(tmp_path_factory.mktemp("coord"), 1, super_digest=digest) as running:
        yield running


def start(servers, *words):
    command = [sys.executable, "-m", "coord", *map(str, words), "--hosts", servers.hosts]
    environment = os.environ | {"COORD_AUTH": "digest:super:secret", "PYTHONUNBUFFERED": ""}
    with open("/dev/full", "w") as full:
        return Background(command, stdout=full, stderr=subprocess.PIPE, text=True, env=environment)


def test_apply_fails_before_it_writes(servers, tmp_path):
    write(tmp_path, {"rate": b"5"})
    with start(servers, "config", "apply", tmp_path, "/app", "--yes") as command:
        assert command.wait(PATIENCE_S) == 2
    with blocking.connect(servers.hosts) as zk:
        assert zk.exists("/app") is None


def test_a_password_that_cannot_be_shown_is_said_to_be_set(servers):
    with start(servers, "user", "add", "shop") as command:
        said = command.communicate(timeout=PATIENCE_S)[1]
    assert (command.returncode, "the new password is set" in said) == (69, True)


def test_follow_goes_on(servers, tmp_path):
    file = tmp_path / "conf/rate"
    with (
        blocking.connect(servers.hosts) as zk,
        start(servers, "config", "fetch", "--follow", file.parent, "/followed") as follower,
    ):
        for data in (b"1", b"2"):
            zk.put("/followed/rate", data)
            wait_for(lambda data=data: file.exists() and file.read_bytes() == data, "the release")
        follower.terminate()
        assert follower.wait(PATIENCE_S) == 0
