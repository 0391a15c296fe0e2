"""`coord backup --follow` rereads its files in turn to find damage, and reports damage once."""

import attrs

from coord.server.backups import followed_scrub
from tests.backups.followed import followed

__all__ = ["followed"]


def test_unchanged_files_are_reread_one_at_a_time(followed):
    for _ in range(3):
        followed.back_up()
    scrub, later_s = followed_scrub.FollowedScrub(followed.writer.folder), 86_400
    scrub.reread(0)
    for looks in (1, 2):
        scrub.reread(later_s)
        reread = sum(each.read_s == later_s for each in scrub._read.values())
        assert reread == followed_scrub.NEWEST_LOGS + looks


def test_a_folder_of_many_logs_is_reread_in_as_many_scrubs(followed, monkeypatch):
    monkeypatch.setattr(followed_scrub, "SCRUBS_FOR_ALL", 3)
    for _ in range(20):
        followed.writer.seal()
        followed.replica.run("set /a more")
        followed.add_log()
    scrub = followed_scrub.FollowedScrub(followed.writer.folder)
    for now_s in (0, 86_400, 86_400, 86_400):
        scrub.reread(now_s)
    assert {each.read_s for each in scrub._read.values()} == {86_400}


def test_an_older_log_that_has_grown_is_reread_at_once(followed):
    for _ in range(followed_scrub.NEWEST_LOGS):
        followed.back_up()
    scrub = followed_scrub.FollowedScrub(followed.writer.folder)
    oldest = min(followed.writer.folder.glob("*.log"))
    assert scrub.reread(0) == []
    file = int(oldest.stem), "log"
    scrub._read[file] = attrs.evolve(scrub._read[file], changed_ns=0)  # ctime is coarse
    oldest.write_bytes(oldest.read_bytes() + b"x" * 100)
    assert [each.path for each in scrub.reread(0)] == [oldest]


def test_files_that_are_removed_as_too_old_during_a_scrub_are_not_missed(followed):
    followed.back_up()
    scrub = followed_scrub.FollowedScrub(followed.writer.folder)
    assert scrub.reread(0, lambda _done, _all: followed.writer.keep(1)) == []


def test_a_log_that_keeps_growing_is_reread_and_its_damage_is_reported_once(followed):
    log = max(followed.writer.folder.glob("*.log"))
    scrub, found = followed_scrub.FollowedScrub(log.parent), []
    assert scrub.reread(0) == []
    log.write_bytes(b"?" + log.read_bytes()[1:])
    for now_s in (60, 120):
        followed.replica.run("set /a more")
        followed.add_log()
        found.append([each.path for each in scrub.reread(now_s)])
    assert found == [[log], []]
