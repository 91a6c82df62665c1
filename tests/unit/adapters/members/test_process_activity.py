"""Whether a process works, sleeps, is suspended, or has ended."""

from __future__ import annotations

import signal
import subprocess
import sys
from dataclasses import replace

from testbed.waiting import wait_until

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.members.processes import activity_of
from quaestor_actors.core.process_id import ProcessId


def test__activity__of_a_process_at_work_stopped_and_ended() -> None:
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as process:
        try:
            found = ProcessId(pid=process.pid, start_ticks=proc_stat.start_ticks(process.pid) or 0)
            wait_until(lambda: (seen := activity_of(found)) and seen.waits and seen.processor_s > 0, what="it to work")
            assert activity_of(replace(found, start_ticks=found.start_ticks + 1)) is None
            process.send_signal(signal.SIGSTOP)
            wait_until(lambda: (seen := activity_of(found)) and not seen.waits, what="it to stand still")
        finally:
            process.kill()
    assert activity_of(found) is None
