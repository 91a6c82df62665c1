"""Measures the processor time and the memory of real processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import psutil
import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.members.usage import (
    MIN_PERIOD_S,
    UsageMeter,
)

MEGABYTE = 1 << 20

BUSY = "print('ready', flush=True)\nwhile True: pass"
IDLE = "import time\nheld = b'x' * 50_000_000\nprint('ready', flush=True)\ntime.sleep(1000)"
BUSY_CHILD = f"import subprocess, sys\nsubprocess.run([sys.executable, '-c', {BUSY!r}])"


class HandClock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


@contextmanager
def running(program: str) -> Iterator[int]:
    """Run a program in a session of its own, and yield its pid when it is ready."""
    process = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, start_new_session=True)
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == b"ready\n"
        yield process.pid
    finally:
        # Kill its children, too.
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        assert process.stdout is not None
        process.stdout.close()


@pytest.mark.parametrize("program", [BUSY, BUSY_CHILD])
def test__busy_process__uses_processor_time(program: str) -> None:
    clock = HandClock()
    meter = UsageMeter(clock=clock)
    with running(program) as busy, running(IDLE) as idle:
        first = meter.measure([busy, idle])
        assert (first[busy].cpu_percent, first[idle].cpu_percent) == (None, None)

        def used() -> float:
            clock.now += 1.0
            found = meter.measure([busy, idle])
            assert found[idle].cpu_percent == 0.0
            return found[busy].cpu_percent or 0.0

        assert wait_until(lambda: used() > 0, 20.0, "time to be taken")


def test__memory__is_that_of_the_process() -> None:
    with running(IDLE) as idle:
        assert UsageMeter().measure([idle])[idle].memory_bytes > 50 * MEGABYTE


def test__children__count() -> None:
    child = f"import subprocess, sys\nsubprocess.run([sys.executable, '-c', {IDLE!r}])"
    with running(child) as parent:
        assert UsageMeter().measure([parent])[parent].memory_bytes > 50 * MEGABYTE


def test__short_periods__keep_the_last_figure() -> None:
    clock = HandClock()
    meter = UsageMeter(clock=clock)
    with running(BUSY) as busy:
        meter.measure([busy])
        clock.now += MIN_PERIOD_S / 2
        assert meter.measure([busy])[busy].cpu_percent is None
        clock.now += MIN_PERIOD_S
        assert meter.measure([busy])[busy].cpu_percent is not None


def test__process_that_becomes_a_member_later__has_used_its_time_during_its_whole_life() -> None:
    clock = HandClock()
    meter = UsageMeter(clock=clock)
    with running(IDLE) as idle:
        clock.now = read_boot_clock() + 1000
        meter.measure([])
        clock.now += 1.0
        usage = meter.measure([idle])[idle]
    assert usage.cpu_percent == pytest.approx(usage.cpu_s / 10, rel=0.1)


DETACHING = f"""
import subprocess, sys
child = {IDLE.replace("time.sleep(1000)", "input()")!r}
subprocess.Popen([sys.executable, "-c", child], stdin=subprocess.PIPE, start_new_session=True).wait()
"""
WORKING_ON_SIGNAL = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
print("ready", flush=True)
signal.sigwait([signal.SIGUSR1])
os.system("i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done")
signal.pause()
"""


def test__child_in_its_own_session__counts() -> None:
    with running(DETACHING) as parent:
        assert UsageMeter().measure([parent])[parent].memory_bytes > 50 * MEGABYTE


def test__children_that_have_ended_between_two_measurements__count() -> None:
    clock = HandClock()
    meter = UsageMeter(clock=clock)
    with running(WORKING_ON_SIGNAL) as parent:
        meter.measure([parent])
        os.kill(parent, signal.SIGUSR1)
        used_s = wait_until(lambda: sum(psutil.Process(parent).cpu_times()[2:4]), 20.0, "the child's end")
        clock.now += 1.0
        assert meter.measure([parent])[parent].cpu_percent >= 100 * used_s - 0.001


def test__ended_process__is_left_out() -> None:
    with running(IDLE) as idle:
        pass
    assert UsageMeter().measure([idle]) == {}


SPIN = "while :; do :; done"
WAITING_PARENT = f"import os, signal\nprint('ready', flush=True)\nos.system({SPIN!r})\nsignal.pause()"
ORPHANING = f"import os, signal\nos.system('({SPIN}) &')\nprint('ready', flush=True)\nsignal.pause()"


@pytest.mark.parametrize("program", [WAITING_PARENT, ORPHANING], ids=["child", "orphan"])
def test__total__keeps_the_time_of_processes_that_have_ended(program: str) -> None:
    totals = UsageMeter()
    with running(program) as leader:
        wait_until(lambda: totals.measure([leader])[leader].cpu_s > 0.2, 20.0, "time to be taken")
        (busy,) = (pid for pid in psutil.pids() if pid != leader and is_in_session(pid, leader))
        used = totals.measure([leader])[leader].cpu_s
        os.kill(busy, signal.SIGKILL)
        wait_until(lambda: not psutil.pid_exists(busy), 20.0, "it to be reaped")
        assert totals.measure([leader])[leader].cpu_s >= used


def is_in_session(pid: int, leader: int) -> bool:
    try:
        return os.getsid(pid) == leader
    except ProcessLookupError:
        return False
