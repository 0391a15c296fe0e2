"""A running program may first import a flavour after its files were upgraded."""

import shutil
import sys

import pytest

from coord import client
from tests.ensemble.upgrade import RELEASES, has, unpack
from tests.support.commands import run

PROGRAM = """
import sys
sys.path.insert(0, sys.argv[1])
from coord import client
from coord.client import testing
assert client.__file__.startswith(sys.argv[1]) and "coord.client._flavours" not in sys.modules
old = client.__path__[0]
for name, package in list(sys.modules.items()):  # an upgrade replaces the subpackages' files too
    if name.startswith("coord.client") and "__path__" in vars(package):
        package.__path__.insert(0, package.__path__[0].replace(old, sys.argv[2]))

from coord.client import blocking
with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as zk:
    zk.put_many({"/web/a": client.Instance("a:1").encode()})
    with zk.lock("/x", timeout=60), zk.discover("/web") as web:
        print(len(web.instances), zk.standing.state.name)
"""


@pytest.mark.costly
@pytest.mark.skipif(not has(RELEASES[0]), reason="needs the history of the repository")
@pytest.mark.parametrize("release", RELEASES[RELEASES.index("34a91ed1") :])
def test_the_flavours_work_on_top_of_the_client_of_an_earlier_release(tmp_path, release):
    old = unpack(release, tmp_path / "old")
    new = shutil.copytree(  # the release is not compiled, so compiled modules would not fit it
        client.__path__[0], tmp_path / "new", ignore=shutil.ignore_patterns("*.so", "__pycache__")
    )
    done = run(sys.executable, "-c", PROGRAM, str(old), str(new))
    assert done.stdout == "1 CONNECTED\n", done.stderr
