"""Finds a server's folder, programs and unit, where Debian's postgresql-common manages it."""

import json
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from coord.base.frozen import frozen

_PROGRAMS: Final = Path("/usr/lib/postgresql")
_SIGN_OF_SYSTEMD: Final = Path("/run/systemd/system")


@frozen(kw_only=True)
class Installation:
    """Where a server is, and how it starts."""

    data: Path
    programs: Path
    start: tuple[str, ...]
    """The command that starts it."""
    unit: str = ""
    """Its unit of systemd, if that is known."""


def find(
    port: int, data: Path | None, programs: Path | None, start: tuple[str, ...]
) -> Installation:
    """Complete what the operator has said of the server at this port. Raises ValueError."""
    cluster = None if data and programs and start else _cluster(port, data)
    if cluster:
        data = data or Path(cluster["pgdata"])
    if data is None:
        raise ValueError(f"pg_lsclusters knows no server at the port {port}: set PGDATA")
    if not (programs := programs or _programs_for(data, cluster)):
        raise ValueError(f"the programs for {data} are not found: set PGBIN to their folder")
    if not (programs / "pg_rewind").exists():
        raise ValueError(f"{programs} has no pg_rewind: set PGBIN to PostgreSQL's programs")
    unit = ""
    if cluster and not start:
        version, name = str(cluster["version"]), cluster["cluster"]
        start = ("pg_ctlcluster", version, name, "start")
        if _SIGN_OF_SYSTEMD.exists():
            unit = f"postgresql@{version}-{name}"
            start = ("systemctl", "restart", "--no-block", unit)
    if not start:
        raise ValueError(f"pg_lsclusters does not know {data}: set PGSTART to its start command")
    return Installation(data=data.absolute(), programs=programs.absolute(), start=start, unit=unit)


def _cluster(port: int, data: Path | None) -> dict[str, Any] | None:
    try:
        done = subprocess.run(["pg_lsclusters", "--json"], capture_output=True, check=True)
        clusters = [each for each in json.loads(done.stdout) if each.get("pgdata")]
    except OSError, ValueError, subprocess.CalledProcessError:
        return None
    if data:
        found = [each for each in clusters if Path(each["pgdata"]).resolve() == data.resolve()]
    else:
        found = [each for each in clusters if str(each.get("port")) == str(port)]
    if len(found) > 1:
        raise ValueError(f"pg_lsclusters knows several servers at the port {port}: set PGDATA")
    return found[0] if found else None


def _programs_for(data: Path, cluster: dict[str, Any] | None) -> Path | None:
    with suppress(OSError):
        version = cluster["version"] if cluster else (data / "PG_VERSION").read_text("ascii")
        if (folder := _PROGRAMS / str(version).strip() / "bin").is_dir():
            return folder
    program = shutil.which("pg_rewind")
    return Path(program).resolve().parent if program else None
