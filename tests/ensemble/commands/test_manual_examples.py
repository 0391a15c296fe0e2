"""Runs the examples of the README and the manual, and compares their output with the page's."""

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
from tests.support.pages import PAGES, blocks, examples, page
from tests.support.servers import ProcessEnsemble

FRAME = """\
from coord import client

with client.blocking.connect() as zk:
{}
"""
"""The guide tells readers to put an example without imports into this program."""
FRAMEWORKS = ("apscheduler", "celery", "fastapi", "flask")
"""Optional packages that some examples import; `.[dev]` installs them."""
EXAMPLES = [
    pytest.param(
        example,
        output,
        id=f"{name} {place}",
        marks=pytest.mark.short if name == "README.md" else (),
    )
    for name, text in PAGES.items()
    for place, (example, output) in enumerate(examples(text, "python"), 1)
    if "pytest" not in example  # tests/client/testing/test_servers.py runs those
    if "psycopg" not in example  # tests/ensemble/library/test_postgresql.py runs that
]


def masked(output):
    """Hide the only numbers that differ between runs: fencing tokens and a lock's time left."""
    return re.sub(r'(token |"token": |"valid_ms": )\d+', r"\1N", output)


@pytest.fixture
def hosts(request):
    """The shared ensemble, with an empty chroot."""
    ensemble: ProcessEnsemble = request.getfixturevalue("coord")
    with blocking.connect(ensemble.hosts) as housekeeper:
        housekeeper.put("/example/old/app/rate", b"")  # for the example that copies znodes
        yield ensemble.hosts + "/example"
        housekeeper.sync()
        housekeeper.delete("/example", recursive=True)


@pytest.mark.parametrize(("example", "output"), EXAMPLES)
def test_a_python_example_prints_exactly_the_output_on_its_page(
    hosts, tmp_path, monkeypatch, capsys, example, output
):
    for framework in set(FRAMEWORKS) & set(re.findall(r"^from (\w+)", example, re.MULTILINE)):
        pytest.importorskip(framework)
    monkeypatch.setenv("COORD_HOSTS", hosts)
    monkeypatch.setenv("OLD_HOSTS", f"{hosts}/old")
    monkeypatch.chdir(tmp_path)  # an example may write files
    program = tmp_path / "example.py"
    is_whole = example.startswith(("import ", "from "))
    program.write_text(example if is_whole else FRAME.format(textwrap.indent(example, " " * 4)))
    if ".shared(" in example or "signal." in example:  # both last as long as the process
        printed = subprocess.check_output([sys.executable, program], text=True)
    else:
        runpy.run_path(str(program), run_name="__main__")
        printed = capsys.readouterr().out
    assert masked(printed) == masked(output)


def test_no_page_claims_output_in_a_comment_where_no_test_would_compare_it():
    assert [name for name, text in PAGES.items() if '# prints "' in text] == []


@pytest.mark.short
def test_coord_dev_runs_the_readme_example_returns_its_exit_status_and_stops_its_servers(tmp_path):
    example, output = examples(PAGES["README.md"], "python")[0]
    program = tmp_path / "example.py"
    ending = 'import os\nprint(os.environ["COORD_HOSTS"])\nraise SystemExit(7)'
    program.write_text(2 * example + ending)
    port = dev_port()
    done = run_coord("dev", "--port", str(port), "--", sys.executable, str(program))
    assert done.returncode == 7, done.stdout + done.stderr
    assert masked(done.stdout).count(masked(output)) == 2, "it can run twice"
    addresses = [("127.0.0.1", number) for number in range(port, port + 3)]
    assert ",".join(f"{host}:{number}" for host, number in addresses) in done.stdout
    for address in addresses:
        with socket.socket() as client:
            assert client.connect_ex(address) != 0


def typed_beside_dev(script, *options):
    """Return what a page's commands print."""
    if not (shutil.which("curl") and shutil.which("openssl")):
        pytest.skip("curl or openssl is not installed")
    port = dev_port()
    python = shlex.quote(sys.executable)
    script = script.replace(":4181", f":{port + 2000}")
    script = f'export no_proxy=127.0.0.1; coord() {{ {python} -m coord "$@"; }}\n{script}'
    done = run_coord("dev", "--port", str(port), "--http", *options, "--", "sh", "-ec", script)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.short
def test_the_shell_examples_of_the_readme_print_exactly_the_output_that_it_shows():
    section = PAGES["README.md"].partition("## Examples")[2]
    commands, outputs = zip(*examples(section, "sh"), strict=True)
    assert masked(typed_beside_dev("".join(commands))) == masked("".join(outputs))


def test_each_request_of_the_http_reference_gets_the_response_that_it_shows():
    commands, outputs = zip(*examples(page("reference/http"), "sh"), strict=True)
    etag_or_time = re.compile(r'\b[0-9a-f]+-[0-9a-f]{8,}|(?<="left_ms": )\d+')
    received = masked(typed_beside_dev("".join(commands)))
    shown = masked("".join(outputs))
    assert etag_or_time.sub("N", received) == etag_or_time.sub("N", shown)


def test_the_commands_of_the_access_page_keep_one_team_out_of_the_others_locks():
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
