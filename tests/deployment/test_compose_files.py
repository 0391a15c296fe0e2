"""`coord init --compose`: what each service gets. `tests.machines image` runs the files."""

import shlex
import stat
from pathlib import Path

import pytest
import yaml

from coord.cli.main import main
from coord.server.config import load
from tests.support.commands import coord_here

OUTPUT = Path("coord-ensemble")
ALL = "--secure --http --metrics --backup=a"
SHAPES = ["a b c", "--http --backup=a a b c", f"{ALL} a b c", f"{ALL} a a a"]


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def compose_file(words, output=OUTPUT, host="a"):
    done = coord_here("init", "--compose=coord", f"--output={output}", *shlex.split(words))
    assert done.returncode == 0, done.stderr
    return yaml.safe_load(Path(output, host, "compose.yaml").read_text())


def services_of(words, **places):
    return compose_file(words, **places)["services"]


@pytest.mark.parametrize("words", SHAPES)
def test_a_hosts_folder_has_the_files_that_its_services_name_and_no_others(words):
    file = compose_file(words)
    named = {name for each in file["services"].values() for name in each.get("secrets", ())}
    assert file["secrets"] == {name: {"file": name} for name in named}
    assert {each.name for each in (OUTPUT / "a").iterdir()} == {"compose.yaml", *named}


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("a b c", "replica"),
        ("--http a b c", "replica gateway"),
        ("--backup=b a b c", "replica"),
        ("--backup=a a b c", "replica backup rehearsal"),
        ("--http a a b", "replica-1 replica-2 gateway"),
    ],
)
def test_a_host_has_the_services_that_were_asked_for(words, expected):
    assert [*services_of(words)] == expected.split()


def test_each_key_and_the_super_password_reach_one_service():
    services = services_of(f"{ALL} a b c")
    password = (OUTPUT / "super.env").read_text().partition("digest:super:")[2].split()[0]

    def secrets_in(*names):
        texts = {name: (OUTPUT / "a" / name).read_text() for name in names}
        return [name for name, text in texts.items() if password in text or "PRIVATE KEY" in text]

    assert {name: secrets_in(*each.get("secrets", ())) for name, each in services.items()} == {
        "replica": ["coord.pem"],
        "gateway": ["coord-http.pem"],
        "backup": ["coord-backup"],
        "rehearsal": [],
    }
    assert secrets_in("compose.yaml") == []


@pytest.mark.short
def test_only_the_owner_can_read_the_secrets_on_the_host():
    compose_file(f"{ALL} a b c")
    modes = {each.name: stat.S_IMODE(each.stat().st_mode) for each in (OUTPUT / "a").iterdir()}
    public = {name for name, mode in modes.items() if mode != 0o600}
    assert public <= {"compose.yaml", "coord-authority.pem"}


@pytest.mark.parametrize("words", SHAPES)
def test_each_service_runs_a_valid_command_through_the_entry_point_that_gives_up_root(words):
    for name, service in services_of(words).items():
        assert service["entrypoint"][2].endswith('exec coord entrypoint -- "$$@"\n')
        assert "user" not in service
        line = service["command"]
        if name == "rehearsal":
            line = line.partition("/docker-entrypoint.sh ")[2].partition(" &&")[0]
        assert coord_here(*shlex.split(line), "--help").returncode == 0
        assert line.split()[0] in main.list_commands(None)


@pytest.mark.parametrize("words", SHAPES)
def test_a_replica_names_its_file_keeps_its_data_on_the_host_and_is_asked_for_health(words):
    file = compose_file(f"--data-dir='/srv/my 💾' {words}")
    replicas = [each for name, each in file["services"].items() if name.startswith("replica")]
    assert replicas
    for service in replicas:
        assert service["command"] == f"serve /etc/coord/{service['secrets'][0]}"
        config = load(OUTPUT / "a" / service["secrets"][0])
        [volume] = service["volumes"]
        assert volume.startswith("/srv/my 💾/")
        assert volume.endswith(f":{config.data_dir}")
        assert service["healthcheck"]["test"].endswith(f" http://{config.admin_address}/health")


def test_no_service_has_a_volume_that_down_could_remove():
    file = compose_file(f"{ALL} a b c")
    volumes = [each for service in file["services"].values() for each in service.get("volumes", ())]
    assert len(volumes) == 3
    assert all(each.startswith("/var/lib/coord") for each in volumes)
    assert "volumes" not in file


def test_each_log_is_limited_by_a_driver_that_docker_and_podman_both_have():
    for service in services_of(f"{ALL} a b c").values():
        assert service["logging"]["driver"] == "json-file"
        assert "max-size" in service["logging"]["options"]


def test_no_two_replicas_share_a_data_folder_even_after_another_init():
    first, second = (compose_file("a a a", output=name) for name in "xy")
    services = [*first["services"].values(), *second["services"].values()]
    assert len({each["volumes"][0] for each in services}) == 6
    assert first["name"] != second["name"]


def test_the_replicas_of_another_init_have_the_same_container_names():
    both = (services_of("a a a", output=name).values() for name in "xy")
    first, second = ({each["container_name"] for each in services} for services in both)
    assert len(first) == 3
    assert first == second


def test_a_gateway_is_asked_where_it_listens():
    gateway = services_of("--secure --http [2001:db8::1]:3000", host="2001_db8__1")["gateway"]
    assert "--listen [2001:db8::1]:5000 " in gateway["command"]
    assert shlex.split(gateway["healthcheck"]["test"])[-1] == "https://[2001:db8::1]:5000/v1/health"


@pytest.mark.parametrize(
    "image", ["coord", "example.com:5000/team/coord:0.17", "a@sha256:0f", "17"]
)
def test_every_service_runs_the_named_image(image):
    services = services_of(f"--compose={image} {ALL} a b c")
    assert {each["image"] for each in services.values()} == {image}


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        ("--compose 10.0.0.1 10.0.0.2 10.0.0.3", "'10.0.0.1' is not the name of an image"),
        ("--compose --secure a b c", "'--secure' is not the name of an image"),
        ("--compose '' a b c", "'' is not the name of an image"),
        ("--compose '$IMAGE' a b c", "is not the name of an image"),
        ("--compose coord --data-dir /srv/a:b a b c", "at the colon"),
        ("--compose coord --program /bin/coord a b c", "leave out --program"),
        ("--compose coord --kubernetes coord", "leave out --compose"),
    ],
)
def test_what_compose_cannot_use_is_refused_before_a_file_is_written(words, cause):
    done = coord_here("init", *shlex.split(words))
    assert (done.returncode, OUTPUT.exists()) == (2, False)
    assert cause in done.stderr


def test_init_prints_the_steps_for_compose_and_no_word_of_units():
    done = coord_here("init", "--compose=coord", "--data-dir=/home/a", *f"{ALL} a b c".split())
    assert "\n     docker compose up --detach\n" in done.stdout
    assert "install.sh" not in done.stdout
    assert done.stderr == ""


@pytest.mark.parametrize(("hosts", "end"), [("a b c", "\n"), ("a a a", " SERVICE\n")])
def test_renewed_certificates_come_with_a_restart_that_keeps_the_quorum(hosts, end):
    compose_file(f"--secure {hosts}")
    said = coord_here("certificates").stdout
    assert f"  docker compose up --detach --force-recreate{end}" in said
    assert "/etc/" not in said
