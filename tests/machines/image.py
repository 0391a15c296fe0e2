"""Builds the Containerfile with buildah on a local base, and runs image.sh with the result."""

import os
import re
import shutil
from argparse import Namespace
from pathlib import Path

from tests.machines.steps import run, run_alone
from tests.support.pages import DEPLOYMENT, ROOT

BASE = """
FROM scratch
ADD root.tar authorities.pem /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin PIP_CERT=/authorities.pem COORD_PURE={pure}
"""
AUTHORITIES = os.environ.get("PIP_CERT", "/etc/ssl/certs/ca-certificates.crt")
"""This host's CA bundle, which pip also uses inside the image build."""
BUILD = ("buildah", "build", "--pull-never", "--layers", "--format=docker")
CONTAINERFILE = DEPLOYMENT / "Containerfile"


def prepare_base(base: Path, work: Path, driver: str) -> tuple[str | Path, ...]:
    """Point buildah at a store in `base`. Return the command that builds the local base image."""
    (work / "storage.conf").write_text(
        f'[storage]\ndriver = "{driver}"\ngraphroot = "{base}/store"\nrunroot = "{base}/state"\n'
    )
    os.environ["CONTAINERS_STORAGE_CONF"] = str(work / "storage.conf")
    os.environ["BUILDAH_ISOLATION"] = "chroot"
    (name,) = {*re.findall(r"(?m)^FROM (\S+)", CONTAINERFILE.read_text())}
    (work / "Containerfile").write_text(BASE.format(pure=os.environ.get("COORD_PURE", "")))
    (work / "root.tar").hardlink_to(base / "root.tar")
    shutil.copy2(AUTHORITIES, work / "authorities.pem")
    return (*BUILD, "--tag", name, work)


def check(base: Path, work: Path, options: Namespace) -> str:
    try:
        run(*prepare_base(base, work, "vfs"))
        run(*BUILD, "--tag", "coord", "--file", CONTAINERFILE, ROOT)
        return run_alone("image.sh", work)
    finally:
        run("buildah", "rm", "--all")
