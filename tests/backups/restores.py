"""Replicas on real storage to back up or rescue, and helpers to restore a backup."""

import io

import pytest

from coord.server.backups.backup_file import read
from coord.server.backups.restore import NewEnsemble, restore
from coord.server.config import structure
from tests.storage.survivors import ALL_KINDS, StoredReplica


@pytest.fixture
def replica(tmp_path):
    made = StoredReplica(tmp_path / "old")
    made.run(ALL_KINDS.replace("\n", ";").strip(";"))
    made.flush()
    yield made
    made.storage.close()


def config(tmp_path, number=1, **more):
    places = [{"id": i, "peer": f"host{i}:2888", "client": f"host{i}:2181"} for i in (1, 2, 3)]
    return structure({"id": number, "data_dir": str(tmp_path / "new"), "replicas": places, **more})


def restored(tmp_path, backup):
    new = config(tmp_path)
    restore(new.data_dir, io.BytesIO(backup), NewEnsemble(new.id, new.members, None), print)


def whole(data):
    return list(read(io.BytesIO(data)))


@pytest.fixture
def survivor(tmp_path):
    """The data folder of a killed replica, whose last three writes are only in its log."""
    replica = StoredReplica(tmp_path / "data")
    replica.run(ALL_KINDS.replace("\n", ";").strip(";"))
    replica.flush()
    replica.run("create /late x; create /later x; create /last x")
    replica.storage.close()
    return tmp_path / "data"
