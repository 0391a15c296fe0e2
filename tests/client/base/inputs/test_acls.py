"""How `default_acl` and `acl=` reach the znodes of operations and recipes, and their ancestors.

The tests also check how `default_acl` is read from the client's settings.
"""

import pickle

import pytest

from coord import client
from coord.base.wire.connection import ClientConnection
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import CreateRequest, CreateTtlRequest
from coord.client import Acl, ClientConfig, ClientConfigError, Id, Permission, testing
from coord.client._requests.calls import MANY_LEVELS
from tests.client.conftest import layouts

HERS = (Acl(Permission.ALL, Id("auth", "")), Acl(Permission.READ, Id("world", "anyone")))
TEXT = "auth::cdrwa,world:anyone:r"
ANN = {"auth": [("digest", "ann:secret")], "default_acl": TEXT}

ACL = [client.Acl(client.Permission.READ | client.Permission.CREATE, client.OPEN_ACL[0].id)]


@pytest.fixture
def created(monkeypatch):
    """A list of the path and ACL of the creates that clients send, even inside a multi.

    It misses the multis that a lock's contender sends as pre-encoded bytes.
    """
    found, encode = [], ClientConnection.encode_request

    def noted(self, xid, opcode, request):
        parts = [each.request for each in getattr(request, "operations", ())] or [request]
        kinds = CreateRequest | CreateTtlRequest
        found.extend((part.path, part.acl) for part in parts if isinstance(part, kinds))
        return encode(self, xid, opcode, request)

    monkeypatch.setattr(ClientConnection, "encode_request", noted)
    return found


@pytest.fixture
async def ann(fake, created):
    async with fake.connect(**ANN) as zk:
        yield zk
    assert created
    assert [path for path, acl in created if acl != HERS] == []


async def test_operations_create_znodes_and_ancestors_with_the_default_acl(ann):
    await ann.create("/a/b/c", makepath=True)
    await ann.ensure_path("/deep" * 12)
    await ann.put("/d/e", b"")
    await ann.put_many({"/f/g": b"", "/f/h": b""})
    await ann.typed("/i/j", int).create(1, makepath=True)
    async with ann.transaction() as both, ann.batch() as batch:
        both.create("/k")
        batch.create("/l")


@layouts
async def test_locks_elections_and_semaphores_create_znodes_with_the_default_acl(ann, layout):
    async with (
        ann.lock("/a/lock", layout=layout) as held,
        ann.read_lock("/b/table", layout=layout),
        ann.lead("/c/service", layout=layout),
        ann.semaphore("/d/exports", 2, layout=layout),
    ):
        await held.client.create("/e/result", makepath=True)


async def test_the_other_recipes_create_znodes_with_the_default_acl(ann):
    async with (
        ann.lease("/a/lease", 60),
        ann.member("/b/group"),
        ann.barrier("/c/barrier").closed(),
        ann.double_barrier("/d/phase", 1),
        ann.keep("/e/kept"),
    ):
        await ann.counter("/f/counter").add(1)
        await ann.fence("/g/fence").admit(1)
        await ann.set_limit("/h/exports", 1)
    queue = ann.queue("/i/jobs", attempts=1)
    await queue.put(b"finished")
    await queue.put(b"dead")
    async with queue.claim() as claim, claim.finish() as both:
        both.create("/result")
    with pytest.raises(KeyError):
        async with queue.claim():
            raise KeyError
    assert len(await queue.dead()) == 1


async def test_an_acl_that_is_given_takes_precedence(fake):
    async with fake.connect(**ANN) as zk:
        await zk.create("/a", acl=client.OPEN_ACL)
        assert (await zk.get_acls("/a"))[0] == list(client.OPEN_ACL)


async def test_a_client_without_a_login_cannot_disturb_a_protected_leader_or_lock(
    autojump_clock,
):
    async with testing.ensemble(1) as servers, servers.connect(**ANN) as zk:
        async with servers.connect() as other, zk.lead("/team/service", b"hers"):
            for name in await other.get_children("/team/service"):
                with pytest.raises(client.NoAuth):
                    await other.set(f"/team/service/{name}", b"elsewhere")
            with pytest.raises(client.NoAuth):
                async with other.lock("/team/service"):
                    pass


def test_the_default_acl_is_read_from_a_call_the_environment_a_url_and_toml(tmp_path):
    (file := tmp_path / "client.toml").write_text(
        'hosts = "a"\ndefault_acl = ["auth::cdrwa", "world:anyone:r"]'
    )
    for config in (
        ClientConfig("a", default_acl=list(HERS)),
        ClientConfig.from_env({"COORD_HOSTS": "a", "COORD_DEFAULT_ACL": TEXT.replace(",", ", ")}),
        ClientConfig.of(f"a?default_acl={TEXT}"),
        ClientConfig.from_toml(file),
    ):
        assert config.default_acl == HERS
        assert {pickle.loads(pickle.dumps(config))} == {config}
    assert ClientConfig("a", default_acl=None) == ClientConfig("a")


@pytest.mark.parametrize(
    ("written", "advice"),
    [
        ([], "the ACL is empty"),
        ("digest:ann:secret", "scheme:id:permissions"),
        ([(31, "auth")], "list of client.Acl"),
        ("digest:ann:ab cd=:r", "%2B"),
    ],
)
def test_an_invalid_default_acl_is_refused_without_being_shown(written, advice):
    with pytest.raises(ClientConfigError, match=f"default_acl: .*{advice}") as caught:
        ClientConfig("a", default_acl=written)
    assert "secret" not in str(caught.value)


CREATING = {
    "create": lambda zk, path: zk.create(path, acl=ACL, makepath=True),
    "ttl": lambda zk, path: zk.create(path, acl=ACL, makepath=True, ttl=60),
    "ensure_path": lambda zk, path: zk.ensure_path(path, ACL),
    "put": lambda zk, path: zk.put(path, b"", ACL),
    "put_many": lambda zk, path: zk.put_many({path: b""}, ACL),
    "typed": lambda zk, path: zk.typed(path, int).create(7, ACL, makepath=True),
    "container": lambda zk, path: zk._calls.ensure(path, tuple(ACL), container=True),
}


@pytest.mark.parametrize("create", CREATING.values(), ids=CREATING)
@pytest.mark.parametrize("levels", [2, MANY_LEVELS + 2])
async def test_every_new_znode_gets_the_acl(fake, zk, create, levels):
    # Act as a server without containers: refuse the try before the ancestors exist, and the one
    # after.
    for _ in range(2):
        fake.refuse_next(OpCode.CREATE_CONTAINER, client.Unimplemented.code)
    await create(zk, "/a" * levels)
    for level in range(1, levels + 1):
        assert (await zk.get_acls("/a" * level))[0] == ACL


async def test_a_znode_of_a_transaction_or_a_batch_gets_its_acl(zk):
    async with zk.transaction() as both, zk.batch() as batch:
        both.create("/a", acl=ACL)
        both.create("/b", acl=ACL, ttl=60)
        batch.create("/c", acl=ACL)
    assert [(await zk.get_acls(path))[0] for path in ("/a", "/b", "/c")] == [ACL] * 3
