"""Requests about the ensemble itself: reconfig, /zookeeper/config, and reading the log."""

import attrs
import pytest

from coord.base.wire.errors import NoAuth
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import EntriesReply, EntriesRequest, PingRequest, ReconfigRequest
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.operations.context import Backups
from coord.core.operations.ensemble import configuration_text, server_line
from coord.core.state.genesis import FORMAT_LEVEL
from tests.operations.server import (
    SETTINGS,
    TIME_MS,
    LoneReplica,
    RecordingAudience,
    configuration,
    error_of,
    grant,
)
from tests.operations.shell import MachineShell


def test_a_change_of_members_needs_permission():
    """Reconfig needs write access to /zookeeper/config.

    A malformed request or a wrong version is reported before the missing permission.
    """
    client = MachineShell().connection(1)
    server = "server.9=a:1:2:observer;3"
    for request, code in (
        (ReconfigRequest(server, None, None, -1), -102),
        (ReconfigRequest("quorums=majority", None, None, 0), -102),
        (ReconfigRequest(server, None, None, 7), -103),
        (ReconfigRequest("some thing", None, None, -1), -8),
        (ReconfigRequest("server.9", None, None, -1), -8),
    ):
        assert error_of(client.ask, OpCode.RECONFIG, request) == code
    assert error_of(client.ask_bytes, OpCode.RECONFIG, b"\0\0") == -5
    assert client.ask(OpCode.PING, PingRequest()) is None


def test_the_configuration_node_names_the_servers_for_clients():
    assert MachineShell().run("get /zookeeper/config") == (
        "server.1=10.0.0.1:2888:3888:participant;10.0.0.1:2181\n"
        "server.2=10.0.0.2:2888:3888:participant;10.0.0.2:2181\n"
        "server.3=10.0.0.3:2888:3888:participant;10.0.0.3:2181\n"
        "version=0"
    )


@pytest.mark.parametrize(
    ("peer", "client", "line", "level"),
    [
        ("a:2888", "0.0.0.0:2181", "a:2888:3888:observer;a:2181", FORMAT_LEVEL),
        ("[::1]:2888", "[::]:2181", "[::1]:2888:3888:observer;[::1]:2181", FORMAT_LEVEL),
        ("a:65000", "b:2181", "a:65000:64000:observer;b:2181", FORMAT_LEVEL),
        ("a:64535", "b:2181", "a:64535:65535:observer;b:2181", FORMAT_LEVEL),
        ("a:2888", "", "a:2888:3888:observer", FORMAT_LEVEL),
        ("a:2888", "0.0.0.0:2181", "a:2888:2888:observer;0.0.0.0:2181", 1),
    ],
)
def test_zookeepers_own_classes_get_two_ports_and_a_host_for_clients(peer, client, line, level):
    """A server's line in /zookeeper/config has two different peer ports, and no wildcard host.

    ZooKeeper's Java classes parse these lines. Format level 1, the rules of coord's first release,
    must keep its old text, because the text is replicated state that replicas compare.
    """
    member = EnsembleMember(9, 1, MemberRole.OBSERVER, peer, client)
    settings = attrs.evolve(SETTINGS, format_level=level)
    text = configuration_text(Configuration(1, b"", "majority", (member,)), 26, settings)
    assert text.decode() == f"server.9={line}\nversion=1a"


def test_a_later_configuration_is_a_change_of_its_node():
    shell = MachineShell()
    shell.run("create /a")
    machine = shell.server.machine
    audience = RecordingAudience()
    later = attrs.evolve(SETTINGS, ttl_nodes=False)
    machine.configure(configuration(later, ids=(4,)), TIME_MS + 5, audience)
    assert audience.heard == [("changed", 3, "/zookeeper/config", 3)]
    assert (machine.zxid, machine.settings) == (3, later)
    assert shell.run("get /zookeeper/config").endswith("version=3")
    assert shell.run("stat /zookeeper/config version,aversion,mzxid,mtime") == "-1 -1 3 5"
    assert shell.run("ttl:5 /t 10") == "-6"
    assert shell.run("get /a") == "x"


def test_an_election_port_never_equals_the_peer_port_after_a_move():
    member = EnsembleMember(9, 1, MemberRole.VOTER, "a:4000", "")
    assert server_line(member, 4000) == "a:4000:5000:participant"


def test_the_size_of_the_data_follows_the_text_of_the_configuration():
    machine = MachineShell().server.machine
    before = machine.data_bytes
    machine.configure(configuration(ids=(1,)), TIME_MS)
    assert machine.data_bytes < before
    machine.configure(configuration(), TIME_MS)
    assert machine.data_bytes == before


class OneEntryBackups(Backups):
    def piece(self, caller, number, *, is_super):
        return b""

    def entries(self, after, rehearsed_s=0, uncopied_s=0):
        return EntriesReply(7, (b"secret",))


def test_only_a_super_user_reads_the_log_even_if_the_ensemble_has_none():
    shell = MachineShell(attrs.evolve(SETTINGS, super_digest=None))
    grant(shell.server.machine, backups=OneEntryBackups())
    grant(shell.server.machine, local_super=SETTINGS.super_digest)
    with pytest.raises(NoAuth):
        shell.connection(1).ask(OpCode.ENTRIES, EntriesRequest(0))
    shell.run("auth digest super:test")
    assert shell.connection(1).ask(OpCode.ENTRIES, EntriesRequest(0)).entries == (b"secret",)


def test_a_configuration_without_a_time_leaves_the_time_of_the_state():
    server = LoneReplica()
    server.connect()
    server.machine.configure(configuration(), 0)
    assert server.machine.time_ms == server.time_ms
