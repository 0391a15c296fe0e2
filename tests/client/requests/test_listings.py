"""A walk lists many znodes in one request, with the results that single requests would have."""

import pytest

from coord.base.wire.numbers import OpCode
from coord.client import Acl, BadArguments, Id, NoAuth, NoNode, Permission
from coord.client._requests.listings import LETTERS_MAX, PATHS_MAX, PATHS_MIN, Lister, portions
from tests.client.conftest import at_real_servers

FOLDERS = {f"/a/{number}": ["x"] for number in range(PATHS_MIN)}


@pytest.fixture
async def lister(zk):
    await zk.put_many({f"{folder}/x": b"" for folder in FOLDERS})
    return Lister(zk._requests, zk._full)


@at_real_servers
@pytest.mark.parametrize("others", [{}, FOLDERS], ids=["alone", "together"])
async def test_each_znode_has_its_names_or_its_own_error(fake, zk, lister, others):
    await zk.create("/secret", acl=[Acl(Permission.WRITE, Id("world", "anyone"))])
    found = await lister.children_of(["/gone", "/secret", "/a/0/x", *others])
    assert isinstance(found.pop("/gone"), NoNode)
    assert isinstance(error := found.pop("/secret"), NoAuth)
    assert "/secret" in str(error)
    assert found == {"/a/0/x": [], **others}
    assert fake.requests[OpCode.MULTI_READ] == bool(others)


async def test_a_zookeeper_without_multi_read_is_asked_for_it_once(fake, zk, lister):
    fake.unknown.add(OpCode.MULTI_READ)
    for each in (lister, lister, Lister(zk._requests)):
        assert await each.children_of(FOLDERS) == FOLDERS
    assert fake.requests[OpCode.MULTI_READ] == 1


@pytest.mark.parametrize("server", ["coord", "zookeeper"])
async def test_znodes_are_listed_singly_if_their_names_exceed_one_reply(fake, lister, server):
    if server == "coord":
        fake.refuse_next(OpCode.MULTI_READ, BadArguments.code)
    else:
        fake.drop_reply(OpCode.MULTI_READ)
    assert await lister.children_of(FOLDERS) == FOLDERS
    assert fake.requests[OpCode.MULTI_READ] == 1


def test_a_portion_is_limited_in_number_and_in_length():
    assert [*map(len, portions(["/a"] * (PATHS_MAX + 1), PATHS_MAX))] == [PATHS_MAX, 1]
    long = "a" * (LETTERS_MAX // 2)
    assert [*map(len, portions([long * 3, long, long, "/a"], PATHS_MAX))] == [1, 2, 1]
