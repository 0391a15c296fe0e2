"""On Windows, a child command runs inside a job object."""

import signal
from types import SimpleNamespace

from coord.cli.child import windows_jobs


class NotedKernel:
    """A stand-in for Windows' kernel32, which records the names of the functions called."""

    def __init__(self):
        self.calls = []

    def __getattr__(self, name):
        def call(*arguments):
            limit = f" {arguments[2][4]:x}" if name == "SetInformationJobObject" else ""
            self.calls.append(name + limit)
            return 1

        return call


def test_on_windows_a_child_runs_only_inside_a_job_that_kills_it(monkeypatch):
    kernel = NotedKernel()
    monkeypatch.setattr(windows_jobs, "_kernel", kernel)
    monkeypatch.setattr(windows_jobs, "_library", lambda _name: kernel)
    job = windows_jobs.Job(SimpleNamespace(pid=7, _handle=8))
    windows_jobs.signal_job(7, signal.SIGTERM)
    windows_jobs.signal_job(7, windows_jobs.KILL)
    job.close(spares=False)
    job.close(spares=True)
    assert kernel.calls == [
        *("CreateJobObjectW", "SetInformationJobObject 2000"),
        *("AssignProcessToJobObject", "NtResumeProcess"),
        "GenerateConsoleCtrlEvent",
        *("OpenJobObjectW", "TerminateJobObject", "CloseHandle"),
        "CloseHandle",
        *("SetInformationJobObject 0", "CloseHandle"),
    ]


def test_on_windows_a_child_without_pythons_private_handle_is_opened_by_its_id(monkeypatch):
    kernel = NotedKernel()
    monkeypatch.setattr(windows_jobs, "_kernel", kernel)
    monkeypatch.setattr(windows_jobs, "_library", lambda _name: kernel)
    windows_jobs.Job(SimpleNamespace(pid=7))
    assert kernel.calls[2:] == ["OpenProcess", "AssignProcessToJobObject", "NtResumeProcess"]
