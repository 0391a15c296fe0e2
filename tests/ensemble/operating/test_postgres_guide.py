"""Types the guide's page on PostgreSQL on hosts with real systemd, and Debian's units."""

import json
from shlex import quote

import pytest

from tests.ensemble.operating.manual_commands import block as operating
from tests.ensemble.operating.real_hosts import real_hosts
from tests.support.failover_hosts import EXAMPLES
from tests.support.pages import example, page

HOSTS = (1, 2, 3)
SERVER = 9
"""The host with coord's replica, and with the clients."""
PASSWORD = "password=correct-horse"
LOAD = "set -a; . /etc/coord/failover/postgres.env; set +a"
PSQL = "PGPASSWORD=correct-horse psql -XAtq -h 127.0.0.1 -p 6432 -U postgres -c"


def typed(name):
    return example(page("guide/postgres"), name)


def until(command):
    return f"until {command}; do sleep 0.5; done"


def write(path, text):
    return f"printf %s {quote(text)} > {path}"


def boot(hosts, host):
    hosts.boot(host)
    files = (write(each.name, each.read_text()) for each in EXAMPLES.iterdir())
    hosts.run(host, operating("hosts", "install-wheels"), *files)


def log_in(hosts, host, settings=None):
    hosts.run(
        host,
        "mkdir -p /etc/coord/failover; cd /etc/coord/failover",
        f"scp 10.0.0.{SERVER}:postgres-login* .",
        write(
            "postgres.env", (settings or typed("settings")).replace("=10.0.0.1", f"=10.0.0.{host}")
        ),
    )
    assert "ready" in hosts.run(host, typed("trial").replace("/trial", f"/trial{host}"))


def start_what_the_page_assumes(hosts):
    for host in (SERVER, *HOSTS):
        boot(hosts, host)
    hosts.run(
        SERVER,
        f"coord init 10.0.0.{SERVER}; sh coord-ensemble/10.0.0.{SERVER}/install.sh",
        "export COORD_ENV_FILE=$PWD/coord-ensemble/super.env",
        until("coord ls /"),
        typed("login"),
    )
    hosts.run(
        1,
        "pg_conftool 15 main set listen_addresses '*'",
        "echo 'host replication old 10.0.0.0/24 trust' >> /etc/postgresql/15/main/pg_hba.conf",
        "systemctl restart postgresql@15-main",
        "runuser -u postgres -- createuser --replication old",
        "runuser -u postgres -- psql -c 'create table log (n int)'",
    )
    for host in HOSTS[1:]:
        clone = typed("clone").replace("10.0.0.2", "10.0.0.1 -U old")
        hosts.run(host, clone, "systemctl start postgresql@15-main")


def await_states(hosts, *states):
    """Wait until the members have these states, in the order of their addresses."""
    shown = 'coord failover status --json /postgres/primary | grep -o \'"state": "[a-z]*\''
    wanted = "".join(f"{each} " for each in states)
    hosts.run(SERVER, LOAD, until(f"[ \"$({shown} | cut -c 11- | tr '\\n' ' ')\" = '{wanted}' ]"))


def commit(hosts, number):
    """Commit through HAProxy, and check that all earlier commits are there."""
    hosts.run(SERVER, until(f"timeout 20 env {PSQL} 'insert into log values ({number})'"))
    assert hosts.run(SERVER, f"{PSQL} 'select count(distinct n) from log'") == f"{number}\n"


def adopt(hosts):
    hosts.run(1, PASSWORD, typed("password"))
    for host in reversed(HOSTS):
        hosts.run(host, PASSWORD, typed("prepare"))
        log_in(hosts, host)
        hosts.run(host, typed("sidecars"))
    log_in(hosts, SERVER)
    await_states(hosts, "waiting", "waiting", "waiting")
    hosts.run(1, LOAD, typed("first"))
    hosts.run(
        SERVER, "install -m 644 coord-failover@.service /etc/systemd/system/", typed("haproxy")
    )
    await_states(hosts, "primary", "standby", "standby")


def replace_the_third_host(hosts):
    hosts.unplug(3)
    boot(hosts, 4)
    hosts.run(4, PASSWORD, typed("prepare"), typed("clone"))
    settings = typed("settings").replace("10.0.0.3", "10.0.0.4")
    log_in(hosts, 4, settings)
    hosts.run(4, typed("sidecars"))
    for host in (1, 2):
        log_in(hosts, host, settings)
        hosts.run(host, "systemctl restart coord-failover@postgres")
    await_states(hosts, "standby", "primary", "absent", "standby")
    hosts.run(1, LOAD, typed("change"))
    await_states(hosts, "primary", "standby", "standby")
    shown = hosts.run(1, LOAD, "coord failover status --json /postgres/primary")
    assert json.loads(shown)["voters"] == ["10.0.0.1:5432", "10.0.0.2:5432", "10.0.0.4:5432"]


@pytest.mark.release
@pytest.mark.timeout(3000)
def test_the_page_leads_to_a_switch_an_upgrade_and_a_new_host():
    with real_hosts("postgresql", "haproxy", "socat") as hosts:
        hosts.add_wheels("psycopg[binary]")
        start_what_the_page_assumes(hosts)
        adopt(hosts)
        commit(hosts, 1)
        hosts.run(1, LOAD, typed("switch"))
        await_states(hosts, "standby", "primary", "standby")
        commit(hosts, 2)

        # The hosts reach no mirror. The package's scripts restart the server.
        upgrade = typed("upgrade").replace(
            "apt-get install --yes", "dpkg-reconfigure -f noninteractive"
        )
        hosts.run(3, upgrade)
        await_states(hosts, "standby", "primary", "standby")
        assert "has not diverged" in hosts.run(3, LOAD, typed("rewind"))

        replace_the_third_host(hosts)
        commit(hosts, 3)
        hosts.run(
            1,
            "ip link set eth0 down; touch /var/lib/postgresql/15/main.rewinding",
            "export PGOPTIONS=--synchronous_commit=local",
            "runuser -u postgres -- psql -c 'insert into log values (0)'",
        )
        hosts.unplug(1)
        commit(hosts, 4)
        hosts.boot(1)
        hosts.run(1, until("journalctl -u coord-failover@postgres | grep -q 'must be rebuilt'"))
        assert "down" in hosts.run(1, "pg_lsclusters")
        hosts.run(1, "rm /var/lib/postgresql/15/main.rewinding")
        hosts.reboot(1)
        hosts.run(
            1, LOAD, until("coord failover status /postgres/primary | grep '0.1:5432 standby'")
        )
        assert "is rewound" in hosts.run(1, "journalctl -u coord-failover@postgres")
        commit(hosts, 5)
