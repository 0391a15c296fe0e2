"""Where `connect()` without hosts connects: COORD_HOSTS, or else a local `coord dev`.

The client refuses another server at the addresses of `coord dev`. COORD_ENV_FILE is unset here.
"""

import asyncio  # noqa: TID251
import os
import pickle
from functools import partial

import pytest
import trio

from coord import client
from coord.client import testing
from coord.client._connection import dev_addresses

DEV = b"zk_version\t3.9\nzk_coord_dev\t1\n"
PRODUCTION = b"zk_version\t3.9\n"
ZOOKEEPER = b""
PAUSED = "silent"


@pytest.fixture(autouse=True)
def plain_environment(monkeypatch):
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        monkeypatch.delenv(name)


@pytest.fixture
def guessed(monkeypatch, nursery):
    """A function that starts stub servers at the ports where the client looks for `coord dev`.

    Each argument is one server's answer to the four-letter word `tell`, or None for a closed port,
    or `PAUSED` for a server that never answers.
    """

    async def answer(text, stream):
        await stream.receive_some()
        if text is PAUSED:
            await trio.sleep_forever()
        await stream.send_all(text.replace(b"LAST", b"%d" % dev_addresses.DEV_ADDRESSES[-1][1]))

    async def start(*answers):
        ports = []
        for text in answers:
            (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            ports.append(listener.socket.getsockname()[1])
            if text is None:
                await listener.aclose()
            else:
                await nursery.start(trio.serve_listeners, partial(answer, text), [listener])
        monkeypatch.setattr(dev_addresses, "DEV_ADDRESSES", tuple(("127.0.0.1", p) for p in ports))
        return ports

    return start


async def test_connect_takes_servers_and_settings_from_the_environment(monkeypatch, autojump_clock):
    async with testing.ensemble(replicas=1) as servers, servers.connect() as root:
        await root.put("/app/a", b"1")
        monkeypatch.setenv("COORD_HOSTS", f"{servers.hosts}/app")
        monkeypatch.setenv("COORD_SESSION_TIMEOUT", "6s")
        here = {"open_stream": servers.open_stream, "clock": trio.current_time}
        async with client.connect(**here) as zk:
            assert ((await zk.get("/a")).data, zk.session.timeout) == (b"1", 6)
        async with client.connect(session_timeout=8, **here) as zk:
            assert zk.session.timeout == 8
        async with client.connect(servers.hosts, **here) as zk:
            assert (await zk.exists("/a"), zk.session.timeout) == (None, 10)


@pytest.mark.parametrize("variable", [None, "", " "])
async def test_without_coord_hosts_it_connects_to_coord_dev(guessed, monkeypatch, variable):
    if variable is not None:
        monkeypatch.setenv("COORD_HOSTS", variable)
    ports, dialled = await guessed(DEV, None), []
    async with testing.ensemble(replicas=1) as servers:

        async def open_stream(_host, port):
            dialled.append(port)
            return await servers.open_stream("replica", 1)

        async with client.connect(open_stream=open_stream) as zk:
            await zk.sync()
    assert dialled[0] in ports


@pytest.mark.parametrize("answers", [[ZOOKEEPER], [PRODUCTION], [DEV, ZOOKEEPER]])
async def test_a_client_refuses_another_server_at_the_addresses_of_dev(guessed, answers):
    *_, port = await guessed(*answers)
    with pytest.raises(client.Away, match=f"the server at 127.0.0.1:{port} is not `coord dev`"):
        async with client.connect(wait=False):
            pass


async def test_a_silent_server_passes_only_if_coord_dev_names_it_as_a_member(guessed, monkeypatch):
    await guessed(DEV + b"zk_coord_client_2\t127.0.0.1:LAST\n", PAUSED)
    assert await dev_addresses.dev_answers(dev_addresses.DEV_ADDRESSES)
    monkeypatch.setattr(dev_addresses, "ANSWER_SECONDS", 0.2)
    await guessed(DEV, PAUSED)
    assert not await dev_addresses.dev_answers(dev_addresses.DEV_ADDRESSES)


def in_threads():
    with client.blocking.connect():
        pass


async def in_asyncio():
    async with client.asyncio.connect():
        pass


async def shared_in_asyncio():
    await client.asyncio.shared().sync()


@pytest.mark.parametrize(
    "use",
    [
        in_threads,
        lambda: client.blocking.shared().sync(),
        lambda: client.blocking.shared(wait=False).sync(),
        lambda: pickle.loads(pickle.dumps(client.blocking.shared())).sync(),
        lambda: asyncio.run(in_asyncio()),
        lambda: asyncio.run(shared_in_asyncio()),
    ],
)
async def test_each_flavour_raises_at_once_if_nothing_answers(guessed, use):
    await guessed(None)
    with pytest.raises(client.Away, match="start `coord dev`, set COORD_HOSTS, or name the"):
        await trio.to_thread.run_sync(use)


async def test_an_unknown_setting_names_the_right_one():
    with pytest.raises(TypeError, match="no setting 'timeout': write session_timeout or connect_"):
        async with client.connect("host:1", timeout=3):
            pass


def test_a_keyword_that_only_connect_has_is_refused_in_the_name_of_the_called_function():
    with pytest.raises(TypeError, match=r"^client.asyncio.shared\(\) has no setting 'wait': leave"):
        client.asyncio.shared("host:1", wait=False)
    for shared in client.asyncio.shared, client.blocking.shared:
        with pytest.raises(TypeError, match=r"^shared\(\) has no setting 'session'"):
            shared("host:1", session=None)
    lock = client.blocking.out_of_process_lock("/x", hosts="host:1", wait=False)
    with pytest.raises(TypeError, match=r"^out_of_process_lock\(\) has no setting 'wait'"), lock:
        pass
