"""How the admin address reads an editor's post, and under which host names it accepts one."""

import json

import pytest

from coord.console.answers import NotShownError
from coord.tasks.console_edits import PostedEdit
from coord.tasks.console_site import editing_rules
from tests.storage.test_backups import config


def posted(**fields):
    return PostedEdit.of(json.dumps({"path": "/a", **fields}).encode())


def test_empty_data_differ_from_none_and_a_zxid_is_hexadecimal():
    assert posted(data="", seen="1") == PostedEdit("/a", "1", b"", None)
    assert posted(zxid="10") == posted(zxid="0x10") == PostedEdit("/a", "", None, 16)


@pytest.mark.parametrize("fields", [{"data": "YQ==!"}, {"path": "a"}, {"path": 1}, {"zxid": 1}])
def test_a_malformed_post_is_refused(fields):
    with pytest.raises(NotShownError) as refused:
        posted(**fields)
    assert refused.value.status == 400


def test_the_case_of_a_listed_host_name_does_not_matter(tmp_path):
    mixed, lower = (config(tmp_path, console_hosts=[name]) for name in ("Ops.Test", "ops.test"))
    assert editing_rules(mixed) == editing_rules(lower)
