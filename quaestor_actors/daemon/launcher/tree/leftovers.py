"""Finds members that still run without a supervisor, and stops them as that would.

Either the tree did not end them, or their cluster does not run, or the configuration no longer has their agent.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.membership import list_member_processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.members.unsupervised import find_members_below, list_recorded_members
from quaestor_actors.core.agent.launch import build_stop_launch
from quaestor_actors.core.hosts.selector import build_member_sort_key
from quaestor_actors.core.member import orphans
from quaestor_actors.core.member.process_tags import MemberProcess, group_by_member, hash_member, parse_agent_and_member
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import ClusterSpec, ShutdownAction, StopSignalTarget
from quaestor_actors.daemon.launcher.tree.stop_file import StopRecord, read_stop_records
from quaestor_actors.errors import SpawnError
from quaestor_actors.transport.running_clusters import is_cluster_alive

LEFTOVER_GRACE_S = 5.0
"""From the stop signal to SIGKILL. It is short, because the tree has already given the member its time to stop."""
WAIT_AFTER_SIGKILL_S = 2.0
POLL_INTERVAL_S = 0.05
STOP_COMMANDS_LOG_NAME = "stop-commands.log"
"""In the runtime directory."""


def stop_leftovers(spec: ClusterSpec, agents_directory: Path, say: Callable[[str], None]) -> bool:
    """Stop the members with `clusterShutdownAction: Kill` that the tree has left, and return whether any survives."""
    agents = {each.agent_type: each for each in spec.agents if each.shutdown_action is ShutdownAction.KILL}
    stops = []
    for pid, name in find_live_members(agents_directory).items() if agents else ():
        if (agent := agents.get(MemberName.parse(name).agent)) is not None:
            stop = agent.stop
            record = StopRecord(signal=stop.signal, signal_target=stop.signal_target, within_s=LEFTOVER_GRACE_S)
            stops.append(_Stop(agents_directory, name, record, pid))
    if not stops:
        return False
    say(f"stopping members that have no supervisor: {', '.join(map(str, stops))}")
    if left := _run(stops):
        say(f"cannot be ended: {', '.join(map(str, left))}")
    return bool(left)


def select_ending_members(directory: Path, members: Mapping[int, str]) -> dict[int, str]:
    """Select the members whose agent has `clusterShutdownAction: Kill`, and return their names by pid."""
    records = read_stop_records(directory)
    return {
        pid: name
        for pid, name in members.items()
        if records.get(MemberName.parse(name).agent, StopRecord()).ends_with_cluster
    }


def end_members(
    directory: Path, members: Mapping[int, str], *, force: bool, on_waiting: Callable[[Sequence[str], float], None]
) -> tuple[dict[int, str], dict[int, str]]:
    """Stop members whose cluster is not running, with their child processes.

    Each agent is stopped before the agents that it depends on, with its stop command or signal, and its timeout.

    Args:
        directory: the runtime directory of their cluster.
        members: their names by pid.
        force: kill them at once.
        on_waiting: gets, again and again, the members that still live, and the seconds until they are killed. It may
            raise to end the waiting.

    Returns:
        The members that survive, and the processes of each member that got SIGKILL; both by the member's pid.
    """
    records, agents_directory = read_stop_records(directory), directory / "agents"
    has_commands = any(each.command for each in records.values())
    tags = {each.pid: tag for each, tag in find_members_below(agents_directory).items()} if has_commands else {}
    by_rank: dict[int, list[_Stop]] = {}
    for pid, name in members.items():
        record = records.get(MemberName.parse(name).agent, StopRecord())
        stop = _Stop(agents_directory, name, replace(record, within_s=0) if force else record, pid)
        stop.environment_tag = tags.get(pid, "")
        by_rank.setdefault(record.rank, []).append(stop)
    living = [each for rank in sorted(by_rank) for each in _run(by_rank[rank], on_waiting)]
    if not living and not is_cluster_alive(directory):
        # With their supervisors' state files, the next cluster would take their ends for failures.
        for agent in {MemberName.parse(member).agent for member in members.values()}:
            (agents_directory / f"{agent}.json").unlink(missing_ok=True)
    killed = {each.pid: each.killed for stops in by_rank.values() for each in stops if each.killed}
    return {each.pid: each.name for each in living}, killed


def end_helpers(directory: Path) -> bool:
    """End what the jobs and other ended members of a cluster have left running, and return whether there was any."""
    if is_cluster_alive(directory):
        return False
    records, agents_directory = read_stop_records(directory), directory / "agents"
    stops = [
        _Stop(agents_directory, name, records.get(MemberName.parse(name).agent, StopRecord()))
        for name in set(list_recorded_members(agents_directory)).difference(
            find_live_members(agents_directory).values()
        )
    ]
    _run(stops)
    return any(each.pid for each in stops)


def find_live_members(agents_directory: Path) -> dict[int, str]:
    """Return the names of all live members of a cluster by pid, sorted by name."""
    found = {process: parse_agent_and_member(tag)[1] for process, tag in find_members_below(agents_directory).items()}
    return {process.pid: name for process, name in sorted(found.items(), key=lambda one: build_member_sort_key(one[1]))}


def find_unconfigured(agents: Container[str], agents_directory: Path) -> dict[str, int]:
    """Return the pids of the live members whose agent was removed while no launcher ran, by their names."""
    found = {}
    for process, tag in find_members_below(agents_directory, skip=lambda file: file.stem in agents).items():
        agent, name = parse_agent_and_member(tag)
        if name and agent not in agents:
            found[name] = process.pid
    return dict(sorted(found.items()))


class _Stop:
    """The stop of one main process and of all other processes of its member, or only of those if it has ended."""

    def __init__(self, agents_directory: Path, name: str, record: StopRecord, pid: int = 0) -> None:
        self.name = name
        self.pid = pid
        """The main process, or else one that has been found."""
        self.environment_tag = ""
        """The main process's tag without the directory. A stop command needs it."""
        self.record = record
        self.killed = ""
        """The names of the processes that have got SIGKILL."""
        self.member_hash = hash_member(f"{agents_directory}/{MemberName.parse(name).agent}.json {name}")
        self._agents_directory = agents_directory
        self._main = ProcessId(pid=pid, start_ticks=processes.start_ticks(pid) or -1)
        self._command: WatchedProcess | None = None

    def __str__(self) -> str:
        return f"{self.name} (pid {self.pid})"

    def begin(self, found: Sequence[MemberProcess], asked: set[int]) -> None:
        """Run the stop command, or send the stop signal. `asked` gets the receiver of the signal."""
        if self.record.within_s <= 0:
            return
        if self.record.command and self.environment_tag and not processes.is_stopped(self.pid):
            with suppress(SpawnError):
                self._command = self._start_command()
                return
        is_for_group = self.record.signal_target == StopSignalTarget.GROUP
        if first := orphans.split_pipeline(found if is_for_group else (), self._main.pid, self._main.pid):
            self.record = replace(self.record, signal_target=StopSignalTarget.MAIN.value)
        for process in [each.process for each in first] or [self._main]:
            self._ask_to_exit(process, asked)

    def is_waiting_for_main(self, asked: set[int]) -> bool:
        """Return whether the main process or the stop command runs. If the command has failed, send the signal."""
        if self._command is not None and processes.wait(self._command, timeout_s=0):
            command, self._command = self._command, None
            if not processes.reap(command, ends_group=False).normal:
                self._ask_to_exit(self._main, asked)
        return self._command is not None or processes.start_ticks(self._main.pid) == self._main.start_ticks

    def ask_others(self, found: Sequence[MemberProcess], asked: set[int]) -> None:
        """Send the stop signal to those of the member's remaining processes whose turn it is."""
        for each in orphans.select_next(found):
            self._ask_to_exit(each.process, asked, each.group)

    def kill(self, found: Sequence[MemberProcess]) -> None:
        """Kill the main process's group, and these processes."""
        self.killed = self.killed or orphans.name_processes(found)
        _send(self._main, signal.SIGKILL, StopSignalTarget.GROUP, set())
        for each in found:
            _send(each.process, signal.SIGKILL, StopSignalTarget.MAIN, set())

    def _ask_to_exit(self, process: ProcessId, asked: set[int], group: int | None = None) -> None:
        _send(process, signal.Signals[self.record.signal], self.record.signal_target, asked, group)

    def _start_command(self) -> WatchedProcess:
        name, port = MemberName.parse(self.name), int(self.environment_tag.rpartition(" ")[2])
        agent = self.record.to_agent(name.agent)
        return processes.spawn(
            build_stop_launch(self.record.command, agent, name.number, port=port, pid=self.pid),
            member=f"{self._agents_directory}/{self.environment_tag}",
            port=port,
            environment=os.environ,
            log_path=self._agents_directory.parent / STOP_COMMANDS_LOG_NAME,
        )


def _run(stops: Sequence[_Stop], on_waiting: Callable[[Sequence[str], float], None] = lambda *_: None) -> list[_Stop]:
    """Stop members together, kill each at its deadline, and return those that survive even that."""
    began, asked = time.monotonic(), set[int]()
    found = group_by_member(list_member_processes())
    for each in stops:
        each.begin(found.get(each.member_hash, []), asked)
    while True:
        waiting = {each for each in stops if each.is_waiting_for_main(asked)}
        # A member and its successor have the same name.
        busy = {each.name for each in waiting}
        found, elapsed_s = group_by_member(list_member_processes()), time.monotonic() - began
        stops = [each for each in stops if each in waiting or each.member_hash in found]
        for each in stops:
            rest = found.get(each.member_hash, [])
            each.pid = each.pid or rest[0].process.pid
            if elapsed_s >= each.record.within_s:
                each.kill(rest)
            elif each.name not in busy:
                each.ask_others(rest, asked)
        left_s = max((each.record.within_s for each in stops), default=0.0) - elapsed_s
        if not stops or left_s < -WAIT_AFTER_SIGKILL_S:
            return stops
        on_waiting([each.name for each in stops], max(0.0, left_s))
        time.sleep(POLL_INTERVAL_S)


def _send(process: ProcessId, number: signal.Signals, target: str, asked: set[int], group: int | None = None) -> None:
    """Send a signal to a process that still runs, or to its group, unless `asked` has that receiver already."""
    if (watched := processes.watch(process)) is None:
        return
    watched = replace(watched, other_group=group or watched.other_group)
    if (receiver := watched.group if target == StopSignalTarget.GROUP else process.pid) not in asked:
        asked.add(receiver)
        with suppress(PermissionError):
            processes.send_stop_signal(watched, number, target)
    processes.forget(watched)
