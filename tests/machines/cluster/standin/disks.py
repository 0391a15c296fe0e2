"""The default StorageClass. Its disks are folders, which attach to any one node at a time."""

import shutil
import subprocess
import threading
from pathlib import Path

from tests.machines.cluster.standin.world import NotYetError, World

PROVISIONER = "coord.test/folders"
STORAGE_CLASS = {
    "metadata": {
        "name": "standard",
        "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
    },
    "provisioner": PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
}


class Disks:
    def __init__(self, world: World) -> None:
        self._world = world
        self._users: set[tuple[str, str, str]] = set()
        """The disk, the node and the pod's uid, for each disk that a pod is using."""
        self._lock = threading.Lock()
        world.write("POST", "/apis/storage.k8s.io/v1/storageclasses", STORAGE_CLASS)

    def provision(self) -> None:
        """Make a disk for each claim that a pod waits for, and delete those of deleted claims."""
        for claim in self._world.claims.all():
            name = f"pvc-{claim['metadata']['uid']}"
            is_due = "volume.kubernetes.io/selected-node" in claim["metadata"].get(
                "annotations", {}
            )
            if is_due and not self._folder(name).exists():
                (self._folder(name) / "lost+found").mkdir(mode=0o700, parents=True)
                self._world.write("POST", "persistentvolumes", self._describe(name, claim))
        for disk in self._world.disks.all():
            name, policy = disk["metadata"]["name"], disk["spec"]["persistentVolumeReclaimPolicy"]
            is_released = disk["status"].get("phase") == "Released"
            if is_released and policy == "Delete" and self._folder(name).exists():
                shutil.rmtree(self._folder(name))
                self._world.write("DELETE", f"persistentvolumes/{name}")

    def attach(self, pod: dict, claim_name: str) -> Path:
        claim = self._world.claims.get(pod["metadata"]["namespace"], claim_name)
        if not claim or not (name := claim["spec"].get("volumeName")):
            raise NotYetError("ContainerCreating", f"the claim {claim_name} is not bound")
        node = pod["spec"]["nodeName"]
        with self._lock:
            if any(disk == name and other != node for disk, other, _ in self._users):
                raise NotYetError("ContainerCreating", f"Multi-Attach error for volume {name}")
            self._users.add((name, node, pod["metadata"]["uid"]))
        _give_to_group(self._folder(name), pod["spec"].get("securityContext", {}))
        return self._folder(name)

    def detach(self, pod: dict) -> None:
        with self._lock:
            self._users = {user for user in self._users if user[2] != pod["metadata"]["uid"]}

    def _folder(self, name: str) -> Path:
        return self._world.work / "disks" / name

    def _describe(self, name: str, claim: dict) -> dict:
        return {
            "metadata": {
                "name": name,
                "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER},
            },
            "spec": {
                "capacity": claim["spec"]["resources"]["requests"],
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": STORAGE_CLASS["metadata"]["name"],
                "persistentVolumeReclaimPolicy": "Delete",
                "hostPath": {"path": str(self._folder(name))},
                "claimRef": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")},
            },
        }


def _give_to_group(folder: Path, security: dict) -> None:
    """Apply `fsGroup`. As with the kubelet, the group may then read and write every file."""
    if (group := security.get("fsGroup")) is None:
        return
    if security.get("fsGroupChangePolicy") == "OnRootMismatch" and folder.stat().st_gid == group:
        return
    # Another pod may delete files meanwhile, so failures do not count.
    subprocess.run(["chgrp", "--recursive", str(group), folder], check=False)
    subprocess.run(["chmod", "--recursive", "g+rw", folder], check=False)
    subprocess.run(["find", folder, "-type", "d", "-exec", "chmod", "g+xs", "{}", "+"], check=False)
