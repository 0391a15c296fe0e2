"""How coord's container treats settings that were written for another vendor's ZooKeeper image.

It applies a setting, reports it as ignored if that is harmless, or refuses to start.
"""

import os
from pathlib import Path

import pytest

from coord.cli.serve import other_images, zoo_variables
from coord.cli.serve.zoo_variables import ZooImage
from coord.server.config.zoo_cfg import ZooCfg, properties
from tests.publishing.folders import write
from tests.support.closed_folders import closed

TWO = "server.1=a:2888:3888;2181 server.2=b:2888:3888;2181"


@pytest.fixture
def image(tmp_path, monkeypatch):
    """Return a function that sets up a container's files and variables, and reads its settings.

    The container's root is `tmp_path`.
    """
    for name in ("DATA", "LOGS", "FILES", "STOCK_FILES", "VOLUMES"):
        paths = [f"{tmp_path}{each}" for each in getattr(other_images, name)]
        monkeypatch.setattr(other_images, name, paths)
    for name, folder in (("DATA", "data"), ("LOGS", "datalog")):
        monkeypatch.setattr(zoo_variables, name, tmp_path / folder)
    usual = {"ZOO_DATA_DIR": "/data", "ZOO_DATA_LOG_DIR": "/datalog", "ZOO_CONF_DIR": "/conf"}

    def read(*files, volume="/none", **variables):
        for file in files:
            (path := Path(f"{tmp_path}{file}")).parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        for name, value in (usual | variables).items():
            monkeypatch.setenv(name, f"{tmp_path}{value}" if value[:1] == "/" else value)
        monkeypatch.setattr(os.path, "ismount", lambda path: str(path) == f"{tmp_path}{volume}")
        return ZooImage()

    return read


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ZOOKEEPER_SERVERS", "a:2888:3888;b:2888:3888"),
        ("ZOOKEEPER_SERVER_2", "b"),
        ("ZOOKEEPER_PEER_TYPE", "observer"),
        ("ZOOKEEPER_DYNAMIC_CONFIG_FILE", "/members"),
        ("ZOO_SERVERS", TWO.replace(" ", ";")),
        ("ZOO_SERVERS_FILE", "/members"),
        ("ZOO_CFG_dynamicConfigFile", "/members"),
        ("ZOO_CFG_server_2", "b:2888:3888"),
        ("ZOO_CFG_peerType", "observer"),
        ("ZOO_CFG_group_1", "1:2:3"),
        ("ZK_ENSEMBLE", "zk-0;zk-1;zk-2"),
        ("ZK_REPLICAS", "3"),
        ("ZOOKEEPER_NODE_COUNT", "3"),
        ("SERVER_COUNT", "3"),
        ("ZK_ANYTHING", "[::1]:2888:3888,[::2]:2888:3888"),
    ],
)
def test_a_standalone_start_is_refused_if_a_variable_implies_several_servers(image, name, value):
    (fault,) = image(**{name: value}).faults()
    assert fault.startswith(f"{name}: this shows several servers")
    assert image(ZOO_SERVERS=TWO).faults() == []


@pytest.mark.parametrize(
    ("name", "is_of_peers"),
    [
        ("ZOO_ENABLE_QUORUM_AUTH", True),
        ("ZOO_QUORUM_LEARNER_PASSWORD", True),
        ("ZOOKEEPER_QUORUM_AUTH_ENABLE_SASL", True),
        ("ZOO_ENABLE_AUTH", False),
    ],
)
def test_only_sasl_between_servers_is_refused_with_tls_as_its_cure(image, name, is_of_peers):
    (fault,) = image(**{name: "true"}).faults()
    assert ("sslQuorum=true" in fault, "require_auth" in fault) == (is_of_peers, not is_of_peers)


def test_start_is_refused_if_zoo_servers_lists_servers_that_the_mounted_zoo_cfg_lacks(image):
    (fault,) = image("/conf/zoo.cfg", ZOO_SERVERS=TWO).faults()
    assert "in the mounted zoo.cfg" in fault


@pytest.mark.parametrize(
    "variables",
    [
        {"ZOOKEEPER_SERVER_ID": "1", "ZOOKEEPER_SERVERS": "zookeeper:2888:3888"},
        {"ZOO_SERVER_ID": "2", "ZOO_PEER_TYPE": "participant", "ZOOKEEPER_SERVERS": ""},
        {"ZOO_SERVERS": "server.1=a:2888:3888|b:2888:3888;2181", "ZK_REPLICAS": "1"},
        {"ZOOKEEPER_DATA_DIR": "/empty"},
    ],
)
def test_start_is_allowed_if_the_variables_describe_a_single_server_without_data(
    image, variables, tmp_path
):
    found = image(**variables)
    assert (found.faults(), found.data) == ([], tmp_path / "data")


@pytest.mark.parametrize("name", ["ZOO_SERVER_ID", "ZOOKEEPER_SERVER_ID"])
def test_the_server_id_is_read_from_another_images_variable(image, name):
    found = image(ZOO_SERVERS=TWO, **{name: "2"})
    assert (found.own_id(), found.ignored()) == ("2", [])


@pytest.mark.parametrize(
    "folder", [*(each[1:] for each in other_images.DATA), "data/zookeeper/data", "named"]
)
def test_another_images_data_folder_is_used_but_two_folders_with_data_are_an_error(
    image, folder, tmp_path
):
    found = image(f"/{folder}/version-2/snapshot.0", ZOOKEEPER_DATA_DIR="/named")
    assert (found.faults(), found.data) == ([], tmp_path / folder)
    (fault,) = image("/data/coord/zoo.cfg").faults()
    assert fault.startswith(f"{tmp_path / folder} holds data")


def test_confluents_transaction_log_folder_is_found_beside_its_data_folder(image, tmp_path):
    found = image(*(f"/var/lib/zookeeper/{each}/version-2/a" for each in ("data", "log")))
    assert (found.faults(), found.logs) == ([], tmp_path / "var/lib/zookeeper/log")


def test_start_is_refused_if_data_exists_outside_the_configured_data_folder(image):
    (fault,) = image("/bitnami/zookeeper/data/version-2/log.1", ZOO_DATA_DIR="/mine").faults()
    assert "name the folder in ZOO_DATA_DIR" in fault


@pytest.mark.parametrize("folder", ["/theirs", "/theirs/data"])
def test_start_is_refused_if_an_unknown_variable_points_to_zookeeper_data(image, folder):
    (fault,) = image(f"{folder}/version-2/log.1", ZOO_VOLUME_DIR="/theirs").faults()
    assert f"{folder} holds data" in fault


def test_another_images_empty_volume_becomes_the_data_folder_unless_coord_has_data(image, tmp_path):
    assert image(volume="/bitnami").data == tmp_path / "bitnami/zookeeper/data"
    found = image("/data/coord/zoo.cfg", volume="/bitnami")
    assert (found.faults(), found.data) == ([], tmp_path / "data")


def test_start_is_refused_if_a_zoo_cfg_is_mounted_at_another_images_path(image):
    (fault,) = image("/opt/bitnami/zookeeper/conf/zoo.cfg").faults()
    assert fault.endswith("mount it at /conf/zoo.cfg")


@pytest.mark.parametrize(
    "folder", ["zookeeper", "opt/zookeeper-3.4.13", "opt/zookeeper-3.4.6", "named"]
)
@pytest.mark.parametrize("text", [TWO.replace(" ", "\n"), "dynamicConfigFile=/missing"])
def test_a_standalone_start_is_refused_if_an_unused_zoo_cfg_lists_several_servers(
    image, tmp_path, folder, text
):
    write(tmp_path, {f"{folder}/conf/zoo.cfg": text.encode()})
    (fault,) = image(ZK_HOME="/named").faults()
    assert fault.startswith(f"{tmp_path}/{folder}/conf/zoo.cfg shows several servers")
    assert image(ZOO_SERVERS=TWO).faults() == []


@pytest.mark.parametrize(
    "line",
    [
        "clientPortAddress=127.0.0.1",
        "server.1=a:2888:3888;127.0.0.1:2181",
        "enforce.auth.enabled=true",
        "dataDir={}/theirs",
    ],
)
def test_start_is_refused_if_an_unused_zoo_cfg_restricts_access_or_points_to_data(
    image, tmp_path, line
):
    write(tmp_path, {"zookeeper/conf/zoo.cfg": line.format(tmp_path).encode()})
    (fault,) = image("/theirs/version-2/log.1").faults()
    assert fault.endswith("mount it at /conf/zoo.cfg")
    assert image(ZOO_CONF_DIR="/zookeeper/conf").skipped_files == []


def test_a_leftover_default_zoo_cfg_does_not_stop_a_single_server_from_starting(image, tmp_path):
    text = f"dataDir={tmp_path}/zookeeper/data\nserver.1=0.0.0.0:2888:3888\n#server.2=b:2888:3888"
    write(tmp_path, {"zookeeper/conf/zoo.cfg": text.encode()})
    assert image("/zookeeper/data/version-2/log.1").faults() == []


@pytest.mark.parametrize(
    ("name", "value", "client", "admin"),
    [
        ("ZOOKEEPER_CLIENT_PORT", "32181", "[::]:32181", "[::]:8080"),
        # Kubernetes sets such a variable for each service. It is not a port setting.
        ("ZOOKEEPER_CLIENT_PORT", "tcp://10.0.0.1:99", "[::]:2181", "[::]:8080"),
        ("ZOOKEEPER_CLIENT_PORT_ADDRESS", "127.0.0.1", "127.0.0.1:2181", "[::]:8080"),
        ("ZOOKEEPER_ADMIN_ENABLE_SERVER", "false", "[::]:2181", None),
        ("ZOOKEEPER_ADMIN_SERVER_ADDRESS", "::1", "[::]:2181", "[::1]:8080"),
        ("ZOOKEEPER_ADMIN_SERVER_PORT", "9090", "[::]:2181", "[::]:9090"),
        ("ZOO_PORT_NUMBER", "2182", "[::]:2182", "[::]:8080"),
        ("ZOO_CFG_clientPortAddress", "127.0.0.1", "127.0.0.1:2181", "[::]:8080"),
        ("ZOO_ENABLE_ADMIN_SERVER", "no", "[::]:2181", None),
        ("ZOO_ENABLE_ADMIN_SERVER", "YES", "[::]:2181", "[::]:8080"),
        ("ZOO_ADMIN_SERVER_PORT_NUMBER", "9090", "[::]:2181", "[::]:9090"),
        ("ZOO_ADMIN_SERVER_ADDRESS", "127.0.0.1", "[::]:2181", "127.0.0.1:8080"),
        ("KAFKA_OPTS", "-Dzookeeper.admin.enableServer=false", "[::]:2181", None),
    ],
)
def test_other_images_variables_set_the_client_and_admin_listen_addresses(
    image, tmp_path, name, value, client, admin
):
    found = image(**{name: value})
    settings = ZooCfg(found.text(tmp_path)).settings
    assert (settings["client_address"], settings.get("admin_address")) == (client, admin)
    assert found.faults() == found.ignored() == []


@pytest.mark.parametrize(
    "official", [{"ZOO_PORT": "2181"}, {"ZOO_CFG_EXTRA": "clientPort=2181"}, {"ZOO_SERVERS": TWO}]
)
def test_a_port_variable_overridden_by_the_official_images_is_reported_as_ignored(image, official):
    assert image(ZOO_PORT_NUMBER="2182", **official).ignored() == ["ZOO_PORT_NUMBER"]


@pytest.mark.parametrize("name", ["ZOO_PORT_NUMBER", "ZOO_CFG_enforce_auth_enabled"])
def test_an_invalid_or_unsupported_variable_gives_an_error_that_names_it(image, name):
    (fault,) = image(**{name: "true"}).faults()
    assert fault.startswith(name)


@pytest.mark.parametrize("name", ["KAFKA_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS"])
def test_a_sasl_requirement_in_kafkas_java_flags_is_reported_instead_of_ignored(
    image, tmp_path, name
):
    found = image(**{name: "-Xmx1g -Dzookeeper.sessionRequireClientSASLAuth=true"})
    (fault,) = ZooCfg(found.text(tmp_path)).faults
    assert fault.startswith("sessionRequireClientSASLAuth")


@pytest.mark.parametrize(
    "variables",
    [
        {"ZOO_CFG_DigestAuthenticationProvider_enabled": "false"},
        {"ZOO_CFG_admin_forceHttps": "true"},
        {"ZOO_CFG_client_portUnification": "true"},
        {"ZOO_CFG_server_1": "a:2888:3888;127.0.0.1:2181"},
        {"ZOO_CFG_admin.serverAddress": "127.0.0.1"},
        {"ZOO_CFG_server_0": "a:2888:3888", "ZOO_CFG_server_1": "b:2888:3888"},
    ],
)
def test_a_key_of_bitnami_is_refused_if_the_server_would_be_open_or_alone_without_it(
    image, variables
):
    (fault,) = image(**variables).faults()
    assert fault.startswith(", ".join(variables))


def test_bitnamis_keys_for_folders_and_words_are_applied_and_a_harmless_one_is_ignored(
    image, tmp_path
):
    variables = {"ZOO_CFG_4lw_commands_whitelist": "ruok", "ZOO_CFG_snapCount": "9"}
    found = image(volume="/mine", ZOO_CFG_dataDir="/mine", **variables)
    assert (found.faults(), found.ignored()) == ([], ["ZOO_CFG_snapCount"])
    assert found.data == tmp_path / "mine"
    assert ZooCfg(found.text(tmp_path)).settings["four_letter_words"] == ["ruok", "srvr"]


@pytest.mark.parametrize(
    ("name", "value", "others"),
    [
        ("ZOO_SERVERS", TWO, {}),
        ("ZOO_SERVER_ID", "2", {"ZOO_SERVERS": TWO}),
        ("ZOO_PEER_TYPE", "observer", {}),
        ("ZOO_PORT_NUMBER", "2182", {"ZOO_PORT_NUMBER": "2183"}),
        ("ZOO_ENABLE_ADMIN_SERVER", "no", {}),
        ("ZOO_ADMIN_SERVER_ADDRESS", "127.0.0.1", {}),
        ("ZOO_4LW_COMMANDS_WHITELIST", "ruok", {}),
        ("ZOO_TICK_TIME", "500", {"ZOO_TICK_TIME": "2000"}),
        ("JVMFLAGS", "-Dzookeeper.sessionRequireClientSASLAuth=true", {}),
        ("ALLOW_ANONYMOUS_LOGIN", "no", {}),
    ],
)
def test_a_file_variable_of_bitnami_acts_as_the_variable_itself(
    image, tmp_path, monkeypatch, name, value, others
):
    def effect(found):
        return found.text(tmp_path), found.own_id(), found.faults(), found.ignored()

    write(tmp_path, {"value": f"{value}\n".encode()})
    without = effect(image(**others))
    from_file = effect(image(**{f"{name}_FILE": "/value"}))
    monkeypatch.delenv(f"{name}_FILE")
    assert from_file == effect(image(**{name: value})) != without


@pytest.mark.parametrize(
    ("name", "files"),
    [
        ("ZOO_SERVERS_FILE", {"value": b"a:2888:3888,b:2888:3888"}),
        ("ZOO_ENABLE_AUTH_FILE", {"value": b"yes"}),
        ("ZOO_SERVER_ID_FILE", {}),
    ],
)
def test_a_file_variable_that_cannot_be_applied_is_refused_by_name(image, tmp_path, name, files):
    write(tmp_path, files)
    (fault,) = image(**{name: "/value"}).faults()
    assert fault.startswith(name)


@pytest.mark.parametrize(
    ("variables", "plain"),
    [
        ({"ZOO_CFG_EXTRA": "secureClientPort=2281"}, None),
        ({"ZOO_SERVERS": "server.1=a:2888:3888;;2281", "ZOO_PORT": "2181"}, None),
        ({"ZOO_SERVERS": TWO.replace(";2181", ";;2281"), "ZOO_PORT_NUMBER": "2181"}, None),
        ({"ZOO_CFG_EXTRA": "secureClientPort=2281", "JVMFLAGS": "-Dzookeeper.clientPort=1"}, None),
        ({"ZOO_CFG_EXTRA": "secureClientPort=2281 clientPort=2182"}, "[::]:2182"),
        ({"ZOO_SERVERS": "server.1=a:2888:3888;2182;[::]:2281"}, "[::]:2182"),
    ],
)
def test_beside_a_secure_port_the_image_adds_no_plain_one(image, tmp_path, variables, plain):
    settings = ZooCfg(image(**variables).text(tmp_path)).settings
    assert (settings["tls_client_address"], settings.get("client_address")) == ("[::]:2281", plain)


@pytest.mark.parametrize(
    "flag", ["secureClientPort=2281", "sslQuorum=true", "portUnification=true"]
)
def test_a_switch_for_tls_among_the_flags_is_refused(image, flag):
    [fault] = image(JVMFLAGS=f"-Dzookeeper.{flag}").faults()
    assert "ZooKeeper ignores this setting among Java's flags" in fault


def test_the_image_adds_no_client_port_to_a_file_with_tls_between_servers(image, tmp_path):
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/zoo.cfg").write_text("sslQuorum=true")
    assert "client_address" not in ZooCfg(image().text(tmp_path)).settings


def test_a_flag_that_java_never_gets_names_no_super_user(image, tmp_path):
    (tmp_path / "conf").mkdir()
    flag = "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:hash"
    (tmp_path / "conf/java.env").write_text(f"\nSERVER_JVM_FLAGS={flag}")
    found = image()
    [doubt] = found.doubts()
    assert "java.env, line 2: coord ignores" in doubt
    assert "super:hash" not in found.text(tmp_path) + found.flags + doubt


def test_a_variable_that_skips_acls_is_not_among_those_to_remove(image):
    found = image(ZOOKEEPER_SKIP_ACL="yes")
    [doubt] = found.doubts()
    assert (found.ignored(), "get NoAuth" in doubt) == ([], True)


def test_the_super_users_subject_may_end_in_a_space(image, tmp_path):
    key = "X509AuthenticationProvider.superUser"
    text = image(ZOO_CFG_EXTRA=rf"{key}=CN=boss\\\u0020").text(tmp_path)
    assert dict(properties(text))[key] == r"CN=boss\ "


def test_a_closed_folder_of_settings_starts_no_server_of_its_own(image, tmp_path):
    image("/conf/zoo.cfg")
    with closed(tmp_path / "conf"), pytest.raises(PermissionError):
        image()


def test_a_myid_in_a_closed_folder_is_not_replaced_by_the_default(image, tmp_path):
    found = image("/data/myid", ZOO_SERVERS=TWO)
    with closed(tmp_path / "data"), pytest.raises(PermissionError):
        found.own_id()


@pytest.mark.parametrize(
    ("file", "folder", "variables"),
    [
        ("/opt/bitnami/zookeeper/conf/zoo.cfg", "opt/bitnami", {}),
        ("/opt/zookeeper/conf/zoo.cfg", "opt/zookeeper", {}),
        ("/own/conf/zoo.cfg", "own", {"ZOOCFGDIR": "/own/conf"}),
    ],
)
def test_another_images_closed_settings_are_not_skipped(image, tmp_path, file, folder, variables):
    image(file)
    with closed(tmp_path / folder):
        fault, *_ = image(**variables).faults()
    assert fault.startswith(f"{tmp_path}{file} may name")


def test_another_images_data_below_a_closed_folder_are_not_passed_over(image, tmp_path):
    image("/var/lib/zookeeper/data/version-2/log.1")
    with closed(tmp_path / "var/lib/zookeeper"):
        assert image(volume="/var/lib").data == tmp_path / "var/lib/zookeeper/data"
        assert (image().data, image().faults()) == (tmp_path / "data", [])


def test_a_variable_may_name_a_file_in_a_closed_folder(image, tmp_path):
    image("/root/notes")
    with closed(tmp_path / "root"):
        assert image(ZOO_NOTES="/root/notes").faults() == []


def test_closed_settings_that_cannot_matter_stop_no_ensemble(image, tmp_path):
    image("/conf/zoo.cfg", "/opt/zookeeper/conf/zoo.cfg")
    (tmp_path / "conf/zoo.cfg").write_text(TWO.replace(" ", "\n"))
    with closed(tmp_path / "opt/zookeeper"):
        assert image().faults() == []


def test_a_closed_working_directory_stops_no_server(image, tmp_path, monkeypatch):
    image("/opt/zookeeper/conf/zoo.cfg", "/root/notes")
    monkeypatch.chdir(tmp_path / "root")
    with closed(tmp_path / "root"):
        assert image().faults() == []
