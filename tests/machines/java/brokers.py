"""Three brokers of Kafka, and Kafka's own tools to write and read numbered messages."""

import json
import subprocess
from pathlib import Path

from tests.machines.java.page import block
from tests.support.processes import PATIENCE_S, ServerProcess, wait_for
from tests.support.servers import JVM_QUICK

IDS = (1, 2, 3)
SERVERS = ("--bootstrap-server", ",".join(f"127.0.0.1:909{number}" for number in IDS))
TOPIC = "numbers"
SETTINGS = """
broker.id={number}
listeners=PLAINTEXT://127.0.0.1:909{number}
log.dirs=data
log.cleaner.enable=false
min.insync.replicas=2
auto.create.topics.enable=false
"""
LOG = """
log4j.rootLogger=WARN, error
log4j.appender.error=org.apache.log4j.ConsoleAppender
log4j.appender.error.Target=System.err
log4j.appender.error.layout=org.apache.log4j.SimpleLayout
"""


class Kafka:
    """A cluster with one producer. Its processes end with the namespace, at the latest."""

    def __init__(self, folder: Path, jars: Path) -> None:
        self.folder = folder
        self.jaas = folder / "kafka.jaas"
        self.jaas.write_text(block("jaas"))
        (folder / "log4j.properties").write_text(LOG)
        log = f"-Dlog4j.configuration=file:{folder}/log4j.properties"
        self._java = ("java", *JVM_QUICK, log, "-cp", f"{jars}/*")
        login = f"-Djava.security.auth.login.config={self.jaas}"
        broker = (*self._java, login, "kafka.Kafka", "server.properties")
        self.brokers = {it: ServerProcess(broker, folder / f"broker{it}") for it in IDS}
        pace = ("--topic", TOPIC, "--acks", "-1", "--throughput", "100")
        self._producer = ServerProcess(self._tool("VerifiableProducer", *pace), folder / "producer")
        self._topics = 0

    def _tool(self, name: str, *arguments: str) -> tuple[str, ...]:
        return (*self._java, f"org.apache.kafka.tools.{name}", *SERVERS, *arguments)

    def _run(self, name: str, *arguments: str) -> str:
        command = self._tool(name, *arguments)
        done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE_S)
        assert done.returncode == 0, f"{name} failed: {done.stdout}{done.stderr}"
        return done.stdout

    def start(self, number: int, settings: str) -> None:
        """Start a broker. `settings` are the lines that concern ZooKeeper."""
        broker = self.brokers[number]
        broker.folder.mkdir(exist_ok=True)
        (broker.folder / "server.properties").write_text(SETTINGS.format(number=number) + settings)
        broker.start()

    def create_topic(self, name: str, copies: int) -> None:
        shape = ("--partitions", "3", "--replication-factor", str(copies))
        self._run("TopicCommand", "--create", "--topic", name, *shape)

    def produce(self) -> None:
        self.create_topic(TOPIC, len(IDS))
        self._producer.start()
        self.wait_until_working()

    def acknowledged(self) -> set[tuple[int, str]]:
        """Return the partition and the value of each message that Kafka has acknowledged."""
        lines = self._producer.output.split("\n")[:-1]
        events = (json.loads(line) for line in lines if line.startswith("{"))
        sent = (each for each in events if each["name"] == "producer_send_success")
        return {(each["partition"], each["value"]) for each in sent}

    def wait_until_working(self) -> None:
        """Create a topic, which the controller must write to ZooKeeper, and see messages flow.

        Messages alone would prove little: they flow without any ZooKeeper.
        """
        self._topics += 1
        self.create_topic(f"topic-{self._topics}", 2)
        before = len(self.acknowledged())
        wait_for(lambda: len(self.acknowledged()) > before + 200, "Kafka acknowledges messages")

    def count_kept(self) -> int:
        """Stop the producer, check that each acknowledged message is there, and count them."""
        self._producer.terminate()
        acknowledged, read = self.acknowledged(), set()
        for partition in range(3):
            whole = ("--partition", str(partition), "--offset", "earliest", "--timeout-ms", "5000")
            values = self._run("consumer.ConsoleConsumer", "--topic", TOPIC, *whole).split()
            read |= {(partition, value) for value in values}
        lost = acknowledged - read
        assert not lost, f"{len(lost)} acknowledged messages are lost, such as {min(lost)}"
        return len(acknowledged)
