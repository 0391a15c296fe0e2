"""Founds a new ensemble from an existing state: a backup, or the folder of a last survivor.

The state goes into a new tree. One log transaction then makes that tree the valid one, and sets
where the log begins and the first configuration, so the switch is atomic. This replica is the only
voter. The others start with empty folders, fetch the state, and then become voters.

A *rescue* founds the ensemble from a survivor's folder. It keeps the old log and tree in a
subfolder, which is a data folder itself.
"""

import secrets
import shutil
import time
from collections.abc import Callable
from contextlib import closing, suppress
from itertools import count
from math import inf
from pathlib import Path
from typing import BinaryIO, Final

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.host.files import is_there
from coord.core.consensus.configuration import (
    CHANCE_BITS,
    Configuration,
    EnsembleMember,
    MemberRole,
    ensemble_number,
    shown_number,
)
from coord.core.consensus.effects import InstalledSnapshot, Persist
from coord.core.consensus.epochs import epoch_above
from coord.core.consensus.log import EntryKind, HardState, make_entry, position_after
from coord.core.operations.refounding import refound
from coord.core.state.genesis import ACCESS_MODES, FORMAT_LEVEL, OPEN, Settings
from coord.core.state.passwords import Algorithms, lockout
from coord.core.state.permissions import hash_sizes
from coord.core.state.record import acl_of
from coord.core.state.sessions import reserved_owners
from coord.core.state.sites import Sites, keeping_sites_of
from coord.server.backups.backup_file import Advance, BackupSummary, read
from coord.server.backups.catch_up import (
    STALE_ACCEPTED,
    AppliedState,
    accept_stale,
    bring_up_to_date,
    finish_checkpoint,
    write_checkpoint,
)
from coord.server.backups.offline import let_go, open_stopped
from coord.server.storage.errors import DataFolderError, StorageFailed
from coord.server.storage.flushes import flush_file
from coord.server.storage.folder import IDENTITY, TO_EMPTY, Disks, lost_disks
from coord.server.storage.lmdb_environment import DATA, FOLDER_MODE, LOG, raise_if_full, sync_folder
from coord.server.storage.quarantine import records_in, remove_records
from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import record_in

OF_RESERVATIONS: Final = (
    "reservations in this state block their locks until their time is over, but cannot be renewed."
    " Later ones are forgotten, so their locks are free: if you use reservations, stop their"
    " holders before you start the replica"
)
FILE: Final = "file"
BACKUP: Final = "backup"
TWO_SUPERS: Final = (
    "the configuration file and the backup have different super passwords, and one may be outdated"
    " or leaked, so nothing was restored. To keep the file's password, as after a change since the"
    f" backup, add --super-password {FILE}. If the file is outdated, add --super-password {BACKUP}"
)
KEPT: Final = "before-rescue"
"""The name of the subfolder that a rescue keeps; the old ensemble's number follows."""


@frozen
class NewEnsemble:
    """The ensemble to found: the replica that owns the data folder, and all intended members."""

    replica: int
    members: tuple[EnsembleMember, ...]
    super_digest: str | None
    """The super user's digest; None keeps the state's."""
    ttl: bool = False
    """True allows znodes with a time to live, even if the state does not."""
    digest_algorithms: Algorithms = ()
    """The hash algorithms for passwords; empty keeps the state's."""
    access: str = OPEN
    """The access mode in the configuration file. The new ensemble uses the stricter of this mode
    and the backup's, so an outdated file cannot weaken access control."""
    sites: Sites = attrs.field(factory=Sites)
    """The site settings in the configuration file. Omitted settings come from the backup, but a
    member keeps its old site only if its address is unchanged."""
    super_of: str | None = None
    """FILE or BACKUP: whose super password counts if the two differ. None refuses that restore."""

    def super_digest_beside(self, stored: str | None) -> str | None:
        """Choose between the file's digest and the state's; raises DataFolderError."""
        if not (stored and self.super_digest) or stored == self.super_digest:
            return stored or self.super_digest
        if self.super_of is None:
            raise DataFolderError(TWO_SUPERS)
        return self.super_digest if self.super_of == FILE else stored


def restore(
    path: Path,
    file: BinaryIO,
    founding: NewEnsemble,
    progress: Advance,
    later: Callable[[TreeStore], None] | None = None,
    warn: Callable[[str], None] = lambda _sentence: None,
) -> BackupSummary:
    """Found an ensemble from a backup, in an empty data folder.

    `progress` gets the number of records read. `later` may apply more entries and write a
    checkpoint. `warn` gets a sentence if passwords may no longer match their ACLs, or if the
    clock looks wrong. After a StorageError the folder is still empty.
    """
    replica = founding.replica
    storage = Storage.open(path, replica)
    try:
        if storage.log.last_index or storage.log.base.index:
            raise DataFolderError(
                f"The data folder {path} is not empty: it holds the state of replica {replica}. To"
                f" restore a backup, {TO_EMPTY}, or name an empty one."
            )
        name, target = storage.begin_import()
        sizes: set[int] = set()
        try:
            for reading, nodes, rows in read(file):
                target.put(nodes, rows)
                sizes.update(*(hash_sizes(acl_of(record_in(*node))) for node in nodes))
                progress(reading.records, reading.summary.records)
            target.finish(reading.checkpoint)
            with closing(TreeStore.open(storage.folder.tree_path(name))) as tree:
                if later is not None:
                    finish_checkpoint(tree)
                    later(tree)
                founding.super_digest_beside(_settings_of(tree).super_digest)
        except BaseException:
            target.abort()
            storage.discard(name)
            raise
        stored = _found(storage, name, founding, warn).digest_algorithms
        if warning := _lost_passwords(sizes, stored, founding.digest_algorithms or stored):
            warn(warning)
        return reading.summary
    finally:
        let_go(storage)


def _settings_of(tree: TreeStore) -> Settings:
    return jute.decode_all(Settings, Configuration.decode(tree.configuration).settings)


def settings_in(path: Path) -> Settings:
    """Return the settings of the ensemble that was just founded in a data folder."""
    storage = open_stopped(path)
    try:
        return jute.decode_all(Settings, Configuration.decode(storage.configuration()).settings)
    finally:
        let_go(storage)


def _lost_passwords(sizes: set[int], stored: Algorithms, used: Algorithms) -> str:
    if not sizes or set(used) <= set(stored) or set(stored) <= set(used):
        return lockout(sizes, used)
    return (
        f"the backup's passwords are hashed with {' or '.join(stored)}, but the configuration names"
        f" {' and '.join(used)}: passwords may no longer match the ACLs. To accept both, run `coord"
        f" settings --digest-algorithm {','.join(dict.fromkeys((*used, *stored)))}`"
    )


@frozen
class Survivor:
    """The state that a rescue would continue from."""

    configuration: Configuration
    """The configuration of the ensemble that has lost its quorum."""
    replica: int
    epoch: int
    """The current epoch. A log of a later epoch has all committed entries, even if shorter."""
    last_index: int
    """The log's last entry. Anything that the others committed after it is lost."""
    commit_index: int
    zxid: int
    """The last operation that survives, including uncommitted entries."""
    time_ms: int
    sessions: int
    """How many sessions the rescue ends. `ephemerals` counts their znodes."""
    ephemerals: int
    damaged_index: int | None
    """The next entry, if the log ends early because that entry is damaged."""
    is_stale: bool = False
    """Whether the tree's records do not add up to its digest."""


class Rescue:
    """The data folder of a last survivor, locked until `close`."""

    def __init__(self, path: Path, *, may_lack_entries: bool = False) -> None:
        """Read the folder's state without changing it; raises StorageError.

        `may_lack_entries` accepts a log that ends at a damaged entry.
        """
        self._storage = storage = open_stopped(path, may_lack_entries=may_lack_entries)
        try:
            storage.tree.scrub(inf)
            # In memory only: uncommitted entries must not reach this tree's file.
            state = AppliedState(storage.tree)
            state.apply_log(storage.log, storage.log.last_index)
            machine = state.machine
            owners = reserved_owners(machine.store)
            reserved = sum(len([*machine.session_table.ephemerals_left(each)]) for each in owners)
            self.survivor = Survivor(
                configuration=Configuration.decode(state.configuration),
                replica=storage.folder.replica_id,
                epoch=storage.log.hard.current_epoch,
                last_index=state.point.index,
                commit_index=storage.hard_state().commit_index,
                zxid=machine.zxid,
                time_ms=machine.time_ms,
                sessions=machine.session_count,
                ephemerals=machine.ephemeral_count - reserved,
                damaged_index=storage.damaged_index,
                is_stale=bool(storage.tree.file.excess),
            )
        except BaseException:
            let_go(storage)
            raise

    def carry_out(self, warn: Callable[[str], None] = lambda _sentence: None) -> Path:
        """Found a new ensemble with this state; return the folder that keeps the old one.

        `warn` gets a sentence if the clock looks wrong.
        """
        storage = self._storage
        old = self.survivor.configuration
        folder = storage.folder
        before = storage.log.tree
        assert before is not None, "an opened data folder must have a tree"
        kept = _place_to_keep(folder.path / f"{KEPT}.{shown_number(old.ensemble)}")
        name = folder.new_tree()
        try:
            shutil.rmtree(kept, ignore_errors=True)  # left by an interrupted rescue
            for part in (kept, kept / LOG, kept / before, folder.tree_path(name)):
                part.mkdir(FOLDER_MODE)
            _copy(folder.log_path / DATA, kept / LOG / DATA)
            for record in records_in(folder.path):  # the old data stay quarantined
                _copy(record, kept / LOG / record.name)
            _copy(folder.tree_path(before) / DATA, folder.tree_path(name) / DATA)
            _link(folder.tree_path(before) / DATA, kept / before / DATA)
            _copy(folder.path / IDENTITY, kept / IDENTITY)  # last: see `_place_to_keep`
            for part in (kept / LOG, kept / before, kept, folder.tree_path(name), folder.path):
                sync_folder(part)
        except OSError as error:
            shutil.rmtree(kept, ignore_errors=True)
            folder.remove_tree(name)
            raise_if_full(error, folder.path)
            raise StorageFailed(
                f"cannot copy the data in {folder.path}: {error.strerror}; check the disk and its"
                " free space"
            ) from None
        _found(storage, name, NewEnsemble(folder.replica_id, old.members, None), warn)
        return kept

    def close(self) -> None:
        """Close the folder."""
        let_go(self._storage)


def _place_to_keep(first: Path) -> Path:
    """Return a place without a complete data folder: an earlier rescue may have kept other data."""
    places = (Path(f"{first}.{number}") if number > 1 else first for number in count(1))
    return next(place for place in places if not is_there(place / IDENTITY))


def rescue_last_disk(
    path: Path, warn: Callable[[str], None] = lambda _sentence: None
) -> Path | None:
    """Rescue a folder if all other voters have lost their disks; return the kept subfolder."""
    lost = lost_disks(path)
    if not lost:
        return None
    with closing(Rescue(path)) as found:
        is_last = _is_last(found.survivor.configuration, found.survivor.replica, lost)
        if is_last and found.survivor.is_stale:
            warn(STALE_ACCEPTED)
        return found.carry_out(warn) if is_last else None


def _is_last(configuration: Configuration, replica: int, lost: Disks) -> bool:
    voters = {(m.id, m.disk_id) for m in configuration.members if m.role == MemberRole.VOTER}
    others = {disk for disk in voters if disk[0] != replica}
    return bool(others) and others != voters and others <= lost


def _found(
    storage: Storage, name: str, founding: NewEnsemble, warn: Callable[[str], None]
) -> Settings:
    """Make a tree the state of a new ensemble; return the settings that the tree had before."""
    log = storage.log
    replica = storage.folder.replica_id
    with closing(TreeStore.open(storage.folder.tree_path(name))) as tree:
        bring_up_to_date(tree, log, log.last_index)
        if tree.file.excess:
            accept_stale(tree)
        old = Configuration.decode(tree.configuration)
        settings = before = jute.decode_all(Settings, old.settings)
        settings = attrs.evolve(
            settings,
            format_level=FORMAT_LEVEL,
            password_key=secrets.token_bytes(32),
            super_digest=founding.super_digest_beside(settings.super_digest),
            ttl_nodes=founding.ttl or settings.ttl_nodes,
        ).with_digest_algorithms(founding.digest_algorithms or settings.digest_algorithms)
        settings = settings.with_access(max(founding.access, before.access, key=ACCESS_MODES.index))
        epoch = epoch_above(max(log.hard.promised, tree.point.epoch), replica)
        time_us = time.time_ns() // 1000
        configuration = Configuration(
            ensemble=ensemble_number(time_us // 1000, secrets.randbits(CHANCE_BITS), old.ensemble),
            settings=jute.encode(_with_sites(settings, old, founding)),
            quorums="majority",
            members=tuple(
                _in_first_role(member, replica, log.disk_id) for member in founding.members
            ),
        )
        encoded = configuration.encode()
        # The new log begins after an imaginary entry, so its chain checksums match no old log's.
        point = position_after(make_entry(tree.point, epoch, EntryKind.CONFIGURATION, encoded))
        refound(tree, configuration, time_us, warn)
        write_checkpoint(tree, point, encoded)
    snapshot = InstalledSnapshot(point.index, point.epoch, point.chain, name, configuration)
    log.write([Persist(1, HardState(epoch, epoch, point.index, 0, point), None, (), snapshot)])
    with suppress(StorageFailed):  # the ensemble is founded, and the log has outgrown the records
        remove_records(storage.folder.path)
    return before


def _with_sites(settings: Settings, old: Configuration, founding: NewEnsemble) -> Settings:
    """Return the settings with the sites of the restored ensemble.

    A replica whose address has changed loses its old site, because it may have moved.
    """
    places = {member.id: member.peer_address for member in old.members}
    unmoved = [each.id for each in founding.members if places.get(each.id) == each.peer_address]
    settings = founding.sites.applied_to(keeping_sites_of(settings, unmoved))
    known = settings.site_of.values()
    return settings.with_leader_sites([site for site in settings.leader_sites if site in known])


def _in_first_role(member: EnsembleMember, replica: int, disk_id: int) -> EnsembleMember:
    if member.id == replica:
        return attrs.evolve(member, disk_id=disk_id, role=MemberRole.VOTER)
    is_observer = member.role == MemberRole.OBSERVER
    role = MemberRole.OBSERVER if is_observer else MemberRole.LEARNER
    return attrs.evolve(member, disk_id=0, role=role)


def _link(source: Path, target: Path) -> None:
    """Hard-link the old tree's file. Nobody writes to it once another tree is the valid one."""
    try:
        target.hardlink_to(source)
    except OSError:  # some file systems have no hard links
        _copy(source, target)


def _copy(source: Path, target: Path) -> None:
    shutil.copyfile(source, target)
    target.chmod(0o600)
    with target.open("rb") as copied:
        flush_file(copied.fileno())
