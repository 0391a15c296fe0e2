"""Which of a server's settings would break a promise. Each flaw names its cure."""

import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from typing import Final

import trio

from coord.programs.failover.driver import StepError
from coord.programs.failover.postgres.copy import Copy
from coord.programs.failover.postgres.link import Link

_VERSION_MIN: Final = 15
_SETTINGS: Final = """
select name, setting from pg_settings where name in (
    'server_version_num', 'data_directory', 'config_file', 'primary_slot_name', 'hot_standby',
    'recovery_target_timeline', 'recovery_min_apply_delay', 'wal_log_hints', 'data_checksums',
    'full_page_writes', 'allow_alter_system', 'max_wal_senders')"""


async def settings_of(copy: Copy) -> dict[str, str]:
    """Return the settings on which a fail-over relies."""
    return {name: value for name, value in await copy.link.ask(_SETTINGS)}  # noqa: C416


async def flaws_of(copy: Copy, *, is_voter: bool) -> list[str]:
    """Examine the server."""
    settings = await settings_of(copy)
    if copy.is_aside:
        settings["recovery_target_timeline"] = "latest"
    flaws = list(_of_any_copy(settings))
    if not is_at_home(copy, settings):
        flaws.append(f"its data are not in {copy.folder.path}: set PGDATA")
    if is_voter and settings["recovery_min_apply_delay"] != "0":
        flaws.append("a voter must not delay its replay: set recovery_min_apply_delay = 0")
    if is_voter and (cure := cure_for_rewinds(settings)):
        flaws.append(f"a voter must be fit for a rewind: {cure}, and restart it")
    return flaws


def is_at_home(copy: Copy, settings: Mapping[str, str]) -> bool:
    """Whether the server that answers is the one that the driver would stop and rewind."""
    with suppress(OSError):
        return copy.folder.path.samefile(settings["data_directory"])
    return False


def cure_for_rewinds(settings: Mapping[str, str]) -> str:
    """Return what pg_rewind misses, or ""."""
    if "on" not in (settings["wal_log_hints"], settings["data_checksums"]):
        return "set wal_log_hints = on"
    return "" if settings["full_page_writes"] == "on" else "set full_page_writes = on"


async def flaw_of_logins(copy: Copy) -> str:
    """Return "" unless a standby's present source refuses the logins that it is going to get."""
    senders = await copy.link.ask(
        """select sender_host || ':' || sender_port from pg_stat_wal_receiver
        where status = 'streaming' and sender_host !~ '^[/@]'"""
    )
    for [source] in senders:
        try:
            with closing(Link(source, copy.login)) as link:
                await link.ask("select")
        except StepError as error:
            return f"{error}. Check the password file and pg_hba.conf"
        return await refusal_of_replication(copy, source)
    return ""


async def refusal_of_replication(copy: Copy, source: str) -> str:
    """Log in as the standby does, and return why that fails, or ""."""
    login = copy.sources.login() | {"replication": "true", "application_name": "coord"}
    try:
        with closing(Link(source, login)) as link:
            await link.ask("IDENTIFY_SYSTEM")
    except StepError as error:
        return f"{error}. Check REPLICATION, the password file and pg_hba.conf"
    return ""


async def flaw_of_unit(unit: str) -> str:
    """Return "" if systemd starts the server as a standby."""
    with suppress(OSError, subprocess.CalledProcessError):
        done = await trio.run_process(["systemctl", "cat", unit], capture_stdout=True)
        if b"standby.signal" not in done.stdout:
            return f"{unit} would start as a primary: install the drop-in postgresql-standby.conf"
    return ""


def _of_any_copy(settings: Mapping[str, str]) -> Iterator[str]:
    if int(settings["server_version_num"]) < _VERSION_MIN * 10_000:
        yield f"PostgreSQL is too old: upgrade it to {_VERSION_MIN} or later"
    if slot := settings["primary_slot_name"]:
        yield (
            f"no other server has its replication slot {slot}: reset primary_slot_name, drop the"
            " slot, and set wal_keep_size"
        )
    if settings["hot_standby"] != "on":
        yield "as a standby it would take no connections: set hot_standby = on"
    if settings["max_wal_senders"] == "0":
        yield "no standby could follow it: set max_wal_senders = 10"
    if settings["recovery_target_timeline"] != "latest":
        yield "it would follow no new primary: set recovery_target_timeline = 'latest'"
    if settings.get("allow_alter_system") == "off":
        yield "its source cannot be changed: set allow_alter_system = on"
