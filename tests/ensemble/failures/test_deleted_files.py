"""Files are deleted under running replicas: from their data folders, or from coord's package."""

import json
import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest

import coord
from coord.core.console.pages import FILES
from coord.core.status.diagnosis import VOTER_LOST
from coord.server.storage.errors import DamagedLog
from coord.server.storage.file_systems import SCRATCH, kind_of
from coord.server.storage.storage import Storage
from tests.ensemble.upgrade import RELEASES, has, unpack
from tests.storage.power_cuts import ending_with
from tests.storage.samples import history
from tests.support.commands import coord_here
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import WORDS, CoordEnsemble, kazoo


class WithAdminAddresses(CoordEnsemble):
    def settings(self, replica):
        return {"admin_address": f"127.0.0.1:{self.spare_ports[replica]}"}

    def get(self, path, replica=1):
        url = f"http://127.0.0.1:{self.spare_ports[replica]}{path}"
        with build_opener(ProxyHandler({})).open(url, timeout=PATIENCE_S) as response:
            return response.read().decode()

    def data(self, replica):
        return self.folder / str(replica) / "data"

    def wait_until_told(self, replica, text):
        wait_for(lambda: text in self.processes[replica].output, f"replica {replica}: {text}")


def test_deleting_all_data_folders_under_running_replicas_is_recoverable(tmp_path):
    with WithAdminAddresses(tmp_path) as ensemble, kazoo(ensemble.hosts) as zk:
        zk.create("/before")
        for replica in ensemble.ids:
            wait_for((ensemble.data(replica) / "log" / "ahead").exists, "it has all its files")
            with ensemble.paused(replica):  # otherwise the replica may create a file meanwhile
                shutil.rmtree(ensemble.data(replica))
        for replica in ensemble.ids:
            ensemble.wait_until_told(replica, f"ERROR replica {replica}: files of the data folder")
        zk.create("/after")
        status = coord_here("status", "--hosts", ensemble.hosts)
        assert status.returncode == VOTER_LOST
        assert "files of the data folder are gone at replicas 1, 2 and 3" in status.stdout
        assert "restart this replica with an empty folder" in status.stdout
        assert coord_here("status", "--hosts", ensemble.hosts_of([1])).returncode == 0, "no restart"
        assert "\ncoord_files_gone 1\n" in ensemble.get("/metrics")
        wait_for(lambda: len(json.loads(ensemble.get("/console/ensemble"))["warnings"]) == 3, "all")
        for replica in ensemble.ids:
            ensemble.processes[replica].terminate()
            ensemble.restart(replica)
            wait_for(lambda: votes_everywhere(ensemble), "it votes again")
            ensemble.agree()
        assert coord_here("status", "--hosts", ensemble.hosts).returncode == 0
    with ensemble, kazoo(ensemble.hosts) as zk:
        assert {"before", "after"} <= set(zk.get_children("/"))


def votes_everywhere(ensemble):
    return all(ensemble.metrics(i).get("zk_coord_voters_counting") == "3" for i in ensemble.ids)


def replace(data):
    shutil.copytree(data.rename(data.with_name("old")), data)


@pytest.mark.parametrize("mishap", [shutil.rmtree, replace])
def test_the_backup_of_an_only_replica_without_its_folder_has_everything(tmp_path, mishap):
    saved = str(tmp_path / "saved")
    with WithAdminAddresses(tmp_path, 1) as ensemble, kazoo(ensemble.hosts) as zk:
        zk.create("/before")
        wait_for((ensemble.data(1) / "log" / "ahead").exists, "it has all its files")
        with ensemble.paused(1):
            mishap(ensemble.data(1))
        ensemble.wait_until_told(1, "`coord restore` that backup")
        for number in range(20):  # more than one checkpoint holds
            zk.create(f"/{number}", b"x" * 500_000)
        assert coord_here("backup", saved, "--hosts", ensemble.hosts).returncode == 0
        assert ensemble.processes[1].terminate() == 0
    shutil.rmtree(ensemble.data(1), ignore_errors=True)
    assert coord_here("restore", saved, ensemble.command(1)[-1]).returncode == 0
    with ensemble, kazoo(ensemble.hosts) as zk:
        assert len(zk.get_children("/")) == 22


def test_without_its_identity_a_replica_names_a_command_that_loses_nothing(tmp_path):
    with WithAdminAddresses(tmp_path / "it's", 1) as ensemble:
        with kazoo(ensemble.hosts) as zk:
            zk.create("/kept")
        process, identity = ensemble.processes[1], ensemble.data(1) / "identity.json"
        wait_for((ensemble.data(1) / "log" / "ahead").exists, "it has all its files")
        before = identity.read_text()
        identity.unlink()
        ensemble.wait_until_told(1, "No data are lost, but run this before the next start")
        process.kill()
        process.start()
        assert wait_for(lambda: process.status, "a refusal") == 2
        running, refused = re.findall(r"`(echo .*)`", process.output)
        assert running == refused
        subprocess.run(["sh", "-c", refused], check=True)
        assert identity.read_text().strip() == before
        ensemble.restart(1)
        with kazoo(ensemble.hosts) as zk:
            assert zk.exists("/kept")


def test_a_replica_warns_of_a_folder_in_memory_unless_its_data_are_scratch(tmp_path):
    if kind_of(tmp_path) != "tmpfs":
        pytest.skip("the files of tests are not in memory")
    ensemble = CoordEnsemble(tmp_path, 1)
    process = ensemble.processes[1]
    for scratch, count in (("1", 0), ("", 1)):
        process.environment = {**process.environment, SCRATCH: scratch}
        with ensemble:
            process.terminate()
        assert process.output.count("is on tmpfs, which is memory") == count


WATCHED = """
import os, sys
from coord.cli.main import main

def tell(event, arguments):
    if event == "import" and os.path.exists("gone"):
        print("imported late:", arguments[0], flush=True)

print("runs", sys.modules["coord"].__path__[0], "until", os.path.abspath("gone"), flush=True)
sys.addaudithook(tell)
main()
"""


class Installed(WithAdminAddresses):
    """Replicas that run a copy of coord's package, and log each import once the copy is deleted."""

    def environment(self):
        return {"PYTHONPATH": str(self.folder / "site")}

    def command(self, replica):
        return [sys.executable, "-c", WATCHED, *super().command(replica)[-2:]]


def test_a_running_replica_needs_no_file_of_the_package(tmp_path):
    package = tmp_path / "site" / "coord"
    unfinished = shutil.ignore_patterns("*.pyc.*")  # another process is about to rename these
    shutil.copytree(Path(coord.__file__).parent, package, ignore=unfinished)
    with Installed(tmp_path, 1, audit=True, four_letter_words=["*"]) as ensemble:
        ensemble.get("/health")
        with ensemble.paused(1):
            shutil.rmtree(package)
        (tmp_path / "1" / "gone").touch()
        with kazoo(ensemble.hosts, auth_data=[("digest", "a:b")]) as zk:
            zk.create("/n\N{SOFT HYPHEN}", ephemeral=True)
            answers = {word: ensemble.ask(1, word) for word in WORDS.split(",")}
            assert {word for word in answers if not answers[word]} <= {"hash", "wchc", "wchp"}
        asked = ["/ensemble", "/znode?path=/", "/locks", "/sessions", *FILES]
        for path in ("/commands", "/metrics", *(f"/console{each}" for each in asked)):
            assert ensemble.get(path)
        backup = coord_here("backup", str(tmp_path / "saved"), "--hosts", ensemble.hosts)
        assert backup.returncode == 0
        process = ensemble.processes[1]
        assert process.terminate() == 0
        assert f"runs {package} until {tmp_path / '1' / 'gone'}\n" in process.output
        assert not re.findall("imported late.*|internal error in coord.*", process.output)


FAULTY = """
from coord.cli.main import main
from coord.core.console import locks
from coord.core.status import admin_pages, four_letter_words

def at_once(*_):
    raise FileNotFoundError("at once")

def later(*_):
    yield
    raise ImportError("later")

four_letter_words.WORDS["envi"] = admin_pages.metrics = at_once
four_letter_words.SLICED["dump"] = locks.LockView.queues = later
main()
"""


class WithFaultyAnswers(WithAdminAddresses):
    def command(self, replica):
        return [sys.executable, "-c", FAULTY, *super().command(replica)[-2:]]


def test_a_fault_in_one_answer_ends_that_answer_alone(tmp_path):
    with WithFaultyAnswers(tmp_path, 1, four_letter_words=["*"]) as ensemble:
        for word in ("envi", "dump", "dump"):
            assert "the request has failed" in ensemble.ask(1, word)
        for path in ("/metrics", "/console/locks"):
            with pytest.raises(HTTPError, match="500") as failure:
                ensemble.get(path)
            failure.value.close()
        assert ensemble.get("/health")
        assert ensemble.processes[1].terminate() == 0
        assert ensemble.processes[1].output.count("has failed with an internal error in") == 4


OPEN_FOLDER = """
from pathlib import Path
if Path("coord/storage").is_dir():  # up to 0.19
    from coord.storage import storage
else:
    from coord.server.storage import storage
assert Path(storage.__file__).is_relative_to(Path.cwd())
storage.Storage.open(Path("../data"), 1).close()
"""


@pytest.mark.parametrize("revision", RELEASES[1:])  # the first release refuses write-ahead frames
def test_a_downgrade_voids_the_stamp_and_an_upgrade_renews_it(tmp_path, revision):
    def write(entries):
        with closing(Storage.open(tmp_path / "data", 1)) as storage:
            assert storage.log.last_index == entries[0].index - 1
            storage.write_ahead()
            for entry in entries:
                storage.log.write([ending_with(entry)])

    def lose_both():
        for name in ("ahead", "flushed"):
            (tmp_path / "data/log" / name).unlink()

    if not has(revision):
        pytest.skip(f"this clone has no history: {revision} is not in it")
    entries, release = history(4), unpack(revision, tmp_path / "release")
    write(entries[:2])
    subprocess.run([sys.executable, "-c", OPEN_FOLDER], cwd=release, check=True)
    lose_both()
    write(entries[2:])
    lose_both()
    with pytest.raises(DamagedLog, match="cut short or gone"):
        Storage.open(tmp_path / "data", 1)
