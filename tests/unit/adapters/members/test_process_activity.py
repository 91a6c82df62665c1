"""Whether a process works, sleeps, is suspended, or has ended."""

from __future__ import annotations

import signal
import subprocess
import sys
from dataclasses import replace

from testbed.waiting import wait_until

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.members.processes import read_activity
from quaestor_actors.core.process_id import ProcessId


def test__activity__of_a_process_at_work_stopped_and_ended() -> None:
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as process:
        try:
            found = ProcessId(pid=process.pid, start_ticks=proc_stat.read_start_ticks(process.pid) or 0)
            wait_until(
                lambda: (seen := read_activity(found)) and seen.is_waiting_for_cpu_or_disk and seen.cpu_s > 0,
                what="it to work",
            )
            assert read_activity(replace(found, start_ticks=found.start_ticks + 1)) is None
            process.send_signal(signal.SIGSTOP)
            wait_until(
                lambda: (seen := read_activity(found)) and not seen.is_waiting_for_cpu_or_disk, what="it to stand still"
            )
        finally:
            process.kill()
    assert read_activity(found) is None
