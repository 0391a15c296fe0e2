"""Changes of members and quorums through the commands' `ReconfigClient`, on replicas in memory."""

import random

import attrs
import pytest
import trio
from click.testing import CliRunner

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.cli.ensemble.reconfiguration import (
    ReconfigClient,
    ReconfigError,
    abilities,
    phases,
    sites_of,
)
from coord.cli.main import main
from coord.client.testing import Ensemble
from coord.core.state.genesis import Settings
from coord.core.state.permissions import digest_id

SUPER = "super:secret"


@pytest.fixture
async def servers(autojump_clock):
    """Five replicas with a super user."""
    servers = Ensemble(5, random.Random(1), 0.0, "majority")
    settings = jute.decode_all(Settings, servers._world.settings.genesis)
    genesis = jute.encode(attrs.evolve(settings, super_digest=digest_id(SUPER.encode())))
    servers._world.settings = attrs.evolve(servers._world.settings, genesis=genesis)
    async with trio.open_nursery() as nursery:
        scope = await nursery.start(servers._keep_running)
        for replica in servers.replicas:
            servers.start(replica)
        await servers.elected()
        yield servers
        scope.cancel()


@pytest.fixture
async def reconfig(servers):
    async with servers.connect(auth=[("digest", SUPER)]) as zk:
        yield ReconfigClient(zk)


async def test_a_preview_says_how_many_failures_each_phase_tolerates(servers):
    async with servers.connect() as zk:
        reconfig = ReconfigClient(zk)
        reply = await reconfig.preview("quorums=simple L=4 R=2")
        assert list(phases(reply.before, reply.after)) == [
            "before: voters 1, 2, 3, 4 and 5, majority: the ensemble tolerates 2 more failures",
            "during: quorums of both are needed: the ensemble tolerates 2 more failures while this"
            " leader lives, or 1 if it must be replaced",
            "after:  voters 1, 2, 3, 4 and 5, simple L=4 R=2: the ensemble tolerates 3 more"
            " failures while this leader lives, or 1 if it must be replaced",
        ]
        assert (await reconfig.current()).before == reply.before
        with pytest.raises(ReconfigError, match="only the super user"):
            await reconfig.change("quorums=simple L=4 R=2")


async def test_a_preview_counts_replicas_that_are_down_in_each_phase(servers, reconfig):
    away = [replica for replica in servers.replicas if replica != servers.leader][:2]
    for replica in away:
        servers.stop(replica)
    await trio.sleep(5)
    reply = await reconfig.preview("quorums=simple L=4 R=2")
    before, _during, after = phases(reply.before, reply.after)
    assert before.endswith("the next failure may stop writes")
    assert "the leader could not be replaced: start replica" in after
    assert "stay as they are" in next(phases(reply.before, reply.before))
    servers.stop(servers.leader)
    with pytest.raises(ReconfigError, match="no leader has answered for 30 s"):
        await reconfig.preview("quorums=simple L=4 R=2")


async def test_a_removal_that_is_refused_only_as_a_retry_counts_as_made(
    servers, reconfig, monkeypatch
):
    ask = reconfig._ask
    dropped = []

    async def lose_the_reply_of_the_change(_self, wanted, *, is_trial):
        if not is_trial:
            dropped.append(await ask(wanted, is_trial=False))
        return await ask(wanted, is_trial=is_trial)

    monkeypatch.setattr(ReconfigClient, "_ask", lose_the_reply_of_the_change)
    await reconfig.change("", str(min(set(servers.replicas) - {servers.leader})))
    assert dropped
    assert len((await reconfig.current()).after.members) == 4


async def test_a_change_whose_reply_is_lost_is_made_once(servers, reconfig):
    for joining, leaving in (("quorums=simple L=4 R=3", ""), ("", "5")):
        dropped = servers.drop_next_reply(opcode=OpCode.ALTER)
        await reconfig.change(joining, leaving)
        assert dropped.is_set()
    found = (await reconfig.current()).after
    assert abilities(found).startswith(
        "voters 1, 2, 3 and 4, simple L=4 R=3: the ensemble tolerates one"
    )


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ("member add 4 10.0.0.4 10.0.0.4:2181", "'10.0.0.4' is not an address"),
        ("member add 300 a:1 b:1", "300 is not in the range 1<=x<=255"),
        ("member site 3 fra,ams", "cannot name a site"),
        ("member add 4 a:1 b:1 --site a:b", "cannot name a site"),
        ("settings --leader-sites fra,fra", "listed twice"),
        ("settings --leader-sites fra,ttl=true", "cannot name a site"),
        ("member remove four", "'four'"),
        ("member add 4 a:1 b:1 --observer --quorums majority", "--quorums cannot be combined with"),
        ("settings --super-password --super-digest x", "exclude each other"),
        ("leader move 1 --hosts nowhere:none", "nowhere:none"),
        ("status --hosts 127.0.0.1:none", "127.0.0.1:none"),
    ],
)
def test_wrong_usage_is_refused_before_a_replica_is_contacted(arguments, complaint):
    done = CliRunner().invoke(main, arguments.split())
    assert done.exit_code == 2
    assert complaint in done.output


def test_a_quorum_migration_lists_its_commands_or_names_the_blocked_step():
    done = CliRunner().invoke(main, "quorum migrate majority 'simple L=4 R=2' --new-replicas 5")
    assert done.exit_code == 0
    commands = [line for line in done.output.splitlines() if line[:1].isdigit()]
    joining = [f"{step}. coord member add {step + 3} PEER CLIENT" for step in (1, 2)]
    assert commands == [*joining, '3. coord quorum set "simple L=4 R=2"']
    migrate = "quorum migrate 'simple L=4 R=2' majority --replicas 5"
    done = CliRunner().invoke(main, f"{migrate} --down 1,2,3")
    assert done.exit_code == 1
    assert "during: writes stop: start replica 1, 2 or 3" in done.output
    assert CliRunner().invoke(main, migrate).exit_code == 0
    refused = CliRunner().invoke(main, "quorum migrate 'simple L=1 R=1' majority")
    assert refused.exit_code == 2
    assert refused.stderr.count("\n") == 1


async def test_quorum_and_member_changes_print_the_effect_of_each_site_outage(reconfig, capsys):
    lines = [f"server.{replica}.site={site}" for replica, site in enumerate("aabbc", 1)]
    await reconfig.change("\n".join([*lines, "leader_sites=a,c"]))
    await reconfig.show_and_change("", "5")
    printed = capsys.readouterr().out
    assert "if site a or b is lost: writes stop, but" in printed
    assert "prefers site c, but no voter is there" in printed
    await reconfig.show_and_change("quorums=simple L=3 R=2")
    assert "acknowledged writes can be lost" in capsys.readouterr().out
    assert sites_of(await reconfig.current()).site_of == dict(enumerate("aabb", 1))
