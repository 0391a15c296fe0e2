"""How the commands connect, and what they tell the programs that they run."""

import pytest

from coord.cli.servers import client_config
from coord.client import Auth
from coord.client.config import for_any_client


@pytest.mark.parametrize(
    ("hosts", "said"),
    [
        ('"a:1; b/app/"\n', "a:1,b:2181/app"),
        ("[::1]:5", "[::1]:5"),
        ("zks://a:1/app?timeout=6s\n", "zks://a:1/app?timeout=6s"),
    ],
)
def test_a_command_is_told_the_servers_as_any_client_reads_them(hosts, said):
    assert for_any_client(hosts) == said


def test_a_url_for_the_servers_leaves_the_other_variables_in_force(monkeypatch):
    monkeypatch.setenv("COORD_AUTH", "digest:ann:secret")
    monkeypatch.setenv("COORD_SESSION_TIMEOUT", "9s")
    config = client_config("zk://a:1/app?timeout=6s")
    assert config.auth == (Auth("digest", b"ann:secret"),)
    assert config.session_timeout == 6
