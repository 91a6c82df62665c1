"""Watches the main processes of one agent's members, and turns their exits into events.

Each process has a pidfd, which becomes readable when it ends. So nothing polls, and an adopted process is watched just
like a child. `_on_exit` reaps it, and `supervisor.py` takes all exits of that moment. `starts.py` adds processes, and
`stops.py` ends them.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.host_watch import HostWatch, PortPool, ProcessScan, Reaper
from quaestor_actors.actors.agent.logs import LastOutput, Logs
from quaestor_actors.actors.agent.notifications import Notifications
from quaestor_actors.adapters.members.processes import ProcessExit, WatchedProcess
from quaestor_actors.core.agent.adoption import FoundProcess
from quaestor_actors.core.agent.member_map import get_deadline, is_starting
from quaestor_actors.core.agent.state import ToMember
from quaestor_actors.core.diagnosis.cpu_time import add_reached_cpu_limit
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    CpuWaitMeasured,
    Member,
    MemoryMeasured,
    ProcessExited,
    to_member_id,
    to_successor_id,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import StopSpec
from quaestor_actors.util.signal_names import STACKS_SIGNAL

KILLED_GROUP_TIMEOUT_S = 10.0
"""How long a start waits for the killed children of its previous process to release its port."""


class Exit(NamedTuple):
    member_id: str
    event: ProcessExited
    """Enough to decide on a restart."""
    explain: Callable[[], ProcessExited]
    """Adds what people want to read. That takes longer than a start. Call it exactly once."""


class Processes:
    def __init__(self, agent: AgentContext, notifications: Notifications) -> None:
        self._agent, self._notifications, self._system = agent, notifications, agent.env.processes
        self.logs = Logs(agent)
        self.cgroups = agent.get_shared_part(HostWatch).get_cgroups(agent.state_path.parent)
        self._memory_kills = agent.get_shared_part(HostWatch).memory_kills
        self.watched: dict[str, WatchedProcess] = {}
        """By member id, until the exit is reported."""
        self._incarnations: dict[str, int] = {}
        self._exits: list[Exit] = []
        self._held: dict[ProcessId, Callable[[], None]] = {}
        self._announced: set[ProcessId] = set()
        """Named by `MAINPID`."""
        self._new_logs: dict[str, tuple[ProcessId, os.stat_result | None]] = {}
        self._killed: set[ProcessId] = set()
        self._killed_groups: dict[str, tuple[int, float]] = {}
        """The process group that each member with a fixed port has left last, and when."""

    def watch(self, member_id: str, incarnation: int, watched: WatchedProcess, *, foreign: bool = False) -> None:
        self._unwatch(member_id)
        self._new_logs[member_id] = watched.process, self.logs.take_status_at_start(member_id)
        self._await_exit(member_id, incarnation, watched, foreign=foreign)

    def _await_exit(self, member_id: str, incarnation: int, watched: WatchedProcess, *, foreign: bool = False) -> None:
        self.watched[member_id], self._incarnations[member_id] = watched, incarnation
        on_exit = self._on_foreign_exit if foreign else self._on_exit
        self._agent.unwatch(watched.pidfd)
        self._agent.watch(watched.pidfd, partial(on_exit, member_id, incarnation))

    # Exits

    def _on_exit(self, member_id: str, incarnation: int) -> None:
        watched = self.watched[member_id]
        self._notifications.read_last_messages(watched.process)
        if self.watched.get(member_id) is not watched:
            # It has named another main process, or has another id now.
            return
        self._agent.unwatch(watched.pidfd)
        if watched.process in self._held:
            self._held[watched.process]()
        else:
            del self.watched[member_id], self._incarnations[member_id]
            self._reap(member_id, incarnation, watched)

    def _reap(self, member_id: str, incarnation: int, watched: WatchedProcess) -> None:
        ending, process, spec = self._system.reap(watched), watched.process, self._agent.plan.spec
        if spec.ports:
            self._killed_groups[to_member_id(member_id)] = watched.group, self._agent.env.clock()
        if process in self._announced:
            self._announced.remove(process)
            if ending.code is None:
                ending = replace(ending, reason=f"pid {process.pid}, which it had named in MAINPID, has ended")
        if ending.code in spec.restart.normal_exit_codes:
            ending = replace(ending, normal=True)
        orphan = self._describe_orphan(member_id, incarnation) if ending.normal else ""
        event = ProcessExited(incarnation, ending.reason, is_normal=ending.normal, code=ending.code, orphan=orphan)
        explain = partial(self._explain, event, process, ending, self.logs.take_last_output(member_id))
        self._exits.append(Exit(member_id, event, explain))

    def _on_foreign_exit(self, member_id: str, incarnation: int) -> None:
        # The cluster did not start this process, so the rest of its group keeps running.
        self._unwatch(member_id)
        event = ProcessExited(incarnation, "the adopted process ended")
        self._exits.append(Exit(member_id, event, lambda: event))

    def take_exits(self) -> list[Exit]:
        exits, self._exits = self._exits, []
        return exits

    def _explain(
        self, event: ProcessExited, process: ProcessId, ending: ProcessExit, output: LastOutput
    ) -> ProcessExited:
        cause, mask = self._find_cause(process, ending), self._agent.specs.mask_secrets
        self._killed.discard(process)
        reason = output.add_disk_error(cause)
        if event.is_normal and self._agent.plan.spec.job is None:
            return replace(event, reason=reason)
        error = "" if event.is_normal else output.find_error(cause, mask, now=self._agent.env.wall_clock())
        return replace(event, reason=reason, error=error, output=output.read_last_line(cause, mask))

    def _find_cause(self, process: ProcessId, ending: ProcessExit) -> str:
        """Return the reason of an exit, with the limit of memory or CPU time that may have caused it."""
        by_limit = self.cgroups.reap(process.pid)
        if by_limit is not None and not ending.normal:
            # The common counter has this kill, too, and must not explain the end of another member with it.
            self._memory_kills.refresh()
            return by_limit
        if process in self._killed:
            return ending.reason
        ending = self._memory_kills.explain_exit(ending, process.pid)
        limit_s = dict(self._agent.plan.spec.rlimits).get("cpu")
        return add_reached_cpu_limit(ending.reason, used_s=ending.cpu_s, limit_s=limit_s)

    def _describe_orphan(self, member_id: str, incarnation: int) -> str:
        spec = self._agent.plan.spec
        if spec.ports and spec.probe.kind.is_run_by_prober and not spec.runs_each_member_once:
            # An orphan may go on as the member, on its port.
            return ""
        tag = self._agent.tag(member_id)
        left = (each for each in self._system.list_orphans() if each.belongs_to(tag, incarnation))
        return next((f"pid {each.process.pid}" for each in left), "")

    def has_dying_children(self, name: str) -> bool:
        """They keep the port until the kernel has freed their memory, and meanwhile /proc does not show whose it is."""
        if name not in self._killed_groups:
            return False
        group, killed_at = self._killed_groups[name]
        if self._agent.env.clock() < killed_at + KILLED_GROUP_TIMEOUT_S and self._system.has_process_group(group):
            return True
        del self._killed_groups[name]
        return False

    # Which process is whose

    def adopt(self, member: Member) -> bool:
        """Watch a member's recorded process, and return whether it still runs."""
        watched = self._system.watch(member.process) if member.process else None
        if watched is not None:
            self.watch(member.member_id, member.incarnation, watched, foreign=member.foreign)
            self._agent.get_shared_part(PortPool).hold(member.port, watched.process, self._agent.rules.port_range)
            self.adopt_cgroup(watched.process.pid)
        return watched is not None

    def adopt_cgroup(self, pid: int) -> None:
        self.cgroups.track(pid, self.cgroups.find(pid))

    def track_new_logs(self) -> None:
        """This is as slow as a start, so call it only after all due members have been started."""
        new, self._new_logs = self._new_logs, {}
        for member_id, (process, status) in new.items():
            self.logs.track(member_id, process, status)
        self.logs.close_unused_relays()

    def follow_main(self, member_id: str, pid: int) -> ProcessId | None:
        """Make another process of a member its main process. A stop that has begun waits for all of them anyway."""
        former = self.watched.get(member_id)
        if former is None or former.process in self._held:
            return None
        new = next((self._system.watch(each) for each in self._list_others(member_id) if each.pid == pid), None)
        if new is None:
            self._agent.log.warning("%s has sent MAINPID=%d, which is none of its processes", member_id, pid)
            return None
        self._agent.unwatch(former.pidfd)
        self._agent.get_shared_part(Reaper).reap_later(former)
        self.cgroups.untrack(former.process.pid)
        self.adopt_cgroup(pid)
        self._announced = self._announced - {former.process} | {new.process}
        self._await_exit(member_id, self._incarnations[member_id], new)
        return new.process

    def promote(self, name: str) -> None:
        """Swap the ids of a member's two processes. Either may have ended at this moment."""
        second = to_successor_id(name)
        old, new = self.watched.pop(name, None), self.watched.pop(second, None)
        for member_id, watched in ((name, new), (second, old)):
            if watched is not None:
                member = self._agent.state.find_process(member_id)
                self._await_exit(member_id, member.incarnation if member else 0, watched)
        self.logs.promote(name, new.process if new else None, old.process if old else None)

    def let_go(self, member_id: str, incarnation: int) -> None:
        """Stop watching the foreign process of a member that is down. A live one may have a new process already."""
        member = self._agent.state.find_process(member_id)
        if member is not None and member.state not in LIVE_STATES and member.incarnation == incarnation:
            self._unwatch(member_id)

    def _unwatch(self, member_id: str) -> None:
        self._new_logs.pop(member_id, None)
        self._incarnations.pop(member_id, None)
        if watched := self.watched.pop(member_id, None):
            self._killed.discard(watched.process)
            self._agent.unwatch(watched.pidfd)
            self.logs.untrack(member_id)
            self.cgroups.untrack(watched.process.pid)
            self._system.forget(watched)

    def forget_removed(self) -> None:
        members = self._agent.state.members
        self._killed_groups = {name: group for name, group in self._killed_groups.items() if name in members}
        self.logs.keep_only(members)

    def close(self) -> None:
        for member_id in list(self.watched):
            self._unwatch(member_id)
        self.logs.close_unused_relays()
        self._held.clear()

    # For stops

    def find(self, member_id: str, process: ProcessId) -> WatchedProcess | None:
        watched = self.watched.get(member_id)
        return watched if watched is not None and watched.process == process else None

    def list_incarnations(self, name: str) -> list[int]:
        return [self._incarnations[each] for each in (name, to_successor_id(name)) if each in self.watched]

    def hold_exit(self, process: ProcessId, on_exit: Callable[[], None]) -> None:
        """Neither reap a process nor report its exit until `release_exit`. The rest of its group lives on."""
        self._held[process] = on_exit

    def release_exit(self, name: str, process: ProcessId) -> None:
        del self._held[process]
        for member_id in (name, to_successor_id(name)):
            if (watched := self.find(member_id, process)) is not None:
                self._await_exit(member_id, self._incarnations[member_id], watched)

    def send_stop_signal(self, main: WatchedProcess, stop: StopSpec) -> None:
        if (number := signal.Signals[stop.signal]) is signal.SIGKILL:
            self._killed.add(main.process)
        self._system.send_stop_signal(main, number, stop.signal_target)

    def request_stacks(self, member_id: str, process: ProcessId) -> None:
        """The signal would end a process that does not handle it, such as a wrapper, and the others with it."""
        for each in (process, *self._list_others(member_id)) if self.find(member_id, process) else ():
            if self._system.handles_signal(each.pid, STACKS_SIGNAL) and (watched := self._system.watch(each)):
                with suppress(PermissionError):
                    self._system.kill(watched, STACKS_SIGNAL)
                self._system.forget(watched)

    def kill(self, member_id: str, process: ProcessId) -> None:
        if (watched := self.find(member_id, process)) is not None:
            self._killed.add(process)
            self._system.signal_group(watched, signal.SIGKILL)

    def kill_duplicate(self, duplicate: FoundProcess) -> None:
        if (watched := self._system.watch(duplicate.process)) is not None:
            self._agent.log.warning("%s has a second process, %s: killed", duplicate.member_id, duplicate.process)
            self._system.signal_group(watched, signal.SIGKILL)
            self._system.forget(watched)

    # Measurements

    def measure_memory(self) -> Iterator[ToMember]:
        """Sum up each member's processes. What they share counts once, where that matters."""
        for name, main in self.watched.items():
            if name in self._agent.state.members:
                pids = [each.pid for each in (main.process, *self._list_others(name))]
                sizes = [self._system.rss_bytes(pid) or 0 for pid in pids]
                if (used := sum(sizes)) > max(*sizes, self._agent.rules.recycling_memory_bytes):
                    used = max(*sizes, sum(self._system.share_bytes(pid) or 0 for pid in pids))
                yield ToMember(name, MemoryMeasured(self._incarnations[name], used))

    def measure_cpu_waits(self) -> Iterator[ToMember]:
        """Only those of the members whose start is overdue."""
        now = self._agent.env.clock()
        for member in self._agent.state.select_processes(is_starting):
            if get_deadline(member) <= now and member.process is not None:
                waited_s = self._agent.env.measure_longest_cpu_wait_s(member.process.pid)
                yield ToMember(member.member_id, CpuWaitMeasured(member.incarnation, waited_s))

    def _list_others(self, member_id: str) -> list[ProcessId]:
        tag, main = self._agent.tag(member_id), self.watched[member_id].process
        found = self._agent.get_shared_part(ProcessScan).find(tag)
        own = [each.process for each in found if each.belongs_to(tag, self._incarnations[member_id])]
        return [each for each in own if each != main and self._system.is_kin(each.pid, main.pid)]
