"""How the commands connect, and what they tell the programs that they run."""

import pytest

from coord.cli.servers import client_config
from coord.cli.watch import Watching
from coord.client import Auth


@pytest.mark.parametrize(
    ("hosts", "said"),
    [
        ('"a:1; b/app/"\n', "a:1,b:2181/app"),
        ("[::1]:5", "[::1]:5"),
        ("zks://a:1/app?timeout=6s\n", "zks://a:1/app?timeout=6s"),
    ],
)
def test_a_command_is_told_the_servers_as_any_client_reads_them(monkeypatch, hosts, said):
    monkeypatch.setattr("coord.cli.running.Child", lambda _command, variables, _stdin: variables)
    watching = Watching(hosts=hosts, path="/", command=(), as_json=False, once=False, fail=False)
    assert watching._start({}) == {"COORD_HOSTS": said}


def test_a_url_for_the_servers_leaves_the_other_variables_in_force(monkeypatch):
    monkeypatch.setenv("COORD_AUTH", "digest:ann:secret")
    monkeypatch.setenv("COORD_SESSION_TIMEOUT", "9s")
    config = client_config("zk://a:1/app?timeout=6s")
    assert config.auth == (Auth("digest", b"ann:secret"),)
    assert config.session_timeout == 6
