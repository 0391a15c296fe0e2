"""`coord history revert --recursive` goes back to a whole release, once, or says why it cannot."""

import re

import pytest
from click.testing import CliRunner

from coord.cli.shell.nodes import parse_acl
from coord.cli.znodes.history import history
from coord.client._settings.releases import digest_of
from coord.server.history.queries import decoded
from tests.publishing.theatre import Fault, theatre

GOOD = {"a": b"good", "db/b": b"good"}
BAD = {"a": b"bad", "db/b": b"bad"}


@pytest.fixture
def stage(tmp_path):
    with theatre(tmp_path) as running:
        running.apply(GOOD)
        yield running


@pytest.fixture
def one_by_one(monkeypatch, stage):
    """After the first release, let a transaction hold only one change."""
    monkeypatch.setattr("coord.programs.publishing.transactions.EDITS_MAX", 1)


def ctrl_c(number=1):
    return Fault("after", lambda session: session.interrupt(), number)


def advised(ended):
    return re.search(r"--to (0x\w+)", ended.said)[1]


@pytest.mark.parametrize("path", ["/app", "/app/db"])
def test_a_revert_is_undone_only_with_the_zxid_that_the_refusal_names(stage, path):
    stage.apply(BAD)
    assert stage.revert().status == 0
    refused = stage.revert(path=path)
    assert (refused.status, "is a revert already" in refused.said, stage.files()) == (1, True, GOOD)
    assert (stage.revert("--to", advised(refused)).status, stage.files()) == (0, BAD)


def test_a_plain_revert_does_not_undo_the_revert_of_one_znode(stage):
    stage.apply(GOOD | {"a": b"bad"})
    assert stage.run(history, ["revert", "/app/a", "--to", "0", "--yes"]).status == 0
    assert (stage.revert().status, stage.files()) == (1, GOOD)


def test_a_release_that_has_the_files_of_an_earlier_one_is_no_revert(stage):
    stage.apply(BAD)
    stage.apply(GOOD)
    assert (stage.revert().status, stage.files()) == (0, BAD)


def test_a_user_who_can_write_no_note_does_not_undo_a_revert_either(stage):
    stage.do(stage.zk.set_acls, "/app", parse_acl("world:anyone:rw"))
    stage.apply(BAD)
    assert [stage.revert().status for _ in range(2)] == [0, 1]
    assert stage.files() == GOOD


def test_after_ctrl_c_a_command_says_what_may_have_changed(stage):
    for ended in (stage.apply(BAD, fault=ctrl_c()), stage.revert(fault=ctrl_c())):
        assert ended.status == 130
        assert "interrupted: the changes may have been written, all or none" in ended.said
    assert (stage.revert("--to", advised(ended)).status, stage.files()) == (0, GOOD)


@pytest.mark.usefixtures("one_by_one")
def test_a_revert_in_several_transactions_needs_in_parts_and_can_be_finished(stage):
    stage.apply(BAD, "--in-parts")
    refused = stage.revert()
    assert (refused.status, "--in-parts" in refused.said, stage.files()) == (2, True, BAD)
    assert stage.revert("--in-parts", fault=ctrl_c()).status == 130
    refused = stage.revert("--in-parts")
    assert (refused.status, "was interrupted" in refused.said) == (1, True)
    assert (stage.revert("--to", advised(refused)).status, stage.files()) == (0, GOOD)


@pytest.mark.usefixtures("one_by_one")
@pytest.mark.parametrize("is_interrupted", [True, False])
def test_a_revert_never_goes_back_to_half_of_a_release(stage, is_interrupted):
    if is_interrupted:
        stage.apply(BAD, "--in-parts", fault=ctrl_c())
    stage.apply(BAD, "--in-parts")
    half = hex(stage.do(stage.zk.exists, "/app/a").mzxid)
    for words in [["--to", half], []][: 1 + is_interrupted]:
        refused = stage.revert("--in-parts", *words)
        assert (refused.status, stage.files()) == (1, BAD)
    assert (stage.revert("--in-parts", "--to", advised(refused)).status, stage.files()) == (0, GOOD)


@pytest.mark.parametrize("added", ["new", "db/new", "empty/new"])
def test_a_revert_notices_a_release_that_has_only_added_a_file(stage, added):
    def publish(_session):
        stage.apply(BAD | {added: b"theirs"} | ({} if "empty" in added else {"empty": b""}))

    stage.apply(GOOD | {"empty": b""})
    stage.apply(BAD | {"empty": b""})
    ended = stage.revert(fault=Fault("before", publish))
    assert (ended.status, stage.files()) == (1, BAD | {added: b"theirs"})


def test_a_release_notices_a_revert_that_has_only_added_a_file(stage):
    stage.apply({"a": b"good", "db": b""})
    ended = stage.apply({"a": b"2", "db": b""}, fault=Fault("before", lambda _: stage.revert()))
    assert (ended.status, stage.files()) == (1, GOOD)


@pytest.mark.parametrize("words", [[], ["--to", "0x3"], ["--to", "0123456789ab"]])
def test_after_a_restore_the_refusal_names_it(stage, words):
    stage.apply(BAD)
    stage.files()
    stage.lose_history()
    stage.do(stage.zk.put, "/other", b"")
    refused = stage.revert(*words)
    assert (refused.status, "after a restore" in refused.said, stage.files()) == (1, True, BAD)


def test_at_the_limit_of_an_answer_the_refusal_names_that(stage, monkeypatch):
    monkeypatch.setattr("coord.server.history.queries.ANSWER_BYTES_MAX", 500)
    stage.apply(BAD)
    said = stage.revert().said
    assert "the limit of a replica's answer" in said
    assert not re.search("--since|restore|check the path", said)


def test_a_release_of_over_a_thousand_files_and_its_revert_are_one_transaction_each(stage):
    many = GOOD | {f"m/{number}": b"1" for number in range(1100)}
    second = Fault("before", lambda session: session.interrupt(), 2)
    assert (stage.apply(many, fault=second).status, stage.files()) == (0, many)
    second.number = 2
    assert (stage.revert(fault=second).status, stage.files()) == (0, GOOD)


@pytest.mark.parametrize("later", [0, 1], ids=["the zxid of a release", "a zxid between two"])
def test_a_revert_to_a_zxid_does_not_read_the_releases_long_before_it(stage, monkeypatch, later):
    stage.apply(BAD)
    stage.apply(GOOD)
    zxid = stage.do(stage.zk.exists, "/app/a").mzxid
    stage.apply(BAD)
    answers = []

    def kept(*arguments):
        answers.append(decoded(*arguments))
        return answers[-1]

    monkeypatch.setattr("coord.cli.znodes.history.decoded", kept)
    assert (stage.revert("--to", hex(zxid + later)).status, stage.files()) == (0, GOOD)
    assert min(change.zxid for each in answers for change in each.events) == zxid


@pytest.mark.usefixtures("one_by_one")
def test_a_revert_refuses_any_zxid_between_an_interrupted_release_and_the_next(stage):
    stage.apply(BAD, "--in-parts", fault=ctrl_c())
    stage.do(stage.zk.put, "/other", b"")
    later = stage.do(stage.zk.exists, "/other").mzxid
    stage.apply(BAD | {"a": b"worse"}, "--in-parts")
    refused = stage.revert("--in-parts", "--to", hex(later))
    assert (refused.status, "had not completed" in refused.said) == (1, True)


def test_a_revert_to_a_zxid_notices_a_new_file_in_an_old_empty_folder(stage):
    def publish(_session):
        stage.apply(BAD | {"empty/new": b"theirs"})

    stage.apply(BAD | {"empty": b""})
    stage.apply(GOOD | {"empty": b""})
    good = hex(stage.do(stage.zk.exists, "/app/a").mzxid)
    stage.apply(BAD | {"empty": b""})
    assert stage.revert("--to", good, fault=Fault("before", publish)).status == 1


@pytest.mark.usefixtures("one_by_one")
def test_the_advice_after_ctrl_c_finishes_a_revert_to_a_name(stage):
    name = digest_of({"/": b"", "/db": b""} | {f"/{path}": data for path, data in GOOD.items()})
    stage.apply(BAD, "--in-parts")
    words = ["revert", "/app", "--yes", "--in-parts"]
    ended = stage.run(history, [*words, "--to", name], ctrl_c())
    assert (ended.status, stage.files()) == (130, BAD | {"a": b"good"})
    options = ended.said.rpartition("run it again with")[2].split()
    assert (stage.run(history, [*words, *options]).status, stage.files()) == (0, GOOD)


def test_a_user_who_may_not_write_a_file_is_told_so_and_not_of_a_revert(stage):
    stage.apply(BAD)
    stage.apply(GOOD)
    stage.do(stage.zk.set_acls, "/app/a", parse_acl("world:anyone:r"))
    refused = stage.revert()
    assert (refused.status, "NoAuth: /app/a" in refused.said) == (1, True)


def test_a_user_who_may_not_write_the_parent_can_bring_a_file_back(stage):
    stage.do(stage.zk.set_acls, "/app", parse_acl("world:anyone:rcd"))
    stage.apply(GOOD | {"new": b"1"})
    stage.apply(GOOD)
    assert (stage.revert().status, stage.files()) == (0, GOOD | {"new": b"1"})


def test_a_release_and_a_revert_take_about_one_request_for_a_file(stage):
    old, new = ({f"f{number}": data for number in range(100)} for data in (b"1", b"2"))
    stage.apply(old)
    for command in (lambda: stage.apply(new), stage.revert):
        stage.requests = 0
        assert (command().status, 100 < stage.requests < 130) == (0, True), stage.requests
    assert stage.files() == old


@pytest.mark.usefixtures("one_by_one")
def test_a_revert_that_is_too_large_prints_no_diff(stage):
    stage.apply(BAD, "--in-parts")
    done = CliRunner().invoke(history, ["revert", "/app", "-r", "--yes", "--hosts", "a:1"])
    assert (done.exit_code, len(done.output.splitlines())) == (2, 1)
