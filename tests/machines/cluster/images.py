"""Builds the test cluster's container images, and maps image names to them."""

import fcntl
import json
import os
import re
import shutil
from pathlib import Path
from urllib.parse import quote

from tests.machines.steps import ALONE, emptied, run
from tests.support.pages import DEPLOYMENT, ROOT

BASE = """
FROM scratch
ADD root.tar authorities.pem /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin PIP_CERT=/authorities.pem COORD_PURE={pure}
"""
AUTHORITIES = os.environ.get("PIP_CERT", "/etc/ssl/certs/ca-certificates.crt")
"""This host's CA bundle, which pip also uses inside the image build."""
BUILD = ("buildah", "build", "--pull-never", "--layers", "--format=docker")
CONTAINERFILE = DEPLOYMENT.relative_to(ROOT) / "Containerfile"
RELEASE = "8eeda265"
"""The commit of version 0.18, which a scenario upgrades by applying the current manifests."""
NOT_INSTALLED = ("docs", "tests", "benchmarks")
"""Folders that the image build ignores, so that changes in them keep its cached layers valid."""
UNPACK = """
container=$(buildah from --pull-never "$1")
cp --archive "$(buildah mount "$container")" "$2/root"
buildah inspect --type image "$1" >"$2/inspected.json"
buildah rm --all
"""


def build_images(base: Path, work: Path) -> None:
    """Build the images `checkout` and `released`, and tag them coord:latest and coord:released."""
    folder = emptied(work / "build")
    released = emptied(folder / "released")
    run("git", "archive", "--output", folder / "released.tar", RELEASE, cwd=ROOT)
    run("tar", "--extract", "--file", folder / "released.tar", cwd=released)
    ignored = folder / "ignored"
    ignored.write_text("\n".join([(ROOT / ".dockerignore").read_text(), *NOT_INSTALLED]))
    with (base / "store.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # buildah mounts its layers below the cache. ALONE keeps those mounts from the host.
        run(*ALONE, *_prepare_base(base, emptied(folder / "base"), ROOT, released))
        for image, source in {"checkout": ROOT, "released": released}.items():
            file = source / CONTAINERFILE
            run(*ALONE, *BUILD, "--ignorefile", ignored, "--tag", image, "--file", file, source)
            run(*ALONE, "sh", "-ec", UNPACK, "unpack", image, emptied(work / "images" / image))
    tag(work, "checkout", "coord:latest")
    tag(work, "released", "coord:released")


def _prepare_base(base: Path, work: Path, *sources: Path) -> tuple[str | Path, ...]:
    """Point buildah at a store in `base`. Return the command that builds the base image."""
    (work / "storage.conf").write_text(
        f'[storage]\ndriver = "overlay"\ngraphroot = "{base}/store"\nrunroot = "{base}/state"\n'
    )
    os.environ["CONTAINERS_STORAGE_CONF"] = str(work / "storage.conf")
    os.environ["BUILDAH_ISOLATION"] = "chroot"
    text = "".join((each / CONTAINERFILE).read_text() for each in sources)
    tags = [f"--tag={name}" for name in {*re.findall(r"(?m)^FROM (\S+)", text)}]
    (work / "Containerfile").write_text(BASE.format(pure=os.environ.get("COORD_PURE", "")))
    (work / "root.tar").hardlink_to(base / "root.tar")
    shutil.copy2(AUTHORITIES, work / "authorities.pem")
    return (*BUILD, *tags, work)


def build_prometheus(base: Path, work: Path) -> None:
    """Make the image `prometheus`, by adding that program to a copy of `checkout`."""
    image = work / "images/prometheus"
    run("cp", "--archive", "--link", work / "images/checkout", image)
    shutil.copy(base / "prometheus/bin/prometheus", image / "root/usr/bin")
    tag(work, "prometheus", "prometheus")


def tag(work: Path, image: str, name: str) -> None:
    """Let containers that start from now on find an image under this name."""
    link = _link(work, name)
    link.parent.mkdir(exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to((work / "images" / image).resolve(strict=True))


def find(work: Path, name: str) -> tuple[Path, dict] | None:
    """Return the root file system and the configuration of the named image, or None."""
    folder = _link(work, name).resolve()
    if not folder.exists():
        return None
    return folder / "root", json.loads((folder / "inspected.json").read_text())["Docker"]["config"]


def _link(work: Path, name: str) -> Path:
    has_tag = ":" in name.rpartition("/")[2]
    return work / "tags" / quote(name if has_tag else f"{name}:latest", safe="")
