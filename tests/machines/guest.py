"""Tests power cuts, the install guide and limits in a Debian virtual machine with systemd."""

import re
import shutil
from argparse import Namespace
from pathlib import Path

from tests.machines import power_cuts
from tests.machines.qemu import ADDRESS, BOOT_S, Guest
from tests.machines.steps import HERE, collect_wheels, emptied, run
from tests.support.pages import example, page

SCRIPTS = {
    "install": "install-wheels",
    "init": "init",
    "super": "first-user",
    "team": "team-shell",
    "curl": "http-lock",
}
"""The files that the guest runs, with the names of their examples in the install guide."""


def manual() -> dict[str, str]:
    """Return the install guide's scripts by file name, adapted from three hosts to one guest."""
    text = page("operating/install") + page("operating/hosts")
    text = text.replace("--backup 10.0.0.3", "--backup 10.0.0.1")
    text = re.sub(r"[ ,]10\.0\.0\.[23](:\d+)?", "", text)
    text = text.replace("10.0.0.1", ADDRESS)
    return {file: example(text, name) for file, name in SCRIPTS.items()}


def make_disks(root: Path, work: Path, wheel: Path | None) -> None:
    """Build the virtual machine's disk images, with coord installed on the root disk.

    The installation runs in a chroot, which is many times faster than an emulated guest.
    """
    home = root / "root"
    collect_wheels(home / "wheels", wheel)
    shutil.copy(HERE / "guest.sh", home)
    shutil.copy(HERE / "guest_load.py", home)
    emptied(home / "manual")
    for name, commands in manual().items():
        (home / "manual" / name).write_text(commands)
    emptied(root / "opt")
    emptied(root / "usr/local/bin")
    run("sh", HERE / "add_python.sh", root)
    path = "/usr/local/bin:/usr/sbin:/usr/bin"
    offline = {"PATH": path, "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "wheels"}
    run("chroot", root, "sh", "-ec", "cd /root; . manual/install >/dev/null", env=offline)
    run("mkfs.ext4", "-q", "-d", root, work / "root.img", "8G")
    run("mkfs.ext4", "-q", work / "late.img", "4G")


def check(base: Path, work: Path, options: Namespace) -> str:
    make_disks(base / "root", work, options.wheel)
    guest = Guest(base, work, options.replicas, kvm=not options.no_kvm)
    cuts = power_cuts.check(guest, options.cuts)
    late = (
        "-drive",
        "if=none,id=late,format=raw,file=late.img",
        "-device",
        "virtio-blk,drive=late",
    )
    with guest.powered(*late) as qemu:
        for step in ("first_hour", "gateway", "backups", "move_to_late_disk"):
            guest.step(step)
        guest.ssh("systemctl reboot")
        qemu.wait(BOOT_S)  # an emulated reset may hang, so a new QEMU boots the same disks
    with guest.powered(*late):
        guest.step("after_reboot")
        guest.step("starved")
        guest.step("full_disk")
        for step in ("memory_pressure", "repeated_eviction", "tree_too_large"):
            guest.step(step)
        met = ", ".join(guest.ask(". ./guest.sh; versions").splitlines())
    return f"{met}; first hour, HTTP unit, reboot, late and full disk, CPUQuota, MemoryMax; {cuts}"
