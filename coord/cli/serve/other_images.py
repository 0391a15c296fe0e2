"""Finds the settings of a container that was set up for another vendor's ZooKeeper image.

Ignoring them could split an ensemble into standalone servers, start a server without its existing
data, or make a server that was meant for loopback listen on all interfaces.

Data folders are recognized by their usual paths, and environment variables by their suffixes.
"""

import glob
import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from coord.base.host.files import is_file, is_there, matching, may_be_file
from coord.server.config.zoo_cfg import properties, security_keys

HOME: Final = "coord"
"""The subfolder of ZooKeeper's dataDir that holds all that coord writes."""
DATA: Final = (
    "/bitnami/zookeeper/data",
    "/var/lib/zookeeper/data",  # in Confluent's image
    "/zookeeper/data",  # in Debezium's image
    "/opt/zookeeper-3.4.13/data",  # in wurstmeister's image
)
LOGS: Final = ("/bitnami/zookeeper/dataLog", "/var/lib/zookeeper/log", "/zookeeper/txns")
FILES: Final = (
    "/bitnami/zookeeper/conf/zoo.cfg",
    "/opt/bitnami/zookeeper/conf/zoo.cfg",
    "/etc/kafka/zookeeper.properties",
)
"""Other images' configuration files.

One exists only if the user mounted it, and expects its use.
"""
STOCK_FILES: Final = (
    "/zookeeper*/conf/zoo.cfg",  # in Debezium's image
    "/opt/*zookeeper*/conf/zoo.cfg",  # in wurstmeister's image
    "/apache-zookeeper*/conf/zoo.cfg",
    "/usr/local/*zookeeper*/conf/zoo.cfg",
    "/opt/kafka*/config/zookeeper.properties",
)
"""Configuration files that may be an image's unedited default.

Their content shows if they matter.
"""
LISTENING: Final = {
    # The variables of Confluent's image.
    "ZOOKEEPER_CLIENT_PORT": "clientPort",
    "ZOOKEEPER_CLIENT_PORT_ADDRESS": "clientPortAddress",
    "ZOOKEEPER_ADMIN_ENABLE_SERVER": "admin.enableServer",
    "ZOOKEEPER_ADMIN_SERVER_ADDRESS": "admin.serverAddress",
    "ZOOKEEPER_ADMIN_SERVER_PORT": "admin.serverPort",
    # The variables of Bitnami's image.
    "ZOO_PORT_NUMBER": "clientPort",
    "ZOO_ENABLE_ADMIN_SERVER": "admin.enableServer",
    "ZOO_ADMIN_SERVER_ADDRESS": "admin.serverAddress",
    "ZOO_ADMIN_SERVER_PORT_NUMBER": "admin.serverPort",
    "ZOO_CFG_clientPort": "clientPort",
    "ZOO_CFG_clientPortAddress": "clientPortAddress",
    "ZOO_CFG_admin_enableServer": "admin.enableServer",
    "ZOO_CFG_admin_serverAddress": "admin.serverAddress",
    "ZOO_CFG_admin_serverPort": "admin.serverPort",
    "ZOO_CFG_4lw_commands_whitelist": "4lw.commands.whitelist",
}
"""Maps environment variables to zoo.cfg keys. A later variable overrides an earlier one."""
VOLUMES: Final = ("/bitnami", "/bitnami/zookeeper", "/var/lib/zookeeper", "/opt/zookeeper/data")
"""Mount points of other images' volumes. Such a volume may itself be ZooKeeper's dataDir."""
IDS: Final = ("ZOO_SERVER_ID", "ZOOKEEPER_SERVER_ID", "ZOOKEEPER_ID")
FROM_FILES: Final = (
    "ZOO_SERVERS",
    "ZOO_SERVER_ID",
    "ZOO_PEER_TYPE",
    "ZOO_DATA_LOG_DIR",
    "ZOO_PORT_NUMBER",
    "ZOO_ENABLE_ADMIN_SERVER",
    "ZOO_ADMIN_SERVER_ADDRESS",
    "ZOO_ADMIN_SERVER_PORT_NUMBER",
    "ZOO_4LW_COMMANDS_WHITELIST",
    "ZOO_TICK_TIME",
    "ZOO_INIT_LIMIT",
    "ZOO_SYNC_LIMIT",
    "ZOO_MAX_CLIENT_CNXNS",
    "JVMFLAGS",
    "ALLOW_ANONYMOUS_LOGIN",
    "ALLOW_EMPTY_PASSWORD",
)
"""The variables that matter to coord, and that Bitnami's image reads from the file in NAME_FILE."""
_DATA: Final = r".*_(DATA_?DIR|DATA)|ZOO_CFG_dataDir"
_LOGS: Final = r".*_(DATA_?LOG|TXN_?LOG)(_?DIR)?|ZOO_CFG_dataLogDir"
_SETTINGS: Final = r".*(CONF|CONFIG|CFG)_?DIR"
_LIST: Final = (
    r".*_(SERVERS|SERVER_LIST|ENSEMBLE|PEERS|MEMBERS|NODES|HOSTS|QUORUM|REPLICAS|GROUPS|WEIGHTS)"
    r"(_COUNT|_SIZE)?|.*_CLUSTER_SIZE|(.*_)?(SERVER|NODE|MEMBER|PEER|REPLICA)_COUNT"
)
_PEER: Final = r"(?<![^\s,;=])[^\s,;=|]+:\d+:\d+"
"""Matches a server's HOST:PORT:PORT.

Alternative addresses of that server, after `|`, are skipped.
"""


def with_files(variables: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Replace each NAME_FILE by NAME with that file's text; also return a fault per unreadable one.

    As in Bitnami's image, the file overrides the variable.
    """
    found = dict(variables)
    faults = []
    for name in FROM_FILES:
        file = found.get(f"{name}_FILE")
        # Bitnami's image refuses servers in the official form, so the user wrote those for coord.
        if not file or (name == "ZOO_SERVERS" and "=" in found.get(name, "")):
            continue
        try:
            found[name] = Path(file).read_text("utf-8-sig", "replace").strip()
            del found[f"{name}_FILE"]
        except OSError as error:
            if name != "ZOO_SERVERS":  # `showing_members` reports that one
                faults.append(
                    f"{name}_FILE: {file} cannot be read ({error.strerror}): mount that file, or"
                    f" set {name} instead"
                )
    return found, faults


def zoo_cfg_keys(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the keys that Bitnami's image writes into its zoo.cfg for the variables ZOO_CFG_…."""
    return {
        name.removeprefix("ZOO_CFG_").replace("_", "."): value.strip()
        for name, value in variables.items()
        if name.startswith("ZOO_CFG_")
    }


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
    found = []
    for pattern in map(Path, STOCK_FILES):
        homes = sorted(glob.glob(str(pattern.parent.parent)))
        found += [Path(home, *pattern.parts[-2:]) for home in homes]
    for named in _named(variables, ".*"):
        if named.suffix == ".cfg":
            found.append(named)
        elif named.is_dir() or named in _named(variables, _SETTINGS):
            found += [named / "zoo.cfg", named / "conf/zoo.cfg"]
    return [
        file for file in dict.fromkeys(found) if may_be_file(file) and not is_among(file, [own])
    ]


def is_among(path: Path, others: Iterable[Path]) -> bool:
    """Whether a path has the name of one of `others`, or is known to lead to the same place."""
    return any(
        path == each or (path.exists() and each.exists() and path.samefile(each)) for each in others
    )


def keys_in(file: Path) -> dict[str, str]:
    """Return the keys of a zoo.cfg, and of its dynamic file if that exists. Raises OSError."""
    keys = dict(properties(file.read_text("utf-8-sig", "replace")))
    if keys.get("dynamicConfigFile") and is_file(Path(keys["dynamicConfigFile"])):
        dynamic = Path(keys.pop("dynamicConfigFile"))
        keys.update(properties(dynamic.read_text("utf-8-sig", "replace")))
    return keys


def servers_among(keys: Mapping[str, str]) -> list[str]:
    """Return the keys of a zoo.cfg that name a server."""
    return [key for key in keys if re.fullmatch(r"server\.\d+", key)]


def restricting(keys: Mapping[str, str]) -> list[str]:
    """Return the zoo.cfg keys that restrict access: specific bind addresses, TLS or logins."""
    addresses = ("clientPortAddress", "admin.serverAddress")
    narrow = [
        key for key in addresses if keys.get(key, "").strip("[]") not in ("", "0.0.0.0", "::")
    ]
    return narrow + security_keys(keys)


def showing_members(variables: Mapping[str, str]) -> list[str]:
    """Return the environment variables whose values imply an ensemble of several servers."""
    return sorted(name for name, value in variables.items() if _shows_members(name.upper(), value))


def _shows_members(name: str, value: str) -> bool:
    if not (words := re.findall(r"[^\s,;]+", value)):
        return False
    if numbered := re.fullmatch(r".*_SERVER[_.]?(\d+)", name):
        return int(numbered[1]) > 1
    if re.fullmatch(r"ZOO_CFG_GROUP[_.]\d+", name):
        return ":" in value
    if peers := re.findall(_PEER, value):
        return len(peers) > 1
    if re.fullmatch(_LIST, name):
        return len(words) > 1 or (words[0].isdecimal() and int(words[0]) > 1)
    if re.fullmatch(r".*_PEER_?TYPE", name):
        return value.strip().lower() == "observer"
    return bool(re.fullmatch(r".*_(SERVERS_FILE|DYNAMIC_?CONFIG_?FILE)", name))


def data_folders(variables: Mapping[str, str], own: Path) -> list[Path]:
    """Return the folders that may be another image's dataDir.

    Subfolders of our dataDir `own` count too, because the user may have mounted the old volume
    there.
    """
    volumes = filter(os.path.ismount, VOLUMES)
    inner = (own / "data", own / "zookeeper/data")
    found = [*_named(variables, _DATA), *_reached(DATA)]
    return [*found, *filter(holds_data, (*inner, *map(Path, volumes)))]


def log_folders(variables: Mapping[str, str], own: Path) -> list[Path]:
    """Return the possible dataLogDirs that hold logs."""
    return [*filter(holds_data, (*_named(variables, _LOGS), *_reached(LOGS), own / "log"))]


def _reached(usual: Iterable[str]) -> list[Path]:
    """Leave out the usual paths that cannot be reached, unless the user has mounted a volume there.

    A host's own ZooKeeper may have closed them.
    """
    return [each for each in map(Path, usual) if each.is_dir() or _is_in_volume(each)]


def named_folders(variables: Mapping[str, str]) -> list[Path]:
    """Return each folder that the environment variables name, and its subfolder `data`.

    A variable may name anything, such as a secret. So only what is seen to be a folder counts.
    """
    named = (each for folder in _named(variables, ".*") for each in (folder, folder / "data"))
    return [*filter(os.path.isdir, named)]


def _named(variables: Mapping[str, str], pattern: str) -> list[Path]:
    values = (value for name, value in sorted(variables.items()) if re.fullmatch(pattern, name))
    return [Path(value) for value in values if os.path.isabs(value)]


def holds_data(folder: Path) -> bool:
    """Whether a folder holds ZooKeeper's or coord's data. An unreadable folder is assumed to."""
    try:
        return is_there(folder / HOME / "zoo.cfg") or bool(matching(folder / "version-2"))
    except OSError:
        return True


def chosen(usual: Path, others: list[Path]) -> Path:
    """Choose the first folder with data, else the first of `others` on a volume, else `usual`."""
    return (*filter(holds_data, (usual, *others)), *filter(_is_in_volume, others), usual)[0]


def _is_in_volume(folder: Path) -> bool:
    return any(map(os.path.ismount, (folder, *folder.parents)[:-1]))
