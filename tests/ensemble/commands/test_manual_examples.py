"""The examples of the README and of the pages, run as they stand there."""

import re
import runpy
import shlex
import shutil
import socket
import subprocess
import sys
import textwrap

import pytest

from coord.client import Client, blocking, testing
from tests.support.commands import dev_port, run_coord
from tests.support.pages import PAGES, blocks, page
from tests.support.servers import ProcessEnsemble

pytestmark = pytest.mark.short

FRAME = """\
from coord import client

with client.blocking.connect() as zk:
{}
"""
"""What the guide says to put the shorter examples into."""
FRAMEWORKS = ("celery", "fastapi", "flask")
"""What a project may do without; `.[dev]` has them."""
FIRST, *EXAMPLES = [
    pytest.param(example, id=f"{name} {place}")
    for name, text in PAGES.items()
    for place, example in enumerate(blocks(text, "python"), 1)
]


@pytest.fixture
def hosts(request):
    """The shared ensemble, with an empty chroot."""
    ensemble: ProcessEnsemble = request.getfixturevalue("coord")
    with blocking.connect(ensemble.hosts) as housekeeper:
        housekeeper.put("/example/old/app/rate", b"")  # what the operator moves
        yield ensemble.hosts + "/example"
        housekeeper.sync()
        housekeeper.delete("/example", recursive=True)


@pytest.mark.parametrize("example", [each for each in EXAMPLES if "pytest" not in each.values[0]])
def test_an_example_prints_what_it_promises(hosts, tmp_path, monkeypatch, capsys, example):
    for framework in set(FRAMEWORKS) & set(re.findall(r"^from (\w+)", example, re.MULTILINE)):
        pytest.importorskip(framework)
    monkeypatch.setenv("COORD_HOSTS", hosts)
    monkeypatch.setenv("OLD_HOSTS", f"{hosts}/old")
    monkeypatch.chdir(tmp_path)  # an example may write files
    program = tmp_path / "example.py"
    is_whole = example.startswith(("import ", "from "))
    program.write_text(example if is_whole else FRAME.format(textwrap.indent(example, " " * 4)))
    if ".shared(" in example:  # that client lives as long as its process
        printed = subprocess.check_output([sys.executable, program], text=True)
    else:
        runpy.run_path(str(program), run_name="__main__")
        printed = capsys.readouterr().out
    for promised in re.findall(r'# prints "(.*)"$', example, re.MULTILINE):
        assert promised in printed


def test_the_readmes_example_runs_with_dev_which_returns_its_status_and_leaves_nothing(tmp_path):
    program = tmp_path / "example.py"
    ending = 'import os\nprint(os.environ["COORD_HOSTS"])\nraise SystemExit(7)'
    program.write_text(2 * FIRST.values[0] + ending)
    port = dev_port()
    done = run_coord("dev", "--port", str(port), "--", sys.executable, str(program))
    assert done.returncode == 7, done.stdout + done.stderr
    assert done.stdout.count("b'6'") == 2, "it can run twice"
    addresses = [("127.0.0.1", number) for number in range(port, port + 3)]
    assert ",".join(f"{host}:{number}" for host, number in addresses) in done.stdout
    for address in addresses:
        with socket.socket() as client:
            assert client.connect_ex(address) != 0


def typed_beside_dev(script, *options):
    """Return what a page's commands print."""
    if not (shutil.which("curl") and shutil.which("openssl")):
        pytest.skip("curl or openssl is not installed")
    port, python = dev_port(), shlex.quote(sys.executable)
    script = script.replace(":4181", f":{port + 2000}")
    script = f'export no_proxy=127.0.0.1; coord() {{ {python} -m coord "$@"; }}\n{script}'
    done = run_coord("dev", "--port", str(port), "--http", *options, "--", "sh", "-ec", script)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_readmes_commands_run_as_typed():
    script = blocks(PAGES["README.md"], "sh")[1].replace("coord watch", "coord watch --once")
    assert re.search(r'my job\nmy server\n\{.*"valid_ms".*\}\n5\n', typed_beside_dev(script))


def test_two_teams_are_set_up_as_typed():
    script = blocks(page("operating/access"), "sh")[0]
    *_, own, foreign = typed_beside_dev(script, "--super-password", "secret").splitlines()
    assert '"valid_ms"' in own
    assert '"status": 403' in foreign
    assert "blog may not write /shop/job" in foreign


def test_each_name_in_the_table_for_kazoos_users_exists():
    rows = [
        row.split(" | ")[1]
        for row in page("moving/from-kazoo").splitlines()
        if row.startswith("| `")
    ]
    named = set(re.findall(r"\bzk\.(\w+)\(", "".join(rows)))
    assert len(named) > 20
    assert not {name for name in named if not hasattr(Client, name)}
    assert callable(testing.ensemble)
