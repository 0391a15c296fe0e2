"""A client that names no servers takes them and its login from the file in COORD_ENV_FILE.

An environment variable that names other servers or another login than the file is refused.
"""

import os
import pickle

import pytest
import trio

from coord import client
from coord.base.wire.errors import InvalidAcl, NoAuth, SessionClosedRequireSaslAuth
from coord.base.wire.requests import GetDataRequest
from coord.client import ClientConfig, ClientConfigError, blocking, testing
from coord.client._base.diagnosis.error_context import ErrorContext
from coord.client._base.errors import refusal, refused_identity
from tests.support.commands import run_python

SHOP = "COORD_HOSTS=a,b/app\nCOORD_AUTH=digest:shop:hidden\nCOORD_TLS_CA=ca.pem\n"


async def unreachable(host, port):
    raise ConnectionResetError


@pytest.fixture
def file(tmp_path, monkeypatch):
    """The file that COORD_ENV_FILE names. It does not exist yet."""
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("COORD_ENV_FILE", str(tmp_path / "shop.env"))
    return tmp_path / "shop.env"


def test_the_file_gives_the_addresses_the_login_and_the_authority_beside_it(file):
    file.write_text(SHOP)
    tls = client.Tls(ca=file.with_name("ca.pem"))
    assert ClientConfig.from_env() == ClientConfig("a,b/app", auth=["digest:shop:hidden"], tls=tls)


@pytest.mark.parametrize(
    "text", ["COORD_HOSTS=a\nCOORD_TLS_CA=ca.pem", "COORD_HOSTS=zks://a?timeout=6&tls_ca=ca.pem"]
)
def test_a_relative_path_counts_from_the_files_folder_whatever_its_name(tmp_path, text):
    (folder := tmp_path / "$A & b+c").mkdir()
    (folder / "shop.env").write_text(text)
    config = ClientConfig.from_env({"COORD_ENV_FILE": f'"{folder}/shop.env"\n'})
    assert config.tls.ca == folder / "ca.pem"


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("COORD_HOSTS", "localhost"),
        ("COORD_HOSTS", "a,b"),
        ("COORD_HOSTS", ""),
        ("COORD_AUTH", "digest:super:hidden"),
        ("COORD_AUTH", ""),
        ("COORD_TLS", "false"),
        ("COORD_TLS_CA", "./ca.pem"),
        ("COORD_TLS_CERTIFICATE", "super.pem"),
        ("COORD_TLS_CHECK_HOSTNAME", "false"),
    ],
)
def test_a_variable_that_disagrees_with_the_file_is_refused(file, name, value):
    file.write_text(SHOP)
    with pytest.raises(ClientConfigError, match=f"shop.env .*`unset {name}`") as raised:
        ClientConfig.from_env({**os.environ, name: value})
    assert "hidden" not in str(raised.value)


def test_variables_that_mean_the_same_as_the_file_are_accepted(file):
    file.write_text(SHOP)
    sourced = dict(line.split("=") for line in SHOP.splitlines())
    of_a_job = {"COORD_HOSTS": "a:2181,b:2181/app", "COORD_TLS_CA": str(file.with_name("ca.pem"))}
    for variables in (sourced, of_a_job, {"COORD_TLS_KEY": ""}):
        assert ClientConfig.from_env(os.environ | variables) == ClientConfig.from_env()


def test_for_other_settings_a_variable_wins(file):
    file.write_text(f"{SHOP}COORD_SESSION_TIMEOUT=6\nCOORD_IN_FLIGHT=7\n")
    config = ClientConfig.from_env(os.environ | {"COORD_SESSION_TIMEOUT": "8"})
    assert (config.session_timeout, config.in_flight) == (8, 7)


def test_an_empty_name_means_no_file(caplog):
    config = ClientConfig.from_env({"COORD_ENV_FILE": "", "COORD_HOSTS": "a"})
    assert (config, caplog.messages) == (ClientConfig("a"), [])


def test_a_process_reads_the_file_once(file):
    file.write_text(SHOP)
    first = blocking.shared()
    file.unlink()
    assert blocking.shared() is first


@pytest.mark.parametrize("text", [None, "COORD_HOSTS=a\nCOORD_AUTH=hidden", "COORD_TLS=true"])
async def test_an_unusable_file_fails_the_connection_and_is_named(file, text):
    if text is not None:
        file.write_text(text)
    with pytest.raises(ClientConfigError, match=r"shop\.env") as raised:
        async with client.connect(wait=False, open_stream=unreachable):
            pass
    assert "hidden" not in str(raised.value)


def test_lazy_settings_and_the_test_kit_need_no_file_but_real_servers_do(file):
    zk = pickle.loads(pickle.dumps(blocking.shared(wait=False)))
    rate = zk.config("/rate", int, lazy=True)
    with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.intercept():
        zk.create("/rate", b"1")
        assert rate.ready(timeout=60) == 1
    with pytest.raises(ClientConfigError, match=r"cannot read .*shop\.env"):
        zk.get("/rate")


async def test_a_file_that_appears_before_the_connection_is_used_with_the_programs_settings(
    file, autojump_clock
):
    early = blocking.shared(session_timeout=8)._config
    async with testing.ensemble(replicas=1) as servers, servers.connect() as root:
        await root.put("/app/a", b"1")
        file.write_text(f"COORD_HOSTS={servers.hosts}/app\nCOORD_SESSION_TIMEOUT=6")
        here = {"open_stream": servers.open_stream, "clock": trio.current_time}
        async with client.connect(early, **here) as zk:
            assert ((await zk.get("/a")).data, zk.session.timeout) == (b"1", 8)


@pytest.mark.parametrize("is_read", [False, True])
async def test_a_client_that_names_its_servers_ignores_the_file_and_says_so(
    file, autojump_clock, is_read
):
    if is_read:
        file.write_text(SHOP)
        ClientConfig.from_env()
    with pytest.raises(client.Away, match="has not read COORD_ENV_FILE") as raised:
        async with client.connect("c", open_stream=unreachable, connect_timeout=6):
            pass
    assert "COORD_HOSTS" not in str(raised.value)


def test_errors_advise_the_file_and_no_variable_that_would_conflict(file):
    context = ErrorContext(str, (), has_certificate=False)
    context.is_closed = True
    codes = (NoAuth.code, InvalidAcl.code, SessionClosedRequireSaslAuth.code)
    errors = [refusal(code, GetDataRequest("/a", watch=False), context) for code in codes]
    for error in (*errors, refused_identity("digest"), refused_identity("other")):
        said = " ".join([str(error), *getattr(error, "__notes__", ())])
        assert ("COORD_ENV_FILE" in said, "COORD_AUTH" in said) == (True, False), said


def test_a_client_without_a_file_does_not_load_the_reader():
    program = "import sys, coord.client as c; c.blocking.shared(); print(*sys.modules)"
    assert "coord.base.text.env_file_reader" not in run_python("-c", program).split()
