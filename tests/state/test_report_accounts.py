"""Status reports of users with only a read grant have their own limits.

A *report* is an ephemeral znode in which a client that reads a configuration publishes its status.
From format level 13 on, these users' reports do not count toward the quota of their subtree.
"""

from random import Random

import attrs
import pytest

from coord.core.operations.slices import tally
from coord.core.state.report_accounts import BYTES_MAX, ZNODES_MAX
from coord.core.state.store import Table
from coord.core.state.tree import recompute_digest
from tests.operations.server import SETTINGS
from tests.operations.shell import MachineShell

FOLDER = "/a/app.coord-readers"
STATS = "/zookeeper/quota/a/zookeeper_stats"
OWNERS_USAGE = "count=2,bytes=1"
MEGABYTE = "x" * 1_000_000


def teams(settings=SETTINGS):
    """Return a shell with a quota on /a, and four connections that have logged in.

    Connections 1 and 4 are the user `web`, and 3 is `cron`: both users may read /a. Connection 2 is
    the user `owner`, who may write there.
    """
    shell = MachineShell(settings)
    shell.run(
        "user add web pw r:/a; user add owner pw w:/a; user add cron pw r:/a; access closed;"
        " auth digest web:pw; 2: auth digest owner:pw; 3: auth digest cron:pw;"
        " 4: auth digest web:pw; 2: create /a/app; 0: create /zookeeper/quota/a;"
        " 0: create /zookeeper/quota/a/zookeeper_limits countHardLimit=4,byteHardLimit=100;"
        f" 0: create {STATS}; container:4 {FOLDER} null"
    )
    return shell


@pytest.mark.parametrize(("level", "answer"), [(12, "-125"), (13, "/a/new")])
def test_readers_status_reports_count_toward_the_owners_quota_only_below_format_level_13(
    level, answer
):
    shell = teams(attrs.evolve(SETTINGS, format_level=level))
    assert shell.run(f"create:1 {FOLDER}/r; 2: create /a/new") == answer


def test_reports_created_with_a_write_grant_still_count_toward_the_quota():
    assert teams().run(f"2: create:1 {FOLDER}/r {MEGABYTE}") == "-125"


def test_a_new_quota_does_not_count_existing_reports():
    shell = teams()
    shell.run(f"create:1 {FOLDER}/r; 0: delete {STATS}; 0: create {STATS}")
    assert shell.run(f"0: get {STATS}") == OWNERS_USAGE
    assert list(tally(shell.server.machine.store, b"/a", for_quota=True)) == [(2, 1)]


def test_the_limit_on_report_znodes_applies_per_user_across_sessions():
    shell = teams()
    for number in range(1, ZNODES_MAX):
        assert shell.run(f"create:1 {FOLDER}/{number}") == f"{FOLDER}/{number}"
    assert shell.run(f"4: create:1 {FOLDER}/r") == "-125"
    assert shell.run(f"3: create:1 {FOLDER}/cron") == f"{FOLDER}/cron"
    assert shell.run(f"delete {FOLDER}/1; 4: create:1 {FOLDER}/r") == f"{FOLDER}/r"


def test_report_data_and_acls_count_toward_the_users_byte_limit():
    shell = teams()
    whole, rest = divmod(BYTES_MAX, len(MEGABYTE))
    for _ in range(whole):
        shell.run(f"create:3 {FOLDER}/ {MEGABYTE}")
    assert shell.run(f"create:1 {FOLDER}/r; set {FOLDER}/r {MEGABYTE}") == "-125"
    assert shell.run(f"set {FOLDER}/r {MEGABYTE[: rest - 2000]}") == "1"
    assert shell.run(f"create:1 {FOLDER}/s null digest:{'u' * 2000}:hash:31") == "-125"
    assert shell.run(f"create:1 {FOLDER}/s null") == f"{FOLDER}/s"


WRITES = (
    f"create:1 {FOLDER}/r",
    f"3: create:3 {FOLDER}/ data auth::31",
    f"set {FOLDER}/r longer",
    f"delete {FOLDER}/r",
    f"multi create:3 {FOLDER}/ + set {FOLDER}/r null + delete /a/app",
    f"2: setacl {FOLDER}/r :31,auth::31",
    f"2: set {FOLDER} data",
    f"2: delete {FOLDER}",
    f"3: create {FOLDER} null",
    f"create {FOLDER} null; user grant cron r:{FOLDER}",  # makes the folder persistent
    "reap",
)


@pytest.mark.parametrize("seed", range(5))
def test_no_per_user_usage_record_remains_after_all_status_reports_are_deleted(seed):
    shell = teams()
    for write in Random(seed).choices(WRITES, k=60):
        assert shell.run(f"{write}; 0: get {STATS}") == OWNERS_USAGE
    assert shell.run(f"close; 3: close; 2: delete {FOLDER}; 0: get {STATS}") == OWNERS_USAGE
    machine = shell.server.machine
    assert not list(machine.store.rows(Table.META, b"reports:"))
    assert machine.digest == recompute_digest(machine.store)
