"""Loading a replica's TOML file: defaults, warnings, and reporting all errors at once."""

import attrs
import pytest

from coord.core.state.passwords import digest_id
from coord.server.config import ConfigError, load, structure
from coord.server.config.config import Address
from tests.support.certificates import LATER, Authority

GOOD = """
id = 2
data_dir = "/tmp/coord-2"
quorums = "majority"

[[replicas]]
id = 1
peer = "127.0.0.1:2888"
client = "127.0.0.1:2181"

[[replicas]]
id = 2
peer = "127.0.0.1:2889"
client = "127.0.0.1:2182"

[[replicas]]
id = 3
peer = "[::1]:2890"
client = "localhost:2183"
role = "observer"
"""


def loaded(folder, text=GOOD):
    path = folder / "replica.toml"
    path.write_text(text)
    return load(path)


def faults_of(folder, text):
    with pytest.raises(ConfigError) as caught:
        loaded(folder, text)
    return caught.value.faults


def test_a_complete_file_is_loaded_with_the_documented_defaults(tmp_path):
    config = loaded(tmp_path)
    assert (config.tick_ms, config.heartbeat_ms, config.election_ms) == (2000, 100, 1000)
    assert config.places == {"client": Address("127.0.0.1", 2182), "peer": config.own.peer}
    assert config.voters == (1, 2)
    assert str(config.replicas[2].peer) == "[::1]:2890"


def test_quorums_are_written_out_over_the_voters(tmp_path):
    text = GOOD.replace('"majority"', '"weighted 1=2  2=1 L=2"')
    assert loaded(tmp_path, text).quorums == "weighted 1=2 2=1 L=2 R=2"


@pytest.mark.parametrize(
    ("good", "bad", "expected"),
    [
        ("id = 2\n", "id = 9\n", "id = 9 is not among the replicas"),
        ("id = 2\n", 'id = "two"\n', "id: the value must be a whole number, not 'two'"),
        ("id = 2\n", "", "id: is missing"),
        ("id = 1\n", "id = 3\n", "id 3 appears 2 times"),
        ("id = 1\n", "id = 256\n", "replicas.[0]: id must be between 1 and 255, not 256"),
        ('"127.0.0.1:2181"', '"127.0.0.1"', "replicas.[0].client: '127.0.0.1' is not an add"),
        ("[::1]:2890", "::1", "replicas.[2].peer: '::1' is not an address: an IPv6"),
        ("2182", "2181", "127.0.0.1:2181 appears more than once"),
        ('"majority"', '"simple L=1 R=1"', "quorums = 'simple L=1 R=1': "),
        ('"majority"', '"grid [[1,2],[3,4]]"', "replica 3 is not among the voters"),
        ('"majority"', f'"{"x" * 9999}"', f"quorums = '{'x' * 37}..."),
        ('"observer"', '"witness"', 'role must be "voter" or "observer", not'),
    ],
)
def test_a_fault_is_named_with_its_key(tmp_path, good, bad, expected):
    """Loading a file with an invalid setting fails, and the error says what is wrong.

    The cases include an unsafe quorum system.
    """
    faults = faults_of(tmp_path, GOOD.replace(good, bad, 1))
    assert any(expected in fault for fault in faults), faults


@pytest.mark.parametrize(
    "members", ["[replicas]\nid = 1", "[replicas.1]\nid = 1", "replicas = ['a']"]
)
def test_a_wrong_form_of_replicas_is_refused_with_the_right_one(tmp_path, members):
    (fault,) = faults_of(tmp_path, f"id = 1\ndata_dir = 'd'\n{members}")
    assert fault.startswith("replicas: the value must be one table for each replica")


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ('admin_address = "127.0.0.1:2182"', "127.0.0.1:2182 is also the address of another"),
        ('admin_address = "8181"', "admin_address: '8181' is not"),
        ('peer_address = "127.0.0.1:2182"', "127.0.0.1:2182 is also the address of another"),
        ("tick = 5", "tick: unknown key; did you mean tick_ms?"),
        ("colour = 5", "colour: unknown key; the known keys are id, data_dir"),
        ('tick_ms = "soon"', "tick_ms: 'soon' is not a duration: write"),
        ("election_ms = 150", "at least twice heartbeat_ms (100), not 150"),
        ('session_max_ms = "1m"\nsession_min_ms = "2m"', "at least session_min_ms (120000)"),
        (
            'four_letter_words = "ruok"',
            "four_letter_words: the value must be a list of strings, not 'ruok'",
        ),
        ('super_users = ["bob"]', 'must begin with "x509:", "sasl:" or "digest:", but'),
        ('super_users = ["digest:super:secret"]', "the base64 of a hash"),
        (
            'digest_algorithm = "MD2"',
            "digest_algorithm: the algorithm must be one of SHA-1, SHA3-256, ",
        ),
        ('require_auth = ["ip"]', 'must be "sasl", "digest" or "x509", not \'ip\''),
        ('metrics_address = "127.0.0.1:2888"', "127.0.0.1:2888 is also the address of another"),
        ('metrics_address = "a:1"\nadmin_address = "a:1"', "a:1 is also the address of another"),
        ('four_letter_words = ["*", "ruok", "rock"]', "'rock' is unknown"),
        ('sasl_users = "bob"', "sasl_users: the value must be a table"),
        (
            'sasl_users = {bob = 1, eve = "x"}',
            "sasl_users.[bob]: the value must be a string in quotes, not 1",
        ),
        ('sasl_keytab = "/nowhere"', "sasl_keytab: "),
        ('sasl_names = "bob"', 'must be "name/host@REALM", '),
    ],
)
def test_a_key_that_is_wrong_is_named_first(tmp_path, lines, expected):
    (fault,) = faults_of(tmp_path, f"{lines}\n{GOOD}")
    assert fault.startswith(lines.split()[0])
    assert expected in fault


@pytest.mark.parametrize(
    "line",
    [
        'access = "closed"',
        'quorums = "majority"',
        'super_digest = "super:hidden"',
        'join = "hidden:2181"',
        'readmit = "manual"',
        'require_auth = ["sasl"]',
        "history = true",
        'audit = "true"',
        'Access = "closed"',
        'require-auth = "sasl"',
        'role = "observer"',
        'site = "fra"',
    ],
)
def test_a_key_below_the_table_of_sasl_users_is_refused_and_makes_no_login(tmp_path, line):
    (fault,) = faults_of(tmp_path, f'{GOOD}\n[sasl_users]\nkafka = "secret"\n{line}')
    assert fault.startswith(f"sasl_users.[{line.split()[0]}]: this key stands below the line")
    assert "hidden" not in fault


@pytest.mark.parametrize("name", ["kafka", "kafka_broker", "audit", "history", "client", "super"])
def test_a_sasl_user_is_accepted_if_its_line_cannot_be_a_setting(tmp_path, name):
    config = loaded(tmp_path, f'{GOOD}\n[sasl_users]\n{name} = "secret"')
    assert config.sasl_users == {name: "secret"}


@pytest.mark.parametrize("line", ['access = "closed"', 'client_address = "0.0.0.0:2181"'])
def test_a_key_below_a_table_of_replicas_is_refused_with_its_right_place(tmp_path, line):
    (fault,) = faults_of(tmp_path, f"{GOOD}{line}")
    assert fault.endswith("unknown key; move it above the first [[replicas]] table")


def test_the_listen_address_may_differ_from_the_advertised_one(tmp_path):
    own = 'peer_address = "[::]:2888"\nclient_address = "0.0.0.0:2181"\n'
    config = loaded(tmp_path, own + GOOD)
    anywhere = {"client_address": Address("0.0.0.0", 2181), "peer_address": Address("::", 2888)}
    assert config.places == anywhere
    assert config.doubts == []


def test_an_address_that_cannot_be_dialled_is_only_warned_of(tmp_path):
    wildcards = GOOD.replace("127.0.0.1:2182", "0.0.0.0:2182").replace("[::1]", "[::]")
    second, third = (loaded(tmp_path, wildcards.replace("id = 2", f"id = {n}", 1)) for n in (2, 3))
    (client,) = third.doubts
    (peer,) = second.doubts
    assert client.startswith('client = "0.0.0.0:2182" of replica 2 is published')
    assert 'client_address = "0.0.0.0:2182"' in client
    assert peer.startswith('peer = "[::]:2890" of replica 3 is')
    assert (second.reached, third.reached) == ((str(second.own.peer), ""), None)


@pytest.mark.parametrize(
    ("written", "doubts"),
    [("super:+VRQYgAkK0r1OnhNQgRKmMsP9QU=", 0), ("super:secret", 1), ("super:a->super:b", 1)],
)
def test_an_unusable_super_user_is_reported_without_its_text(tmp_path, written, doubts):
    told = loaded(tmp_path, f'super_digest = "{written}"\n{GOOD}').doubts
    assert len(told) == doubts
    assert "secret" not in "".join(told)


@pytest.mark.parametrize("written", ['"3s"', '"3000ms"', '"3000"', "3000"])
def test_a_time_may_have_its_unit(tmp_path, written):
    assert loaded(tmp_path, f"tick_ms = {written}\n{GOOD}").tick_ms == 3000


def test_all_errors_are_reported_at_once(tmp_path):
    broken = GOOD.replace("id = 2\n", "id = 0\ncolour = 1\nheartbeat_ms = true\n", 1)
    faults = faults_of(tmp_path, broken.replace('"observer"', "7"))
    keys = {fault.split(":")[0].split(" ")[0] for fault in faults}
    assert keys == {"id", "heartbeat_ms", "replicas.[2].role", "colour"}
    numbers = GOOD.replace("id = 2\n", "id = 2\ntick_ms = 1\nconnects_max = -1\n", 1)
    assert len(faults_of(tmp_path, numbers)) == 2


def test_a_file_with_tls_may_omit_the_plain_port(tmp_path):
    # Not valid yet, which is no error.
    certificate, key = Authority(tmp_path).sign("replica", not_before=LATER)
    tls = f"""tls_client_address = "0.0.0.0:2182"
tls_certificate = "{certificate}"
tls_key = "{key}"
"""
    config = loaded(tmp_path, tls + GOOD)
    assert config.listen is None
    assert not config.has_tls_peers
    assert ("secureClientPort", "2182") in config.shown
    config = loaded(tmp_path, 'client_address = "127.0.0.1:2199"\n' + tls + GOOD)
    assert config.listen == Address("127.0.0.1", 2199)
    authority = f'tls_authority = "{tmp_path / "authority.pem"}"\n'
    assert loaded(tmp_path, authority + tls + GOOD).has_tls_peers
    wanted = f'tls_peers = "want"\n{tls}{GOOD}'
    assert faults_of(tmp_path, wanted) == [
        'tls_authority: is missing, but is needed with tls_peers = "want"; add it to the'
        " configuration file"
    ]


TAKEN = "127.0.0.1:2281 is also the address of another"
PAIR = "tls_certificate, tls_key: is missing"


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("tls_client_address", [f"{PAIR}, but is needed with tls_client_address"]),
        (
            "tls_certificate tls_authority",
            ["tls_key: is missing, but is needed with tls_certificate, tls_auth"],
        ),
        (
            "tls_certificate tls_key",
            [
                "tls_certificate has no effect: add tls_client_address",
                "tls_certificate = /no: the file cannot be read: No such file or directory",
                "tls_key = /no: the file cannot be read: No such file or directory",
            ],
        ),
        ("tls_client_auth", ["tls_client_auth must be "]),
        ("tls_peers", ["tls_peers must be "]),
        ("client_address tls_client_address", [f"tls_client_address = {TAKEN}", PAIR]),
        ("admin_address tls_client_address", [f"admin_address = {TAKEN}", PAIR]),
    ],
)
def test_faults_of_tls_are_named_with_their_keys_all_at_once(tmp_path, keys, expected):
    values = {key: "127.0.0.1:2281" if "address" in key else "/no" for key in keys.split()}
    lines = "".join(f'{key} = "{value}"\n' for key, value in values.items())
    faults = faults_of(tmp_path, lines + GOOD)
    assert len(faults) == len(expected)
    for fault, text in zip(faults, expected, strict=True):
        assert fault.startswith(text)


def test_super_users_and_sasl_users_are_loaded_and_passwords_are_not_shown(tmp_path):
    config = loaded(tmp_path, f'super_users = ["sasl:bob"]\n{GOOD}\n[sasl_users]\nbob = "secret"\n')
    assert (config.super_users, config.sasl_users) == (("sasl:bob",), {"bob": "secret"})
    assert "secret" not in repr(config)


def test_one_address_for_clients_with_and_without_tls_is_refused_with_the_way_to_only_tls(tmp_path):
    lines = 'client_address = "[::]:2182"\ntls_client_address = "[::]:2182"\n'
    assert "To accept only TLS, remove client_address" in faults_of(tmp_path, lines + GOOD)[0]


PASSWORD_FILE = 'access = "closed"\nsuper_password_file = "$COORD_CONFIG_DIR/password"\n'


@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_super_password_comes_from_a_file_without_its_line_end(tmp_path, end, encoding):
    (tmp_path / "password").write_bytes(f" sé:cret {end}".encode(encoding))
    config = loaded(tmp_path, PASSWORD_FILE + GOOD)
    assert config.super_digest == digest_id("super: sé:cret ".encode())
    assert "cret" not in repr(config).replace(str(tmp_path), "")


@pytest.mark.parametrize(
    ("content", "line", "expected"),
    [
        (None, "", "cannot be read: No such file"),
        (b"\n", "", "one line with only the super user's password"),
        (b"COORD_HOSTS=a\nCOORD_AUTH=digest:super:hunter2\n", "", "one line with only"),
        (b"hunter2\xff", "", "UTF-8"),
        (b"hunter2", 'super_digest = "super:x"\n', "remove one of the two keys"),
    ],
)
def test_an_unusable_password_file_is_one_fault_that_shows_no_password(
    tmp_path, content, line, expected
):
    if content is not None:
        (tmp_path / "password").write_bytes(content)
    (fault,) = faults_of(tmp_path, line + PASSWORD_FILE + GOOD)
    assert fault.startswith(f"super_password_file = {tmp_path / 'password'}: ")
    assert expected in fault.replace(str(tmp_path), "")
    assert "hunter2" not in fault.replace(str(tmp_path), "")


def test_a_missing_file_and_invalid_toml_are_reported_in_one_line(tmp_path):
    assert "not valid TOML" in faults_of(tmp_path, "id = ")[0]
    with pytest.raises(ConfigError, match="No such file"):
        load(tmp_path / "missing.toml")


@pytest.mark.parametrize(
    ("line", "timeouts_ms"),
    [('session_min_ms = "1m"', (60_000, 60_000)), ("session_max_ms = 1000", (4000, 4000))],
)
def test_the_longest_session_timeout_is_never_below_the_shortest(tmp_path, line, timeouts_ms):
    assert loaded(tmp_path, f"{line}\n{GOOD}").session_timeouts_ms == timeouts_ms


@pytest.mark.parametrize(
    "line", ['tick_ms = "1,5s"', 'tick_ms = "-2s"', 'tick_ms = "1m30"', "connects_max = true"]
)
def test_a_value_that_is_only_nearly_right_is_refused(tmp_path, line):
    (fault,) = faults_of(tmp_path, f"{line}\n{GOOD}")
    assert fault.startswith(f"{line.split()[0]}: ")


@pytest.mark.parametrize(
    ("written", "meant", "warned"),
    [
        ("simple L=2 RF=2", "simple L=2 R=1", "RF="),
        ("simple LR = 1 R=2", "simple L=1 R=2", "LR="),
        ("weighted 1=1 2=1 L=2 LRF=2", "weighted 1=1 2=1 L=2 R=1", "LRF="),
        ("simple L=2 R=2 F=2", "simple L=2 R=2 F=2", ""),
    ],
)
def test_a_size_that_releases_ignored_is_still_ignored_with_a_warning(
    tmp_path, caplog, written, meant, warned
):
    assert loaded(tmp_path, GOOD.replace("majority", written)).quorums == meant
    why = f"{warned} has no effect: the sizes are L=, R= and F=, so remove it from the quorum text"
    expected = [f"quorums = {written!r} is read as {meant!r}: {why}"] if warned else []
    assert caplog.messages == expected


def test_an_ensemble_needs_a_voter(tmp_path):
    observers = GOOD.replace('client = "127', 'role = "observer"\nclient = "127')
    assert faults_of(tmp_path, observers) == [
        'replicas: at least one replica must have role = "voter", but none has'
    ]


@pytest.mark.parametrize(
    ("ids", "join", "is_alone", "has_other_voters"),
    [
        ([2], "", True, False),
        ([2], "seed:2181", False, True),
        ([3, 2], "", False, False),  # 3 is an observer
        ([2, 1], "", False, True),
    ],
)
def test_a_file_tells_whether_its_replica_is_alone_and_has_other_voters(
    tmp_path, ids, join, is_alone, has_other_voters
):
    full = loaded(tmp_path)
    config = attrs.evolve(full, join=join, replicas=tuple(full.replicas[n - 1] for n in ids))
    assert (config.is_alone, config.has_other_voters) == (is_alone, has_other_voters)
    assert [member.id for member in config.members] == sorted(ids)


@pytest.mark.parametrize(
    ("keys", "own", "fault"),
    [
        ({}, {"site": "eu west"}, "cannot name a site"),
        ({"leader_sites": "fra"}, {"site": "fra"}, "must be a list"),
        ({"leader_sites": ["fra,ams"]}, {"site": "fra"}, "cannot name a site"),
        ({"leader_sites": ["far"]}, {"site": "fra"}, "no voter is in site far"),
        ({"site": "fra"}, {}, "write it into each replica's"),
        ({}, {"leader_sites": ["fra"]}, "move it above the first"),
    ],
)
def test_invalid_site_settings_are_rejected_with_an_explanation(keys, own, fault):
    replicas = [{"id": 1, "peer": "a:2888", "client": "a:2181", **own}]
    with pytest.raises(ConfigError, match=fault):
        structure({"id": 1, "data_dir": "/d", "replicas": replicas, **keys})
