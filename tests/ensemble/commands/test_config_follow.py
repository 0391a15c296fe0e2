"""`coord config fetch --follow` as a real process, with real commands as check and reload."""

import json
import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from coord.base.wire.records import acl_of_text
from coord.client import blocking
from tests.support.commands import coord_here, start_coord
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble

QUICK = "from coord.programs.publishing import following\nfollowing.RETRY_S = 0.2, 0.2"


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory):
    with CoordEnsemble(tmp_path_factory.mktemp("coord"), 1) as it:
        yield it


class FollowingHost:
    """Runs `coord config fetch --follow` for one path into the folder `conf`, and logs reloads."""

    def __init__(self, ensemble, zk, place, stack):
        self.hosts, self.zk, self.place, self.stack = ensemble.hosts, zk, place, stack
        self.path, self.folder = f"/{place.name}", place / "conf"

    def publish(self, text):
        self.zk.put_many({f"{self.path}/{name}": text.encode() for name in ("cert", "tls/key")})

    def follow(self, *options, check="! grep bad cert", then="true"):
        reload = f"{then} && echo $(cat cert $COORD_CONFIG_FOLDER/tls/key) >> {self.place}/reloads"
        words = ("--follow", "--check", check, "--reload", reload, "--hosts", self.hosts, *options)
        follower = start_coord("config", "fetch", str(self.folder), self.path, *words, setup=QUICK)
        self.stack.enter_context(follower)
        self.stack.callback(follower.terminate)
        return follower

    def reloads(self):
        log = self.place / "reloads"
        return log.read_text().split() if log.exists() else []

    def reports(self, state, problem=""):
        def told():
            out = coord_here("config", "status", self.path, "--json", "--hosts", self.hosts).stdout
            rows = [json.loads(line) for line in out.splitlines()]
            return any(r["state"] == state and problem in "".join(r["problems"]) for r in rows)

        wait_for(told, f"the follower {state}: {problem}")


@pytest.fixture
def host(ensemble, tmp_path):
    with blocking.connect(ensemble.hosts) as zk, ExitStack() as stack:
        made = FollowingHost(ensemble, zk, tmp_path, stack)
        made.publish("1")
        yield made


def test_a_bad_missing_empty_or_closed_release_leaves_the_old_files(host):
    host.follow("--report-reasons")
    host.reports("uses")
    host.publish("bad")
    host.reports("refuses", "the --check command ended with status 1, so the old files stay")
    host.reports("refuses", f"must read its working directory, because {host.folder} does not")
    host.reports("refuses", "the command\nbad")
    with host.zk.transaction() as emptying:
        for name in ("cert", "tls/key", "tls"):
            emptying.delete(f"{host.path}/{name}")
    host.reports("refuses", "is empty")
    host.zk.delete(host.path)
    host.reports("refuses", "does not exist")
    host.zk.add_auth("digest", "ann:secret")
    with host.zk.transaction() as closing:
        closing.create(host.path)
        closing.create(f"{host.path}/cert", b"2")
        closing.create(f"{host.path}/tls", b"", acl_of_text("auth::cdrwa"))
    wait_for(lambda: "tls is not readable" in status_text(host), "the refusal")
    assert ((host.folder / "cert").read_text(), host.reloads()) == ("1", ["11"])
    assert len([*host.place.glob(".conf.releases/*-*")]) == 1


def status_text(host):
    return coord_here("config", "status", host.path, "--hosts", host.hosts).stdout


def test_follow_outlasts_an_outage_and_starts_in_one_without_a_needless_reload(ensemble, host):
    first = host.follow()
    host.reports("uses")
    ensemble.kill(1)
    ensemble.restart(1)
    host.zk.sync()
    host.publish("2")
    host.reports("uses")
    ensemble.kill(1)
    first.terminate()
    assert first.wait() == 0
    second = host.follow("--name", "second")
    for line in second.stdout:
        if "Connection refused" in line:
            break
    assert (host.folder / "cert").read_text() == "2"
    ensemble.restart(1)
    wait_for(lambda: "second  up to date" in status_text(host), "it reports")
    host.zk.sync()
    host.publish("3")
    wait_for(lambda: host.reloads()[-1] == "33", "the reload")
    assert host.reloads() == ["11", "22", "33"]


def test_a_failed_reload_is_reported_and_repeated_also_after_a_crash(host):
    works = f"test -e {host.place}/works"
    first = host.follow(then=works)
    host.reports("refuses", "the files are in place, but the --reload command ended with status 1")
    first.kill()
    first.wait()
    host.follow("--name", "second", then=works)
    wait_for(lambda: "second  refusing" in status_text(host), "it tries again")
    (host.place / "works").touch()
    host.reports("uses")
    assert host.reloads() == ["11"]


def test_a_check_that_hangs_is_ended_by_the_limit_or_by_sigterm(host):
    pids = host.place / "pids"
    hang = f"trap '' TERM; echo $$ >> {pids}; exec sleep 600"
    limited = host.follow("--timeout", "0.2s", check=hang)
    host.reports("refuses", "did not end within 0.2 s")
    limited.terminate()
    assert limited.wait() == 0
    pids.write_text("")
    patient = host.follow(check=hang)
    pid = wait_for(pids.read_text, "the check runs").strip()
    patient.terminate()
    assert patient.wait() == 0
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid), 0)
    assert (host.folder.exists(), [*host.place.glob(".conf.releases/*")]) == (False, [])


def test_a_folder_with_other_files_is_not_replaced_unasked(host):
    host.folder.mkdir()
    (host.folder / "mine").touch()
    follower = host.follow()
    assert (follower.wait(), "znodes lack: mine" in follower.stdout.read()) == (2, True)
    host.follow("--delete")
    host.reports("uses")
    assert sorted(map(Path.is_file, host.place.glob(".conf.releases/before-*/mine"))) == [True]
