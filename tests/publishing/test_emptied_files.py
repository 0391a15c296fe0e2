"""`apply` and `revert` refuse to empty a document, because its readers would refuse the release."""

import pytest

from coord.cli.znodes.history import history
from tests.publishing.theatre import theatre

FILLED = b'["everyone"]'


@pytest.fixture
def stage(tmp_path):
    with theatre(tmp_path) as running:
        yield running


@pytest.mark.parametrize(
    ("name", "empty", "advice"),
    [
        ("blocked.yaml", b"", "`[]`"),
        ("db/blocked.YML", b"---\n", "`[]`"),
        ("blocked.toml", b" \n", "`# no values`"),
        ("blocked.json", b"", "`[]`"),
    ],
)
def test_only_allow_empty_lets_a_document_become_empty(stage, name, empty, advice):
    stage.apply({name: empty, "rate": b"1"}, "--no-check")
    before = stage.files()
    stage.apply(filled := {name: FILLED, "rate": b"2"})
    one = ["revert", f"/app/{name}", "--to", "0", "--yes"]
    for status, ended in (
        (2, stage.apply({name: empty, "rate": b"1"})),
        (2, stage.apply({name: empty, "rate": b"1"}, "--dry-run", "--no-check")),
        (1, stage.revert()),
        (1, stage.revert("--dry-run")),
        (1, stage.run(history, one)),
    ):
        assert (ended.status, stage.files()) == (status, filled)
        assert all(each in ended.said for each in (f"/app/{name}", advice, "--allow-empty"))
    assert (stage.revert("--allow-empty").status, stage.files()) == (0, before)
    stage.apply(filled)
    assert stage.apply({name: empty, "rate": b"1"}, "--allow-empty").status == 0
    stage.apply(filled)
    assert stage.run(history, [*one, "--allow-empty"]).status == 0


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"deny.conf": FILLED, "yaml": FILLED}, {"deny.conf": b"", "yaml": b""}),
        ({"a.yaml": FILLED}, {"a.yaml": b"# the defaults\n"}),
        ({"a.yaml": FILLED}, {"b": b"1"}),
        ({"a.yaml": b"", "b": b"1"}, {"a.yaml": b"", "b": b"2", "new.toml": b""}),
        ({"a.yaml": FILLED}, {"a.yaml/@data": b"", "a.yaml/b": b"1"}),
    ],
    ids=["other files", "comments", "a deletion", "placeholders", "a folder"],
)
def test_any_other_release_and_its_revert_need_no_option(stage, before, after):
    stage.apply(before)
    files = stage.files()
    assert stage.apply(after).status == 0
    assert (stage.revert().status, stage.files()) == (0, files)
    assert stage.apply(after).status == stage.apply(before).status == stage.revert().status == 0
