"""`coord top` with real replicas."""

import json

from coord.client import blocking
from tests.support.commands import run_coord
from tests.support.terminal import coord_in_terminal


def test_top_lists_the_clients_of_all_replicas_given_one_address(coord):
    with blocking.connect(coord.hosts_of([2]), auth=[("digest", "a\x1b[2J:pw")]):
        as_json = run_coord("top", "--json", "--hosts", coord.hosts_of([1]))
        as_text = run_coord("top", "--hosts", coord.hosts_of([3]))
    assert "digest:a\x1b[2J" in [each["name"] for each in json.loads(as_json.stdout)["users"]]
    assert r"digest:a\x1b[2J" in as_text.stdout
    assert "/zookeeper" not in as_text.stdout, "the command counts its own polling"


def test_top_refreshes_on_a_terminal_until_ctrl_c(coord, tmp_path):
    with coord_in_terminal("top", "--hosts", coord.hosts, home=tmp_path) as terminal:
        terminal.read_until("subtree")
        with blocking.connect(coord.hosts, auth=[("digest", "latecomer:pw")]):
            terminal.read_until("latecomer")
        terminal.type("\x03")
        assert terminal.end() == 130
