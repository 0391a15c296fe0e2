"""What a replica does if its file does not mention access, or disagrees with its data."""

from coord.core.state.passwords import digest_id
from tests.support.commands import coord_here
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble

OWN, OTHER = (digest_id(f"super:{password}".encode()) for password in ("own", "other"))


class EditedReplica(CoordEnsemble):
    """One replica that listens at all addresses, and whose file changes between its starts."""

    def __init__(self, folder, **keys):
        self._keys = keys
        super().__init__(folder, 1)

    def settings(self, replica):
        return {"client_address": f"0.0.0.0:{self.client_ports[replica]}", **self._keys}

    def start_with(self, *, wait=True, **keys):
        self.processes[1].terminate()
        self._keys = keys
        self.command(1)
        self.restart(1, wait=wait)

    def status(self, *options):
        return coord_here("status", "--hosts", self.hosts, *options)


def test_a_file_without_access_serves_existing_data_but_founds_no_ensemble(tmp_path):
    with EditedReplica(tmp_path) as replica:
        replica.start_with(access=None)
        replica.start_with(access=None, data_dir=str(tmp_path / "empty"), wait=False)
        wait_for(lambda: "founds no ensemble" in replica.status().stdout, "status explains it")
        assert replica.status().returncode == 1


def test_a_closed_file_serves_an_ensemble_that_was_opened_but_not_another_open_one(tmp_path):
    with EditedReplica(tmp_path, super_digest=OWN) as replica:
        replica.start_with(access="closed", super_digest=OTHER, wait=False)
        wait_for(
            lambda: "holds an open ensemble" in replica.processes[1].output, "its log says why"
        )

        replica.start_with(access="closed", super_digest=OWN)
        as_super = f"{replica.hosts}?auth=digest:super:own"
        for mode, status in (("closed", 0), ("open", 5)):
            assert coord_here("settings", "--access", mode, "--hosts", as_super).returncode == 0
            assert replica.status("--strict").returncode == status
        replica.start_with(access="closed", super_digest=OTHER)
        assert replica.status().returncode == 0
