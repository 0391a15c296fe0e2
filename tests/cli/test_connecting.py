"""How commands connect to the servers, and how they pass the addresses to a child command."""

from contextlib import nullcontext

import pytest
import trio

from coord.cli.connecting import _ask, client_config, connected, no_answer, shown
from coord.cli.znodes.watch import Watching
from coord.client import Auth


def test_a_message_omits_the_query_of_a_url():
    assert shown("zk://a:1/app?auth=digest:ann:secret") == "zk://a:1/app"


def test_a_long_answer_to_a_four_letter_word_is_read_whole(monkeypatch):
    parts, sent = [b"one ", b"two", b""], []

    class PiecemealSocket(nullcontext):
        sendall, recv = sent.append, lambda _self, _size: parts.pop(0)

    monkeypatch.setattr(
        "coord.cli.connecting._connected", lambda *_: nullcontext(PiecemealSocket())
    )
    assert (_ask("a", 1, "cons", None, ""), sent) == ("one two", [b"cons\n"])


@pytest.mark.parametrize(
    ("hosts", "said"),
    [
        ('"a:1; b/app/"\n', "a:1,b:2181/app"),
        ("[::1]:5", "[::1]:5"),
        ("zks://a:1/app?timeout=6s\n", "zks://a:1/app?timeout=6s"),
    ],
)
def test_a_child_command_gets_the_servers_in_a_form_that_any_client_reads(hosts, said):
    watching = Watching(hosts=hosts, path="/", command=(), as_json=False, once=False, fail=False)
    assert watching._environment() == {"COORD_HOSTS": said}


def test_a_url_for_the_servers_leaves_the_other_variables_in_force(monkeypatch):
    monkeypatch.setenv("COORD_AUTH", "digest:ann:secret")
    monkeypatch.setenv("COORD_SESSION_TIMEOUT", "9s")
    config = client_config("zk://a:1/app?timeout=6s")
    assert config.auth == (Auth("digest", b"ann:secret"),)
    assert config.session_timeout == 6


@pytest.mark.parametrize(("fault", "blames_addresses"), [("stop", True), ("pause", False)])
async def test_addresses_are_blamed_only_if_no_server_takes_the_connection(
    servers, caplog, fault, blames_addresses
):
    for replica in servers.replicas:
        getattr(servers, fault)(replica)
    with servers.intercept(), pytest.raises(trio.TooSlowError) as caught:
        async with connected(client_config("127.0.0.1:1")):
            pass
    said = no_answer("a:1", caught.value)
    assert "`coord status`" in said
    assert ["addresses" in said, "TLS" in said, "addresses" in caplog.text] == [
        blames_addresses
    ] * 3


def test_without_the_clients_reasons_the_advice_fits_a_stall_and_a_wrong_address():
    said = no_answer("a:1")
    assert said.index("before you restart") < said.index("addresses") < said.index("COORD_TLS_CA")
