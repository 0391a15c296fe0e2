"""Finds the mounts that show that a container was not meant to take ZooKeeper's place.

These are guesses, so the entry point only warns of them, or refuses a start without data. It never
uses a misplaced file or volume: a wrong guess would serve other data.
"""

import os
from contextlib import suppress
from pathlib import Path

from coord.base.host.files import matching
from coord.server.storage.file_systems import is_anonymous, mount_of


def misplaced_file(expected: Path, volume: Path) -> str:
    """Describe a failed attempt to mount a configuration at `expected`, with its cure; else ""."""
    folder = expected.parent
    way = (
        f"Without a file at {expected}, this container is an open server of its own: mount the"
        " replica's configuration there, or remove that mount"
    )
    with suppress(OSError):
        if folder.is_file():
            return f"{folder} is a file, but must be a folder. {way}"
        root = folder.parent.parent
        files = [*folder.parent.glob("coord*.toml"), *root.glob("coord*.toml")]
        files += [*folder.rglob("*.toml"), *volume.glob("*.toml"), *root.glob("conf/*.toml")]
        if files:
            return f"{min(files)} is not read. {way}"
        if not any(folder.iterdir()):  # as Docker mounts a misspelt folder of the host
            return f"{folder} is empty. {way}"
    return ""


def misplaced_volume(volume: Path, data: Path, expected: Path) -> str:
    """Describe a lasting `volume` that is unreadable or beside anonymous `data`; else "".

    Only a replica with a configuration at `expected` uses that volume.
    """
    mount = mount_of(volume)
    is_lasting = mount.kind not in ("", "tmpfs", "overlay") and not is_anonymous(mount)
    existing = next(filter(os.path.exists, (data, *data.parents)))
    if is_lasting and is_anonymous(mount_of(existing)):
        return (
            f"the volume at {volume} is not used, so the data are lost with the container: mount it"
            f" at {data}, or mount a replica's configuration at {expected}"
        )
    # Not for an anonymous volume: the image's own is closed to the user of ZooKeeper's image.
    try:
        if is_lasting and volume.is_mount():
            matching(volume)
    except OSError as error:
        return (
            f"the volume at {volume} cannot be read ({error.strerror}), and may hold a replica's"
            f" data: mount that replica's configuration at {expected}, or remove the volume"
        )
    return ""
