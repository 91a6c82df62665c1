"""Measures `quaestor events` on 400,000 events, and `quaestor logs` on large logs and on many members.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from balancing.goals import Goal, is_broken
from balancing.whole_run import BROKEN_GOAL, conditions, run
from measure.deployment import Deployment
from measure.follower import DeadlineError
from peers.ours import Ours, program
from peers.peer import Workload

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock, read_boot_id
from quaestor_actors.adapters.records.event_log import MAX_EVENT_FILE_BYTES

EXAMPLE = "example: .venv/bin/python benchmarks/records.py --quick"
EVENT_COUNT = 400_000
SINCE_LIMIT_S = 0.3
MEMORY_LIMIT = 1.25
"""The greatest ratio between the peak memory for all records, and for a tenth of them."""

_DAY_S = 86_400.0
_CLOCK_STEP_S = 3600.0
_LOG_BYTES = 200_000_000
_LOG_LINE = b"2026-12-22 03:15:07 INFO a request was answered in 12 ms, as were all those before it\n"
_START_DEADLINE_S = 60.0


def _write_events(logs: Path, agents: int, *, has_stepped_back: bool) -> None:
    """Write a day of events, at which the agents take turns. Before a step, the clock was an hour ahead."""
    now, count = time.time(), EVENT_COUNT // agents
    boot, booted = read_boot_id()[:8], round(now - read_boot_clock(), 1)
    for agent in range(agents):
        event = {"kind": "member", "subject": f"A{agent}/1", "before": "serving", "after": "starting"}
        details = {"reason": "exited with code 1; restarted at once", "pid": 4711, "incarnation": 2, "boot": boot}
        middle = json.dumps(event | details, separators=(",", ":"))[1:-1]
        lines = []
        for number in range(count):
            at = now - _DAY_S * ((count - 1 - number) * agents + agent) / EVENT_COUNT
            ahead = _CLOCK_STEP_S if has_stepped_back and at < now - _CLOCK_STEP_S / 2 else 0.0
            lines.append(f'{{"at":{at + ahead},{middle},"booted":{booted + ahead}}}\n')
        newer = MAX_EVENT_FILE_BYTES // max(map(len, lines))
        (logs / f"A{agent}.events").write_text("".join(lines[-newer:]))
        if count > newer:
            (logs / f"A{agent}.events.1").write_text("".join(lines[:-newer]))


def _write_logs(logs: Path, members: int, size: int) -> None:
    """Write logs whose last write was an hour ago."""
    for number in range(members):
        path = logs / f"A{number}-1.log"
        path.write_bytes(_LOG_LINE * (size // members // len(_LOG_LINE)))
        os.utime(path, (time.time() - 3600,) * 2)


def _remove_records(logs: Path) -> None:
    for path in logs.glob("A[0-9]*"):
        path.unlink()


def _measure_time_s(command: str, environment: Mapping[str, str], rounds: int, *, min_lines: int = 0) -> float:
    samples = []
    for _ in range(rounds + 1):
        began = time.perf_counter()
        done = subprocess.run([program(), *command.split()], env=environment, capture_output=True, check=False)
        samples.append(time.perf_counter() - began)
        if done.returncode or done.stdout.count(b"\n") < min_lines:
            raise OSError(f"{command} ended with code {done.returncode}, or lacks lines: {done.stderr.decode()}")
    return statistics.median(samples[1:])


def _measure_peak_mb(command: str, environment: Mapping[str, str]) -> float:
    """Run a command in its own process, print its time and its peak of resident memory, and return the latter."""
    began, peak_kb, lines = time.perf_counter(), 0, 0
    own = {**environment, "QUAESTOR_HANDOVER": "off"}
    with subprocess.Popen([program(), *command.split()], env=own, stdout=subprocess.PIPE) as process:
        while process.stdout is not None and (data := process.stdout.read(1 << 18)):
            lines += data.count(b"\n")
            # The peak in `rusage` would include the memory of this process at the fork.
            with suppress(ProcessLookupError):
                found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
                peak_kb = int(found[1]) if found else peak_kb
    if process.returncode or not peak_kb:
        raise OSError(f"{command} ended with code {process.returncode} after {lines} lines")
    print(f"  {command:44}{time.perf_counter() - began:8.2f} s{peak_kb / 1000:8.1f} MB{lines:>10} lines", flush=True)
    return peak_kb / 1000


@contextmanager
def _run_cluster(directory: Path) -> Iterator[tuple[Path, dict[str, str]]]:
    """Run a cluster of one member, and yield its log directory and the environment of its commands."""
    directory.mkdir()
    launch = Ours().configure(directory, Workload(name="Worker", command=("/bin/sleep", "1000000"), count=1))
    with Deployment(launch, directory=directory, is_member=lambda _: False) as deployment:
        deployment.start()
        deadline = time.monotonic() + _START_DEADLINE_S
        while not (directory / "log" / "benchmark" / "Worker.events").exists() or not deployment.has_said(" serve"):
            if time.monotonic() > deadline:
                raise DeadlineError(f"the cluster does not start: {deployment.output()}")
            time.sleep(0.1)
        peers = {"QUAESTOR_PEERS_DIR": str(directory / "peers")}
        yield directory / "log" / "benchmark", {**os.environ, **launch.environment, **peers}


def _measure_events(logs: Path, environment: Mapping[str, str], arguments: argparse.Namespace) -> Iterator[Goal]:
    stopped = {**environment, "QUAESTOR_RUNTIME_DIR": str(logs.parents[1] / "stopped")}
    for agents, has_stepped_back in ((50, False), (500, False), (3000, False), (3000, True)):
        title = f"{EVENT_COUNT:,} events of {agents:,} agents{', clock set back' if has_stepped_back else ''}"
        print(f"\n{title}")
        _write_events(logs, agents, has_stepped_back=has_stepped_back)
        for command, where, state in (
            ("events --since 1m", environment, ""),
            ("events --since 1m --cluster benchmark", stopped, ", stopped cluster"),
            ("events", environment, ""),
        ):
            taken_s = _measure_time_s(command, where, 3 if arguments.quick else 7, min_lines=20)
            print(f"  {command.removesuffix(' --cluster benchmark') + state:44}{taken_s:8.2f} s", flush=True)
            if "--since" in command:
                yield Goal(title=f"events --since 1m, {title}{state}", measured=taken_s, limit=SINCE_LIMIT_S, unit="s")
        if agents == 50 or (has_stepped_back and not arguments.quick):  # noqa: PLR2004 - the first case
            tenth, whole = (_measure_peak_mb(f"events --since {s} -o json", environment) for s in ("144m", "2d"))
            yield Goal(title=f"memory of all as JSON by a tenth, {title}", measured=whole / tenth, limit=MEMORY_LIMIT)
        _remove_records(logs)


def _measure_logs(logs: Path, environment: Mapping[str, str], arguments: argparse.Namespace) -> Iterator[Goal]:
    for members in (1, 1000):
        title = f"{_LOG_BYTES // 1_000_000} MB of output in {members:,} logs"
        print(f"\n{title}, after a tenth of it")
        peaks = []
        for size in (_LOG_BYTES // 10, _LOG_BYTES):
            _write_logs(logs, members, size)
            peaks.append(_measure_peak_mb("logs --all -o json", environment))
        yield Goal(title=f"memory of all as JSON by a tenth, {title}", measured=peaks[1] / peaks[0], limit=MEMORY_LIMIT)
        for command in ("logs --since 1m", "logs"):
            taken_s = _measure_time_s(command, environment, 3 if arguments.quick else 7)
            print(f"  {command:44}{taken_s:8.2f} s", flush=True)
            if "--since" in command:
                yield Goal(title=f"{command}, {title}", measured=taken_s, limit=SINCE_LIMIT_S, unit="s")
        _remove_records(logs)


def _measure(arguments: argparse.Namespace, directory: Path) -> int:
    print(conditions())
    with _run_cluster(directory / "ours") as (logs, environment):
        goals = [
            goal
            for name, measure in (("events", _measure_events), ("logs", _measure_logs))
            if arguments.measure in {None, name}
            for goal in measure(logs, environment, arguments)
        ]
    print("\n".join(["", "targets, on an idle machine", *(goal.line for goal in goals)]))
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Measure, and return the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], epilog=EXAMPLE)
    parser.add_argument("--quick", action="store_true", help="fewer rounds: for a first look")
    parser.add_argument("--measure", choices=("events", "logs"), help="measure only this command")
    arguments = parser.parse_args()
    return run(lambda directory: _measure(arguments, directory))


if __name__ == "__main__":
    sys.exit(main())
