"""Which TLS keys of a zoo.cfg are translated, which are refused, and what a refusal says."""

import pytest

from coord.base.wire.address import Address
from coord.server.config import ConfigError, load
from coord.server.config.security_warnings import warnings_for_file
from tests.support.certificates import Authority
from tests.support.secure_servers import key_store

SECURE = """\
dataDir=.
secureClientPort=2281
sslQuorum=true
ssl.keyStore.location=server.pem
ssl.keyStore.password=hunter2
ssl.trustStore.location=authority.pem
ssl.quorum.keyStore.location=./server.pem
ssl.quorum.trustStore.location=authority.pem
server.1=a:2888:3888
server.2=b:2888:3888
"""
SUPER = "X509AuthenticationProvider.superUser"


@pytest.fixture
def read(tmp_path, monkeypatch):
    """Return a function that reads SECURE with further lines, which override its own."""
    monkeypatch.chdir(tmp_path)
    key_store(Authority(tmp_path), "server", "a")
    Authority(tmp_path, "other")
    (tmp_path / "myid").write_text("1")
    (tmp_path / "binary").write_bytes(b"\xfe\xed\xfe\xed\0\0\0\2")

    def read(lines="", flags=""):
        monkeypatch.setenv("SERVER_JVMFLAGS", flags)
        (tmp_path / "zoo.cfg").write_text(SECURE + lines)
        return load(tmp_path / "zoo.cfg")

    return read


def test_a_file_with_only_a_secure_port_opens_nothing_else(read, tmp_path, caplog):
    config = read()
    assert config.places == {"tls_client_address": Address("::", 2281), "peer": Address("a", 2888)}
    store = tmp_path / "server.pem"
    assert config.tls.paths == (store, store, tmp_path / "authority.pem")
    assert (config.tls_client_auth, config.tls_peers) == ("need", "need")
    assert config.tls_common_name
    assert (caplog.text, [*warnings_for_file(config)]) == ("", [])


@pytest.mark.parametrize(
    ("lines", "key", "value"),
    [
        ("secureClientPortAddress=::1", "tls_client_address", Address("::1", 2281)),
        ("secureClientPort=\nserver.1=a:1:2;;a:2282", "tls_client_address", Address("a", 2282)),
        ("secureClientPort=\nclientPort=2181", "tls_client_address", None),
        ("clientPort=2181", "listen", Address("::", 2181)),
        ("server.1=a:1:2;2181;2281", "listen", Address("::", 2181)),
        ("server.1=a:1:2;2281", "listen", None),
        ("clientPort=0", "listen", None),
        ("zookeeper.clientPort=2181", "listen", None),
        ("zookeeper.sslQuorum=false", "tls_peers", "need"),
        (f"zookeeper.{SUPER}=CN=a", "super_users", ()),
        ("ssl.clientAuth=WANT", "tls_client_auth", "want"),
        ("ssl.clientAuth=", "tls_client_auth", "need"),
        ("ssl.clientAuth=none\nsslQuorum=false", "tls_authority", None),
        ("portUnification=true", "tls_peers", "want"),
        ("sslQuorum=false\nssl.quorum.keyStore.location=unused.jks", "tls_peers", "accept"),
        ("ssl.quorum.clientAuth=none\nssl.quorum.hostnameVerification=false", "tls_peers", "need"),
        ("ssl.enabledProtocols=TLSv1.3, TLSv1.2\nssl.crl=false", "tls_peers", "need"),
        (rf"{SUPER}=CN=Zo\u00eb,O=A\\, B", "super_users", (r"x509:CN=Zoë,O=A\, B",)),
        ("admin.serverAddress=127.0.0.1", "console_address", None),
        ("admin.enableServer=true", "admin_address", Address("::", 8080)),
        ("metricsProvider.httpPort=7000", "metrics_address", Address("::", 7000)),
    ],
)
def test_each_key_is_translated(read, lines, key, value):
    assert getattr(read(lines), key) == value


def test_flags_count_as_in_zookeeper_and_the_file_overrides_them(read):
    settings = ("ssl.clientAuth=want", f'{SUPER}="CN=a b"', "portUnification=true", "clientPort=1")
    flags = " ".join(f"-Dzookeeper.{each}" for each in settings)
    config = read(flags=flags)
    assert (config.tls_client_auth, config.super_users) == ("want", ("x509:CN=a b",))
    assert (config.tls_peers, config.listen) == ("need", None)
    assert read("ssl.clientAuth=need", flags).tls_client_auth == "need"


@pytest.mark.parametrize("flags", ['"{}" -Xmx1g', "{} -Xmx1g", "'{} $MORE'"])
def test_the_super_users_subject_is_not_cut_at_a_space(read, flags):
    subject = "CN=admin - two,O=A & B"
    config = read(flags=flags.format(f"-Dzookeeper.{SUPER}={subject}"))
    assert config.super_users == (f"x509:{subject}",)


@pytest.mark.parametrize("variable", ["JVMFLAGS", "_JAVA_OPTIONS"])
def test_the_flags_that_java_gets_last_override_a_script(read, tmp_path, monkeypatch, variable):
    monkeypatch.setenv(variable, "-Dzookeeper.ssl.clientAuth=need")
    (tmp_path / "java.env").write_text("SERVER_JVMFLAGS=-Dzookeeper.ssl.clientAuth=none")
    assert read().tls_client_auth == "need"


@pytest.mark.parametrize(
    "setting",
    [
        "ssl.crl=true",
        "ssl.quorum.ocsp=true",
        "ssl.ciphersuites=TLS_AES_256_GCM_SHA384",
        "ssl.enabledProtocols=TLSv1.3",
        "ssl.clientHostnameVerification=true",
        "ssl.authProvider=ours",
        "ssl.context.supplier.class=Ours",
        "client.portUnification=true",
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    ],
)
def test_any_other_restriction_is_refused_as_a_key_and_as_a_flag(read, setting):
    for lines, flags in ((setting, ""), ("", f"-Dzookeeper.{setting}")):
        with pytest.raises(ConfigError, match=f"{setting.partition('=')[0]}: coord has its own"):
            read(lines, flags)


@pytest.mark.parametrize(
    "flag", ["-Djava.security.auth.login.config=/jaas", "-Dcom.sun.net.ssl.checkRevocation=true"]
)
def test_a_restriction_of_java_itself_is_refused(read, flag):
    with pytest.raises(ConfigError, match=flag.partition("=")[0]):
        read(flags=flag)


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ("ssl.trustStore.location=", "ssl.trustStore.location: is missing"),
        ("ssl.trustStore.location=other.pem", "Do not join the two trust stores"),
        ("ssl.keyStore.location=other.pem", "coord has one keyStore"),
        ("ssl.keyStore.location=a b.jks", "-srckeystore '/.*/a b.jks'"),
        ("ssl.keyStore.type=PKCS12", "openssl pkcs12"),
        ("ssl.trustStore.location=binary", "keytool -list -rfc"),
        ("sslQuorum=false\nssl.keyStore.location=no.pem", "^the keyStore .* cannot be read"),
        ("sslQuorum=yes", "sslQuorum: coord has"),
        ("ssl.clientAuth=false", "must be need, want or none"),
        ("zookeeper.ssl.clientAuth=none", "Remove the line, or write ssl.clientAuth"),
        ("ssl.keyStore.location=a.pem ssl.keyStore.password=hunter2", "a line of its own"),
        (
            "ssl.trustStore.location=a.jks\nssl.quorum.trustStore.location=b.jks",
            "(?s)a.jks > coord-trust.pem.*b.jks > coord-quorum-trust.pem",
        ),
        ("secureClientPort=2281 # TLS", "must be a port number"),
        ("secureClientPort=\nserver.2=b:1:2;;2281", "secureClientPort: is missing"),
    ],
)
def test_a_refusal_shows_no_password_and_advises_no_plain_port(read, caplog, lines, reason):
    with pytest.raises(ConfigError, match=reason) as refused:
        read(lines)
    assert "hunter2" not in f"{refused.value}{caplog.text}"
    assert "clientPort" not in str(refused.value)


def test_the_cure_for_a_plain_port_names_the_keys_of_a_zoo_cfg(read):
    [warning] = warnings_for_file(read("clientPort=2181\nadmin.enableServer=true"))
    assert "remove clientPort" in warning
