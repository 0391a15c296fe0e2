"""The files of `coord user add --env-file`: their content, and which stay after a failure."""

# ruff: noqa: ASYNC240  (the files are tiny)

import stat
from pathlib import Path

import pytest

from coord.base.wire.numbers import OpCode
from coord.cli.ensemble.settings_and_leader import settings
from coord.client import ClientConfig, Tls
from tests.cli.ensemble.operator_in_memory import level, operator
from tests.support.certificates import Authority
from tests.support.commands import coord_here
from tests.support.processes import reserve_ports
from tests.support.super_user import with_super_user

__all__ = ["level", "operator", "with_super_user"]

ADD = "add shop --env-file team/shop.env"


@pytest.fixture(autouse=True)
def authority(tmp_path, monkeypatch):
    """Set the super user's login and TLS variables, and change to an empty working directory."""
    made = Authority(tmp_path)
    certificate, key = made.sign("super")
    monkeypatch.setenv("COORD_HOSTS", "a,b")
    monkeypatch.setenv("COORD_AUTH", "digest:super:secret")
    monkeypatch.setenv("COORD_TLS_CA", str(made.path))
    monkeypatch.setenv("COORD_TLS_CERTIFICATE", str(certificate))
    monkeypatch.setenv("COORD_TLS_KEY", str(key))
    (tmp_path / "desk").mkdir()
    monkeypatch.chdir(tmp_path / "desk")
    return made


def settings_in(file):
    return ClientConfig.from_env({"COORD_ENV_FILE": str(Path(file).absolute())})


def files():
    return {str(each): each.is_file() and each.read_text() for each in Path().rglob("*")}


async def test_the_files_let_the_user_in_from_any_folder_and_have_no_other_secret(
    operator, authority, tmp_path
):
    public = authority.path.read_text()
    authority.path.write_text(public + authority.sign("other")[1].read_text())
    await operator.done("--access closed", command=settings)
    added = await operator.run(ADD)
    Path("team").rename("moved")
    config = settings_in("moved/shop.env")
    [login] = [each.credential.decode() for each in config.auth]
    assert await operator.logs_in(login)
    assert (added.exit_code, added.stdout, login[5:] in added.stderr) == (0, "", False)
    copy = tmp_path / "desk/moved/shop-authority.pem"
    assert config == ClientConfig("a,b", auth=[f"digest:{login}"], tls=Tls(ca=copy))
    assert copy.read_text() == public
    assert stat.S_IMODE(Path("moved/shop.env").stat().st_mode) == 0o600
    assert "names no client certificate" in added.stderr


async def test_any_password_chroot_and_name_survive_the_file(operator):
    password, hosts = ' it\'s "$A" #\\ ', "zk://a/my%20app"
    words = ["add", "shop", "--password-stdin", "--hosts", hosts, "--env-file", "$A b.env"]
    await operator.done(words, password.encode())
    config = settings_in("$A b.env")
    assert config.auth[0].credential.decode() == f"shop:{password}"
    assert (config.hosts.chroot, config.tls.ca.name) == ("/my app", "$A b-authority.pem")


@pytest.mark.parametrize("name", ["shop.env", "shop-authority.pem"])
async def test_an_existing_file_is_refused_and_nothing_changes(operator, name):
    Path("team").mkdir()
    Path("team", name).write_text("COORD_HOSTS=a\nCOORD_AUTH=digest:shop:leaked\n")
    before = files()
    result = await operator.run(ADD)
    assert (result.exit_code, files(), await operator.users()) == (1, before, {})
    assert f"team/{name} exists already" in result.stderr


async def test_a_file_that_cannot_be_written_adds_no_user(operator):
    Path("team").touch()
    result = await operator.run(ADD)
    assert (result.exit_code, await operator.users()) == (1, {})
    assert "no user was added" in result.stderr


async def test_a_refusal_removes_only_the_new_files(operator):
    await operator.done("add shop --env-file shop.env")
    Path("shop.env").unlink()
    before = files()
    for words in (ADD, "add shop --env-file shop.env"):
        result = await operator.run(words)
        assert "the user shop exists already" in result.stderr
        assert (result.exit_code, files()) == (1, before)


async def test_an_unknown_outcome_keeps_the_files(operator, nursery):
    async def stop_all(dropped):
        await dropped.wait()
        for replica in operator.servers.replicas:
            operator.servers.stop(replica)

    nursery.start_soon(stop_all, operator.servers.drop_next_reply(None, OpCode.CHANGE_USER))
    result = await operator.run(ADD)
    assert (result.exit_code, "kept team/shop.env" in result.stderr) == (69, True)
    assert settings_in("team/shop.env").auth


def test_no_file_stays_if_no_server_answers(monkeypatch):
    monkeypatch.setattr("coord.cli.connecting.CONNECTED_WITHIN_S", 0.1)
    [port] = reserve_ports(1)
    done = coord_here("user", *ADD.split(), f"--hosts=127.0.0.1:{port}")
    assert (done.returncode, files()) == (69, {})
