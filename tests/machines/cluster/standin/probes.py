"""Runs the liveness, readiness and startup probes of containers, and their lifecycle hooks."""

import http.client
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator

from tests.machines.cluster.standin import network
from tests.machines.cluster.standin.process import Process

# The kubelet does not verify a pod's certificate either.
TRUSTING = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TRUSTING.check_hostname = False
TRUSTING.verify_mode = ssl.CERT_NONE


def port_number(container: dict, port: int | str) -> int:
    named = {each.get("name"): each["containerPort"] for each in container.get("ports", [])}
    return port if isinstance(port, int) else named[port]


def http_get(address: str, container: dict, request: dict, timeout: float) -> tuple[int, bytes]:
    """Send the `httpGet` of a probe. Return the status and the body."""
    place = (address, port_number(container, request["port"]))
    if request["scheme"] == "HTTPS":
        connection = http.client.HTTPSConnection(*place, timeout=timeout, context=TRUSTING)
    else:
        connection = http.client.HTTPConnection(*place, timeout=timeout)
    headers = {each["name"]: each["value"] for each in request.get("httpHeaders", [])}
    try:
        connection.request("GET", request["path"], headers={"Connection": "close", **headers})
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


class Prober:
    def __init__(self, process: Process, container: dict, node: str, address: str) -> None:
        self._process, self._container = process, container
        self._node, self._address = node, address

    def verdicts(self, probe: dict) -> Iterator[bool]:
        """Probe while the process runs. Yield each result that has reached its threshold."""
        due = time.monotonic() + probe.get("initialDelaySeconds", 0)
        last, streak = None, 0
        while self._process.status(max(0, due - time.monotonic())) is None:
            due = time.monotonic() + probe["periodSeconds"]
            was_silent = network.is_silent(self._node)
            passed = self.succeeds(probe, probe["timeoutSeconds"])
            if was_silent or network.is_silent(self._node):
                continue  # a real kubelet's probe is local, and would not be dropped
            last, streak = passed, streak + 1 if passed == last else 1
            if streak >= probe["successThreshold" if passed else "failureThreshold"]:
                yield passed

    def succeeds(self, action: dict, timeout: float) -> bool:
        """Carry out the action of a probe or a lifecycle hook, and return whether it succeeded."""
        try:
            if request := action.get("httpGet"):
                return 200 <= http_get(self._address, self._container, request, timeout)[0] < 400
            if "exec" in action:
                return self._exits_well(action["exec"]["command"], timeout)
            if "sleep" in action:
                return self._process.status(min(timeout, action["sleep"]["seconds"])) is None
            port = port_number(self._container, action["tcpSocket"]["port"])
            socket.create_connection((self._address, port), timeout).close()
        except OSError, KeyError, http.client.HTTPException, subprocess.TimeoutExpired:
            return False
        return True

    def _exits_well(self, command: list[str], timeout: float) -> bool:
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        return self._process.execute(command, **streams).wait(timeout) == 0
