"""Shared by the kubelet stand-in's modules: copies of Kubernetes' objects, and thread helpers."""

import os
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from urllib.error import HTTPError

from tests.machines.cluster.api import Api, Mirror, now


class World:
    def __init__(self, work: Path) -> None:
        self.work, self.api = work, Api(work)
        self.pods = Mirror(self.api, "pods")
        self.namespaces = Mirror(self.api, "namespaces")
        self.services = Mirror(self.api, "services")
        self.config_maps = Mirror(self.api, "configmaps")
        self.secrets = Mirror(self.api, "secrets")
        self.claims = Mirror(self.api, "persistentvolumeclaims")
        self.disks = Mirror(self.api, "persistentvolumes")
        self.slices = Mirror(self.api, "/apis/discovery.k8s.io/v1/endpointslices")
        self.policies = Mirror(self.api, "/apis/networking.k8s.io/v1/networkpolicies")

    def start(self) -> None:
        for mirror in vars(self).values():
            if isinstance(mirror, Mirror):
                mirror.start()

    def write(self, method: str, path: str, body: dict | None = None) -> None:
        """Send a write to the API server, and retry after network errors, 429 and 5xx.

        Give up on other errors, such as when the object is gone or another has taken its name.
        """
        while True:
            try:
                self.api.call(method, path, body)
            except OSError as error:
                print(now(), method, path, error)
                if isinstance(error, HTTPError) and error.code < 500 and error.code != 429:
                    return
                time.sleep(1)
            else:
                return


class NotYetError(Exception):
    """A container cannot start. The arguments are the reason and the message for its status."""


def spawn(work: Callable, *arguments: object) -> threading.Thread:
    """Start a thread whose exception ends this process: a half-working kubelet would mislead."""

    def guarded() -> None:
        try:
            work(*arguments)
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread


def after_changes(mirrors: list[Mirror], act: Callable[[], None], lag_s: float = 0) -> None:
    """Call `act` in a background thread, `lag_s` seconds after any of `mirrors` has changed."""
    changed = threading.Event()

    def follow() -> None:
        while changed.wait():
            time.sleep(lag_s)
            changed.clear()
            act()

    for mirror in mirrors:
        mirror.listeners.append(changed.set)
    spawn(follow)
