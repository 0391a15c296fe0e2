"""Boots the QEMU guest, which has no network but for some ports forwarded from loopback."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.machines.steps import PRELUDE, STEP_S
from tests.support.processes import reserve_ports, wait_for

ADDRESS = "10.0.2.15"
BOOT_S = 600


class Guest:
    def __init__(self, base: Path, work: Path, replicas: int, *, kvm: bool) -> None:
        self.base = base
        self.work = work
        self.accelerators = ("-accel", "kvm") * kvm + ("-accel", "tcg")
        self.ssh_port, *self.client_ports = reserve_ports(1 + replicas)

    @contextmanager
    def powered(
        self, *devices: str, descriptors: Sequence[int] = (), root: str = "cache=unsafe"
    ) -> Iterator[subprocess.Popen[bytes]]:
        """Run the guest, and kill it when the block ends. `root` has QEMU's root disk options."""
        ports = [(22, self.ssh_port), *enumerate(self.client_ports, 2181)]
        forwards = [f"hostfwd=tcp:127.0.0.1:{here}-:{there}" for there, here in ports]
        command = [
            *("qemu-system-x86_64", *self.accelerators, "-cpu", "Nehalem"),
            *("-smp", "2", "-m", "1536", "-nodefaults", "-no-reboot"),
            *("-display", "none", "-serial", "file:console.log"),
            *("-kernel", self.base / "kernel", "-initrd", self.base / "initrd"),
            *("-append", "root=/dev/vda console=ttyS0 quiet mitigations=off cryptomgr.notests"),
            *("-drive", f"if=none,id=root,format=raw,file=root.img,{root}"),
            *("-device", "virtio-blk-pci,drive=root", "-device", "virtio-rng-pci", *devices),
            *("-nic", ",".join(["user,model=virtio-net-pci,restrict=on,ipv6=off", *forwards])),
        ]
        with subprocess.Popen(
            command, cwd=self.work, stdin=subprocess.DEVNULL, pass_fds=descriptors
        ) as qemu:
            try:
                what = f"the guest boots (see {self.work}/console.log, or try --no-kvm)"
                wait_for(lambda: qemu.poll() is not None or self.ask("id"), what, seconds=BOOT_S)
                assert qemu.poll() is None, "QEMU has ended"
                yield qemu
            except Exception:
                self.ssh("journalctl --boot --no-pager --lines 60")
                raise
            finally:
                qemu.kill()

    def ssh(self, command: str, **options) -> subprocess.CompletedProcess[str]:
        words = [
            *("ssh", "-nq", "-F", "none", "-i", self.base / "key", "-p", str(self.ssh_port)),
            *("-oBatchMode=yes", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null"),
            *("-oConnectTimeout=10", "-oServerAliveInterval=30"),
            # This key exchange is fast on an emulated processor.
            *("-oKexAlgorithms=curve25519-sha256", "root@127.0.0.1", command),
        ]
        return subprocess.run(words, text=True, timeout=STEP_S, check=False, **options)

    def ask(self, command: str) -> str:
        return self.ssh(command, stdout=subprocess.PIPE).stdout.strip()

    def step(self, call: str) -> None:
        """Call a function of guest.sh."""
        print(f"== {call}", flush=True)
        assert self.ssh(f"{PRELUDE}. ./guest.sh\n{call}").returncode == 0, f"the step {call} failed"
