"""A client's settings come from a call, TOML, the environment or a URL.

The tests also check that one error reports several invalid settings together.
"""

import pickle
import re

import pytest

from coord import client
from coord.client._base.client_config import Auth, ClientConfig, ClientConfigError, Hosts, Tls

SECRET = "ann:se:cret"
EXPECTED = ClientConfig(
    Hosts((("a", 2181), ("b", 7)), "/app"),
    session_timeout=6,
    auth=[Auth("digest", SECRET.encode())],
    tls=Tls(ca="ca.pem", check_hostname=False),
    when_away="fail",
    read_only=True,
    in_flight=50,
    prove="ping",
    close_timeout=0.5,
)
TOML = f"""
hosts = ["a:2181", "b:7/app"]
session_timeout = "6s"
when_away = "fail"
read_only = true
in_flight = 50
prove = "ping"
close_timeout = 0.5
auth = [{{scheme = "digest", credential = "{SECRET}"}}]
tls = {{ca = "ca.pem", check_hostname = false}}
"""
ENVIRON = {
    "COORD_HOSTS": "a,b:7/app",
    "COORD_SESSION_TIMEOUT": "6",
    "COORD_AUTH": f"digest:{SECRET}",
    "COORD_TLS_CA": "ca.pem",
    "COORD_TLS_CHECK_HOSTNAME": "false",
    "COORD_WHEN_AWAY": "fail",
    "COORD_READ_ONLY": "true",
    "COORD_IN_FLIGHT": "50",
    "COORD_PROVE": "ping",
    "COORD_CLOSE_TIMEOUT": "500ms",
}
URL = (
    f"zks://a,b:7/app?timeout=6s&auth=digest:{SECRET}&tls_ca=ca.pem&tls_check_hostname=false"
    "&when_away=fail&read_only=true&in_flight=50&prove=ping&close_timeout=500ms"
)


def from_toml(folder, text):
    file = folder / "client.toml"
    file.write_text(text)
    return ClientConfig.from_toml(file)


@pytest.mark.parametrize(
    "written",
    [f"digest:{SECRET}", [f"digest:{SECRET}"], [("digest", SECRET)], [Auth("digest", SECRET)]],
)
def test_an_identity_is_taken_as_it_is_written(written):
    assert ClientConfig("a", auth=written).auth == EXPECTED.auth


def test_each_source_can_set_every_field_and_a_connection_string_is_enough(tmp_path):
    found = [from_toml(tmp_path, TOML), ClientConfig.from_env(ENVIRON), ClientConfig.from_url(URL)]
    assert [*found, ClientConfig.of(URL)] == [EXPECTED] * 4
    assert SECRET[-4:] not in repr(EXPECTED)
    config = ClientConfig.of("a:1,b/app")
    assert config == ClientConfig.from_url("zk://a:1,b/app")
    assert config == from_toml(tmp_path, 'hosts = "a:1,b/app"')
    assert (config.tls, config.read_only, config.when_away) == (None, False, "wait")


def test_settings_may_be_given_by_position_and_new_ones_come_last_and_lack_in_old_pickles():
    config = ClientConfig("a", 10, (), None, "wait", False, 100, "ping", 2)
    assert (config.in_flight, config.prove, config.close_timeout) == (100, "ping", 2)
    newer = ("connect_timeout", "follow_members")
    former = ClientConfig.__new__(ClientConfig)
    former.__setstate__({k: v for k, v in EXPECTED.__getstate__().items() if k not in newer})
    assert former == EXPECTED == pickle.loads(pickle.dumps(EXPECTED))


def test_tls_is_a_flag_where_the_system_knows_whom_to_trust(tmp_path):
    assert from_toml(tmp_path, 'hosts = "a"\ntls = true') == ClientConfig("a", tls=Tls())
    assert ClientConfig.from_url("zks://a") == ClientConfig("a", tls=Tls())
    assert ClientConfig.from_env({"COORD_HOSTS": "a", "COORD_TLS": "true"}).tls == Tls()
    off = {"COORD_HOSTS": "a", "COORD_TLS": "false", "COORD_TLS_CA": "ca.pem"}
    assert ClientConfig.from_env(off).tls is None


async def test_settings_given_to_connect_go_over_those_of_the_configuration(fake):
    config = ClientConfig("one:1", session_timeout=4)
    for options, seconds in (({"session_timeout": "7s"}, 7), ({}, 4)):
        async with fake.connect(config, **options) as zk:
            assert zk.session.timeout == seconds
    with pytest.raises(ClientConfigError, match="in_flight"):
        async with fake.connect("zk://one:1", in_flight=0):
            pass


# The environment.


OTHERS = {
    "PATH": "/bin",
    "COORD_PURE": "1",  # a variable of the server
    "COORD_SCRATCH_DATA": "1",
    "COORD_HTTP": "http://127.0.0.1:4181",
    "COORD_LOG_LEVEL": "debug",  # a replica's setting
    "COORD_LIFT_QUARANTINE": "b6d1c0ffee000001-1",
    "COORD_LOCK_TOKEN": "7",  # set by `coord lock` for its child process
    # Kubernetes sets these for services named coord and coord-tls, and Docker for a link:
    "COORD_SERVICE_HOST": "10.0.0.7",
    "COORD_SERVICE_PORT": "2181",
    "COORD_SERVICE_PORT_CLIENT": "2181",
    "COORD_PORT": "tcp://10.0.0.7:2181",
    "COORD_PORT_2181_TCP": "tcp://10.0.0.7:2181",
    "COORD_PORT_2181_TCP_ADDR": "10.0.0.7",
    "COORD_TLS_SERVICE_HOST": "10.0.0.8",
    "COORD_TLS_PORT": "tcp://10.0.0.8:2281",
    "COORD_NAME": "/web/coord",
    "COORD_ENV_PATH": "/bin",
}


def test_foreign_variables_are_ignored_and_a_misspelled_one_is_warned_of(caplog):
    assert ClientConfig.from_env({"COORD_HOSTS": "a", **OTHERS}) == ClientConfig("a")
    assert not caplog.records
    slips = {"COORD_HOSTS": "a", "COORD_SESION_TIMEOUT": "5s", "COORD_TLS_CACERT": "x"}
    assert ClientConfig.from_env(slips) == ClientConfig("a", tls=Tls()), "TLS is not turned off"
    assert caplog.messages[0] == (
        "COORD_SESION_TIMEOUT: there is no such setting, so correct or unset this variable;"
        " did you mean COORD_SESSION_TIMEOUT?"
    )
    assert len(caplog.records) == 2


@pytest.mark.parametrize("around", ["%s\n", "%s\r\n", " %s ", '"%s"', "'%s'\n"])
def test_quotes_and_line_ends_of_env_files_and_secrets_are_stripped(around):
    config = ClientConfig.from_env({name: around % text for name, text in ENVIRON.items()})
    own, *also = (each.credential for each in config.auth)
    assert own.strip() == SECRET.encode()
    # In coord's first release, a trailing newline was part of the password, and so gave another
    # identity. The client presents that identity too.
    newline = around[2:].encode() if around.startswith("%s") else b""
    assert also == ([own + newline] if newline else [])
    assert (config.hosts, config.tls) == (EXPECTED.hosts, EXPECTED.tls)


@pytest.mark.parametrize("around", ["%s", '"%s"', "'%s'\r\n"])
def test_a_password_keeps_its_last_blank(around):
    environ = {"COORD_HOSTS": "a", "COORD_AUTH": around % "digest:ann:secret "}
    assert ClientConfig.from_env(environ).auth[0].credential == b"ann:secret "


def test_the_chroot_is_cut_only_from_paths_below_it():
    own = ClientConfig("a/zoo").hosts.user_path
    paths = ["/zoo", "/zoo/a", "/zookeeper/config", ""]
    assert [own(path) for path in paths] == ["/", "/a", "/zookeeper/config", ""]


def test_an_empty_variable_counts_as_unset_and_a_url_overrides_other_variables():
    empty = {"COORD_HOSTS": "a", "COORD_TLS_CA": "", "COORD_AUTH": ""}
    assert ClientConfig.from_env(empty) == ClientConfig("a")
    with pytest.raises(ClientConfigError, match="COORD_HOSTS: the list of servers is missing"):
        ClientConfig.from_env({"COORD_HOSTS": " "})
    config = ClientConfig.from_env(ENVIRON | {"COORD_HOSTS": "zks://a,b:7/app?timeout=9s"})
    assert (config.session_timeout, config.auth) == (9, EXPECTED.auth)


# Invalid settings.
def keys(error):
    return " ".join(fault.partition(":")[0] for fault in error.faults)


def test_all_errors_are_reported_at_once_with_their_keys_as_written(tmp_path):
    with pytest.raises(ClientConfigError) as caught:
        from_toml(
            tmp_path,
            """
session_timeout = "soon"
whenaway = "fail"
when_away = "never"
read_only = "true"
in_flight = 0
prove = 1
close_timeout = -1
auth = [["digest", "se:cret", "cret"], {scheme = "digest", credential = 5}, {credential = "cret"}]
[tls]
authority = "x"
key = 5
check_hostname = "no"
""",
        )
    assert keys(caught.value) == (
        "whenaway hosts session_timeout auth[0] auth[1] auth[2] tls.authority tls.key"
        " tls.check_hostname when_away read_only in_flight prove close_timeout"
    )
    assert "cret" not in str(caught.value)
    with pytest.raises(ClientConfigError) as caught:
        ClientConfig.from_env({"COORD_TLS_KEYS": "x", "COORD_HOST": "a"})
    assert keys(caught.value) == "COORD_HOST COORD_TLS_KEYS COORD_HOSTS"
    with pytest.raises(ClientConfigError, match=r"^tls_keys: there is no such setting"):
        ClientConfig.from_url("zk://a?tls_keys=x")


def test_other_schemes_and_files_that_are_no_toml_are_refused(tmp_path):
    with pytest.raises(ClientConfigError, match="zks"):
        ClientConfig.of("http://a")
    with pytest.raises(ClientConfigError, match=r"client\.toml"):
        from_toml(tmp_path, "hosts")


def test_unreadable_tls_files_are_reported_together(tmp_path):
    missing = tmp_path / "missing.pem"
    with pytest.raises(ClientConfigError) as caught:
        Tls(ca=missing, certificate=missing).context()
    assert keys(caught.value) == "tls.certificate tls.ca"
    with pytest.raises(ClientConfigError, match="certificate: this setting is missing"):
        ClientConfig("a", tls={"key": "x"})


# Durations.


TIMES = {"1500ms": 1.5, "2.5": 2.5, "1m": 60, "1min": 60, "1h30m": 5400, "2 d": 172800, 7: 7}


@pytest.mark.parametrize(("given", "seconds"), TIMES.items())
def test_a_time_has_a_unit_or_is_in_seconds(given, seconds):
    assert ClientConfig("a", session_timeout=given).session_timeout == seconds


@pytest.mark.parametrize(
    "given", ["", "s", "10 weeks", "1h-5s", "-5s", "nan", "inf", 0, -1, True, None, 1e9]
)
def test_an_invalid_duration_is_refused(given):
    with pytest.raises(ClientConfigError, match="session_timeout"):
        ClientConfig("a", session_timeout=given)


# The connection string.


A = ("a", 1)
B = ("b", 2)


@pytest.mark.parametrize(
    ("text", "addresses", "chroot"),
    [
        ("a", (("a", 2181),), ""),
        ("a:", (("a", 2181),), ""),
        ("a:1, b:2", (A, B), ""),
        ("a:1,b:2/app/x", (A, B), "/app/x"),
        ("a:1/", (A,), ""),
        ("a:1//x///y/", (A,), "/x/y"),
        (" a:1 , b:2,/app,", (A, B), "/app"),
        ("a:1;b:2/app\r\n", (A, B), "/app"),
        ("a:1\n b:2\t/app", (A, B), "/app"),
        ("a:1/app,b:2//app/,c/app", (A, B, ("c", 2181)), "/app"),
        ("a:1/,b:2/", (A, B), ""),
        ("\"'a:1,b:2/app'\"", (A, B), "/app"),
        ("\ufeffZK://a:1,b:2/app", (A, B), "/app"),
        ("tcp://a:1,zookeeper://b", (A, ("b", 2181)), ""),
        ("_zk._tcp.a.example/app", (("_zk._tcp.a.example", 2181),), "/app"),
        ("[::1]:5,[fe80::1]", (("::1", 5), ("fe80::1", 2181)), ""),
    ],
)
def test_a_connection_string_is_taken_apart(text, addresses, chroot):
    hosts = Hosts.parse(text)
    assert hosts == Hosts(addresses, chroot)
    assert Hosts.parse(str(hosts)) == hosts


REFUSED = {
    "names no server": ["", "/app", ",", " \n"],
    "is not an address": [":1", "a:0", "a:65536", "a:x", "[::1", "[::1]5"],
    "different chroots: '/app', '/other'": ["a:1/app,b:2/other"],
    "different chroots: '/app', ''": ["a:1/app,b:2"],
    "different chroots": ["a:1,b:2/app,c:3/app", "a:1/my app"],
    "is not a valid path": ["a:1/app\u200b", "a:1/../app", 'a:1/"app"x'],
    "ClientConfig.from_url": ["zk://a:1/app?timeout=6s"],
    "with the setting `tls`": ["zks://a:1/app"],
    "a name with SRV records": ["_zk._tcp.a:1", "b,_zk._tcp.a"],
    "pass the login as `auth`": ["zk://ann:secret@a:1"],
}


@pytest.mark.parametrize(
    ("reason", "text"), [(reason, text) for reason, texts in REFUSED.items() for text in texts]
)
def test_an_ambiguous_connection_string_is_refused_with_the_reason(text, reason):
    with pytest.raises(ValueError, match=re.escape(reason)) as caught:
        Hosts.parse(text)
    assert "secret" not in str(caught.value)


def test_the_limit_of_requests_in_flight_goes_up_to_100_000():
    assert client.ClientConfig("a", in_flight=100_000).in_flight == 100_000
    with pytest.raises(client.ClientConfigError, match="in_flight"):
        client.ClientConfig("a", in_flight=100_001)


def test_the_tls_settings_of_the_url_override_the_variable():
    environ = {"COORD_HOSTS": "a?tls_check_hostname=false", "COORD_TLS": "false"}
    assert client.ClientConfig.from_env(environ).tls == client.Tls(check_hostname=False)
