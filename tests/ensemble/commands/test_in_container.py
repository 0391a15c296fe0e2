"""What depends on a container's name, mounts or process 1, in namespaces that imitate one.

`python3 -m tests.machines image` runs the image itself with Docker.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
import yaml

from coord.server.storage.file_systems import kind_of
from tests.support.commands import ENVIRONMENT, coord_here, run
from tests.support.processes import ALONE, PATIENCE_S

ID = "0123456789ab" + "c" * 52
ANONYMOUS = f"volumes/{'0f' * 32}/_data"
ENGINE = f"""
ip link set lo up
for folder in /mnt /var/lib /run; do mount -t tmpfs none $folder; done
mkdir /mnt/{ID} /mnt/etc /mnt/data /var/lib/coord
cp /etc/passwd /etc/group /etc/hosts /mnt/etc/ && mount --bind /mnt/etc /etc
touch /mnt/{ID}/hostname /etc/hostname && mount --bind /mnt/{ID}/hostname /etc/hostname
export ZOO_DATA_DIR=/mnt/data ZOO_DATA_LOG_DIR=/mnt/data
"""
SHOWING_WORDS = (
    "import coord.cli.serve.entrypoint as it; it._run_coord = lambda *w: exit(print(*w))"
)


@pytest.fixture
def container(tmp_path):
    """A function that runs a shell script as process 1. `coord` first runs the code `setup`."""
    alone = (*ALONE, "--uts")
    if shutil.which("ip") is None or run(*alone, "true").returncode:
        pytest.skip("no namespaces can be made")
    environment = {name: text for name, text in ENVIRONMENT.items() if "COORD_" not in name}
    environment["PATH"] = f"{tmp_path}:{environment['PATH']}"

    def container(script, setup=""):
        program = f"#!{sys.executable}\n{setup}\nfrom coord.cli.main import main\nmain()"
        (tmp_path / "coord").write_text(program)
        (tmp_path / "coord").chmod(0o755)
        return subprocess.run(
            [*alone, "sh", "-ec", ENGINE + script],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=3 * PATIENCE_S,
            check=False,
        )

    return container


def test_dev_becomes_healthy_and_serves_beyond_its_loopback_address_without_a_warning(container):
    done = container(f"""hostname {ID[:12]}
        (
            trap 'kill 1' EXIT
            until grep -qs Ctrl-C said; do sleep 0.1; done
            coord entrypoint --health none:
            coord put --hosts 127.0.0.2:2181 /a kept
            curl -fsS --noproxy '*' 127.0.0.2:3181/console 127.0.0.2:4181/v1/data/a
        ) &
        exec coord entrypoint -- dev --replicas 1 >said""")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.endswith("kept")
    assert "<html" in done.stdout


@pytest.mark.parametrize(
    ("name", "words", "warns"),
    [
        ("build-server", "dev", True),
        ("b827eb123456", "dev", True),  # a host that is named like a container
        (ID[:12], "dev --host 127.0.0.1", False),
        (ID[:12], "dev --replicas 1 pytest --host", False),
        (ID[:12], "http", False),
    ],
)
def test_nothing_else_leaves_loopback(container, name, words, warns):
    done = container(f"hostname {name}; coord entrypoint -- {words}", SHOWING_WORDS)
    assert done.stdout == f"{words}\n"
    assert ("dev listens only on loopback" in done.stderr) == warns


def test_a_volume_that_would_stay_unused_is_refused_at_a_first_start(container):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as disk:
        if kind_of(Path(disk)) in ("tmpfs", "overlay"):
            pytest.skip("/var/tmp is on no lasting file system")
        done = container(f"""cd {disk}; mkdir -p {ANONYMOUS} named
            mount --bind {ANONYMOUS} /mnt/data; mount --bind named /var/lib/coord
            coord entrypoint""")
        assert [*Path(disk, ANONYMOUS).iterdir(), *Path(disk, "named").iterdir()] == []
    assert done.returncode == 2
    assert "/var/lib/coord is not used" in done.stderr


def test_a_volume_that_cannot_be_read_starts_no_open_server(container):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as disk:
        if kind_of(Path(disk)) in ("tmpfs", "overlay"):
            pytest.skip("/var/tmp is on no lasting file system")
        done = container(f"""mkdir -m 0 {disk}/named; mount --bind {disk}/named /var/lib/coord
            setpriv --bounding-set=-dac_override,-dac_read_search coord entrypoint""")
    assert done.returncode == 2
    assert "/var/lib/coord cannot be read" in done.stderr


def test_a_folder_that_cannot_be_read_starts_no_open_server(container):
    done = container("""mkdir -m 0 /etc/coord
        setpriv --bounding-set=-dac_override,-dac_read_search coord entrypoint""")
    assert done.returncode == 2
    assert "/etc/coord/coord.toml cannot be read" in done.stderr


@pytest.fixture
def generated_container(container, tmp_path):
    """Like `container`. `start` is a compose.yaml's entry point, and coord prints its words."""
    coord_here("init", "--compose=coord", f"--output={tmp_path}", "a")
    service = yaml.safe_load((tmp_path / "a/compose.yaml").read_text())["services"]["replica"]
    # The namespace has only root, so the mode shows what the owner would.
    start = service["entrypoint"][2].replace("-o 2181", "-o 0").replace("$$", "$")
    (tmp_path / "start").write_text(start.replace("/.started", "/mnt/.started"))
    printing = "import sys; sys.exit(print(*sys.argv[3:]))"
    return lambda script: container(f"mkdir /etc/coord /run/secrets; {script}", printing)


@pytest.mark.parametrize(
    ("words", "first_mode"),
    [
        ("serve file", "700"),
        ("restore /backup file", "700"),
        ("backup --follow folder", "700"),
        ("backup check folder", "755"),
        ("rescue folder", "755"),
    ],
)
def test_a_generated_container_takes_over_its_folders_only_at_its_first_start_and_to_fill_them(
    generated_container, words, first_mode
):
    done = generated_container(
        f"""install -m 644 a/coord.toml /run/secrets/
        for boot in first later; do
            rmdir /var/lib/coord; mkdir -m 755 /var/lib/coord
            sh -e start {words}
            stat --format=%a /var/lib/coord /etc/coord/coord.toml
        done"""
    )
    assert done.stdout.splitlines() == [words, first_mode, "600", words, "755", "600"]


def test_a_read_only_container_starts_and_takes_over_no_folder(generated_container):
    done = generated_container("""mount -o remount,bind,ro /mnt; chmod 755 /var/lib/coord
        sh -e start serve file; stat --format=%a /var/lib/coord""")
    assert (done.stdout.splitlines(), done.stderr) == (["serve file", "755"], "")


@pytest.mark.parametrize(
    ("secrets", "copied"),
    [
        pytest.param("mkdir rhsm; touch coord.toml", ["coord.toml"], id="Red Hat's folders"),
        pytest.param("true", [], id="Fedora's empty folder"),
        pytest.param("rmdir /run/secrets", [], id="Docker without secrets"),
    ],
)
def test_a_generated_container_copies_only_the_files_among_its_secrets(
    generated_container, secrets, copied
):
    done = generated_container(f"(cd /run/secrets; {secrets}); sh -e start http; ls /etc/coord")
    assert done.stdout.splitlines() == ["http", *copied]
