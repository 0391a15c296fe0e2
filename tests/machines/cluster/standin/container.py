"""One container of a pod, through all its restarts."""

import signal
import time
from pathlib import Path

from tests.machines.cluster.api import now
from tests.machines.cluster.standin.probes import Prober
from tests.machines.cluster.standin.process import Process
from tests.machines.cluster.standin.world import spawn

GRACE_S_MIN = 2
"""The least time between SIGTERM and SIGKILL, even after a slow `preStop`, as in the kubelet."""
BACK_OFFS_S = (0, 10, 20, 40, 80, 160, 300)
FORGIVEN_AFTER_S = 600


class Container:
    def __init__(self, spec: dict, waiting_reason: str) -> None:
        self.spec = spec
        self.process: Process | None = None
        """The container's current process, or the last one if none runs."""
        self.previous_log: Path | None = None
        self.starts = 0
        self.is_unhealthy = False
        self._state: dict = {"waiting": {"reason": waiting_reason}}
        self._last_state: dict = {}
        self._is_started = self._is_ready = False
        self._crashes, self._began = 0, 0.0

    @property
    def is_ready(self) -> bool:
        return self._is_ready and "running" in self._state

    @property
    def exit_status(self) -> int | None:
        """The container's exit status, or None if it is running or waiting to start or restart."""
        return self._state.get("terminated", {}).get("exitCode")

    def status(self) -> dict:
        status = {
            "name": self.spec["name"],
            "image": self.spec["image"],
            "imageID": "",
            "ready": self.is_ready,
            "started": self._is_started and "running" in self._state,
            "restartCount": max(0, self.starts - 1),
        }
        return status | {"state": self._state, "lastState": self._last_state}

    def wait(self, reason: str, message: str) -> None:
        if "terminated" in self._state:
            self._last_state, self.previous_log = self._state, self.process.log
        self._state = {"waiting": {"reason": reason, "message": message}}

    def begin(self, process: Process, node: str, address: str) -> None:
        self.process, self._prober = process, Prober(process, self.spec, node, address)
        self.starts += 1
        self._began = time.monotonic()
        self._state = {"running": {"startedAt": process.started_at}}
        self.is_unhealthy = self._is_started = self._is_ready = False
        spawn(self._probe, self._prober)

    def stop(self, grace_s: float) -> None:
        end = time.monotonic() + grace_s
        if grace_s and (hook := self.spec.get("lifecycle", {}).get("preStop")):
            self._prober.succeeds(hook, grace_s)
        self.process.signal(signal.SIGTERM)
        if self.process.status(max(GRACE_S_MIN, end - time.monotonic())) is None:
            self.process.signal(signal.SIGKILL)

    def end(self, exit_status: int) -> None:
        reason = "Error" if exit_status else "Completed"
        times = {"startedAt": self.process.started_at, "finishedAt": now()}
        self._state = {"terminated": {"exitCode": exit_status, "reason": reason, **times}}

    def back_off(self) -> int:
        """Put the container into CrashLoopBackOff, and return the seconds until its restart."""
        if time.monotonic() - self._began > FORGIVEN_AFTER_S:
            self._crashes = 0
        seconds = BACK_OFFS_S[min(self._crashes, len(BACK_OFFS_S) - 1)]
        self._crashes += 1
        self.wait("CrashLoopBackOff", f"back-off {seconds}s restarting failed container")
        return seconds

    def _probe(self, prober: Prober) -> None:
        if probe := self.spec.get("startupProbe"):
            verdict = next(prober.verdicts(probe), None)
            if verdict is False:
                self.is_unhealthy = True
            if not verdict:
                return
        self._is_started = True
        if probe := self.spec.get("livenessProbe"):
            spawn(self._probe_liveness, prober, probe)
        probe = self.spec.get("readinessProbe")
        for verdict in prober.verdicts(probe) if probe else [True]:
            if prober is self._prober:
                self._is_ready = verdict

    def _probe_liveness(self, prober: Prober, probe: dict) -> None:
        if not all(prober.verdicts(probe)) and prober is self._prober:
            self.is_unhealthy = True
