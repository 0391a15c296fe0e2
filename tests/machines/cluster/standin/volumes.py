"""The volumes of one pod."""

import base64
import os
import shutil
import threading
import time
from contextlib import suppress
from pathlib import Path

from tests.machines.cluster.standin.disks import Disks
from tests.machines.cluster.standin.world import NotYetError, World

Files = dict[str, tuple[bytes, int]]
"""The content and the mode of each file, by its path."""
PROJECTED = {"configMap", "secret", "projected"}


def read_keys(world: World, kind: str, namespace: str, source: dict) -> dict[str, bytes]:
    """Return the data of a `configMap` or a `secret`. Raise KeyError if a needed one is missing."""
    name = source.get("secretName") or source["name"]
    found = (world.secrets if kind == "secret" else world.config_maps).get(namespace, name)
    if found is None:
        if source.get("optional"):
            return {}
        raise KeyError(f"{kind} {name}")
    encoded = found.get("data" if kind == "secret" else "binaryData", {})
    texts = {} if kind == "secret" else found.get("data", {})
    return {key: text.encode() for key, text in texts.items()} | {
        key: base64.b64decode(text) for key, text in encoded.items()
    }


class Volumes:
    def __init__(self, world: World, disks: Disks, pod: dict, folder: Path) -> None:
        self._world, self._disks, self._pod, self._folder = world, disks, pod, folder
        self._group = pod["spec"].get("securityContext", {}).get("fsGroup")
        self._volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", [])}
        self._sources: dict[str, Path] = {}
        self._written: dict[str, Files] = {}
        self._refreshing = threading.Lock()  # each container has a thread

    def prepare(self) -> None:
        """Make the volumes that are not there yet, or raise NotYetError."""
        for name, volume in self._volumes.items():
            if name not in self._sources:
                self._sources[name] = self._make(volume)

    def refresh(self) -> None:
        """Update the files of mounted ConfigMaps and Secrets. A deleted one keeps its files."""
        for name in self._written:
            with self._refreshing, suppress(NotYetError):
                self._project(self._volumes[name])

    def mounts(self, container: dict) -> list[tuple[Path, str, bool]]:
        """Return the source and the target of each mount, and whether it is read-only."""
        mounts = []
        for mount in sorted(container.get("volumeMounts", []), key=lambda x: x["mountPath"]):
            volume = self._volumes[mount["name"]]
            source = self._sources[mount["name"]] / mount.get("subPath", "")
            if not source.exists():
                source.mkdir(parents=True)
                source.chmod(source.parent.stat().st_mode)
            is_read_only = any(
                each.get("readOnly") for each in (mount, volume.get("persistentVolumeClaim", {}))
            )
            mounts.append(
                (source, mount["mountPath"], is_read_only or volume["name"] in self._written)
            )
        return mounts

    def remove(self) -> None:
        self._disks.detach(self._pod)
        if self._folder.exists():
            shutil.rmtree(self._folder)

    def _make(self, volume: dict) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            return self._disks.attach(self._pod, claim["claimName"])
        folder = self._folder / volume["name"]
        folder.mkdir(parents=True, exist_ok=True)
        if "emptyDir" in volume:
            os.chown(folder, 0, self._group or 0)
            folder.chmod(0o777 if self._group is None else 0o2777)
        elif PROJECTED & volume.keys():
            self._project(volume)
        else:
            raise NotYetError("Unsupported", f"the stand-in lacks this kind of volume: {volume}")
        return folder

    def _project(self, volume: dict) -> None:
        try:
            files = self._files(volume)
        except KeyError as missing:
            message = f"the volume {volume['name']} lacks {missing}"
            raise NotYetError("ContainerCreating", message) from None
        if self._written.get(volume["name"]) != files:
            self._swap(self._folder / volume["name"], files)
            self._written[volume["name"]] = files

    def _files(self, volume: dict) -> Files:
        """Return the files of a volume's ConfigMaps and Secrets. Tokens and others are left out."""
        (kind,) = PROJECTED & volume.keys()
        files = {}
        for part in volume[kind]["sources"] if kind == "projected" else [volume]:
            for origin in {"configMap", "secret"} & part.keys():
                source = part[origin]
                data = read_keys(self._world, origin, self._pod["metadata"]["namespace"], source)
                for item in source.get("items") or [{"key": key, "path": key} for key in data]:
                    if item["key"] in data or not source.get("optional"):
                        mode = item.get("mode", volume[kind]["defaultMode"])
                        files[item["path"]] = data[item["key"]], mode
        return files

    def _swap(self, folder: Path, files: Files) -> None:
        """Replace all files at once, through the link `..data`, as the kubelet does."""
        new, link = folder / f"..{time.time_ns()}", folder / "..data"
        new.mkdir()
        for path, (content, mode) in files.items():
            (new / path).parent.mkdir(parents=True, exist_ok=True)
            (new / path).write_bytes(content)
            os.chown(new / path, 0, self._group or 0)
            (new / path).chmod(mode if self._group is None else mode | 0o440)
        (folder / "..next").symlink_to(new.name)
        (folder / "..next").rename(link)
        for entry in new.iterdir():
            if not (folder / entry.name).is_symlink():
                (folder / entry.name).symlink_to(f"..data/{entry.name}")
        for entry in list(folder.iterdir()):
            if not entry.is_symlink() and entry != new:
                shutil.rmtree(entry)
            elif not entry.exists():
                entry.unlink()
