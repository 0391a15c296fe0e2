"""Finds the members and the data of a container that was set up for another vendor's image.

Skipping either would split an ensemble into single servers, or start one empty beside its data.
The folders of common images are known by their paths, and variables by their names' endings.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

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
