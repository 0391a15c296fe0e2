"""Three helper modules that an older release starts by name still run after an upgrade on disk.

The helper for history queries only asks for a restart of the replica.
"""

import json
import signal
import subprocess
import sys

from coord.cli import guardian
from tests.support.commands import COMMAND_S, run


def test_a_replica_of_release_0_3_can_start_a_job_of_its_console():
    job = json.dumps({"sides": ["YQ==", "Yg=="]})
    done = run(sys.executable, "-P", "-m", "coord.tasks.console_job", typed=job)
    assert [line[0] + line[-1] for line in json.loads(done.stdout)["difference"][-2:]] == [
        "-a",
        "+b",
    ]


def test_a_history_query_of_a_running_0_4_replica_asks_for_a_restart(tmp_path):
    job = json.dumps({"folder": str(tmp_path), "request": {}, "who": [], "lack": ""})
    done = run(sys.executable, "-P", "-m", "coord.history.queries", typed=job)
    assert "restart the replica" in json.loads(done.stdout)["error"]


def test_a_coord_lock_of_a_release_can_start_a_guardian_that_kills_its_command():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=0) as command:
        run(sys.executable, "-I", "-S", guardian.__file__, "1.0", typed=f"{command.pid}\n")
        assert command.wait(COMMAND_S) == -signal.SIGKILL
