"""The manual's hosts 10.0.0.N, each a new Debian that boots systemd in its own namespaces.

Their network is isolated. They have cron and ssh, and their mail goes to /var/mail/all.
Every login has a umask of 027, and the user `admin` has sudo.
"""

import os
import shutil
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path
from shlex import quote

import pytest

from tests.machines.steps import HERE, PIP, collect_wheels
from tests.machines.steps import run as step
from tests.support.commands import run
from tests.support.pages import ROOT
from tests.support.processes import stretched, wait_for

PACKAGES = (
    "systemd-sysv,dbus,cron,openssh-server,python3-venv,iproute2,curl,openssl,"
    "nginx-light,prometheus,rclone,sudo"
)
PREPARE = """
printf '#!/bin/sh\\ncat >> /var/mail/all\\n' > usr/sbin/sendmail; chmod 755 usr/sbin/sendmail
install -m 666 /dev/null var/mail/all
printf '[global]\\nno-index = true\\nfind-links = /root/wheels\\n' > etc/pip.conf
: > etc/resolv.conf; : > etc/machine-id
mkdir -p -m 700 root/.ssh; ssh-keygen -q -t ed25519 -N '' -f root/.ssh/id_ed25519
cp root/.ssh/id_ed25519.pub root/.ssh/authorized_keys
printf 'StrictHostKeyChecking no\\nLogLevel error\\n' > root/.ssh/config
chroot . useradd --create-home --shell /bin/bash --password '*' admin
cp -r root/.ssh home/admin/; chroot . chown -R admin: home/admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' > etc/sudoers.d/admin
echo 'session optional pam_umask.so umask=027 nousergroups' >> etc/pam.d/common-session
rm etc/systemd/system/*.wants/prometheus*
for unit in apt-daily.timer apt-daily-upgrade.timer fstrim.timer e2scrub_all.timer \\
    e2scrub_reap.service console-getty.service getty-static.service systemd-binfmt.service; do
    ln -sf /dev/null etc/systemd/system/$unit
done
"""
SWITCH = "ip link add switch type bridge; ip link set switch up; echo unshared; read -r _"
SCRIPT_S = 180
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


class RealHosts:
    def __init__(self, folder, switch_pid, group):
        self._folder = folder
        self._at_switch = ("nsenter", "--target", str(switch_pid), "--net")
        self._group = group
        self._running = {}
        self._boots = 0

    def root(self, host):
        return self._folder / str(host)

    def boot(self, host):
        """Boot a host and wait for systemd. The first boot starts from a fresh copy of Debian."""
        if not self.root(host).exists():
            step("cp", "-a", self._folder / "debian", self.root(host))
        self._boots += 1
        (group := self._group / str(self._boots)).mkdir()
        join = ("sh", "-c", 'echo $$ > "$0" && exec "$@"', group / "cgroup.procs")
        alone = ("setpriv", "--pdeathsig=KILL", "unshare", "-mnpuiC", "--kill-child")
        boot = ("sh", Path(__file__).with_name("boot.sh"), self.root(host), str(host))
        process = self._running[host] = subprocess.Popen([*join, *alone, *boot], **PIPES)
        assert process.stdout.readline() == "unshared\n"
        link, mac = f"to{self._boots}", f"02:00:00:00:00:{host:02}"
        add = f"ip link add {link} type veth peer name eth0 address {mac} netns {process.pid}"
        step(*self._at_switch, "sh", "-ec", f"{add}; ip link set {link} master switch up")
        print(file=process.stdin, flush=True)
        wait_for(
            lambda: Path(f"/proc/{self._init(host)}/comm").read_text() == "systemd\n", "a boot"
        )
        self.run(host, "until systemctl is-active multi-user.target; do sleep 0.2; done")

    def _init(self, host):
        pid = self._running[host].pid
        return Path(f"/proc/{pid}/task/{pid}/children").read_text().strip()

    def run(self, host, *lines):
        """Run the lines as root in a new shell, and return their output."""
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
        inside = ("nsenter", "--all", "--target", self._init(host), "env", "-i", "HOME=/root", path)
        script = "\n".join(("cd", "umask 027", *lines))
        done = subprocess.run(
            [*inside, "timeout", str(stretched(SCRIPT_S)), "bash", "-ec", script],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"on host {host}:\n{script}\n{done.stdout[-3000:]}"
        return done.stdout

    def run_as_admin(self, host, *lines):
        """Log in as `admin`, run the lines, and return their output."""
        return self.run(host, f"su --login admin --command {quote(_in_bash(lines))}")

    def run_with_sudo(self, host, *lines):
        """Run the lines in root's folder, in a shell that `admin` has started with sudo."""
        return self.run_as_admin(host, f"sudo {_in_bash(('cd', *lines))}")

    def add_wheels(self, requirement):
        """Let pip on new hosts find a package."""
        wheels = self._folder / "debian/root/wheels"
        step(*PIP, "download", "--only-binary=:all:", "--dest", wheels, requirement)

    def add_release(self, revision):
        """Give new hosts an earlier release's wheels for Debian's Python, in /root/REVISION."""
        source = self._folder / revision
        step("git", "archive", f"--prefix={revision}/", "-o", f"{source}.tar", revision, cwd=ROOT)
        step("tar", "-xf", f"{source}.tar", cwd=self._folder)
        wheels = self._folder / "debian/root" / revision / "wheels"
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("COORD_PURE", "1")  # this Python compiles only for its own version
            # pip evaluates markers for this Python, for which old releases leave out isal.
            collect_wheels(wheels, source, "isal", "--python-version=3.11")

    def reboot(self, host):
        self.run(host, "systemd-run --on-active=0.1 --timer-property=AccuracySec=1ms reboot")
        self._running[host].communicate(timeout=stretched(SCRIPT_S))
        self.boot(host)

    def unplug(self, host):
        with self._running.pop(host) as process:
            process.kill()

    def discard(self):
        """Kill all hosts and delete their files, so that each boots as a fresh Debian."""
        for host in [*self._running]:
            self.unplug(host)
        wait_for(lambda: "populated 0" in (self._group / "cgroup.events").read_text(), "an end")
        for root in self._folder.glob("[0-9]"):
            shutil.rmtree(root)

    def close(self):
        self.discard()
        for folder, _, _ in os.walk(self._group, topdown=False):
            Path(folder).rmdir()


def _in_bash(lines):
    script = "\n".join(lines)
    return f"bash -ec {quote(script)}"


def _new_control_group():
    mounts = run("findmnt", "--noheadings", "--types=cgroup2", "--output=TARGET").stdout.split()
    if not mounts or not os.access(mounts[0], os.W_OK):
        pytest.skip("mounting is not permitted, or Linux has no control groups of version 2")
    own = Path("/proc/self/cgroup").read_text().partition("0::")[2].strip()
    return Path(tempfile.mkdtemp(dir=mounts[0] + own))


def _make_debian(root, packages):
    debootstrap = ("debootstrap", "--variant=minbase", f"--include={packages}", "bookworm", root)
    step("unshare", "--mount", "--pid", "--fork", *debootstrap, stdout=subprocess.DEVNULL)
    shutil.rmtree(root / "var/cache/apt")
    step("sh", "-ec", PREPARE, cwd=root)
    step("sh", HERE / "add_python.sh", root)
    collect_wheels(root / "root/wheels", None)


@contextmanager
def real_hosts(*packages):
    """Prepare the hosts, with coord's wheel in /root/wheels. Leaving the block ends them all."""
    if os.geteuid():
        pytest.skip("only root can boot hosts")
    if not all(map(shutil.which, ("debootstrap", "ssh-keygen", "micromamba"))):
        pytest.skip("debootstrap, ssh-keygen or micromamba is not installed")
    with ExitStack() as stack:
        # pytest's own folders are in memory, and a replica would warn of that.
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        switch = subprocess.Popen(["unshare", "--net", "sh", "-ec", SWITCH], **PIPES)
        assert stack.enter_context(switch).stdout.readline() == "unshared\n"
        hosts = RealHosts(folder, switch.pid, _new_control_group())
        stack.callback(hosts.close)
        _make_debian(folder / "debian", ",".join((PACKAGES, *packages)))
        yield hosts
