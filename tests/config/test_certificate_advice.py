"""Following the advice in a certificate error fixes the error, and admits no stranger.

Two certificate authorities exist before each test. `firm` signs the server and a laptop, which must
not be admitted. `programs` signs a client that must be admitted.
"""

import re
import ssl
import time
from pathlib import Path

import pytest

from coord.server.config import ConfigError, load
from coord.server.config.credentials import contexts, status_context, trouble
from tests.support.certificates import LONG_AGO, Authority, admits
from tests.support.commands import run
from tests.support.pages import example, page
from tests.support.secure_servers import key_store

ZOO_CFG = """\
dataDir=.
secureClientPort=2281
sslQuorum=true
ssl.keyStore.location=server.pem
ssl.trustStore.location=programs.pem
ssl.quorum.keyStore.location=server.pem
ssl.quorum.trustStore.location=programs.pem
server.1=127.0.0.1:2888:3888
server.2=b:2888:3888
"""
TOML = """\
id = 1
data_dir = "."
tls_client_address = "a:2281"
tls_certificate = "server.pem"
tls_key = "server.pem"
tls_authority = "programs.pem"
replicas = [
    {id = 1, peer = "127.0.0.1:2888", client = "a:2281"},
    {id = 2, peer = "b:2888", client = "b:2281"},
]
"""
SELF_SIGNED = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=server"
    " -addext subjectAltName=IP:127.0.0.1 -keyout server.key -out server.crt {};"
    " cat server.crt server.key > server.pem"
)
both_formats = pytest.mark.parametrize("text", [ZOO_CFG, TOML], ids=["zoo.cfg", "TOML"])


@pytest.fixture(autouse=True)
def programs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("myid").write_text("1")
    programs = Authority(tmp_path, "programs")
    programs.sign("shop")
    return programs


@pytest.fixture(autouse=True)
def firm(tmp_path):
    firm = Authority(tmp_path, "firm")
    firm.sign("laptop")
    key_store(firm, "server")
    return firm


def read(text):
    Path("file").write_text(text)
    return load(Path("file"))


def refusal(text, words):
    with pytest.raises(ConfigError, match=words) as refused:
        read(text)
    return str(refused.value)


def shell(script):
    done = run("sh", "-ec", script, folder=Path.cwd())
    assert done.returncode == 0, done.stderr


def holder_of(name):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(f"{name}.pem", f"{name}.key")
    return context


def assert_works_without_strangers(text):
    config = read(text)
    made = contexts(config.tls)
    assert "so other replicas refuse" not in trouble(config.tls, time.time(), config.certified_host)
    assert admits(made.client_listener, holder_of("shop"))
    assert admits(made.client_listener, status_context(config.tls))
    assert not admits(made.client_listener, holder_of("laptop"))
    assert not admits(made.peer_listener, holder_of("laptop"))


@both_formats
@pytest.mark.parametrize(
    "change",
    ["", "cat firm.pem >> server.pem", SELF_SIGNED.format("")],
    ids=["alone", "with its root", "self-signed"],
)
def test_an_untrusted_certificate_and_its_renewal(firm, text, change):
    for _renewal in range(2):
        key_store(firm, "server")
        shell(change)
        [command] = re.findall("`(.*?)`", refusal(text, "At each renewal"))
        shell(command)
        assert_works_without_strangers(text)


@pytest.mark.parametrize(
    "written",
    [
        lambda own: f" {own}".encode(),
        lambda own: own.strip().encode(),
        lambda own: own.encode("utf-16-be"),
    ],
    ids=["indented", "glued", "UTF-16"],
)
def test_no_command_is_advised_that_could_copy_the_issuer(firm, written):
    own, key = (path.read_text() for path in firm.sign("own"))
    Path("server.pem").write_bytes(written(own) + key.encode() + firm.path.read_bytes())
    assert "`" not in refusal(ZOO_CFG, "Copy the first certificate")
    shell("cat own.pem >> programs.pem")
    assert_works_without_strangers(ZOO_CFG)


@both_formats
def test_a_missing_intermediate_certificate(programs, tmp_path, text):
    Authority(tmp_path, "issuer", programs).sign("chain")
    shell("openssl x509 -in chain.pem | cat - chain.key > server.pem")
    refusal(text, "append those to this file")
    shell("cat issuer.pem >> server.pem")
    assert_works_without_strangers(text)


@both_formats
def test_a_certificate_only_for_servers(programs, text):
    shell(SELF_SIGNED.format("-addext extendedKeyUsage=serverAuth"))
    shell("cat server.crt >> programs.pem")
    refusal(text, "needs both serverAuth and clientAuth")
    key_store(programs, "server")
    assert_works_without_strangers(text)


@both_formats
def test_a_certificate_for_another_host(programs, text):
    key_store(programs, "server", "other")
    config = read(text)
    warning = trouble(config.tls, time.time(), config.certified_host)
    key_store(programs, "server", *re.findall(r"does not name (\S+)", warning))
    assert_works_without_strangers(text)


def test_two_trust_stores():
    refusal(f"{ZOO_CFG}ssl.quorum.trustStore.location=firm.pem", "Create an authority")
    for name in ("openssl", "openssl-client"):
        shell(example(page("operating/access"), name).replace("10.0.0.1", "127.0.0.1"))
    shell("cat replica.pem replica.key > server.pem")
    assert_works_without_strangers(ZOO_CFG.replace("programs.pem", "authority.pem"))


def test_two_key_stores(programs):
    text = f"{ZOO_CFG}ssl.quorum.keyStore.location={key_store(programs, 'peer')}"
    refusal(text, "Name one file in both keys")
    assert_works_without_strangers(text.replace("server.pem", "peer.pem"))


@pytest.mark.parametrize(
    "change",
    ["", SELF_SIGNED.format("-addext extendedKeyUsage=serverAuth")],
    ids=["the firm's", "only for servers"],
)
@pytest.mark.parametrize(
    ("text", "warnings"),
    [
        pytest.param(f"{ZOO_CFG}sslQuorum=false", 0, id="need"),
        pytest.param(f"{ZOO_CFG}sslQuorum=false\nssl.clientAuth=want", 0, id="want"),
        pytest.param(f"{ZOO_CFG}sslQuorum=false\nportUnification=true", 1, id="on the way"),
        pytest.param(f'{TOML}tls_peers = "accept"', 1, id="TOML"),
    ],
)
def test_without_tls_between_replicas_the_files_serve_as_they_are(text, warnings, change):
    shell(change)
    assert_works_without_strangers(text)
    assert not admits(contexts(read(text).tls).client_listener, holder_of("server"))
    assert len(read(text).doubts) == warnings


def test_a_health_check_needs_the_replicas_key(firm):
    files = read(f"{ZOO_CFG}sslQuorum=false").tls
    listener = contexts(files).client_listener
    Path("server.pem").write_bytes(key_store(firm, "neighbour").read_bytes())
    assert not admits(listener, status_context(files))


def test_an_expired_certificate_is_refused_whoever_signed_it(firm):
    key_store(firm, "server", not_after=LONG_AGO)
    refusal(f"{ZOO_CFG}sslQuorum=false", "has expired")
