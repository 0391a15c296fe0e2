"""Tries coord on real systems, before a release. Run it as root, on Debian for x86-64.

guest  systemd, and power cuts on ext4     needs qemu-system-x86 mmdebstrap openssh-client
image  docs/deployment/Containerfile       needs buildah mmdebstrap
wine   Windows' CPython                    needs wine wine64, and micromamba

coord is built from this checkout; COORD_PURE=1 skips compiling.
"""

import argparse
import os
import subprocess
import sys
import time
import traceback
from pathlib import Path

from tests.machines import guest, image, wine
from tests.machines.steps import HERE, emptied, run

SYSTEMS = {"guest": guest, "image": image, "wine": wine}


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
    parser.add_argument("--wheel", type=Path, help="guest, wine: install this, and build none")
    parser.add_argument("--cuts", type=int, default=3, help="guest: how many power cuts")
    parser.add_argument("--replicas", type=int, default=3, help="guest: how many lose their power")
    parser.add_argument("--no-kvm", action="store_true", help="guest: where nested KVM hangs")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("run this as root: it needs chroot and namespaces")
    if options.wheel and options.system == "image":
        parser.error("the Containerfile builds from the sources: leave out --wheel")
    if min(options.cuts, options.replicas) < 1:
        parser.error("--cuts and --replicas must be at least 1")
    return options


def main() -> int:
    options = parse()
    began = time.monotonic()
    base = options.cache.resolve() / f"coord-{options.system}"
    for name in [name for name in os.environ if name.startswith("COORD_") and name != "COORD_PURE"]:
        # These variables could point the commands at somebody's real servers.
        del os.environ[name]
    try:
        if not (base / "made").exists():
            run("bash", HERE / "bases.sh", options.system, cwd=emptied(base))
            (base / "made").touch()
        met = SYSTEMS[options.system].check(base, emptied(base / "run"), options)
    except Exception as error:  # noqa: BLE001
        if not isinstance(error, subprocess.SubprocessError):
            traceback.print_exc()
        print(f"{options.system}: FAILED after {time.monotonic() - began:.0f} s: {error}")
        return 1
    print(f"{options.system}: passed in {time.monotonic() - began:.0f} s: {met}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
