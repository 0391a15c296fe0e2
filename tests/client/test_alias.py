"""`from coord import client` works even beside a user's own file or folder named `client`.

The older `import client` leads to the same modules. Each program runs in a process of its own, with
the repository on its path like an installed library.
"""

import pytest

from tests.support.commands import run_python

PROGRAM = "import client as own; from coord import client; print(own.mine, client.connect)"
IMPORTING = "from coord import client\nmine = 1\nprint(client.connect)\n"


def test_the_client_imports_in_and_beside_a_file_named_client(tmp_path):
    (tmp_path / "client.py").write_text(IMPORTING)
    assert run_python("client.py", folder=tmp_path).startswith("<function connect")
    assert "\n1 <function connect" in run_python("-c", PROGRAM, folder=tmp_path)


def test_the_client_and_the_commands_work_beside_a_folder_named_client(tmp_path):
    (tmp_path / "client").mkdir()
    for name in ("__init__", "errors"):
        (tmp_path / "client" / f"{name}.py").write_text("mine = 1")
    assert run_python("-c", PROGRAM, folder=tmp_path).startswith("1 <function connect")
    assert "Usage: python -m coord" in run_python("-m", "coord", "watch", "--help", folder=tmp_path)


OLDER = {
    "the older name first": """
import client, client.testing
from client.errors import LockLost; from client.recipes.holds import Held
import coord.client.errors, coord.client.testing
""",
    "the newer name first": """
import coord.client.errors, coord.client.testing
from client.errors import LockLost; from client.recipes.holds import Held
import client.testing
""",
}

SAME = """
import pickle, sys
assert client is coord.client is sys.modules["client"]
assert client.errors is coord.client.errors is sys.modules["client.errors"]
assert client.testing is coord.client.testing and client.Held is Held
assert LockLost is client.LockLost is coord.client.LockLost is coord.client.errors.LockLost
assert pickle.loads(b"cclient.errors\\nLockLost\\n.") is LockLost
assert pickle.loads(b"cclient.tree\\nTree\\n.") is client.Tree  # where the first release had it
assert all([__import__(f"client.{former}") for former in client.alias.MOVED])
try:
    import client.nothing
except ModuleNotFoundError as error:
    assert error.name == "client.nothing"
"""


@pytest.mark.parametrize("order", OLDER)
def test_the_older_name_leads_to_the_same_modules(tmp_path, order):
    (tmp_path / "program.py").write_text(OLDER[order] + SAME)
    run_python("program.py", folder=tmp_path)
