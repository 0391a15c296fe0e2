"""Replicas off loopback keep their files through an upgrade, and through growth and a lost disk."""

import re

import pytest

from tests.ensemble.operating.hosts import DESK, PYTHON, network

BEFORE_CLOSED_DEFAULTS = "8eeda265"
HOSTS = (1, 2, 3)
OTHERS = ("secure", "zoo.cfg")
AT_RELEASE = pytest.mark.release
AS_SUPER = "export COORD_ENV_FILE=$PWD/coord-ensemble/super.env"
HEALTHY = "until coord status --strict; do sleep 0.2; done"
UNIT = "echo ExecStart=sh /etc/program serve /etc/coord.toml > /etc/systemd/system/coord.service"
ZOO_CFG = "dataDir=/var/lib/coord\nclientPort=2181\n" + "".join(
    f"server.{n}=10.0.0.{n}:2888:3888;2181\n" for n in HOSTS
)
HOLD = """setsid sh -c 'coord lock /job -- sh -c "touch held; until test -e end; do sleep 0.1; done"
    echo $? > status' > holder.log 2>&1 &
until test -e held; do sleep 0.1; done"""
RELEASE = "touch end; until test -s status; do sleep 0.1; done; cat status holder.log"


@pytest.fixture
def hosts(tmp_path):
    with network(tmp_path) as hosts:
        yield hosts


def program(release=None):
    """Return a script after which /etc/program runs a release, or else the current code."""
    python = re.sub(r'PYTHONPATH="[^"]*"', f'PYTHONPATH="{release}"', PYTHON) if release else PYTHON
    return f"echo '{python} -m coord \"$@\"' > /etc/program"


def install(host):
    return f"cp ../{DESK}/coord-ensemble/10.0.0.{host}/coord*.* /etc; {UNIT}"


@pytest.mark.parametrize("kind", ["plain", *(pytest.param(it, marks=AT_RELEASE) for it in OTHERS)])
def test_an_ensemble_of_0_18_is_upgraded_with_its_files_and_keeps_a_lock(hosts, unpacked, kind):
    old = program(unpacked(BEFORE_CLOSED_DEFAULTS))
    option = "--secure" if kind == "secure" else ""
    hosts.run(DESK, old, f"sh /etc/program init {option} 10.0.0.1 10.0.0.2 10.0.0.3")
    for host in HOSTS:
        hosts.run(host, old, install(host))
        if kind == "zoo.cfg":
            myid = f"mkdir /var/lib/coord; echo {host} > /var/lib/coord/myid"
            hosts.run(host, myid, f"printf %s '{ZOO_CFG}' > /etc/coord.toml")
        hosts.run(host, "systemctl start coord")
    assert BEFORE_CLOSED_DEFAULTS in hosts.run(DESK, AS_SUPER, HEALTHY, "coord status --json", HOLD)

    for host in HOSTS:
        hosts.run(host, program(), "systemctl restart coord")
        hosts.run(DESK, AS_SUPER, HEALTHY, "if coord lock /job --no-wait -- true; then exit 1; fi")
    assert BEFORE_CLOSED_DEFAULTS not in hosts.run(DESK, AS_SUPER, "coord status --json")
    assert hosts.run(DESK, RELEASE).startswith("0\n")


@pytest.mark.parametrize("option", ["--open", pytest.param("--secure", marks=AT_RELEASE)])
def test_a_rebuilt_founder_founds_no_second_ensemble_even_while_the_others_are_down(hosts, option):
    hosts.run(DESK, f"coord init {option} 10.0.0.1 10.0.0.2 10.0.0.3")
    hosts.run(1, program(), install(1), "cp /etc/coord.toml whole.toml")
    hosts.run(
        1, "sed '/^id = 2/,$d' whole.toml | sed '$d' > /etc/coord.toml; systemctl start coord"
    )
    at_founder = f"{AS_SUPER}; sed -i 's/,10.*//' $COORD_ENV_FILE"
    hosts.run(DESK, at_founder, HEALTHY, "coord put /old kept")
    for host in (2, 3):
        joins = """sed -i '1i join = "10.0.0.1:2181"' /etc/coord.toml"""
        hosts.run(host, program(), install(host), joins, "systemctl start coord")
        hosts.run(DESK, AS_SUPER, f"coord member add {host} 10.0.0.{host}:2888 10.0.0.{host}:2181")

    for host in HOSTS:
        hosts.run(host, "systemctl stop coord")
    is_up = "until grep -q started, coord.journal; do sleep 0.1; done"
    hosts.run(2, "rm coord.journal; systemctl start coord", is_up)  # alone, it cannot lead
    hosts.run(1, "rm -r /var/lib/coord; systemctl start coord")
    hosts.run(1, "until test -e /var/lib/coord/log/met-ensemble; do sleep 0.1; done")
    hosts.run(2, "systemctl stop coord")
    hosts.run(1, "systemctl restart coord")
    hosts.run(DESK, AS_SUPER, "until coord status | grep 'founds no second'; do sleep 0.2; done")

    if option == "--secure":  # its file must name the hosts that the certificates are for
        hosts.run(1, "cp whole.toml /etc/coord.toml; systemctl restart coord")
    for host in (2, 3):
        hosts.run(host, "systemctl start coord")
    assert hosts.run(DESK, AS_SUPER, HEALTHY, "coord get /old").strip().endswith("kept")
