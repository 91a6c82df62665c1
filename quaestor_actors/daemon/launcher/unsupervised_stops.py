"""Stops members as their supervisors would, when no cluster runs."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.membership import list_member_processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.agent.launch import build_stop_launch
from quaestor_actors.core.member import orphans
from quaestor_actors.core.member.process_tags import MemberProcess, group_by_member, hash_member
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import StopSignalTarget
from quaestor_actors.daemon.launcher.stop_file import StopRecord
from quaestor_actors.errors import SpawnError

WAIT_AFTER_SIGKILL_S = 2.0
POLL_INTERVAL_S = 0.05
STOP_COMMANDS_LOG_NAME = "stop-commands.log"
"""The file in the runtime directory for the output of stop commands that run without a cluster."""


class UnsupervisedStop:
    """The stop of one main process and of all other processes of its member, or only of those if it has ended."""

    def __init__(self, agents_directory: Path, name: str, record: StopRecord, pid: int = 0) -> None:
        """Prepare the stop of the member with this name, whose state file is in the directory."""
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
        """Return the member's name and pid."""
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
        for process in (self._main, *(each.process for each in found)):
            _send(
                process,
                signal.SIGKILL,
                StopSignalTarget.GROUP if process is self._main else StopSignalTarget.MAIN,
                set(),
            )

    def _ask_to_exit(self, process: ProcessId, asked: set[int], group: int | None = None) -> None:
        _send(process, signal.Signals[self.record.signal], self.record.signal_target, asked, group)

    def _start_command(self) -> WatchedProcess:
        name, port = MemberName.parse(self.name), int(self.environment_tag.rpartition(" ")[2])
        agent = self.record.build_agent_spec(name.agent)
        return processes.spawn(
            build_stop_launch(self.record.command, agent, name.number, port=port, pid=self.pid),
            member=f"{self._agents_directory}/{self.environment_tag}",
            port=port,
            environment=os.environ,
            log_path=self._agents_directory.parent / STOP_COMMANDS_LOG_NAME,
        )


def run_stops(
    stops: Sequence[UnsupervisedStop], on_waiting: Callable[[Sequence[str], float], None] = lambda *_: None
) -> list[UnsupervisedStop]:
    """Stop members together, kill each at its deadline, and return those that survive even that.

    `on_waiting` gets the members that still live, and the seconds until they are killed.
    """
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
