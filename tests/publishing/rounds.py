"""Publishes and reverts releases under random faults, in virtual time, beside three readers.

    python3 -m tests.publishing.rounds 0:40

A *round* is one run from one seed. Each of its steps runs a command with one fault. The seed also
chooses the releases' shape, and whether the replicas allow large ones. The checks:

mixture   Each state of the tree, and each that a reader took, was published whole.
status    The exit status and the last words agree with the tree.
repeat    A repeated revert does not bring the bad release back.
stale     After a step, each reader has the tree's state.
"""

import logging
import random
import sys
import tempfile
from collections import Counter
from pathlib import Path

import trio

from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.programs.publishing.following import FolderFollower
from coord.programs.publishing.release_folder import SwitchedFolder
from tests.publishing.folders import files_in
from tests.publishing.theatre import LATENCY_S, Fault, theatre

STEPS = 6
SHAPES = ("small", "too large", "small", "large", "small", "many files")
PASSING = ("none", "disconnect", "leader_killed", "leader_paused", "all_killed")
"""The faults after which a command must succeed by itself."""
FAULTS = (*PASSING, "ctrl_c", "outage", "rival", "rival")


class WrongError(AssertionError):
    """A check has failed. The first argument is its name."""


def require(is_right, check, *facts):
    if not is_right:
        raise WrongError(check, *facts)


def flat(value, at=""):
    """Return the files behind the nested dicts of `zk.config`."""
    if not isinstance(value, dict):
        return {at[:-1]: value.encode()}
    return {p: data for key, each in value.items() for p, data in flat(each, f"{at}{key}/").items()}


def summary(files):
    """Count the files by the release that has last changed them."""
    return dict(Counter(data.partition(b"x")[0].decode() for data in files.values()))


class Round:
    def __init__(self, stage, seed, words):
        self.stage, self.words = stage, words
        self.chance = random.Random(seed)
        self.shape = SHAPES[seed % len(SHAPES)]
        self.published = []
        self.taken = {"running": [], "starting": [], "follower": []}
        self.steps = []
        self._between = self._rivals = None
        """The tree right before a rival's release, and that release."""

    def play(self, steps):
        self.stage.apply(self.release({"f0": b"first"}, is_small=True))
        self.stage.call(self.stage.nursery.start_soon, self._keep_reading)
        self.stage.call(self.stage.nursery.start_soon, self._keep_following)
        for _ in range(steps):
            self.chance.choice([self._apply, self._revert])()
            self._check_readers()

    def release(self, files, *, is_small=False):
        """Change some files. Small changes of two authors miss each other, and so can mix."""
        chance = self.chance
        stamp = b"r%dx" % len(self.published)
        names = [f"{folder}f{n}" for folder in ("", "d/", "d/e/") for n in (1, 2, 3)]
        files = dict(files)
        for name in chance.sample(names, chance.choice([1, 1, 4])):
            if name in files and chance.random() < 0.5:
                del files[name]
            else:
                files[name] = stamp
        if not is_small and self.shape != "small" and chance.random() < 0.6:
            count, size = (1100, 1) if self.shape == "many files" else (3, 400_000)
            files |= {f"m/f{n}": stamp + b"z" * size for n in range(count)}
        self.published.append(files)
        return files

    def _apply(self):
        before = self.stage.files()
        wanted = self.release(before)
        self._step(
            "apply", before, wanted, lambda f: self.stage.apply(wanted, *self.words, fault=f)
        )

    def _revert(self):
        good = self.stage.files()
        bad = self.release(good, is_small=self.shape == "too large")
        require(self.stage.apply(bad, *self.words).status == 0, "status", "no fault")
        self._step("revert", bad, good, lambda f: self.stage.revert(*self.words, fault=f))
        if self._rivals is None:
            ended = self.stage.revert(*self.words)
            require(self.stage.files() == good, "repeat", ended, self.steps)

    def _step(self, command, before, wanted, run):
        name, when = self.chance.choice(FAULTS), self.chance.choice(["before", "during", "after"])
        self._between = self._rivals = None
        delay_s = self.chance.uniform(0, 5 * LATENCY_S)

        def act(session):
            self.stage.call(self.stage.nursery.start_soon, self._start_reading)
            getattr(self, f"_{name}")(session)

        status, said = run(Fault(when, act, delay_s=delay_s))
        self.steps.append(f"{command}, {name} {when}: {status} {said}")
        self.stage.do(trio.sleep, 1)
        now = self.stage.files()
        require(now in self.published, "mixture", "the tree", summary(now), self.steps)
        size = sum(len(data) for path, data in wanted.items() if before.get(path) != data)
        is_too_large = self.shape == "too large" and size > FRAME_BYTES_MAX and not self.words
        if is_too_large or name in PASSING:
            require(status == (2 if is_too_large else 0), "status", self.steps)
        is_written = wanted in (now, self._between)
        if status == 0:  # a request that was under way may follow or precede the rival's
            is_right = is_written or now == self._rivals
        elif status in (1, 2) or "nothing was written" in said:
            is_right = not is_written
        else:
            is_right = status in (69, 130) and ("may have been" in said or "were written" in said)
        require(is_right, "status", summary(now), self.steps)

    def _check_readers(self):
        self.stage.do(self._start_reading)
        now = self.stage.files()
        self.stage.do(trio.sleep, 3)
        for reader, states in self.taken.items():
            for state in states:
                require(state in self.published, "mixture", reader, summary(state), self.steps)
            require(reader == "starting" or states[-1:] == [now], "stale", reader, self.steps)
            require(now in states, "stale", reader, self.steps)
            del states[:-1]

    # Faults.

    def _none(self, _session):
        pass

    def _disconnect(self, session):
        session.disconnect()

    def _ctrl_c(self, session):
        session.interrupt()

    def _outage(self, _session):
        self.stage.do(trio.sleep, 80)

    def _leader_killed(self, _session):
        servers = self.stage.servers
        self.stage.do(servers.restart, self.stage.do(servers.elected))

    def _leader_paused(self, _session):
        servers = self.stage.servers
        self.stage.call(servers.pause, leader := self.stage.do(servers.elected))
        self.stage.do(trio.sleep, self.chance.choice([1, 4, 14]))
        self.stage.call(servers.resume, leader)

    def _all_killed(self, _session):
        servers = self.stage.servers
        for action in (servers.stop, servers.start):
            for replica in servers.replicas:
                self.stage.call(action, replica)

    def _rival(self, _session):
        self._between = self.stage.files()
        self._rivals = self.release(self._between, is_small=True)
        if self.stage.apply(self._rivals).status:
            self._rivals = {}

    # Readers.

    async def _keep_reading(self):
        async with self.stage.servers.connect() as zk, zk.config("/app", dict) as config:
            async for value in config:
                if isinstance(value, dict):
                    self.taken["running"].append(flat(value))

    async def _start_reading(self):
        async with self.stage.servers.connect() as zk:
            await zk.sync()
            async with zk.config("/app", dict) as config:
                await config.ready()
                self.taken["starting"].append(flat(config.current))

    async def _keep_following(self):
        def look(_line):
            self.taken["follower"].append(files_in(folder.link))

        folder = SwitchedFolder(self.stage.folder / "live")
        follower = FolderFollower(folder=folder, path="/app", name="files", tell=look, warn=look)
        with folder.locked():
            async with self.stage.servers.connect() as zk:
                await follower.run(zk)


def play(seed, folder, steps=STEPS, words=()):
    """Play one round, with further options for the commands. Raises WrongError."""
    limit = 4 << 20 if SHAPES[seed % len(SHAPES)] == "large" else FRAME_BYTES_MAX
    with theatre(folder, seed, limit) as stage:
        played = Round(stage, seed, words)
        played.play(steps)
    return played


def main(seeds):
    logging.disable(logging.WARNING)
    wrong = 0
    for seed in range(*map(int, seeds.split(":"))):
        with tempfile.TemporaryDirectory() as folder:
            try:
                played = play(seed, Path(folder))
            except WrongError as error:
                wrong += 1
                print(seed, "wrong:", *error.args, flush=True)
            else:
                steps = "; ".join(" ".join(each.split()[:4]) for each in played.steps)
                print(f"{seed} right, {played.shape}: {steps}", flush=True)
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
