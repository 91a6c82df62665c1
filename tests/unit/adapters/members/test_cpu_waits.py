"""How long members have waited for a processor, with real processes on one processor."""

from __future__ import annotations

import os
import subprocess
import sys

from testbed.waiting import wait_until

from quaestor_actors.adapters.members.processes import measure_longest_cpu_wait_s


def test__two_processes_share_a_processor__each_has_waited_for_it() -> None:
    own = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(own)})
    # The member itself is a shell, which only sleeps.
    command = ["/bin/sh", "-c", f"{sys.executable} -c 'while True: pass'; true"]
    try:
        busy = [subprocess.Popen(command, start_new_session=True) for _ in range(2)]
    finally:
        os.sched_setaffinity(0, own)
    try:
        wait_until(lambda: all(measure_longest_cpu_wait_s(each.pid) > 0.1 for each in busy))
    finally:
        for each in busy:
            os.killpg(each.pid, 9)
            each.wait()


def test__process_that_has_ended__has_not_waited() -> None:
    ended = subprocess.Popen(["/bin/true"], start_new_session=True)
    ended.wait()
    assert measure_longest_cpu_wait_s(ended.pid) == 0.0
