"""Tests `coord history` and `coord history revert`, with a folder of `coord backup --follow`.

`revert` writes to a replica in memory.
"""

import pytest

from coord.cli.shell.nodes import parse_acl
from coord.cli.znodes.history import _gap_text, _last_time_or_zxid, history
from coord.cli.znodes.reviewing import in_session
from coord.server.history.changes import Gap
from coord.server.history.reading import read_history
from tests.cli.in_memory import KitCommands
from tests.history.folders import night

__all__ = ["night"]


@pytest.fixture
def kit(monkeypatch, night):
    """Runs commands in memory. In the backup folder of `night`, /app had the data "0", "a", "b".

    The commands' ensemble is not the one that was backed up. Its own /app has the data "b".
    """

    async def data(zk):
        return (await zk.get("/app")).data

    night.run("set /app a; set /app b; create:1 /app/mine x; create /p; create /p/c y")
    made = KitCommands(monkeypatch)
    made.preparations = [lambda zk: zk.create("/app", b"b")]
    made.inspect = data
    return made


@pytest.mark.parametrize(
    ("words", "status", "last_line"),
    [
        ("/app --version 1", 0, "a"),
        ("/app --version 1 --json", 0, '{"data": "a"}'),
        ("/app --version 9", 1, "9"),
        ("/app --version one", 2, "one is not a version"),
        ("/app --since noon", 2, "noon is not a time"),
        ("/none", 1, "knows no znode /none"),
        ("/none --since 1", 0, "no change of /none is known in that time"),
        ("/none --until 0xffff", 0, "no change of /none is known in that time"),
    ],
)
def test_history_lists_the_versions_of_a_znode(kit, night, words, status, last_line):
    ended, lines = kit.run(history, f"{words} --from {night.folder}")
    assert (ended, last_line in lines[-1]) == (status, True), lines


@pytest.mark.parametrize(
    ("words", "status", "last_line", "data"),
    [
        ("/app --to 2 --yes", 0, "has the data of version 2 already", b"b"),
        ("/app --to 1 --yes", 1, "or replace that change with --if-version 0", b"b"),
        ("/app --to 1 --yes --if-version 1", 1, "is not at version 1", b"b"),
        ("/app --to 1 --if-version 0", 1, "In a script, add --yes", b"b"),
        ("/app --to 1 --yes --if-version 0 --dry-run", 0, "    + a", b"b"),
        ("/app --to 1 --yes --if-version 0", 0, "reverted: /app is at version 1", b"a"),
        ("/app/mine --to 0 --yes", 2, "was ephemeral, so it cannot be reverted", b"b"),
        ("/p/c --to 0 --yes", 2, "/p is gone, too", b"b"),
        ("/p --to 0 --yes", 1, "somebody has changed /p since", b"b"),
    ],
)
def test_revert_restores_an_earlier_version(kit, night, words, status, last_line, data):
    ended, lines = kit.run(history, f"revert {words} --from {night.folder}")
    assert (ended, last_line in lines[-1], kit.found) == (status, True, data), lines


@pytest.mark.parametrize(
    ("since_ms", "until_ms", "when"),
    [(1000, None, "after T1"), (None, 2000, "before T2"), (1000, 2000, "between T1 and T2")],
)
def test_a_gap_names_the_ends_that_are_known(since_ms, until_ms, when):
    text = _gap_text(Gap(since_ms=since_ms, until_ms=until_ms, reason="why"))
    shortened = text.replace("1970-01-01 00:00:0", "T").replace(" UTC", "")
    assert shortened == f"-- writes {when} are not known: why"


@pytest.mark.usefixtures("kit")
def test_a_version_is_found_by_the_zxid_that_wrote_it(night):
    past = read_history(night.folder, "/app")
    assert past.version(zxid=past.version(1).mzxid).data == b"a"


def test_a_deleted_znode_comes_back_with_its_last_acl_and_not_the_versions(kit, night):
    async def permissions(zk):
        return await zk.exists("/d") and [each.perms for each in (await zk.get_acls("/d"))[0]]

    night.run("create /d old; set /d new; setacl /d :17; delete /d")
    kit.inspect = permissions
    assert kit.run(history, f"revert /d --to 0 --yes --from {night.folder}")[0] == 0
    assert kit.found == [17]


@pytest.mark.parametrize(("option", "line"), [("", "@ values hidden"), ("--show-values", "+ a")])
def test_revert_hides_acl_protected_values_in_piped_output_without_show_values(
    kit, night, option, line
):
    kit.auth = [("digest", "ann:word")]
    kit.preparations = [lambda zk: zk.create("/app", b"b", parse_acl("auth::cdrwa"))]
    words = f"revert /app --to 1 --if-version 0 --dry-run {option} --from {night.folder}"
    assert f"    {line}" in kit.run(history, words)[1]


def test_a_revert_reads_and_writes_outside_the_chroot_of_the_hosts(kit, night, monkeypatch):
    def noted(hosts, settings, *rest, **options):
        chroots.append(settings.hosts.chroot)
        return in_session(hosts, settings, *rest, **options)

    chroots = []
    monkeypatch.setattr("coord.cli.znodes.history.in_session", noted)
    words = f"revert /app --to 1 --yes --if-version 0 --hosts a:1/app --from {night.folder}"
    assert (kit.run(history, words)[0], chroots) == (0, ["", ""])


def test_until_includes_all_of_a_whole_second():
    times = ("2020-01-01T00:00:00", "2020-01-01T00:00:00.250")
    assert [_last_time_or_zxid(each).time_ms - 1_577_836_800_000 for each in times] == [999, 250]
