"""Makes a host's compose.yaml, which takes the place of its systemd units and install.sh.

The shipped file `compose.yaml` has what all services share.

Rules
1. The host's files keep their owner and mode. Each container begins as root, copies only its own
   files into memory for coord's user, and becomes that user. So it sees a changed file at its next
   start, and not before.
2. Data and backups are in folders of the host, which `docker compose down --volumes` spares.
3. The project and the data folders have a new name after each `coord init`. A replica that found
   old data would keep the old access mode and super password.
4. A replica's container keeps its name, so Docker refuses the files of a second `coord init`. They
   would otherwise take the ports at some later boot.
5. The replica's command names its file. Without a command, the image could start an open server.
6. Only a container's first start takes over its folders. At a boot without the disk, Docker makes
   empty ones, and the replicas would found a new ensemble there. Each `docker compose run` is a
   first start, so only the commands that fill a folder take it over. A read-only container cannot
   record that it has started, so it takes over nothing.
7. The file also runs on the image of 0.16, so each service has a health check of its own.
8. The same file runs under Docker and Podman, so it uses only what both have.
"""

import json
import re
import secrets
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final

import attrs

from coord.base.wire.address import Address
from coord.programs.certificates.names import CERTIFICATE, HTTP_CERTIFICATE, TRUSTED
from coord.programs.deployment.ensemble_files import (
    BACKUP_VARIABLES,
    DATA_DIR,
    EnsembleFiles,
    PlannedReplica,
    shipped,
)

COMPOSE: Final = "compose.yaml"
_FILES: Final = "/etc/coord"
_BACKUPS: Final = "/var/lib/coord-backup"
_OF_BACKUPS: Final = {"volumes": [f"{_BACKUPS}:{_BACKUPS}"], "healthcheck": {"test": "true"}}
"""The backups have no port to ask. The replicas' alerts watch them."""


@attrs.frozen
class _Service:
    name: str
    settings: Mapping[str, object]
    files: Sequence[str] = ()
    """The files of the host's folder that this service may read."""

    def lines(self) -> Iterator[str]:
        yield from (f"  {self.name}:", "    <<: *service")
        for key, value in {**self.settings, "secrets": self.files}.items():
            if value:  # JSON is also YAML
                yield f"    {key}: {json.dumps(value, ensure_ascii=False)}"


def image_in(text: str) -> str:
    """Check the name of an image; raises ValueError."""
    is_host = Address(text, 0).ip is not None  # the image was left out before the hosts
    if is_host or not re.fullmatch(r"[A-Za-z0-9][\w.:/@-]*", text, re.ASCII):
        raise ValueError(f"{text!r} is not the name of an image, such as example.com/coord:TAG")
    return text


def refuse_bad_volume(data_dir: PurePosixPath) -> None:
    """Raise ValueError if Compose would misread this folder of the host."""
    if ":" in str(data_dir):
        raise ValueError(
            f"Compose would split --data-dir {data_dir} at the colon: choose a path without one"
        )


def compose_texts(files: EnsembleFiles) -> Iterator[tuple[str, str, int]]:
    """With --compose, yield the path, the text and the mode of each host's compose.yaml."""
    if files.image is None:
        return
    mark = secrets.token_hex(4)  # rule 3
    head = shipped(COMPOSE).replace("PROJECT", f"coord-{mark}")
    head = head.replace("IMAGE", json.dumps(files.image))
    for folder in files.folders:
        services = [_replica(files, each, mark) for each in files.replicas_in(folder)]
        services += [_gateway(files, place) for place in files.gateways_in(folder)]
        if folder == files.backup_folder:
            services += [_backup(files), _rehearsal()]
        lines = [line for each in services for line in each.lines()]
        names = dict.fromkeys(name for each in services for name in each.files)
        lines += ["", "secrets:", *(f"  {name}: {{file: {name}}}" for name in names)]
        yield f"{folder}/{COMPOSE}", head + "\n".join(lines) + "\n", 0o644


def _replica(files: EnsembleFiles, own: PlannedReplica, mark: str) -> _Service:
    file = f"{files.name_of(own)}.toml"
    settings = {
        "container_name": f"coord-replica-{own.admin.port}",  # rule 4
        "command": f"serve {_FILES}/{file}",  # rule 5
        "volumes": [f"{files.data_dir}/{mark}-{own.id}:{DATA_DIR}"],
        "healthcheck": _check(f"http://{own.admin}/health"),
    }
    name = f"replica-{own.id}" if files.shares_hosts else "replica"
    return _Service(name, settings, [file, CERTIFICATE, TRUSTED] if files.authority else [file])


def _gateway(files: EnsembleFiles, place: Address) -> _Service:
    command = f"http --hosts {files.hosts} --listen {place}"
    if files.authority is None:
        check = _check(f"http://{place}/v1/health")
        return _Service("gateway", {"command": command, "healthcheck": check})
    settings = {
        "command": f"{command} --certificate {_FILES}/{HTTP_CERTIFICATE}",
        "environment": [f"COORD_TLS_CA={_FILES}/{TRUSTED}"],
        "healthcheck": _check(f"https://{place}/v1/health"),
    }
    return _Service("gateway", settings, [HTTP_CERTIFICATE, TRUSTED])


def _backup(files: EnsembleFiles) -> _Service:
    settings = {
        "command": f"backup --follow {_BACKUPS}",
        "environment": [f"COORD_ENV_FILE={_FILES}/{BACKUP_VARIABLES}"],
        **_OF_BACKUPS,
    }
    own = [BACKUP_VARIABLES, TRUSTED] if files.authority else [BACKUP_VARIABLES]
    return _Service("backup", settings, own)


def _rehearsal() -> _Service:
    # The restart policy repeats this: daily, and hourly after a failure.
    script = f"sleep 1m; /docker-entrypoint.sh backup check --rehearse {_BACKUPS} && sleep 23h"
    settings = {
        "command": f"sh -c '{script}; sleep 1h'",
        "init": True,  # as process 1, the shell would ignore SIGTERM
        "network_mode": "none",
        **_OF_BACKUPS,
    }
    return _Service("rehearsal", settings)


def _check(url: str) -> dict[str, str]:
    """Return a health check. It sends no secret, so it need not verify a certificate."""
    return {"test": f"curl -fsSk --noproxy '*' {shlex.quote(url)}"}
