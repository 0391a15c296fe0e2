"""Makes the files of a release, and tries each wheel in a clean environment.

One Linux machine compiles for both processors, with Zig's C compiler. mypyc writes the same C for
both, but not for two versions of Python: so it runs on this machine's Python of the wheel's
version, and the compiler reads the headers of the wheel's own Python. micromamba fetches both.
QEMU runs the Python of the other processor.
"""

# ruff: noqa: T201 - a command

import argparse
import os
import platform
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import zipfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PYTHONS = ["3.15"]
"""For 3.18, see `build_editable` in backend.py."""
PROCESSORS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
"""As wheels name them -> as micromamba does."""
GLIBC_MINOR = 17
TOOLS = ["auditwheel>=6.8.2", "build", "patchelf", "ziglang>=0.17.1"]
# As Python compiles its extensions. mypyc makes warnings errors, and Clang has others than GCC.
CFLAGS = "-DNDEBUG -fwrapv -fPIC -w"
PEER_OFFSET = 707  # of coord dev
EMULATED_BYTES = 16 << 30
"""QEMU cannot map a file larger than memory. A replica fits its maps to this limit of addresses."""
TRIAL_S = 600
TRIAL = """
import os
from coord.client import blocking

with blocking.connect(os.environ["COORD_HOSTS"], session_timeout=40) as zk:
    with zk.lock("/lock"):
        zk.create("/tried", b"yes")
    assert zk.get("/tried")[0] == b"yes"
"""


class ReleaseError(Exception):
    """A step has failed."""


@dataclass(frozen=True)
class Target:
    """What a compiled wheel is for."""

    python: str
    processor: str

    @property
    def is_native(self) -> bool:
        return self.processor == platform.machine()

    @property
    def native(self) -> Target:
        return Target(self.python, platform.machine())


def run(*command: str | Path, timeout: float | None = None, **environment: str) -> str:
    """Run a command that must succeed, where it finds no sources; return all that it printed."""
    words = [str(word) for word in command]
    done = subprocess.run(
        words,
        cwd="/",
        env=os.environ | {"PYTHONPATH": "", "COORD_PURE": ""} | environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        timeout=timeout,
        check=False,
    )
    if done.returncode:
        raise ReleaseError(f"{shlex.join(words)} failed:\n{done.stdout}")
    return done.stdout


def script(path: Path, *command: str | Path) -> Path:
    """Write a program that runs a command with its own arguments added."""
    path.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
    path.chmod(0o755)
    return path


def check_compiled(wheel: Path, printed: str) -> None:
    """Refuse a wheel without compiled modules: the backend goes on where compiling fails."""
    with zipfile.ZipFile(wheel) as opened:
        if not any("__mypyc." in name for name in opened.namelist()):
            reason = zipfile.Path(opened, "coord/not_compiled.txt")
            why = reason.read_text(encoding="utf-8") if reason.exists() else "no reason is recorded"
            raise ReleaseError(f"{printed}\n{wheel.name} is not compiled: {why}")


def check_glibc(wheel: Path) -> None:
    """Refuse a wheel whose tags leave out a glibc that is promised."""
    if all(int(minor) > GLIBC_MINOR for minor in re.findall(r"manylinux_2_(\d+)_", wheel.name)):
        raise ReleaseError(f"{wheel.name} needs a newer glibc than the promised 2.{GLIBC_MINOR}")


def free_port() -> int:
    """Return a port on loopback at which `coord dev` can start one replica."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as peer, suppress(OSError):
            port: int = peer.getsockname()[1] - PEER_OFFSET
            socket.create_server(("127.0.0.1", port)).close()
            return port


def try_installed(python: Path, expected: str) -> str:
    """Take a lock and write, beside a replica; return what `coord --version` says."""
    coord = (python, "-m", "coord")
    version = run(*coord, "--version").strip()
    if expected not in re.split(r"[(,:] ?", version):
        raise ReleaseError(f"the installed wheel must be {expected}, but it reports: {version}")
    options = ("--replicas", "1", "--port", str(free_port()))
    run(*coord, "dev", *options, "--", python, "-c", TRIAL, timeout=TRIAL_S)
    return version


class Release:
    """Builds in a temporary folder, with tools and Pythons of its own."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.tools = work / "tools" / "bin"
        run(sys.executable, "-m", "venv", self.tools.parent)
        run(self.tools / "pip", "install", *TOOLS)
        run(self.tools / "python", "-m", "build", "--sdist", "--outdir", work, ROOT)
        (self.sdist,) = work.glob("*.tar.gz")

    def folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.work))

    def prefix(self, target: Target) -> Path:
        """Return where the Python of a target is installed; fetch it the first time."""
        prefix = self.work / f"{target.python}-{target.processor}"
        if not prefix.exists():
            subdir = PROCESSORS[target.processor]
            wanted = [f"python={target.python}", "pip" if target.is_native else f"sysroot_{subdir}"]
            options = ("--yes", "--platform", subdir, "--channel", "conda-forge")
            run("micromamba", "create", *options, "--prefix", prefix, *wanted)
        return prefix

    def pip(self, target: Target) -> tuple[Path | str, ...]:
        return self.prefix(target.native) / "bin" / "python", "-m", "pip"

    def build(self, target: Target, *options: str, **environment: str) -> tuple[Path, str]:
        """Build from a fresh copy of the source archive; return the wheel, and what was printed."""
        folder = self.folder()
        run("tar", "-xf", self.sdist, "-C", folder)
        (sources,) = folder.iterdir()
        command = (*self.pip(target), "wheel", "--verbose", "--no-deps", *options)
        printed = run(*command, "--wheel-dir", folder, sources, **environment)
        (wheel,) = folder.glob("*.whl")
        return wheel, re.sub(r"(?m)^ *(adding|copying|creating) .*\n", "", printed)

    def compile(self, target: Target) -> Path:
        """Return the compiled wheel. auditwheel tags it with the oldest glibc that will do."""
        folder, processor = self.folder(), target.processor
        zig = (self.tools / "python", "-m", "ziglang", "cc")
        compiler = script(folder / "cc", *zig, "-target", f"{processor}-linux-gnu.2.{GLIBC_MINOR}")
        headers = self.prefix(target) / "include" / f"python{target.python}"
        abi = f"cpython-{target.python.replace('.', '')}"
        wheel, printed = self.build(
            target,
            f"--config-settings=--build-option=--plat-name=linux_{processor}",
            CC=str(compiler),
            CFLAGS=f"{CFLAGS} -I{headers}",
            LDSHARED=f"{compiler} -shared -s",
            SETUPTOOLS_EXT_SUFFIX=f".{abi}-{processor}-linux-gnu.so",
        )
        check_compiled(wheel, printed)
        path = f"{self.tools}{os.pathsep}{os.environ['PATH']}"  # for patchelf
        run(self.tools / "auditwheel", "repair", "--wheel-dir", folder, wheel, PATH=path)
        (tagged,) = folder.glob("*.whl")
        check_glibc(tagged)
        return tagged

    def try_wheel(self, wheel: Path, target: Target, expected: str) -> str:
        """Install it and what it needs without a compiler, and run it; return what that showed."""
        wanted = ("--only-binary", ":all:", f"{wheel}[server]")
        if target.is_native:
            python = self.folder() / "bin" / "python"
            run(self.pip(target)[0], "-m", "venv", "--without-pip", python.parents[1])
            run(*self.pip(target), "--python", python, "install", *wanted)
            return try_installed(python, expected)
        qemu = f"qemu-{target.processor}"
        if not shutil.which(qemu):
            return f"NOT TRIED: install {qemu} (on Debian: qemu-user) to run this wheel"
        prefix = self.prefix(target)
        site = prefix / "lib" / f"python{target.python}" / "site-packages"
        tags = (f"--platform=manylinux{glibc}_{target.processor}" for glibc in ("2014", "_2_28"))
        run(*self.pip(target), "install", *tags, "--target", site, *wanted)
        # Python takes the script for sys.executable, so replicas are emulated, too.
        python = prefix / "bin" / "emulated"
        sysroot = prefix / f"{target.processor}-conda-linux-gnu" / "sysroot"
        limit = ("prlimit", f"--as={EMULATED_BYTES}")
        script(python, *limit, qemu, "-L", sysroot, "-0", python, prefix / "bin" / "python")
        return f"{try_installed(python, expected)}, emulated"


def make(targets: list[Target], out: Path) -> None:
    """Fill `out`, but only once every step has succeeded."""
    with tempfile.TemporaryDirectory(prefix="coord-release-") as work:
        release = Release(Path(work))
        first = targets[0].native
        pure, _printed = release.build(first, COORD_PURE="1")
        print(f"{pure.name}: {release.try_wheel(pure, first, 'not compiled')}", flush=True)
        made = [release.sdist, pure]
        for target in targets:
            made.append(wheel := release.compile(target))
            print(f"{wheel.name}: {release.try_wheel(wheel, target, 'compiled')}", flush=True)
        out.mkdir(parents=True, exist_ok=True)
        for path in made:
            shutil.copy(path, out)
    print(f"wrote the {len(made)} files of the release to {out}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    several = {"nargs": "+", "help": "build wheels only for these; default: for all"}
    parser.add_argument("--python", choices=PYTHONS, default=PYTHONS, **several)
    parser.add_argument("--processor", choices=PROCESSORS, default=[*PROCESSORS], **several)
    parser.add_argument(
        "--out",
        type=Path,
        default=ROOT / "build" / "release",
        help="the empty folder to write to; default: build/release",
    )
    asked = parser.parse_args()
    if sys.platform != "linux" or platform.machine() not in PROCESSORS:
        sys.exit(f"this needs Linux on x86-64 or arm64, not {sys.platform} {platform.machine()}")
    if not shutil.which("micromamba"):
        sys.exit("micromamba is not on PATH. Install it: it downloads each version of Python")
    if asked.out.exists() and any(asked.out.iterdir()):
        sys.exit(f"{asked.out} is not empty: remove it, or name another folder with --out")
    try:
        make([Target(each, on) for each in asked.python for on in asked.processor], asked.out)
    except (ReleaseError, subprocess.TimeoutExpired) as failure:
        sys.exit(str(failure))


if __name__ == "__main__":
    main()
