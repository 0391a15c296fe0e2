"""Known bugs in `run_shards`, which the simulation must detect."""

import math

import pytest

from coord.client import LockLost
from coord.client._recipes.shards import Worker


def a_hand_over_releases_before_the_work_ends(patch: pytest.MonkeyPatch) -> None:
    async def release(_worker, shard) -> None:
        shard._ignore_presence()
        await shard._source.release(shard._own, math.inf)

    patch.setattr(Worker, "_limit_hand_over", release)


def a_lost_shard_is_not_taken_again(patch: pytest.MonkeyPatch) -> None:
    kept = Worker._pause_after

    def pause_after(worker, error, *rest) -> float | None:
        return math.inf if isinstance(error, LockLost) else kept(worker, error, *rest)

    patch.setattr(Worker, "_pause_after", pause_after)


def a_worker_outside_the_group_keeps_its_shards(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Worker, "_on_admission", lambda worker, _is_admitted: worker._changed.set())
