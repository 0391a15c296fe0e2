"""Tries coord on real systems, before a release. Run it as root, on Debian for x86-64.

guest    systemd, limits and power cuts    needs qemu-system-x86 mmdebstrap openssh-client
image    the pages on Docker and Podman    needs mmdebstrap dpkg-dev iproute2
cluster  docs/operating/kubernetes.md      needs buildah mmdebstrap iptables
java     Kafka, Curator, ZooKeeper 3.9     needs maven default-jdk-headless iproute2 nftables
wine     Windows' CPython                  needs wine wine64

All but `java` need micromamba, too.
coord is built from this checkout, unless you give --wheel; COORD_PURE=1 skips compiling.
`java` runs the coord that is installed for this Python.
"""

import argparse
import fcntl
import os
import subprocess
import sys
import time
import traceback
from pathlib import Path

from tests.machines import guest, image, wine
from tests.machines.cluster import launch
from tests.machines.java import parts
from tests.machines.steps import HERE, emptied, run

SYSTEMS = {"guest": guest, "image": image, "cluster": launch, "java": parts, "wine": wine}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("system", choices=SYSTEMS)
    parser.add_argument(
        "--cache",
        type=Path,
        default=Path.home() / ".cache/coord-machines",
        help="keeps the base systems and the last run's files; delete it to renew them",
    )
    parser.add_argument("--name", default="", help="keeps this run's files apart from another's")
    parser.add_argument("--wheel", type=Path, help="guest, wine: install this, and build none")
    parser.add_argument("--cuts", type=int, default=3, help="guest: how many power cuts")
    parser.add_argument("--replicas", type=int, default=3, help="guest: how many lose their power")
    parser.add_argument("--no-kvm", action="store_true", help="guest: where nested KVM hangs")
    parser.add_argument("--scenario", default="page", help="cluster: or `self_check`")
    parser.add_argument(
        "--only",
        nargs="+",
        default=[],
        metavar="STEP",
        help=f"cluster, java: run these. java has {', '.join(parts.PARTS)}",
    )
    parser.add_argument("--keep", action="store_true", help="cluster: run no step, and stay up")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("run this as root: it needs chroot and namespaces")
    if options.wheel and options.system in ("image", "cluster"):
        parser.error("the Containerfile builds from the sources: leave out --wheel")
    if options.system == "java" and (options.wheel or set(options.only) - set(parts.PARTS)):
        parser.error(f"java takes no --wheel, and after --only any of {', '.join(parts.PARTS)}")
    if "/" in options.name:
        parser.error("--name becomes part of a folder's name: leave out the slash")
    if min(options.cuts, options.replicas) < 1:
        parser.error("--cuts and --replicas must be at least 1")
    return options


def check_alone(base: Path, options: argparse.Namespace) -> str:
    """Run the chosen system's check in an emptied folder, unless another run is using it."""
    work = base / (f"run-{options.name}" if options.name else "run")
    with open(f"{work}.lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another run uses {work}: end it, or give this one a --name")
        return SYSTEMS[options.system].check(base, emptied(work), options)


def main() -> int:
    options = parse()
    began = time.monotonic()
    base = options.cache.resolve() / f"coord-{options.system}"
    for name in [name for name in os.environ if name.startswith("COORD_") and name != "COORD_PURE"]:
        # These variables could point the commands at somebody's real servers.
        del os.environ[name]
    try:
        if options.system == "java":  # its base is the jars, which it fetches itself
            base.mkdir(parents=True, exist_ok=True)
        elif not (base / "made").exists():
            run("bash", HERE / "bases.sh", options.system, cwd=emptied(base))
            (base / "made").touch()
        met = check_alone(base, options)
    except Exception as error:  # noqa: BLE001
        if not isinstance(error, subprocess.SubprocessError):
            traceback.print_exc()
        print(f"{options.system}: FAILED after {time.monotonic() - began:.0f} s: {error}")
        return 1
    print(f"{options.system}: passed in {time.monotonic() - began:.0f} s: {met}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
