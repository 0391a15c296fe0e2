"""Runs a container's process 1 in new namespaces, with its image as the root file system."""

import os
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.machines.cluster.api import now
from tests.machines.cluster.standin.recipe import Recipe
from tests.machines.cluster.standin.world import spawn

# All mounts are in the container's own mount namespace, and below /run, which is in memory.
ROOT = "/run/container/root"
FILE_SYSTEM = f"""
hostname "$2"
mkdir -p /run/container
mount -t tmpfs container /run/container
cd /run/container
mkdir root upper work
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" image root
bind() {{
    if [ -d "$1" ]; then mkdir -p "{ROOT}$2"; else install -D /dev/null "{ROOT}$2"; fi
    mount --bind -o "$3" "$1" "{ROOT}$2"
}}
mount -t proc proc root/proc
mount -t tmpfs -o mode=755 dev root/dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/fd /dev/std* root/dev
mkdir -m 1777 root/dev/shm
"""
# Standard input is a pipe, on which the container reports that it is set up.
ANNOUNCE = ("sh", "-c", 'echo >&0; exec "$@" </dev/null', "start")


class Process:
    def __init__(self, recipe: Recipe, network: str, mounts: list, log: Path) -> None:
        self._recipe, self.log, self.started_at = recipe, log, now()
        lines = [FILE_SYSTEM]
        for source, target, is_read_only in mounts:
            # In the image, /var/run is an absolute link, which would lead out of ROOT.
            place = f"/run{target[8:]}" if target.startswith("/var/run/") else target
            lines.append(shlex.join(["bind", str(source), place, "ro" if is_read_only else "rw"]))
        if recipe.is_read_only:
            lines.append("mount -o remount,bind,ro root")
        lines.append(f"exec chroot root {shlex.join([*ANNOUNCE, *self._as_user(recipe.command)])}")
        spaces = ["nsenter", f"--net=/run/netns/{network}", "unshare", "--mount", "--uts", "--ipc"]
        script = ["sh", "-ec", "\n".join(lines), "set-up", str(recipe.root), recipe.hostname]
        heard, announced = os.pipe()
        output, written = self.pipe()
        with ThreadPoolExecutor(1) as thread:
            streams = {"stdin": announced, "stdout": written, "stderr": written}
            self._process = thread.submit(_start_as_first, [*spaces, *script], streams).result()
        os.close(announced)
        os.close(written)
        log.touch()
        self._copier = spawn(self._copy_to_log, output)
        with open(heard, "rb") as pipe:
            self._is_set_up = bool(pipe.read(1))

    def pipe(self) -> tuple[int, int]:
        """Make a pipe that the container's user can open again, for example as /dev/stdout."""
        ends = os.pipe()
        os.fchown(ends[0], self._recipe.user, -1)
        return ends

    def execute(self, command: list[str], **streams) -> subprocess.Popen:
        """Start another process in the container."""
        if not self._is_set_up or self.status() is not None:
            raise ProcessLookupError("the container does not run")
        spaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd"]
        enter = ["nsenter", f"--target={self._process.pid}", *spaces]
        return subprocess.Popen([*enter, *self._as_user(command)], **streams)

    def signal(self, number: int) -> None:
        self._process.send_signal(number)

    def status(self, wait_s: float = 0) -> int | None:
        """Return the exit status, or None if the process still runs after `wait_s` seconds."""
        self._copier.join(wait_s)
        if (status := self._process.poll()) is None and not self._copier.is_alive():
            try:
                status = self._process.wait(wait_s)
            except subprocess.TimeoutExpired:
                return None
        return status if status is None or status >= 0 else 128 - status

    def _as_user(self, command: list[str]) -> list[str]:
        recipe = self._recipe
        return [
            *("setpriv", f"--reuid={recipe.user}", f"--regid={recipe.groups[0]}"),
            f"--groups={','.join(map(str, recipe.groups))}",
            *("--no-new-privs", "--bounding-set=-all", "--inh-caps=-all"),
            *("env", "--ignore-environment", "--default-signal", f"--chdir={recipe.directory}"),
            *(f"{name}={value}" for name, value in recipe.environment.items()),
            *command,
        ]

    def _copy_to_log(self, output: int) -> None:
        with open(output, "rb", buffering=0) as pipe, self.log.open("ab", buffering=0) as log:
            while chunk := pipe.read(1 << 16):
                log.write(chunk)


def _start_as_first(command: list[str], streams: dict) -> subprocess.Popen:
    """Start process 1 of a new pid namespace.

    Call this in a throwaway thread: that thread's later children would join the namespace too.
    """
    os.unshare(os.CLONE_NEWPID)
    return subprocess.Popen(command, start_new_session=True, **streams)
