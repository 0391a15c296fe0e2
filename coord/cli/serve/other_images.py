"""Finds the members, data and addresses of a container that was set up for another vendor's image.

Skipping them would split an ensemble into single servers, start a server empty beside its data, or
make a server that was meant for loopback listen everywhere.
The folders of common images are known by their paths, and variables by their names' endings.
"""

import glob
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from coord.config.zoo_cfg import properties, security_keys

HOME: Final = "coord"
"""The subfolder of ZooKeeper's dataDir that holds all that coord writes."""
DATA: Final = (
    "/bitnami/zookeeper/data",
    "/var/lib/zookeeper/data",  # Confluent's
    "/zookeeper/data",  # Debezium's
    "/opt/zookeeper-3.4.13/data",  # wurstmeister's
)
LOGS: Final = ("/bitnami/zookeeper/dataLog", "/var/lib/zookeeper/log", "/zookeeper/txns")
FILES: Final = (
    "/bitnami/zookeeper/conf/zoo.cfg",
    "/opt/bitnami/zookeeper/conf/zoo.cfg",
    "/etc/kafka/zookeeper.properties",
)
"""These exist only if the user has mounted them, so each is meant to be read."""
STOCK_FILES: Final = (
    "/zookeeper*/conf/zoo.cfg",  # Debezium's
    "/opt/*zookeeper*/conf/zoo.cfg",  # wurstmeister's
    "/apache-zookeeper*/conf/zoo.cfg",
    "/usr/local/*zookeeper*/conf/zoo.cfg",
    "/opt/kafka*/config/zookeeper.properties",
)
"""Images leave their default file in a volume at these places, so only its content can tell."""
LISTENING: Final = {
    # Confluent's
    "ZOOKEEPER_CLIENT_PORT": "clientPort",
    "ZOOKEEPER_CLIENT_PORT_ADDRESS": "clientPortAddress",
    "ZOOKEEPER_ADMIN_ENABLE_SERVER": "admin.enableServer",
    "ZOOKEEPER_ADMIN_SERVER_ADDRESS": "admin.serverAddress",
    "ZOOKEEPER_ADMIN_SERVER_PORT": "admin.serverPort",
    # Bitnami's
    "ZOO_PORT_NUMBER": "clientPort",
    "ZOO_ENABLE_ADMIN_SERVER": "admin.enableServer",
    "ZOO_ADMIN_SERVER_PORT_NUMBER": "admin.serverPort",
    "ZOO_CFG_clientPort": "clientPort",
    "ZOO_CFG_clientPortAddress": "clientPortAddress",
    "ZOO_CFG_admin_enableServer": "admin.enableServer",
    "ZOO_CFG_admin_serverAddress": "admin.serverAddress",
    "ZOO_CFG_admin_serverPort": "admin.serverPort",
}
"""Each variable's key in a zoo.cfg. A later variable overrides an earlier one."""
VOLUMES: Final = ("/bitnami", "/bitnami/zookeeper", "/var/lib/zookeeper", "/opt/zookeeper/data")
"""A volume that is mounted at one of these may be a dataDir itself."""
IDS: Final = ("ZOO_SERVER_ID", "ZOOKEEPER_SERVER_ID", "ZOOKEEPER_ID")
_DATA: Final = r".*_(DATA_?DIR|DATA)"
_LOGS: Final = r".*_(DATA_?LOG|TXN_?LOG)(_?DIR)?"
_LIST: Final = (
    r".*_(SERVERS|SERVER_LIST|ENSEMBLE|PEERS|MEMBERS|NODES|HOSTS|QUORUM|REPLICAS|GROUPS|WEIGHTS)"
    r"(_COUNT|_SIZE)?|.*_CLUSTER_SIZE|(.*_)?(SERVER|NODE|MEMBER|PEER|REPLICA)_COUNT"
)
_PEER: Final = r"(?<![^\s,;=])[^\s,;=|]+:\d+:\d+"
"""A server's address with both ports. Its further addresses, behind `|`, do not count."""


def listening(variables: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return the key and value in a zoo.cfg for each variable that says where to listen."""
    found = {}
    for name, key in LISTENING.items():
        if value := variables.get(name, "").strip():
            if key == "admin.enableServer":
                value = "true" if value.lower() in ("1", "true", "yes", "on") else "false"
            found[name] = (key, value)
    return found


def stock_files(variables: Mapping[str, str], own: Path) -> list[Path]:
    """Return the files other than `own` from which another image may have read its settings."""
    found = [Path(path) for pattern in STOCK_FILES for path in sorted(glob.glob(pattern))]
    for named in _named(variables, ".*"):
        found += [named] if named.suffix == ".cfg" else [named / "zoo.cfg", named / "conf/zoo.cfg"]
    files = filter(os.path.isfile, dict.fromkeys(found))
    return [file for file in files if not (own.exists() and file.samefile(own))]


def keys_in(file: Path) -> dict[str, str]:
    """Return the keys of a zoo.cfg, and of its dynamic file if that exists. Raises OSError."""
    keys = dict(properties(file.read_text("utf-8-sig", "replace")))
    if os.path.isfile(keys.get("dynamicConfigFile", "")):
        dynamic = Path(keys.pop("dynamicConfigFile"))
        keys.update(properties(dynamic.read_text("utf-8-sig", "replace")))
    return keys


def servers_among(keys: Mapping[str, str]) -> list[str]:
    """Return the keys of a zoo.cfg that name a server."""
    return [key for key in keys if re.fullmatch(r"server\.\d+", key)]


def restricting(keys: Mapping[str, str]) -> list[str]:
    """Return the keys of a zoo.cfg that keep some clients out."""
    addresses = ("clientPortAddress", "admin.serverAddress")
    narrow = [
        key for key in addresses if keys.get(key, "").strip("[]") not in ("", "0.0.0.0", "::")
    ]
    return narrow + security_keys(keys)


def showing_members(variables: Mapping[str, str]) -> list[str]:
    """Return the names of the variables which show that this server is one of several."""
    return sorted(name for name, value in variables.items() if _shows_members(name.upper(), value))


def _shows_members(name: str, value: str) -> bool:
    if not (words := re.findall(r"[^\s,;]+", value)):
        return False
    if numbered := re.fullmatch(r".*_SERVER[_.]?(\d+)", name):
        return int(numbered[1]) > 1
    if peers := re.findall(_PEER, value):
        return len(peers) > 1
    if re.fullmatch(_LIST, name):
        return len(words) > 1 or (words[0].isdecimal() and int(words[0]) > 1)
    is_observer = name.endswith("_PEER_TYPE") and words == ["observer"]
    return is_observer or name.endswith(("_SERVERS_FILE", "_DYNAMIC_CONFIG_FILE"))


def data_folders(variables: Mapping[str, str], own: Path) -> list[Path]:
    """Return the possible dataDirs. Two lie in `own`, if only the volume's path was changed."""
    volumes = filter(os.path.ismount, VOLUMES)
    inner = (own / "data", own / "zookeeper/data")
    found = [*_named(variables, _DATA), *map(Path, DATA)]
    return [*found, *filter(holds_data, (*inner, *map(Path, volumes)))]


def log_folders(variables: Mapping[str, str], own: Path) -> list[Path]:
    """Return the possible dataLogDirs that hold logs."""
    return [*filter(holds_data, (*_named(variables, _LOGS), *map(Path, LOGS), own / "log"))]


def named_folders(variables: Mapping[str, str]) -> list[Path]:
    """Return each folder that any variable names, and its `data`, as below a volume."""
    return [each for folder in _named(variables, ".*") for each in (folder, folder / "data")]


def _named(variables: Mapping[str, str], pattern: str) -> list[Path]:
    values = (value for name, value in sorted(variables.items()) if re.fullmatch(pattern, name))
    return [Path(value) for value in values if os.path.isabs(value)]


def holds_data(folder: Path) -> bool:
    """Whether a folder has ZooKeeper's or coord's data. One that may not be read could have."""
    if not os.path.isdir(folder):
        return False
    try:
        return (folder / HOME / "zoo.cfg").exists() or any((folder / "version-2").iterdir())
    except OSError as error:
        return isinstance(error, PermissionError)


def chosen(usual: Path, others: list[Path]) -> Path:
    """Return the first folder that holds data, else the first of `others` in a volume."""
    return (*filter(holds_data, (usual, *others)), *filter(_is_in_volume, others), usual)[0]


def _is_in_volume(folder: Path) -> bool:
    return any(map(os.path.ismount, (folder, *folder.parents)[:-1]))
