"""The manual's recipe for `coord config fetch --follow`, with a real nginx."""

import json
import re
import shlex
import shutil
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

import pytest

from coord.client import blocking
from tests.support.commands import coord_here, run, start_coord
from tests.support.pages import example, page
from tests.support.processes import PATIENCE_S, ServerProcess, reserve_ports, wait_for
from tests.support.servers import CoordEnsemble

pytestmark = pytest.mark.skipif(shutil.which("nginx") is None, reason="nginx is not installed")

PATH = "/shop/nginx"
TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
MAIN = """
pid PLACE/nginx.pid;
error_log stderr;
events {}
http {
    TEMPORARY
    log_format of_this_host $status;
    access_log off;
    include /etc/nginx/conf.d/*.conf;
}
"""
SITE = """
server {
    listen 127.0.0.1:PORT;
    access_log PLACE/access.log of_this_host;
    include proxy_params;
    include /etc/nginx/live/answer;
}
"""
"""An nginx site that needs the host's nginx.conf, a file beside that, and a published file."""


class NginxHost:
    """Runs nginx, and the manual's `coord config fetch --follow` command that configures it.

    A temporary folder stands in for /etc/nginx.
    """

    def __init__(self, hosts, zk, place, stack):
        self.hosts, self.zk, self.place, self.stack = hosts, zk, place, stack
        (self.port,) = reserve_ports(1)
        (place / "nginx/conf.d").mkdir(parents=True)
        (place / "nginx/proxy_params").touch()
        (place / "nginx/nginx.conf").write_text(self.localized(MAIN))
        typed = run("sh", "-ec", self.localized(example(page("guide/publishing"), "nginx-check")))
        assert typed.returncode == 0, typed.stderr
        self.command = f"nginx -e stderr -c {place}/nginx/nginx.conf"
        in_foreground = [*shlex.split(self.command), "-g", "daemon off;"]
        self.nginx = ServerProcess(in_foreground, place / "running")
        self.nginx.start()
        stack.callback(self.nginx.terminate)
        wait_for((place / "nginx.pid").exists, "nginx runs")

    def localized(self, text):
        for name, local in {
            "TEMPORARY": "".join(f"{kind}_temp_path PLACE/{kind};" for kind in TEMPORARY),
            "PORT": self.port,
            "PLACE": self.place,
            "/etc/nginx": self.place / "nginx",
        }.items():
            text = text.replace(name, str(local))
        return text

    def follow(self, *options):
        unit = self.localized(example(page("guide/publishing"), "nginx-unit"))
        unit = unit.replace("systemctl reload nginx", f"{self.command} -s reload")
        (command,) = re.findall(r"ExecStart=\S+ (.*)", unit.replace("\\\n", ""))
        words = (*shlex.split(command), "--report-reasons", *options)
        follower = start_coord(*words, COORD_HOSTS=self.hosts)
        self.stack.enter_context(follower)
        self.stack.callback(follower.terminate)
        return follower

    def publish(self, answer):
        files = {"shop.conf": self.localized(SITE), "answer": answer}
        self.zk.put_many({f"{PATH}/{name}": text.encode() for name, text in files.items()})

    def refuses(self, *words):
        def told():
            out = coord_here("config", "status", PATH, "--json", "--hosts", self.hosts).stdout
            said = "".join("".join(json.loads(line)["problems"]) for line in out.splitlines())
            return all(each in said for each in words)

        wait_for(told, f"the follower refuses: {words}")

    def serves(self, text):
        def answer():
            connection = HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)
            with suppress(ConnectionError), closing(connection):
                connection.request("GET", "/")
                return connection.getresponse().read().decode()

        wait_for(lambda: answer() == text, f"nginx serves {text}")


@pytest.fixture
def host(tmp_path):
    with (
        CoordEnsemble(tmp_path / "coord", 1) as ensemble,
        blocking.connect(ensemble.hosts) as zk,
        ExitStack() as stack,
    ):
        yield NginxHost(ensemble.hosts, zk, tmp_path, stack)


def test_a_typo_is_refused_and_the_next_release_arrives(host):
    host.publish("return 200 one;")
    host.follow()
    host.serves("one")
    host.publish("retrun 200 two;")
    host.refuses("the old files stay", 'unknown directive "retrun"')
    assert (host.place / "nginx/live/answer").read_text() == "return 200 one;"
    host.publish("return 200 three;")
    host.serves("three")


def test_a_host_that_is_stuck_on_a_typo_recovers_with_the_manuals_check(host):
    host.publish("return 200 one;")
    stuck = host.follow("--check", f"{host.command} -t")
    host.serves("one")
    host.publish("retrun 200 two;")
    host.refuses("the files are in place, but the --reload command")
    host.publish("return 200 three;")
    host.refuses("The check must read its working directory", 'unknown directive "retrun"')
    stuck.terminate()
    assert stuck.wait() == 0
    host.follow()
    host.serves("three")
