"""`coord history` and `coord config` on a real replica: list and revert changes, sync with git."""

import io
import json
import re

import pytest

from coord.core.state.passwords import digest_id
from tests.ensemble.operating.paired_writes import pairs
from tests.ensemble.support.changing_ensemble import SUPER
from tests.ensemble.support.migrating_clients import DIGEST
from tests.support.commands import committed, coord_here, run, start_coord
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble, kazoo
from tests.support.terminal import coord_in_terminal

NIGHT = [
    ("ann", {"pool": {"size": 20}, "debug": False}),
    ("bob", {"pool": {"size": 20}, "debug": True}),
    ("ann", {"pool": {"size": 40}, "debug": True}),
    ("bob", {"pool": {"size": 0}, "debug": True}),
    ("ann", {"pool": {"size": 0}}),
]
TOLD = """\
-- writes before TIME are not known: the folder begins with this backup
TIME  /app/config  version 0  found in a backup  ZXID
    + {"pool": {"size": 10}, "debug": false}
TIME  /app/config  version 1  set by digest:ann (claimed, not verified) from 127.0.0.1 (SESSION)  ZXID
    - pool.size: 10
    + pool.size: 20
TIME  /app/config  version 2  set by digest:bob (claimed, not verified) from 127.0.0.1 (SESSION)  ZXID
    - debug: false
    + debug: true
TIME  /app/config  version 3  set by digest:ann (claimed, not verified) from 127.0.0.1 (SESSION)  ZXID
    - pool.size: 20
    + pool.size: 40
TIME  /app/config  version 4  set by digest:bob (claimed, not verified) from 127.0.0.1 (SESSION)  ZXID
    - pool.size: 40
    + pool.size: 0
TIME  /app/config  version 5  set by digest:ann (claimed, not verified) from 127.0.0.1 (SESSION)  ZXID
    - debug: true
"""  # noqa: E501
NASTY = "\x1b]0;title\x07\x1b[2J<script>=1+1"


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory):
    with CoordEnsemble(tmp_path_factory.mktemp("coord"), 1, super_digest=DIGEST, audit=True) as it:
        yield it


@pytest.fixture
def client(ensemble, tmp_path, monkeypatch):
    monkeypatch.setenv("COORD_HOSTS", ensemble.hosts)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with kazoo(ensemble.hosts) as opened:
        yield opened


@pytest.fixture
def follow(ensemble, tmp_path):
    """A function that starts `coord backup --follow`, and returns `--from=` with its folder."""
    folder, started = tmp_path / "kept", []

    def start():
        options = ("--follow", str(folder), "--hosts", ensemble.hosts)
        started.append(start_coord("backup", *options, COORD_AUTH=f"digest:{SUPER}"))
        wait_for(lambda: list(folder.glob("*.backup")), "it follows")
        return f"--from={folder}"

    yield start
    for follower in started:
        with follower:
            follower.terminate()


def history_with(text, *arguments):
    def told():
        out = coord_here("history", *arguments).stdout
        return out if text in out else None

    return wait_for(told, f"the folder has {text}")


class SlowYes(io.StringIO):
    """A standard input that calls `meanwhile` when a prompt reads it, and then answers "y"."""

    def __init__(self, meanwhile):
        super().__init__("y\n")
        self.meanwhile = meanwhile

    def readline(self):
        self.meanwhile()
        return super().readline()


def test_a_series_of_bad_changes_is_listed_and_reverted(ensemble, client, follow, tmp_path):
    client.create("/app/config", b'{"pool": {"size": 10}, "debug": false}', makepath=True)
    source = ("/app/config", follow())
    with pairs(ensemble.hosts):
        for user, value in NIGHT:
            with kazoo(ensemble.hosts, auth_data=[("digest", f"{user}:secret")]) as theirs:
                theirs.set("/app/config", json.dumps(value).encode())
        told = history_with("version 5", *source)
    second = told.splitlines()[-2].partition("  ")[0]
    bounds = ("--since", second, "--until", second)
    assert "version 5" in coord_here("history", *source, *bounds).stdout
    told = re.sub(r"[\d-]{10} [\d:]{8} UTC", "TIME", told)
    assert re.sub(r"(session|zxid) 0x\w+", lambda found: found[1].upper(), told) == TOLD

    wait_for(lambda: ensemble.processes[1].output.count("/app/config") > len(NIGHT), "audit lines")
    (tmp_path / "log").write_text(ensemble.processes[1].output)
    lines = coord_here("history", *source, "--json", f"--audit={tmp_path / 'log'}").stdout
    last = json.loads(lines.splitlines()[-1])
    assert (last["users"], last["zxid"]) == (["digest:ann"], client.exists("/app/config").mzxid)
    assert re.fullmatch(r"127\.0\.0\.1:\d+", last["address"])
    assert digest_id(b"ann:secret").partition(":")[2] not in lines

    assert "no audit line" in coord_here("history", *source, "--audit=/dev/null").stderr

    good = json.dumps(NIGHT[2][1])
    assert coord_here("history", *source, "--version=3").stdout == good
    done = coord_here("history", "revert", *source, "--to=3", "--yes")
    assert "    - pool.size: 0\n    + pool.size: 40\n    + debug: true\nreverted" in done.stdout
    data, stat = client.get("/app/config")
    assert (data, stat.version) == (good.encode(), 6)


def test_revert_overwrites_no_change_that_the_user_has_not_seen(
    client, follow, monkeypatch, tmp_path
):
    def make_anew():
        client.delete("/r")
        client.create("/r", b"theirs")
        client.set("/r", b"theirs")

    client.create("/r", b"good")
    source = ("/r", follow())
    client.set("/r", b"bad")
    history_with("+ bad", *source)
    assert run("cp", "-r", str(tmp_path / "kept"), str(tmp_path / "copy")).returncode == 0
    revert = ("history", "revert", "/r", f"--from={tmp_path / 'copy'}", "--to=0")
    assert coord_here(*revert, "--dry-run").returncode == 0
    for stdin, why in (
        (io.StringIO(), "add --yes"),
        (SlowYes(make_anew), "changed /r meanwhile"),
        (io.StringIO("y\n"), "since the last write in the history"),
    ):
        monkeypatch.setattr("sys.stdin", stdin)
        done = coord_here(*revert)
        assert (done.returncode, why in done.stderr) == (1, True), done.stderr
    assert coord_here(*revert, "-y", "--if-version=0").returncode == 1
    assert client.get("/r")[0] == b"theirs"
    assert coord_here(*revert, "-y", "--if-version=1").returncode == 0
    assert client.get("/r")[0] == b"good"


def test_a_deleted_znode_comes_back_with_its_last_acl(client, follow):
    client.create("/d", b"good")
    source = ("/d", follow())
    coord_here("shell", "setAcl", "/d", "world:anyone:ra")
    client.delete("/d")
    history_with("deleted", *source)
    assert coord_here("history", "revert", *source, "--to=0", "-y").returncode == 0
    assert (client.get("/d")[0], client.get_acls("/d")[0][0].perms) == (b"good", 17)


def test_escape_codes_stay_text_on_a_terminal(ensemble, client, follow, tmp_path):
    client.create("/nasty/a", NASTY.encode(), makepath=True)
    source, hosts = ("/nasty/a", follow()), f"--hosts={ensemble.hosts}"
    for command in (
        ("history", *source),
        ("history", *source, "--version=0"),
        ("config", "fetch", str(tmp_path / "new"), "/nasty", "--dry-run", hosts),
        ("shell", hosts, "get", "/nasty/a"),
    ):
        with coord_in_terminal(*command, home=tmp_path) as terminal:
            terminal.read_until(re.escape(r"\x1b]0;title\x07\x1b[2J<script>=1+1"))
    assert coord_here("shell", "get", "/nasty/a").stdout == NASTY + "\n"


def test_a_folder_in_git_is_applied_changed_in_the_shell_and_fetched(client, tmp_path):
    def config(verb, *options):
        return coord_here("config", verb, str(folder), "/shop", *options)

    def git_status():
        return run("git", "status", "--porcelain", folder=folder).stdout.splitlines()

    folder = tmp_path / "conf"
    (folder / "db").mkdir(parents=True)
    files = {"db/pool.json": b'{"size": 1}', "db/@data": b"\xff", "motd": b"hi\r\n", ".env": b"x"}
    for name, data in files.items():
        (folder / name).write_bytes(data)
    committed(folder)
    client.create("/shop/worker", ephemeral=True, makepath=True)
    assert (config("diff").returncode, config("apply", "--dry-run").returncode) == (1, 0)
    assert config("apply", "--plan", config("diff").stdout.split()[-1]).returncode == 0
    assert config("diff").returncode == 0
    assert sorted(client.get_children("/shop")) == ["db", "motd", "worker"]

    (folder / "db/pool.json").write_text('{"size": 3}')
    plan = config("diff").stdout.split()[-1]
    assert coord_here("shell", "set", "--json", "/shop/db/pool.json", '{"size": 2}').returncode == 0
    assert config("apply", "--plan", plan).returncode == 1
    refused = config("fetch", "--yes")
    assert (refused.returncode, "uncommitted" in refused.stderr) == (1, True)
    assert (folder / "db/pool.json").read_text() == '{"size": 3}'

    run("git", "checkout", ".", folder=folder)
    assert "    - size: 1\n    + size: 2\n" in config("fetch", "--yes").stdout
    assert git_status() == [" M db/pool.json"]
    assert config("diff", "--delete").returncode == 0
    assert [client.exists(f"/shop/{name}").version for name in ("db", "motd")] == [0, 0]

    (folder / ".gitignore").write_text("*~")
    for name in ("motd~", "new"):
        (folder / name).write_text("x")
    assert f"although git ignores them: {folder / 'motd~'}. Move" in config("diff").stdout
