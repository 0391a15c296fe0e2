"""COORD_ENV_FILE in the commands: what they connect with, and what their messages advise."""

import os

import pytest
from click.testing import CliRunner

from coord.base.wire.address import Address
from coord.cli import connecting
from coord.cli.child.job_environment import job_environment
from coord.cli.data import migrate
from coord.cli.ensemble import status
from coord.cli.ensemble.reconfiguration import not_allowed
from coord.cli.ensemble.status_queries import config_for_status
from coord.cli.locks.permits import Permits
from coord.cli.main import main
from coord.cli.serve.dev_hints import uses
from coord.cli.server_errors import access_advice
from coord.client import ClientConfig, NoAuth
from coord.core.status.report import failure
from coord.programs.publishing.fetching import other_login
from tests.support.certificates import Authority
from tests.support.processes import reserve_ports

SHOP = "COORD_HOSTS=a,b/app\nCOORD_AUTH=digest:shop:hidden\nCOORD_TLS_CA=authority.pem\n"


@pytest.fixture
def file(tmp_path, monkeypatch):
    """The file that COORD_ENV_FILE names. It does not exist yet."""
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("COORD_ENV_FILE", str(tmp_path / "shop.env"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "shop.env"


def test_the_option_hosts_replaces_only_the_addresses(file):
    file.write_text(SHOP)
    assert connecting.client_config(connecting.default_hosts()) == ClientConfig.from_env()
    config = connecting.client_config("c")
    assert config == ClientConfig("c", auth=["digest:shop:hidden"], tls=ClientConfig.from_env().tls)
    assert config_for_status("c") == ClientConfig("c", tls=config.tls)


@pytest.mark.parametrize(
    "text",
    [
        "COORD_HOSTS=zks://a\nCOORD_AUTH=digest:shop:hidden",
        "COORD_HOSTS=a?tls_ca=authority.pem\nCOORD_AUTH=digest:shop:hidden\nCOORD_TLS=false",
        "COORD_HOSTS='zks://a?tls_check_hostname=false&auth=digest:shop:hidden'",
    ],
)
def test_the_option_hosts_keeps_the_tls_and_the_login_of_the_files_url(file, text):
    file.write_text(text)
    tls = ClientConfig.from_env().tls
    assert tls is not None
    expected = ClientConfig("c", auth=["digest:shop:hidden"], tls=tls)
    assert connecting.client_config("c") == expected
    assert ClientConfig.from_env(job_environment({"COORD_HOSTS": "c"})) == expected
    assert config_for_status("c").tls == tls


@pytest.mark.parametrize(
    "line",
    [
        "get /a",
        "put /a 1 --hosts {0}",
        "ls /",
        "rm /a",
        "watch /a",
        "lock /a -- true",
        "lock /a --limit 2 -- true",
        "elect /a -- true",
        "locks",
        "unlock /a --yes",
        "config diff . /a",
        "config apply . /a",
        "config fetch conf /a",
        "config fetch conf /a --follow",
        "config status /a",
        "history /a",
        "history revert /a",
        "history forget /a",
        "shell -- get /a",
        "http --listen {0}",
        "status",
        "top",
        "member list",
        "member add 4 {0} {1}",
        "leader move 1",
        "settings",
        "user add shop",
        "user add shop --env-file new.env",
        "quorum set majority",
        "quorum check majority --hosts {0}",
        "backup file",
        "backup --follow folder",
        "migrate --from {0} --listen {1}",
    ],
)
def test_a_command_that_connects_names_a_file_that_it_cannot_read(file, line):
    unused = [f"127.0.0.1:{port}" for port in reserve_ports(2)]
    done = CliRunner().invoke(main, line.format(*unused), catch_exceptions=False)
    assert (done.exit_code, f"cannot read {file}" in done.output) == (2, True), done.output


@pytest.mark.parametrize("line", ["put --help", "init a b c", "quorum check majority --replicas 3"])
def test_an_offline_command_needs_no_file(file, line):
    assert CliRunner().invoke(main, line, catch_exceptions=False).exit_code == 0


def test_a_restore_takes_the_files_authority_but_needs_no_file(file):
    assert connecting.tls_of_environment() is None
    file.write_text(SHOP)
    assert connecting.tls_of_environment() is None  # the authority is missing
    Authority(file.parent)
    assert len(connecting.tls_of_environment().get_ca_certs()) == 1


def test_the_files_password_never_goes_to_the_ensemble_that_migrate_leaves(file):
    file.write_text(SHOP)
    theirs = ClientConfig.from_env(migrate._environment_for("old"))
    assert (str(theirs.hosts), theirs.auth) == ("old:2181", ())


def test_a_job_gets_the_files_variables_instead_of_its_name(file):
    file.write_text(SHOP)
    found = job_environment({"COORD_HOSTS": "c"})
    assert {name: text for name, text in found.items() if name.startswith("COORD_")} == {
        "COORD_HOSTS": "c",
        "COORD_AUTH": "digest:shop:hidden",
        "COORD_TLS_CA": str(file.with_name("authority.pem")),
    }


def test_the_lines_that_dev_suggests_take_the_file_away(file):
    lines = uses([Address("127.0.0.1", 2181)])
    commands = [each for line in lines for each in line.split(" && ")]
    assert all(each.startswith("COORD_ENV_FILE= ") for each in commands)


def test_the_steps_for_an_open_ensemble_take_the_file_away(file):
    done = CliRunner().invoke(main, ["init", "--open", "10.0.0.1"])
    assert "unset COORD_ENV_FILE; export COORD_HOSTS=10.0.0.1:2181\n" in done.output


def test_messages_advise_the_file_and_no_variable_that_would_conflict(file):
    file.write_text("COORD_HOSTS=a?auth=digest:shop:hidden")
    hosts = connecting.default_hosts()
    anonymous = NoAuth("/a")
    anonymous.lacks_login = True
    for said in (
        connecting.no_answer(hosts),
        connecting.no_answer(hosts, "refused"),
        connecting.not_known(1, "a"),
        not_allowed("list users", has_super=True),
        not_allowed("list users", has_super=False),
        access_advice(anonymous),
        other_login(),
        Permits(hosts, "/a", 2)._refusal(3),
        Permits("c?auth=digest:shop:hidden", "/a", 2)._refusal(3),
        *status._with_hosts_variable(status.diagnose([failure("refused")])).findings,
    ):
        assert "COORD_ENV_FILE" in said
        assert not any(each in said for each in ("_HOSTS", "_AUTH", "_TLS", "hidden")), said
