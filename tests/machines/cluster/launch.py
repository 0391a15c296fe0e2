"""Builds the images, and runs a scenario in namespaces that have no route outside."""

import os
import shlex
import subprocess
import sys
from argparse import Namespace
from pathlib import Path

from tests.machines.cluster.images import build_images, build_prometheus
from tests.machines.steps import ALONE
from tests.support.pages import ROOT

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def check(base: Path, work: Path, options: Namespace) -> str:
    build_images(base, work)
    build_prometheus(base, work)
    (work / "home").mkdir()
    folders = (Path(sys.executable).parent, base / "kubernetes/bin", base / "dns/bin", SYSTEM_PATH)
    # Nothing is inherited: a proxy or a kubeconfig of this host must not reach the cluster.
    environment = {
        "PATH": os.pathsep.join(map(str, folders)),
        "HOME": str(work / "home"),
        "KUBECONFIG": str(work / "kubeconfig"),
        "LANG": "C.UTF-8",
    }
    wanted = ["--keep"] if options.keep else [options.scenario, *options.only]
    first = (sys.executable, "-u", "-m", "tests.machines.cluster.boot", str(work), *wanted)
    command = (*ALONE, "--net", *first)
    process = subprocess.Popen(command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL)
    try:
        _write_entrance(work / "enter", process.pid, environment)
        if process.wait() != 0:
            raise subprocess.SubprocessError(f"the logs are in {work}")
    finally:
        process.kill()
        (work / "enter").unlink(missing_ok=True)
    return "; ".join((work / "met").read_text().splitlines())


def _write_entrance(script: Path, pid: int, environment: dict[str, str]) -> None:
    """Write a script that runs its arguments as a command inside the cluster's namespaces."""
    spaces = f"--target {pid} --net --mount --pid=/proc/{pid}/ns/pid_for_children"
    variables = shlex.join(f"{name}={value}" for name, value in environment.items())
    script.write_text(
        "#!/bin/sh\n"
        f"grep -qsF {shlex.quote(str(script.parent))} /proc/{pid}/cmdline ||\n"
        "    { echo 'this cluster has ended' >&2; exit 1; }\n"
        f'exec nsenter {spaces} env --ignore-environment --chdir "$PWD" {variables} "$@"\n'
    )
    script.chmod(0o755)
