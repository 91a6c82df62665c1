"""Measures how the tree's CPU time and memory grow with the number of agents.

Exit code: 0 if every target is kept; 1 if not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from balancing.goals import Goal, is_broken
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from measure import processes
from measure.deployment import Deployment
from measure.follower import DeadlineError, Follower, following
from measure.memory import BYTES_PER_MB
from peers import ours
from peers.peer import Launch, Workload, among, different_sleepers, sleepers

from quaestor_actors.cli import handover
from quaestor_actors.core.restart import Backoff

FEW, USUAL, MANY = 30, 300, 3_000
GROWTH_LIMIT = 12.0
CHANGE_LIMIT = 2.0
CHANGES = 3
STATUS_RUNS = 3
DEADLINE_S = 300.0
QUIET_S = 1.0
QUIET_SHARE = 0.01
"""The tree has finished its work when it uses less than this share of a core for `QUIET_S`."""
NS_PER_S = 1e9
OWN_PROCESS = {handover.HANDOVER_VARIABLE: handover.HANDOVER_DISABLED_VALUE}

START, STATUS, CRASH, STOP = "start, CPU s", "status, CPU s", "crash of all, CPU s", "stop, CPU s"
CHANGE, READING = "change of one line, CPU s", "  and reading the files, CPU s"
START_MB, STATUS_MB, CRASH_MB, STOP_MB = (
    "PSS after the start, MB",
    "peak of status, MB",
    "PSS after the crash, MB",
    "peak of a process until the stop, MB",
)
LINEAR_FIGURES = (START, STATUS, CRASH, STOP, START_MB, STATUS_MB, CRASH_MB, STOP_MB)

SERVER_SCRIPT = r"""
socket(SERVER, 2, 1, 0) && bind(SERVER, pack("S n C4 x8", 2, $ENV{PORT}, 127, 0, 0, 1)) && listen(SERVER, 8) or die $!;
$SIG{PIPE} = "IGNORE";
while (accept(CLIENT, SERVER)) {
    syswrite(CLIENT, "HTTP/1.1 400 Bad Request\r\n\r\n");
    1 while sysread(CLIENT, $request, 4096);
    close(CLIENT);
}
"""
"""The member of `--services`, in Perl, because thousands of gRPC servers do not fit into a machine's memory.

It answers like a web server, so the balancer checks it once and then rests.
"""

Samples = dict[str, list[float]]
Configure = Callable[..., Launch]
"""Writes the configuration of some workloads into a directory."""


class Cluster:
    """A running cluster whose agents have one idle member each."""

    def __init__(
        self,
        deployment: Deployment,
        follower: Follower,
        directory: Path,
        workloads: list[Workload],
        configure: Configure,
    ) -> None:
        """Start the cluster, and wait until it rests."""
        self._configure = configure
        self._deployment, self._follower, self._directory, self._workloads = deployment, follower, directory, workloads
        deployment.start()
        self._wait_for(lambda: len(follower.members) == len(workloads))
        self._own = deployment.own()
        self._wait_for_verdict(1)

    def read_cpu_s(self) -> float:
        """Return the CPU time of the tree's processes so far."""
        return processes.clocked_ns(self._own) / NS_PER_S

    def read_readers_cpu_s(self) -> float:
        """Return the CPU time of the launcher's ended children, which have read the configuration."""
        launcher = [self._deployment.top]
        return max(0.0, processes.charged_s(launcher) - processes.clocked_ns(launcher) / NS_PER_S)

    def read_memory_mb(self) -> float:
        """Return the PSS of the tree."""
        return processes.proportional_bytes(self._own) / BYTES_PER_MB

    def _wait_for(self, is_met: Callable[[], bool]) -> None:
        self._follower.wait(is_met, deadline_s=DEADLINE_S, pause_s=0.1)

    def _wait_for_verdict(self, number: int) -> None:
        events = self._directory / "log" / "benchmark" / "cluster.events"

        def is_good() -> bool:
            lines = (line for line in events.read_bytes().split(b"\n")[:-1] if b'"configuration %d"' % number in line)
            return any(json.loads(line)["after"] == "good" for line in lines)

        self._wait_for(is_good)
        self._wait_until_quiet()

    def _wait_until_quiet(self) -> None:
        deadline, before = time.monotonic() + DEADLINE_S, -1.0
        while (now := self.read_cpu_s()) - before > QUIET_SHARE * QUIET_S:
            if time.monotonic() > deadline:
                raise DeadlineError(f"the tree does not come to rest within {DEADLINE_S:g} s")
            before = now
            time.sleep(QUIET_S)
            self._follower.update()

    def change_one_line(self, number: int, workload: Workload) -> None:
        """Give the first agent other arguments, and wait until configuration `number` is good."""
        with tempfile.TemporaryDirectory(dir=self._directory) as draft:
            self._configure(Path(draft), workload, *self._workloads[1:])
            Path(draft, ours.CLUSTER_FILE).replace(self._directory / ours.CLUSTER_FILE)
        self._wait_for_verdict(number)

    def kill_all_members(self) -> None:
        """Kill all members, and wait until their replacements count as stable."""
        killed = set(self._follower.members)
        for pid in killed:
            os.kill(pid, signal.SIGKILL)
        self._wait_for(lambda: len(self._follower.members.keys() - killed) == len(killed))
        # The tree then records each member again. Without the wait, only a slow recovery would include that work.
        time.sleep(Backoff().stable_s)
        self._wait_until_quiet()

    def run_status(self) -> tuple[float, float]:
        """Run `quaestor status` in a process of its own; return its CPU time with the tree's, and its peak in MB."""
        environment = {**os.environ, "QUAESTOR_RUNTIME_DIR": str(self._directory / "run"), **OWN_PROCESS}
        before = self.read_cpu_s()
        command = subprocess.Popen([str(ours.program()), "status"], env=environment, stdout=subprocess.DEVNULL)
        _, status, usage = os.wait4(command.pid, 0)
        command.returncode = os.waitstatus_to_exitcode(status)
        if command.returncode:
            raise OSError(f"quaestor status has exit code {command.returncode}")
        return self.read_cpu_s() - before + usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / BYTES_PER_MB

    def stop(self) -> tuple[float, float]:
        """Stop the cluster; return the CPU time that this took, and the highest peak of a process in MB."""
        tree = self._deployment.tree()
        # The kernel adds the times of an ended process to those of its parent, and so in the end to ours.
        ended_children_s = processes.charged_s(self._own) - self.read_cpu_s()
        before = processes.clocked_ns(tree) / NS_PER_S + ended_children_s + _read_children_cpu_s()
        self._deployment.ask_to_stop()
        _, _, usage = os.wait4(self._deployment.top, 0)
        self._wait_for(lambda: not any(map(processes.is_alive, tree)))
        processes.reap()
        return _read_children_cpu_s() - before, usage.ru_maxrss * 1024 / BYTES_PER_MB


def _read_children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@contextmanager
def _start_cluster(
    top: Path, workloads: list[Workload], later: list[Workload], configure: Configure
) -> Iterator[Cluster]:
    directory, is_member = Path(tempfile.mkdtemp(dir=top)), among([*workloads, *later])
    launch = configure(directory, *workloads)
    with following(is_member) as follower, Deployment(launch, directory=directory, is_member=is_member) as deployment:
        yield Cluster(deployment, follower, directory, workloads, configure)


def _replace_with_servers(top: Path, workloads: list[Workload]) -> list[Workload]:
    if (perl := shutil.which("perl")) is None:
        raise OSError("--services needs perl")
    script = top / "server.pl"
    script.write_text(SERVER_SCRIPT, encoding="utf-8")
    return [replace(each, command=(perl, str(script), *each.command[1:])) for each in workloads]


def measure_cluster(top: Path, agents: int, samples: Samples, *, has_services: bool) -> None:
    """Take one cluster from its start to its stop, and add its figures to the samples."""

    def add(name: str, value: float) -> None:
        samples.setdefault(name, []).append(value)

    workloads = different_sleepers(agents)
    changed = [sleepers(1, name=workloads[0].name, immediate=True) for _ in range(CHANGES)]
    configure: Configure = ours.Ours().configure
    if has_services:
        workloads, changed = _replace_with_servers(top, workloads), _replace_with_servers(top, changed)
        configure = partial(ours.Ours().configure_registered, balancer_port=ours.find_free_ports(1)[0])
    with _start_cluster(top, workloads, changed, configure) as cluster:
        add(START, cluster.read_cpu_s() + cluster.read_readers_cpu_s())
        add(START_MB, cluster.read_memory_mb())
        for number, workload in enumerate(changed, 2):
            tree_s, readers_s = cluster.read_cpu_s(), cluster.read_readers_cpu_s()
            cluster.change_one_line(number, workload)
            add(CHANGE, cluster.read_cpu_s() - tree_s)
            add(READING, cluster.read_readers_cpu_s() - readers_s)
        for _ in range(STATUS_RUNS):
            cpu_s, peak_mb = cluster.run_status()
            add(STATUS, cpu_s)
            add(STATUS_MB, peak_mb)
        tree_s = cluster.read_cpu_s()
        cluster.kill_all_members()
        add(CRASH, cluster.read_cpu_s() - tree_s)
        add(CRASH_MB, cluster.read_memory_mb())
        cpu_s, peak_mb = cluster.stop()
        add(STOP, cpu_s)
        add(STOP_MB, peak_mb)


def list_goals(medians: dict[int, dict[str, float]]) -> list[Goal]:
    """Return the targets, each with its ratio if both of its sizes were measured."""

    def build_goal(name: str, smaller: int, limit: float) -> Goal:
        ratio = medians[MANY][name] / medians[smaller][name] if {MANY, smaller} <= medians.keys() else None
        return Goal(title=f"{name}: {MANY:,} agents by {smaller}", measured=ratio, limit=limit)

    return [*(build_goal(name, USUAL, GROWTH_LIMIT) for name in LINEAR_FIGURES), build_goal(CHANGE, FEW, CHANGE_LIMIT)]


def measure(top: Path, sizes: list[int], rounds: int, *, has_services: bool) -> int:
    """Print the table and the targets, and return the exit code."""
    heading = conditions()
    samples: dict[int, Samples] = {agents: {} for agents in sizes}
    for number in range(1, rounds + 1):
        for agents in sizes:
            say(f"{agents} agents, round {number}")
            measure_cluster(top, agents, samples[agents], has_services=has_services)
    medians = {
        agents: {name: statistics.median(values) for name, values in found.items()} for agents, found in samples.items()
    }
    print(f"{heading}\n\n{'agents':40}{''.join(f'{agents:>10,}' for agents in sizes)}")
    for name in medians[sizes[0]]:
        digits = 1 if name.endswith("MB") else 3
        print(f"{name:40}{''.join(f'{medians[agents][name]:10.{digits}f}' for agents in sizes)}")
    goals = list_goals(medians)
    print("\ntargets", *(goal.line for goal in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--agents", type=int, nargs="+", default=[FEW, USUAL, MANY], help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="clusters of each size (default: %(default)s)")
    parser.add_argument("--services", action="store_true", help="give each agent a service name, and run a balancer")
    arguments = parser.parse_args()
    return run(
        lambda directory: measure(directory, arguments.agents, arguments.rounds, has_services=arguments.services),
        in_memory=True,
    )


if __name__ == "__main__":
    sys.exit(main())
