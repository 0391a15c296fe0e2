"""The driver for PostgreSQL: each step beside real servers.

benchmarks/tests/test_failover_benchmark.py has a whole group, under faults.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import trio
import trustme
from attrs import evolve

from coord.programs.failover.driver import Duty, Order, StepError
from coord.programs.failover.postgres.copy import Copy
from coord.programs.failover.postgres.debian import Installation
from coord.programs.failover.postgres.driver import PostgresDriver
from coord.programs.failover.postgres.server import Server
from coord.programs.failover.rules.actions import Cause
from coord.programs.failover.rules.state import Voters
from tests.support.commands import run
from tests.support.failover_hosts import EXAMPLES, Host
from tests.support.postgres_hosts import Database, connect, databases_missing, programs
from tests.support.processes import (
    PATIENCE_S,
    reserve_ports,
    stretched,
    wait_for,
    wait_until_passes,
)

pytestmark = pytest.mark.skipif(bool(MISSING := databases_missing()), reason=str(MISSING))
LOCALLY = "set synchronous_commit = local; "


class Member(Database):
    """A server with its driver."""

    def __init__(self, folder, port):
        super().__init__(Host(folder / str(port), "127.0.0.1", port))
        self.order = Order(name=self.name, timeout=PATIENCE_S, duty=Duty.STANDBY)
        self.get_driver()

    def get_driver(self, folder=None, **replication):
        folder = folder or programs()
        installation = Installation(data=self.data, programs=folder, start=self.start_command)
        self.driver = PostgresDriver(
            Copy(self.name, Server(installation), "postgres", replication), ()
        )

    def step(self, name, **fields):
        return trio.run(getattr(self.driver, name), evolve(self.order, **fields))

    def failure(self, name, **fields):
        with pytest.raises(StepError) as raised:
            self.step(name, **fields)
        return raised.value

    def eventually(self, name, **fields):
        """Repeat a step as a sidecar would, until it succeeds."""

        def succeeds():
            with suppress(StepError):
                return [self.step(name, **fields)]

        return wait_for(succeeds, f"{name} succeeds")[0]

    def says(self, words):
        """Try to follow with a short timeout, until that fails with these words."""
        errors = []

        def fails_so():
            errors.append(self.failure("follow", timeout=stretched(2)))
            assert words in str(errors[-1])

        wait_until_passes(fails_so)
        return errors[-1]

    def set(self, setting):
        self.sql(f"alter system set {setting}")
        self.sql("select pg_reload_conf()")

    def restart(self):
        self.kill()
        self.boot()
        wait_for(self.role, "PostgreSQL starts")

    def send(self, text, **words):
        """Return a connection whose statement is under way."""
        connection = connect(self.name, **words)
        connection.pgconn.send_query(text.encode())
        return closing(connection)

    def awaits(self, event):
        query = f"select from pg_stat_activity where '{event}' in (wait_event, wait_event_type)"
        wait_for(lambda: self.sql(f"select exists ({query})")[0], f"a wait for {event}")

    def rewind_by_hand(self, primary):
        command = EXAMPLES / "postgres.sh", "rewind", primary.name
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # for `coord`
        return run(*map(str, command), NAME=self.name, PATH=path, **self.variables)

    def numbers(self):
        return self.sql("select number from log order by 1")


class Group(list):
    """The members, and what the election would tell them."""

    voters, token = None, 0

    def elect(self, primary):
        self.token += 10
        for each in self:
            duty = Duty.PRIMARY if each is primary else Duty.STANDBY
            term = {"token": self.token, "voters": self.voters, "primary": primary.name}
            each.order = evolve(each.order, duty=duty, **term)
        primary.step("promote")

    def let_the_first_diverge(self):
        """Give it a commit that the second lacks, and promote the second."""
        old, new = self[:2]
        new.step("detach")
        old.sql(LOCALLY + "insert into log values (1)")
        old.step("demote")
        self.elect(new)
        new.sql(LOCALLY + "insert into log values (2)")


@pytest.fixture(scope="module")
def folder():
    with TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture(scope="module")
def template(folder):
    """A stopped database with the table `log`."""
    database = Database(Host(folder / "template", "127.0.0.1", *reserve_ports(1)))
    database.create()
    database.start()
    try:
        wait_for(database.role, "PostgreSQL starts")
        database.sql("create table log (number int)")
    finally:
        database.run("pg_ctl", "stop", "-D", database.data)
    return database


@pytest.fixture
def start(folder, template):
    """Returns a function that starts a group, whose first member is the primary."""
    with ExitStack() as stack:

        def start(count, *settings, has_voters=False, prepare=lambda _: None):
            group = Group(Member(folder, port) for port in reserve_ports(count))
            for each in group:
                stack.callback(shutil.rmtree, each.host.folder)
                stack.callback(each.kill)
                stack.callback(lambda each=each: each.driver.close())
                subprocess.run(["cp", "-a", template.data, each.data], check=True)
                each.take_address()
                each.append("postgresql.conf", *settings)
                prepare(each)
                each.start() if each is group[0] else each.boot()
            if has_voters:
                names = [each.name for each in group] + ["127.0.0.1:1"]
                group.voters = Voters(tuple(sorted(names[:3])), since=10)
            wait_for(lambda: all(each.role() for each in group), "PostgreSQL starts")
            group.elect(group[0])
            for each in group[1:]:
                each.eventually("follow")
            return group

        yield start


def test_a_detached_voter_acknowledges_nothing_despite_a_late_statement_and_a_restart(start):
    a, b = start(2, "restore_command = 'sleep 0.1; false'", has_voters=True)
    a.step("stay")
    a.sql("insert into log values (1)")
    acknowledged = a.step("probe")
    assert not acknowledged.is_stalled
    assert not b.step("probe").is_at_rest

    with b.send("select pg_sleep(600)", application_name="coord sidecar"):
        b.awaits("PgSleep")
        b.step("detach")
        assert b.sql("select pid from pg_stat_activity where wait_event = 'PgSleep'") == []
    b.restart()
    vote = wait_for(lambda: (probe := b.step("probe")).is_at_rest and probe, "b votes")
    assert (vote.mark, b.numbers()) == (10, [1])
    assert a.step("probe").is_stalled
    with a.send("insert into log values (2)"):
        a.awaits("SyncRep")


def test_a_standby_acknowledges_only_in_its_term_and_only_once_it_has_replayed_the_mark(start):
    a, b = group = start(2, has_voters=True)
    b.set("recovery_min_apply_delay = '1h'")
    wait_for(lambda: b.sql("show recovery_min_apply_delay") == ["1h"], "the reload")
    group.voters = Voters(tuple(sorted((a.name, b.name, "127.0.0.1:2"))), since=20)
    group.elect(a)
    wait_for(lambda: a.step("probe").is_stalled, "the old name no longer counts")
    b.failure("follow", timeout=1)
    assert a.step("probe").is_stalled
    b.set("recovery_min_apply_delay = 0")
    b.eventually("follow")
    a.step("stay")

    group.voters = None
    group.elect(a)
    b.eventually("follow")
    assert (
        a.sql("show synchronous_standby_names") == b.sql("show synchronous_standby_names") == [""]
    )


def test_without_voters_the_users_demand_and_the_standbys_name_stay(start):
    def name_it(member):
        member.append("postgresql.auto.conf", "primary_conninfo = 'port=1 application_name=mine'")

    a, b = group = start(2, "synchronous_standby_names = 'mine'", prepare=name_it)
    a.step("demote")
    b.step("detach")
    group.elect(b)
    a.get_driver()
    a.eventually("follow")
    b.sql("insert into log values (1)")
    assert b.sql("select application_name from pg_stat_replication where sync_state = 'sync'") == [
        "mine"
    ]


@pytest.mark.parametrize("is_detached", [True, False])
def test_only_a_standby_that_is_not_detached_copies_a_returning_primarys_last_wal(
    start, is_detached
):
    a, b, c = group = start(3)
    c.kill()
    b.step("detach")
    a.sql("insert into log values (1)")
    a.kill()
    c.restart()
    if is_detached:
        c.step("detach")
    a.restart()
    if not is_detached:
        wait_for(c.numbers, "c copies the last commit")
    group.elect(b)
    b.sql("insert into log values (2)")
    a.says("has diverged")
    if is_detached:
        c.eventually("follow")
        wait_for(lambda: c.numbers() == [2], "the replay")
    else:
        c.says("has diverged")


def test_a_diverged_voter_is_rewound_with_passwords_and_tls_and_keeps_its_own_files(
    start, folder, monkeypatch
):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(folder / "authority.pem")
    (passwords := folder / "pgpass").write_text("*:*:*:postgres:first-secret\n")

    def give_a_certificate(member):
        pair = authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem
        pair.write_to_path(member.data / "server.key")
        for file in (member.data / "server.key", passwords):
            shutil.chown(file, "postgres")
            file.chmod(0o600)

    settings = "ssl = on", "ssl_cert_file = 'server.key'", "log_statement = all"
    a, b = group = start(2, *settings, has_voters=True, prepare=give_a_certificate)
    a.sql(
        "set log_statement = none; alter role postgres password 'first-secret';"
        " create role copier login replication password 'second:secret'"
    )
    wait_for(lambda: b.sql("select 1 from pg_roles where rolname = 'copier'"), "the replay")
    monkeypatch.setenv("PGPASSFILE", str(passwords))
    monkeypatch.setenv("PGSSLMODE", "verify-full")
    monkeypatch.setenv("PGSSLROOTCERT", str(folder / "authority.pem"))
    for each in group:
        (each.data / "pg_hba.conf").write_text("hostssl all,replication all samenet scram-sha-256")
        each.sql("select pg_reload_conf()")
        each.log.write_text("")
        each.driver.close()
        each.get_driver(user="copier", password="second:secret")
    key = (a.data / "server.key").read_bytes()

    group.let_the_first_diverge()
    assert a.says("has diverged").cause is Cause.REWINDABLE
    a.step("rewind")
    a.eventually("follow")
    b.step("stay")
    assert (a.numbers(), (a.data / "server.key").read_bytes()) == ([2], key)
    assert "secret" not in a.log.read_text() + b.log.read_text()

    a.driver.close()
    a.get_driver(user="copier", password="third secret")
    a.step("detach")
    said = str(a.says("password authentication failed"))
    assert "Check REPLICATION" in said
    assert "secret" not in said


def test_a_rewind_keeps_the_mode_of_a_key_and_the_settings_in_subfolders(start):
    def give_own_files(member):
        for name in ("server.key", "conf.d/host.conf", f"only/{member.host.port}/host.conf"):
            (member.data / name).parent.mkdir(parents=True, exist_ok=True)
            (member.data / name).write_text(member.name)
            (member.data / name).chmod(0o600)
        subprocess.run(["chown", "-R", "postgres:", member.data], check=True)
        member.data.chmod(0o750)

    a, _ = group = start(2, has_voters=True, prepare=give_own_files)
    group.let_the_first_diverge()
    a.says("has diverged")
    shutil.chown(a.data / "conf.d/host.conf", "root")
    assert "could not write" in str(a.failure("rewind"))

    shutil.chown(a.data / "conf.d/host.conf", "postgres")
    a.step("rewind")
    a.eventually("follow")
    for name in ("server.key", "conf.d/host.conf", f"only/{a.host.port}/host.conf"):
        file = a.data / name
        assert (file.read_text(), file.stat().st_mode & 0o777) == (a.name, 0o600)
        assert file.parent.owner() == "postgres"


def test_a_copy_that_refuses_to_start_is_rewound_by_hand_or_left_as_it_was(start):
    a, b = group = start(2)
    group.let_the_first_diverge()
    assert a.says(f"postgres.sh rewind {b.name}").cause is Cause.OTHER
    a.kill()
    shutil.copy(b.data / "pg_wal/00000002.history", a.data / "pg_wal")
    shutil.chown(a.data / "pg_wal/00000002.history", "postgres")
    a.boot()
    wait_for(lambda: "is not a child" in a.log.read_text() and not a.pids(), "a failed start")

    (a.data / "notes").touch()  # it belongs to root
    settings = (a.data / "postgresql.auto.conf").read_text()
    refused = a.rewind_by_hand(b)
    assert refused.returncode == 1
    assert re.search("could not write .*notes.* as it was.*pg_basebackup", refused.stderr)
    assert (a.pids(), (a.data / "postgresql.auto.conf").read_text()) == ([], settings)

    (a.data / "notes").unlink()
    assert a.rewind_by_hand(b).returncode == 0
    a.eventually("follow")
    wait_for(lambda: a.numbers() == [2], "the replay")
    assert "is a standby" in b.rewind_by_hand(a).stderr


def test_a_voter_that_an_archive_keeps_from_starting_is_rewound_unasked(start):
    a, b = group = start(2, has_voters=True)
    group.let_the_first_diverge()
    shutil.copy(b.data / "pg_wal/00000002.history", b.home)
    shutil.chown(b.home / "00000002.history", "postgres")
    a.append("postgresql.conf", f"restore_command = 'cp {b.home}/%f %p'")
    a.kill()
    assert a.says("has diverged").cause is Cause.REWINDABLE
    a.step("rewind")
    a.eventually("follow")
    b.step("stay")
    assert a.sql("show recovery_target_timeline") == ["latest"]


def test_a_rewound_voter_that_crashes_before_it_has_answered_can_vote(start):
    a, _ = group = start(2, has_voters=True)
    group.let_the_first_diverge()
    a.says("has diverged")
    a.step("rewind")
    a.kill()
    a.eventually("follow", timeout=stretched(2))
    a.step("detach")
    assert a.sql("show recovery_target_timeline") == ["latest"]
    wait_for(lambda: a.step("probe").is_at_rest, "a votes")


def test_a_rewound_voter_whose_primary_dies_gets_its_last_wal_from_the_other_voter(start):
    a, b, c = group = start(3, has_voters=True)
    c.step("detach")
    group.let_the_first_diverge()
    c.eventually("follow")
    a.says("has diverged")
    a.start_command, command = ("true",), a.start_command
    a.driver.close()
    a.get_driver()
    write = "insert into log values (0); commit; perform pg_sleep(0.001)"
    with b.send(f"do $$ begin loop {write}; end loop; end $$"):
        a.step("rewind", timeout=1)
        b.sql("insert into log values (3)")
        b.kill()
    a.start_command = command
    a.log.write_text("")
    a.boot()
    wait_for(lambda: "could not connect to the primary" in a.log.read_text(), "a lacks WAL")

    for each in (c, a):
        each.eventually("detach", primary="")
    assert a.step("probe").mark == 20
    assert 2 in a.numbers()
    wait_for(lambda: a.step("probe").is_at_rest, "a votes")


def test_two_promotions_on_one_timeline_need_a_rebuild_whose_commands_work(start):
    a, b, c = group = start(3, has_voters=True)
    a.step("demote")
    for each in (b, c):
        each.step("detach")
    group.elect(b)
    b.step("demote")
    group.elect(c)
    b.driver.close()
    b.get_driver(sslpassword="secret")
    (b.data.with_suffix(".old") / "base").mkdir(parents=True)
    error = b.says("must be rebuilt")
    assert "secret" not in str(error)
    assert error.cause is Cause.OTHER
    assert "must be rebuilt" in b.rewind_by_hand(c).stderr
    assert c.step("probe").is_stalled

    b.kill()
    subprocess.run(str(error).split("`")[1], shell=True, check=True, cwd="/")
    b.take_address()
    b.step("demote")
    b.eventually("follow")
    c.step("stay")


def test_a_standby_that_has_only_heard_of_a_lost_timeline_follows_the_next_primary(start):
    a, b = group = start(2)
    a.step("demote")
    (history := a.data / "pg_wal/00000002.history").write_text("1\t0/FF000000\tlost\n")
    shutil.chown(history, "postgres")
    a.restart()
    group.elect(b)
    a.eventually("follow")


def test_a_rewind_that_was_cut_off_keeps_the_copy_from_starting_voting_and_following(start):
    _, b = start(2, has_voters=True)
    b.data.with_suffix(".rewinding").touch()
    for name in ("probe", "follow"):
        assert "must be rebuilt" in str(b.failure(name))
    for name in ("detach", "promote"):
        assert "stays out" in str(b.failure(name))
    b.kill()
    b.step("demote")
    assert not b.pids()


@pytest.mark.parametrize(("harm", "is_ruined"), [("true", False), ('touch "$2/PG_VERSION"', True)])
def test_a_rewind_that_fails_after_its_dry_run_ruins_the_copy_only_if_it_has_written(
    start, harm, is_ruined
):
    a, _ = group = start(2, has_voters=True)
    group.let_the_first_diverge()
    (program := a.home / "pg_rewind").write_text(
        f'#!/bin/sh\ncase "$*" in *--dry-run*) exit ;; esac\n{harm}\nexit 1\n'
    )
    program.chmod(0o755)
    a.driver.close()
    a.get_driver(a.home)
    wait_for(a.role, "a restarts")
    assert ("must be rebuilt" in str(a.failure("rewind", timeout=1))) == is_ruined
    assert a.data.with_suffix(".rewinding").exists() == is_ruined
    if not is_ruined:
        assert wait_for(a.role, "a restarts") == "standby"


def test_a_password_file_of_root_does_not_hide_that_of_postgres_from_pg_rewind(folder, monkeypatch):
    (home := folder / "passwords").mkdir()
    shutil.chown(home, "postgres")
    (home / "pg_rewind").write_text('#!/bin/sh\nprintf %s "$PGPASSFILE"\n')
    (home / "pg_rewind").chmod(0o755)
    (file := home / "pgpass").touch(0o600)
    monkeypatch.setenv("PGPASSFILE", str(file))
    server = Server(Installation(data=home, programs=home, start=()))
    assert trio.run(server.run, "pg_rewind") == ""
    shutil.chown(file, "postgres")
    assert trio.run(server.run, "pg_rewind") == str(file)


def test_a_standby_whose_wal_is_gone_says_so(start):
    a, b = start(2, "wal_keep_size = 0")
    b.step("detach")
    for _ in range(2):
        a.sql("insert into log values (1); select pg_switch_wal()")
        a.sql("checkpoint")
    assert "must be rebuilt" in str(b.says("no longer has the WAL"))


@pytest.mark.parametrize("has_voters", [False, True])
def test_only_the_query_that_holds_up_the_replay_is_ended(start, has_voters):
    a, b = group = start(2, "max_standby_streaming_delay = -1", has_voters=has_voters)
    with b.send("begin; select from log"), b.send("select pg_sleep(600)"):
        wait_for(lambda: b.sql("select 1 from pg_locks where relation = 'log'::regclass"), "a lock")
        a.sql("truncate log")
        b.awaits("Lock")
        a.kill()
        b.step("detach")
        group.elect(b)
        assert b.role() == "primary"
        b.awaits("PgSleep")


def test_a_demotion_leaves_a_standby_alone_and_ends_a_primary_that_hangs_or_has_no_volume(start):
    a, b = group = start(2)
    started = b.sql("select pg_postmaster_start_time()")
    b.step("demote")
    assert b.sql("select pg_postmaster_start_time()") == started

    a.signal(signal.SIGSTOP)
    stopped = a.pids()
    a.eventually("demote", timeout=stretched(1))
    assert not set(stopped) & set(a.pids())
    assert wait_for(lambda: a.boot() or a.role(), "a restarts") == "standby"
    assert a.failure("probe").cause is Cause.GONE

    group.elect(b)
    b.data.rename(b.home / "unmounted")
    b.step("demote")
    assert not b.pids()
    assert b.failure("probe").cause is Cause.GONE


def test_a_demotion_fails_beside_a_server_in_another_folder(start):
    [a] = start(1)
    a.driver.close()
    a.data = a.home / "mistyped"
    a.get_driver()
    assert "set PGDATA" in a.step("probe").flaws
    assert "set PGDATA" in str(a.failure("demote"))


def test_a_promotion_stops_an_unfenced_primary(start):
    a, b = start(2)
    b.step("promote", token=20, unfenced=(a.name, "127.0.0.1:1"))
    wait_for(lambda: not a.pids(), "a ends")


def test_a_login_that_the_source_would_refuse_is_named_before_the_first_primary(start):
    _, b = start(2)
    b.driver.close()
    b.get_driver(user="nobody")
    assert "Check REPLICATION" in b.step("probe", duty=Duty.EITHER).flaws


def test_each_harmful_setting_is_named_and_a_probe_writes_no_wal(start):
    settings = "wal_log_hints = off", "recovery_min_apply_delay = 1s", "primary_slot_name = 'one'"
    [a] = start(1, *settings, "autovacuum = off", "wal_level = replica")
    assert re.findall(r"primary_slot_name|wal_log|delay", a.step("probe").flaws) == [
        "primary_slot_name"
    ]
    flaws = a.step("probe", voters=Voters((a.name, "b:1", "c:1"), 10)).flaws
    assert "recovery_min_apply_delay = 0" in flaws
    assert "synchronous_standby_names was changed" in flaws
    assert ("wal_log_hints = on" in flaws) == (a.sql("show data_checksums") == ["off"])

    def is_still():
        position = a.sql("select pg_current_wal_insert_lsn()")
        a.step("probe")
        return a.sql("select pg_current_wal_insert_lsn()") == position

    wait_for(is_still, "a probe that writes nothing")
