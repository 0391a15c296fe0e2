"""Which files of a followed backup may be deleted."""

import random
from itertools import pairwise

import attrs
import pytest

from coord.server.backups.retention import HeldBackup, Situation, deletion

HOUR, DAY = 3600, 86400


def staying(story, *, keep, now_h=0, followed_h=None, last_counted=0, is_full=False):
    """Return the backups of a story that stay.

    `A5` is a backup of the ensemble A, taken at hour 5. `~` marks one after a gap, and `!` a
    damaged one. Unless told otherwise, the newest one was just taken.
    """
    words = story.split()
    backups = [
        HeldBackup(
            number, word[0], HOUR * float(word[1:].strip("~!")), "!" not in word, "~" in word
        )
        for number, word in enumerate(words, 1)
    ]
    now_s = HOUR * now_h or backups[-1].taken_s
    situation = Situation(
        keep=keep,
        every_s=DAY,
        now_s=now_s,
        followed_s=now_s if followed_h is None else HOUR * followed_h,
        last_counted=last_counted,
        is_full=is_full,
    )
    found = deletion(backups, situation)
    return " ".join(
        word for n, word in enumerate(words, 1) if n >= found.before and n not in found.bridges
    )


@pytest.mark.parametrize(
    ("story", "keep", "left"),
    [
        pytest.param("A0 A24 A48", 2, "A24 A48", id="the newest stay"),
        pytest.param("A0 A24! A48", 2, "A0 A24! A48", id="a damaged one pushes out no usable one"),
        pytest.param("A0! A1! A2", 2, "A1! A2", id="damaged ones do not pile up"),
        pytest.param("A0 B1~", 1, "A0 B1~", id="an emptied ensemble replaces nothing"),
        pytest.param("A0 B1~ B1.1~", 1, "A0 B1~ B1.1~", id="nor does its first gap"),
        pytest.param("A0! B1~", 1, "A0! B1~", id="nor if the earlier backup is damaged"),
        pytest.param("A0 B1 C2 D3", 1, "A0 B1 C2 D3", id="a restore may take several tries"),
        pytest.param("A0 B1 C99", 1, "A0 B1 C99", id="also after a long outage"),
        pytest.param("A0 B1 B25", 1, "B25", id="a regular backup ends the trial"),
        pytest.param("A0 B1 B2 B3", 2, "B2 B3", id="so do heavy writes"),
        pytest.param("A0 B1 B2! B3", 1, "A0 B1 B2! B3", id="but not the repair of a backup"),
        pytest.param("A0 A1~ A1.9~", 7, "A0 A1.9~", id="a bridge replaces a recent one"),
        pytest.param("A0 A1~ A2~", 7, "A0 A1~ A2~", id="but not after an hour"),
        pytest.param("A0 A1~ A1.1~!", 7, "A0 A1~ A1.1~!", id="nor if it is damaged"),
        pytest.param("A0 A1~ B1.1 B1.2~", 7, "A0 A1~ B1.1 B1.2~", id="nor another ensemble's"),
    ],
)
def test_after_a_backup(story, keep, left):
    assert staying(story, keep=keep) == left


def test_a_trial_ends_after_a_day_of_following_but_not_during_an_outage():
    assert staying("A0 B1", keep=1, now_h=25) == "B1"
    assert staying("A0 B1", keep=1, now_h=99, followed_h=2) == "A0 B1"


def test_a_folder_with_too_many_backups_loses_them_only_if_its_volume_is_full():
    story = "A0 A24 A48 B50"
    assert staying(story, keep=1, last_counted=3) == story
    assert staying(story, keep=1, last_counted=3, is_full=True) == "A48 B50"


@attrs.frozen
class Moment:
    ensemble: str
    index: int
    time_s: float


@attrs.define
class Files:
    """A backup, and the moments in its log."""

    held: HeldBackup
    moments: list[Moment]


class World:
    """An ensemble and the folder that follows it. It knows the manual, but no rule of `retention`.

    A moment can be restored if a usable backup holds it, or if the moment before it can be restored
    and a log holds it.
    """

    def __init__(self, keep, every_s):
        self.keep, self.every_s = keep, every_s
        self.now_s = self.followed_s = self.index = self.number = self.last_counted = 0
        self.folder: list[Files] = []
        self.taken: list[HeldBackup] = []
        """All backups ever, as they were taken."""
        self.begun_s = {"0": 0}
        """When each ensemble's first backup was taken."""
        self.ensemble = "0"
        self.back_up(is_after_gap=True)

    def restorable(self):
        found, reached = set(), None
        for files in self.folder:
            first = files.moments[0]
            if files.held.is_usable or reached == (first.ensemble, first.index - 1):
                found.update(files.moments)
                reached = first.ensemble, files.moments[-1].index
        return found

    def moment(self):
        self.index += 1
        self.followed_s = self.now_s = self.now_s + 1
        return Moment(self.ensemble, self.index, self.now_s)

    def back_up(self, *, is_after_gap=False):
        self.number += 1
        moment = self.moment()
        self.taken.append(HeldBackup(self.number, self.ensemble, self.now_s, True, is_after_gap))
        self.folder.append(Files(self.taken[-1], [moment]))
        self.prune()

    def follow(self, seconds):
        self.now_s += seconds
        self.folder[-1].moments.append(self.moment())
        self.prune()
        if self.now_s - self.taken[-1].taken_s >= self.every_s:
            self.back_up()

    def gap(self, seconds):
        self.now_s += seconds
        self.index += 5
        self.back_up(is_after_gap=True)

    def replace_ensemble(self, seconds, *, is_after_gap=True):
        self.now_s += seconds + 1
        self.prune()
        before = [each.held for each in self.folder]
        self.now_s -= 1  # the backup takes this second
        self.ensemble, self.index = str(len(self.begun_s)), 0
        self.begun_s[self.ensemble] = self.now_s + 1
        self.back_up(is_after_gap=is_after_gap)
        assert [each.held for each in self.folder[:-1]] == before, "a first backup deletes nothing"

    def damage(self, files):
        files.held = attrs.evolve(files.held, is_usable=False)
        self.prune()
        self.back_up()

    def restart(self):
        for files in self.folder:
            files.held = attrs.evolve(files.held, is_after_gap=False)
        self.followed_s = self.taken[-1].taken_s
        self.prune()

    def prune(self, *, is_full=False):
        situation = Situation(
            keep=self.keep,
            every_s=self.every_s,
            now_s=self.now_s,
            followed_s=self.followed_s,
            last_counted=self.last_counted,
            is_full=is_full,
        )
        promised = self.promised()
        found = deletion([each.held for each in self.folder], situation)
        self.last_counted = found.last_counted
        self.folder = [
            each
            for each in self.folder
            if each.held.number >= found.before and each.held.number not in found.bridges
        ]
        assert promised <= self.restorable()

    def promised(self):
        """Return the moments that can be restored, and that the manual says must remain so."""
        costs = [
            (one.taken_s, two.taken_s)
            for one, two in pairwise(self.taken)
            if one.is_after_gap and two.is_after_gap and two.taken_s - one.taken_s < HOUR
            if one.ensemble == two.ensemble and one.taken_s > self.begun_s[one.ensemble]
        ]
        # A series of gaps counts as one backup, unless the service has restarted in between.
        replaced = {since_s for since_s, _until_s in costs}
        usable = [each.held for each in self.folder if each.held.is_usable]
        usable = [each for each in usable if not (each.is_after_gap and each.taken_s in replaced)]
        since_s = usable[-self.keep :][0].taken_s if usable else self.now_s
        # For `--every` after a restore, the earlier ensembles' backups stay as they were.
        for ensemble, begun_s in reversed(self.begun_s.items()):
            count = sum(each.ensemble == ensemble for each in self.taken)
            if self.now_s - begun_s >= self.every_s or count > 2:
                break
            if earlier := [each for each in usable if each.taken_s < begun_s]:
                since_s = earlier[-self.keep :][0].taken_s
        return {
            each
            for each in self.restorable()
            if each.time_s >= since_s and not any(a <= each.time_s < b for a, b in costs)
        }

    def most_usable(self):
        """Return the manual's bound: `--keep`, and two for each ensemble that is on trial."""
        recent = sum(self.now_s - each < self.every_s for each in self.begun_s.values())
        return self.keep + 2 * (recent + 1)


@pytest.mark.parametrize("seed", range(20))
def test_no_promised_moment_is_lost_and_the_folder_stays_bounded(seed):
    for run in range(10):
        chance = random.Random(f"{seed}/{run}")
        world = World(chance.choice([1, 2, 3, 7]), chance.choice([HOUR, DAY]))
        for _ in range(60):
            seconds = chance.choice([0, 60, HOUR / 2, 2 * HOUR, DAY, 3 * DAY])
            match chance.choice(
                ["follow", "gap", "new"] * 2 + ["log", "damage", "restart", "full"]
            ):
                case "follow":
                    world.follow(seconds)
                case "gap":
                    world.gap(seconds)
                case "new":  # a regular backup may be the first to meet the new ensemble
                    world.replace_ensemble(seconds, is_after_gap=chance.random() < 0.7)
                case "log":
                    world.back_up()
                case "damage":
                    world.damage(chance.choice(world.folder))
                case "restart":
                    world.restart()
                case "full":
                    world.prune(is_full=True)
            assert sum(each.held.is_usable for each in world.folder) <= world.most_usable()


@pytest.mark.parametrize("keep", [1, 7])
def test_an_ensemble_that_is_restored_every_hour_adds_a_day_of_backups(keep):
    world, counts = World(keep, DAY), []
    for _ in range(4 * 24):
        world.follow(HOUR - 2)
        world.replace_ensemble(0)
        world.restart()
        counts.append(len(world.folder))
    assert max(counts) == counts[-1] == keep + 25
