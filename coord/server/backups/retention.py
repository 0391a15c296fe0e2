"""Decides which files of a followed backup may be deleted. It has no I/O and no clock.

A backup's *files* are the backup and the log up to the next backup. A *bridge* is a backup that was
taken to get past a gap in the log. A restore, a rescue or a start on empty folders begins a new
ensemble, which may be a mistake. So that ensemble is *on trial* at first.

Rules

1. The newest `keep` backups that count stay, with all later files. Older files are deleted.
2. A damaged backup pushes out no usable one: rule 1 also holds for the usable backups alone.
3. The backups of an ensemble on trial do not count. So a new ensemble's first backup deletes
   nothing, and an operator can restore again from the same files.
4. A trial ends when the ensemble has been followed for `every_s`, or has TRIAL_BACKUPS usable
   backups, or was replaced `every_s` ago. The trials of all earlier ensembles end with it. The
   oldest ensemble in the folder is not on trial. This rule bounds what rule 3 keeps.
5. A bridge's files are deleted if the next backup is a usable bridge of the same ensemble, taken
   within GAPS_MERGE_S. Otherwise clients that write faster than the log is fetched would soon push
   out all older backups. An ensemble's first backup is no bridge.
6. Rule 1 deletes only when another backup has begun to count, or the volume is full. A folder that
   was copied back for a restore may hold far more than `keep` backups.
"""

from collections.abc import Sequence
from itertools import groupby, pairwise
from typing import Final

import attrs

GAPS_MERGE_S: Final = 3600.0
TRIAL_BACKUPS: Final = 3
"""One more than a first backup and a bridge. Heavy writes force a backup for each GiB of log, and
would fill the volume during a trial that only time ends."""


@attrs.frozen
class HeldBackup:
    """What the rules need to know of a backup."""

    number: int
    ensemble: str
    taken_s: float
    is_usable: bool = True
    is_after_gap: bool = False


@attrs.frozen
class Deletion:
    """The files that may be deleted."""

    before: int
    """All files with a lower number."""
    bridges: tuple[int, ...]
    """The files of the backups with these numbers."""
    last_counted: int
    """The number of the newest backup that has counted so far, for the next decision."""


@attrs.frozen(kw_only=True)
class Situation:
    """What the rules need to know beside the backups."""

    keep: int
    every_s: float
    now_s: float
    followed_s: float
    """The last time at which the newest backup's ensemble has answered."""
    last_counted: int
    """That of the previous `Deletion`."""
    is_full: bool = False


def deletion(backups: Sequence[HeldBackup], situation: Situation) -> Deletion:
    """Apply the rules to a folder's backups, which come oldest first."""
    keep, bridges = situation.keep, _replaced_bridges(backups)
    left = [each for each in backups if each.number not in bridges]
    counted = _counted(left, situation)
    if not counted or (counted[-1].number <= situation.last_counted and not situation.is_full):
        return Deletion(0, bridges, situation.last_counted)
    usable = [each for each in counted if each.is_usable]
    before = min(each.number for each in counted[-keep:] + usable[-keep:])
    assert all(each.number >= before for each in [x for x in left if x.is_usable][-keep:]), (
        "a bug in coord: the newest usable backups must stay"
    )
    return Deletion(before, bridges, max(situation.last_counted, counted[-1].number))


def _replaced_bridges(backups: Sequence[HeldBackup]) -> tuple[int, ...]:
    """Apply rule 5."""
    return tuple(
        earlier.number
        for _first, *others in _by_ensemble(backups)
        for earlier, later in pairwise(others)
        if earlier.is_after_gap and later.is_after_gap and later.is_usable
        if later.taken_s - earlier.taken_s < GAPS_MERGE_S
    )


def _counted(backups: Sequence[HeldBackup], situation: Situation) -> list[HeldBackup]:
    """Apply rules 3 and 4."""
    ensembles = _by_ensemble(backups)
    # The newest ensemble's trial runs only while it answers: an outage must not end it.
    waited_s = situation.followed_s - ensembles[-1][0].taken_s if ensembles else 0
    while len(ensembles) > 1 and waited_s < situation.every_s:
        if sum(each.is_usable for each in ensembles[-1]) >= TRIAL_BACKUPS:
            break
        waited_s = situation.now_s - ensembles.pop()[0].taken_s
    return [each for ensemble in ensembles for each in ensemble]


def _by_ensemble(backups: Sequence[HeldBackup]) -> list[list[HeldBackup]]:
    return [list(group) for _name, group in groupby(backups, lambda each: each.ensemble)]
