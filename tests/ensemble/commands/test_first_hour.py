"""The manual's first hour as typed, on three hosts that are network and mount namespaces."""

import shutil
import subprocess
import sys

import pytest

from tests.support.commands import COMMAND_S, ENVIRONMENT, run
from tests.support.pages import example, page
from tests.support.processes import ALONE

NETWORK = """
ip link add switch type bridge && ip address add 10.0.0.9/24 dev switch && ip link set switch up
for n in 1 2 3; do
    unshare --net sleep infinity &
    while [ "$(readlink /proc/$!/ns/net)" = "$(readlink /proc/self/ns/net)" ]; do sleep 0.01; done
    ip link add to$n type veth peer name eth0 netns $!
    ip link set to$n master switch up
    nsenter --target $! --net sh -ec "ip link set lo up; ip link set eth0 up
        ip address add 10.0.0.$n/24 dev eth0; cd coord-ensemble/10.0.0.$n
        unshare --mount sh -e ../../host.sh"
done
"""
HOST = """
mount -t tmpfs none /etc && mount -t tmpfs none /var/lib && mkdir -p /etc/systemd/system
# The namespace has one user and no systemd, so these two stand in for the real commands.
useradd() { echo "$2:x:0:" >> /etc/group; }
systemctl() {
    env $(sed -n 's#^Environment=##p; s#^ExecStart=/opt/coord/bin/##p' "/etc/systemd/system/$4") &
}
"""


def test_the_install_guide_creates_an_ensemble_with_access_control_a_user_and_history(tmp_path):
    probe = "ip link add switch type bridge && ip link add to1 type veth peer name eth0"
    if shutil.which("ip") is None or run(*ALONE, "sh", "-c", probe).returncode:
        pytest.skip("no network of namespaces can be made")
    install = page("operating/install")
    at_first, curl = example(install, "init"), example(install, "http-lock")
    on_each_host, gateway = example(install, "start-replica"), example(install, "start-gateway")
    as_super, as_program = example(install, "first-user"), example(install, "team-shell")
    (tmp_path / "host.sh").write_text(HOST + on_each_host + gateway)
    (tmp_path / "coord").write_text(f'#!/bin/sh\nexec "{sys.executable}" -m coord "$@"\n')
    (tmp_path / "coord").chmod(0o755)
    environment = {name: text for name, text in ENVIRONMENT.items() if "COORD_" not in name}
    environment |= {"PATH": f"{tmp_path}:{environment['PATH']}", "COORD_SCRATCH_DATA": "1"}
    environment |= {"no_proxy": "*"}
    proof = f"""
        {curl.strip()} --retry 60 --retry-delay 1 --retry-connrefused
        until coord history /shop/hello; do sleep 0.1; done
        coord put /hello world || echo "the user is refused elsewhere"
        COORD_AUTH= coord get /shop/hello || echo "a stranger is refused"
    """
    script = f"{at_first}{NETWORK}({as_super}coord settings)\n{as_program}{proof}"
    done = subprocess.run(
        [*ALONE, "sh", "-ec", script],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("/etc/coord.toml is valid") == 3
    assert "super user: there is one" in done.stdout
    assert "access: closed" in done.stdout
    assert '"valid_ms"' in done.stdout, done.stdout
    assert "warning" not in done.stdout
    assert done.stdout.endswith("the user is refused elsewhere\na stranger is refused\n")
    assert (tmp_path / "first.backup").exists()
    for line in (on_each_host + gateway).splitlines():
        assert line in done.stdout, "`coord init` prints the same steps"
