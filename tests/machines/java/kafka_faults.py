"""Kafka keeps every acknowledged message while coord's leader or its controller dies, or it moves.

Arguments: `page` or `migrate`, an empty folder, and the folder of Kafka's jars. The caller provides
the namespaces, whose end also ends the brokers.
"""

import json
import logging
import shutil
import signal
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError, NoNodeError

from tests.ensemble.support.changing_ensemble import SUPER
from tests.ensemble.support.migrating_clients import SUPER_USER
from tests.machines.java.brokers import IDS, Kafka
from tests.machines.java.page import RELAY, PageEnsemble, add_addresses, block, follow
from tests.support.processes import ServerProcess, wait_for
from tests.support.servers import JVM_QUICK, ZooKeeperEnsemble, is_sasl_refused, kazoo

OLD = "10.0.0.8:2181"


def say(line: str) -> None:
    print(f"kafka: {line}", flush=True)


def as_super(ensemble: PageEnsemble):
    return kazoo(ensemble.hosts, auth_data=[tuple(ensemble.super_login.split(":", 1))])


def registered(zk: KazooClient) -> set[int]:
    with suppress(NoNodeError):
        return set(map(int, zk.retry(zk.get_children, "/kafka/brokers/ids")))
    return set()


def controller(zk: KazooClient) -> int | None:
    with suppress(NoNodeError):
        return json.loads(zk.retry(zk.get, "/kafka/controller")[0])["brokerid"]
    return None


def start_brokers(kafka: Kafka, zk: KazooClient, settings: str) -> None:
    for number in IDS:
        kafka.start(number, settings)
    wait_for(lambda: registered(zk) == {*IDS} and controller(zk), "all brokers are registered")
    kafka.produce()


def check_strangers(hosts: str) -> None:
    """A client cannot write without Kafka's login, whatever else it tries."""
    for logins in ([], [("digest", "kafka:secret")]):
        with kazoo(hosts, auth_data=logins) as stranger:
            for path in ("/stranger", "/kafka/stranger", "/kafka/brokers/ids/9"):
                with pytest.raises(NoAuthError):
                    stranger.create(path)
            with pytest.raises(NoAuthError):
                stranger.delete("/kafka/controller")
    wrong = {"mechanism": "DIGEST-MD5", "username": "kafka", "password": "wrong"}
    assert is_sasl_refused(hosts, wrong)
    say("a client without the login cannot write")


def kill_controller(kafka: Kafka, zk: KazooClient, settings: str) -> None:
    """Kill the controller, and start it again with `settings` once another has taken over."""
    killed = controller(zk)
    kafka.brokers[killed].kill()
    wait_for(lambda: controller(zk) not in (None, killed), "another controller")
    kafka.wait_until_working()
    kafka.start(killed, settings)
    wait_for(lambda: killed in registered(zk), "the killed broker is back")
    say(f"works after the controller, broker {killed}, was killed")


def by_the_page(kafka: Kafka, ensemble: PageEnsemble) -> None:
    follow("grant", ensemble.folder)
    with as_super(ensemble) as zk:
        start_brokers(kafka, zk, block("broker"))
        say("works after the page's steps")
        check_strangers(ensemble.hosts)
        ensemble.kill(leader := ensemble.leader())
        kafka.wait_until_working()
        ensemble.restart(leader)
        say(f"works after coord's leader, replica {leader}, was killed")
        for broker in kafka.brokers.values():
            shutil.copy(ensemble.made / "authority.pem", broker.folder)
        tls = block("tls").replace("/etc/kafka/", "")  # a broker runs in its own folder
        kill_controller(kafka, zk, block("broker") + tls)
        say("that broker is back with TLS")


def start_zookeeper(kafka: Kafka) -> ServerProcess:
    """Start ZooKeeper from the page's two files, with a super user for `coord migrate`."""
    login = f"-Djava.security.auth.login.config={kafka.jaas}"
    # In its default mode ZooKeeper 3.9.6 refuses DIGEST-MD5.
    flags = (*JVM_QUICK, login, SUPER_USER, "-Dzookeeper.fips-mode=false")
    jars = ":".join(map(str, ZooKeeperEnsemble.jars))
    main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
    file = kafka.folder / "zookeeper.properties"
    file.write_text(f"{block('zookeeper')}dataDir=./data\nclientPortAddress={OLD.split(':')[0]}\n")
    server = ServerProcess(["java", *flags, "-cp", jars, main, str(file)], kafka.folder / "old")
    server.start()
    return server


def through_a_migration(kafka: Kafka, ensemble: PageEnsemble) -> None:
    old = start_zookeeper(kafka)
    logins = {"COORD_AUTH": ensemble.super_login, "COORD_FROM_AUTH": f"digest:{SUPER}"}
    command = ["coord", "migrate", "--from", OLD, "--hosts", ensemble.hosts, "--listen", RELAY]
    migrate = ServerProcess(command, kafka.folder / "migrate", logins)
    with kazoo(OLD, auth_data=[("digest", SUPER)]) as zk:
        migrate.start()
        wait_for(lambda: "To switch" in migrate.output, "the first copy is complete")
        start_brokers(kafka, zk, block("broker").replace(ensemble.hosts, RELAY))
        before = controller(zk), zk.get("/kafka/controller_epoch")[0]
    follow("grant", ensemble.folder)
    migrate.signal(signal.SIGUSR1)
    wait_for(lambda: "switched" in migrate.output, "the switch has ended")
    assert "switched in" in migrate.output, migrate.output
    old.kill()
    kafka.wait_until_working()
    with as_super(ensemble) as zk:
        assert (controller(zk), zk.get("/kafka/controller_epoch")[0]) == before
        assert registered(zk) == {*IDS}
        say("works after coord migrate, with the same controller")
        check_strangers(ensemble.hosts)
        kill_controller(kafka, zk, block("broker"))


def main(story: str, folder: Path, jars: Path) -> None:
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # the faults break its connections
    add_addresses()
    kafka = Kafka(folder, jars)
    with PageEnsemble(folder) as ensemble:
        {"page": by_the_page, "migrate": through_a_migration}[story](kafka, ensemble)
        say(f"all {kafka.count_kept()} acknowledged messages are there")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
