"""A client of the Kubernetes API server of the test cluster."""

import json
import ssl
import threading
import time
import urllib.request
from collections.abc import Callable
from http.client import HTTPException, HTTPResponse
from pathlib import Path

ADDRESS = "10.9.0.1"
"""The address of the control plane, the DNS server and the stand-in for the kubelets."""
SERVER = f"https://{ADDRESS}:6443"
CERTIFICATE, KEY = "cluster.crt", "cluster.key"
WATCH_S = 600


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def full_name(item: dict) -> tuple[str, str]:
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]


class Api:
    def __init__(self, work: Path) -> None:
        self._tls = ssl.create_default_context(cafile=work / CERTIFICATE)
        self._tls.load_cert_chain(work / CERTIFICATE, work / KEY)

    def open(self, method: str, path: str, body: dict | None = None) -> HTTPResponse:
        """Send a request and return the response. A relative path is taken below /api/v1."""
        url = SERVER + (path if path.startswith("/") else f"/api/v1/{path}")
        kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": f"application/{kind}"}
        request = urllib.request.Request(url, data, headers, method=method)
        return urllib.request.urlopen(request, context=self._tls, timeout=WATCH_S + 60)

    def call(self, method: str, path: str, body: dict | None = None) -> dict:
        with self.open(method, path, body) as response:
            return json.load(response)


class Mirror:
    """A local copy of all Kubernetes objects of one kind, which a watch keeps up to date."""

    def __init__(self, api: Api, path: str) -> None:
        self._api, self._path = api, path
        self._items: dict[tuple[str, str], dict] = {}
        self.listeners: list[Callable[[], object]] = []
        """Functions that are called after each change of the mirrored objects."""

    def get(self, namespace: str, name: str) -> dict | None:
        return self._items.get((namespace, name))

    def all(self) -> list[dict]:
        return list(self._items.values())

    def start(self) -> None:
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        while True:
            try:
                self._list_and_watch()
            except (OSError, HTTPException) as error:
                print(now(), f"the watch of {self._path} broke, and begins again: {error}")
                time.sleep(1)

    def _list_and_watch(self) -> None:
        listed = self._api.call("GET", self._path)
        self._replace({full_name(item): item for item in listed["items"]})
        version = listed["metadata"]["resourceVersion"]
        query = f"watch=1&resourceVersion={version}&timeoutSeconds={WATCH_S}"
        with self._api.open("GET", f"{self._path}?{query}") as lines:
            for event in map(json.loads, lines):
                if event["type"] == "ERROR":
                    return
                items = {**self._items, full_name(event["object"]): event["object"]}
                if event["type"] == "DELETED":
                    del items[full_name(event["object"])]
                self._replace(items)

    def _replace(self, items: dict) -> None:
        self._items = items  # a new dict each time, because other threads read it
        for listener in self.listeners:
            listener()
