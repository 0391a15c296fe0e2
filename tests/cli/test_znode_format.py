"""How the commands format a znode as JSON."""

from coord.cli.znode_format import data_record, record


def test_data_that_are_not_text_reach_json_whole():
    assert data_record("ä".encode()) == {"data": "ä"}
    assert data_record(b"\xff") == {"data_base64": "/w=="}


def test_a_missing_znode_as_json():
    assert record("/a", None) == {"path": "/a", "exists": False}
