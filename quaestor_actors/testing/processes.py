"""Fake processes for tests, which can hang, die, ignore signals and leave children behind.

    system = FakeProcesses()
    watched = system.spawn(spec, member="Worker/1 1", port=5161, environment={}, log_path=Path("unused"))
    process = system.process(watched.process.pid)
    process.ignores = {signal.SIGTERM}
    system.signal_group(watched, signal.SIGTERM)
    assert process.is_alive
    system.signal_group(watched, signal.SIGKILL)
    assert system.is_readable(watched.pidfd)
    assert system.reap(watched).reason == "killed by SIGKILL"

`FakeProcesses` has the functions of `adapters.members.processes` and `util.ports`, and passes the same contract
test. The other methods are for the test.
"""

from __future__ import annotations

import errno
import os
import signal
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from quaestor_actors.adapters.members.processes import ProcessExit, WatchedProcess
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.member.process_tags import MemberProcess, compute_rlimit_tag
from quaestor_actors.core.member.socket_files import SocketFile
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec, StopSignalTarget
from quaestor_actors.errors import SpawnError
from quaestor_actors.testing.clock import FakeClock
from quaestor_actors.util.ports import VANISHED_PORT_HOLDER, ListeningProcess

FIRST_FAKE_PIDFD = 2_000_000
"""The number of the first fake pidfd. It is so high that no real open file has it."""
FIRST_PID = 100
FIRST_FREE_PORT = 40_000
CLOCK_TICKS_PER_S = 100
UNKNOWN_EXIT_STATUS_REASON = "ended; exit status unknown, as an earlier supervisor had started it"
OTHER_USER_PORT_HOLDER = ListeningProcess(pid=None, text="a process of another user")


@dataclass(slots=True, kw_only=True, eq=False)
class FakeProcess:
    """One simulated process. A test may change its fields to control how it behaves."""

    pid: int
    start_ticks: int
    name: str
    group: int
    """The pid of the leader of its process group."""
    tag: str = ""
    """The member's environment tag, or "" if the process is not a member."""
    is_forked: bool = False
    """Whether a member has started this process.

    It then has the member's tag, but is no member itself.
    """
    port: int | None = None
    """The port on which the process listens for as long as it lives."""
    shares_port: bool = False
    """Whether other processes may listen on the same port."""
    is_child: bool = True
    """Whether the process is a child of the code under test, which then has to reap it.

    Any other process is reaped at once.
    """
    is_hidden: bool = False
    """Whether the process belongs to another user, so that `holder_of` does not find its pid."""
    ignores: set[signal.Signals] = field(default_factory=set)
    """The signals that the process ignores. SIGKILL and SIGSTOP cannot be ignored."""
    code_when_asked: int | None = None
    """The code with which the process exits on a stop signal, or None if the signal kills it."""
    resident_bytes: int = 10_000_000
    hangs: bool = False
    """Whether the process is suspended, so that signals other than SIGKILL and SIGCONT stay pending."""
    waiting: list[signal.Signals] = field(default_factory=list)
    signals: list[signal.Signals] = field(default_factory=list)
    """All signals that the process has received."""
    ending: ProcessExit | None = None
    """The exit status of the process, or None while it is alive."""
    parent: int = 1
    """The pid of the process that has forked it."""
    input_pipe: int = 0
    """The number of the pipe that is its standard input, or 0."""
    output_pipe: int = 0
    socket_files: list[SocketFile] = field(default_factory=list)

    @property
    def is_alive(self) -> bool:
        """Whether the process has not ended. A suspended process is alive, too."""
        return self.ending is None

    @property
    def id(self) -> ProcessId:
        """The pid and start time of the process, which tell it from later processes with the same pid."""
        return ProcessId(pid=self.pid, start_ticks=self.start_ticks)


class FakeProcesses:
    """A simulation of the processes and ports of one machine, for tests."""

    def __init__(self, clock: FakeClock | None = None) -> None:
        """Create a simulated machine without any processes.

        Args:
            clock: Sets the start times; a slow start moves it. None: the object makes its own clock.
        """
        self._clock = clock or FakeClock()
        self._by_pid: dict[int, FakeProcess] = {}
        self._processes_by_pidfd: dict[int, FakeProcess] = {}
        self._last_pid = FIRST_PID - 1
        self._last_ticks = 0
        self._last_descriptor = FIRST_FAKE_PIDFD - 1
        self._last_port = FIRST_FREE_PORT - 1
        self.next_pid: int | None = None
        """The pid to give the next process if it is free, for testing the reuse of pids."""
        self.spawn_takes_s = 0.0
        """The seconds by which each `spawn` advances the fake clock."""
        self.spawn_faults: list[str] = []
        """The reasons with which the next calls of `spawn` fail, one for each call."""
        self.on_spawn: Callable[[FakeProcess], None] = lambda _process: None
        """A function that is called with each new member, before `spawn` returns."""

    # State for the test

    @property
    def alive(self) -> list[FakeProcess]:
        """All live processes, sorted by pid."""
        return sorted((each for each in self._by_pid.values() if each.is_alive), key=lambda each: each.pid)

    @property
    def zombies(self) -> list[FakeProcess]:
        """All processes that have ended and were not reaped."""
        return [each for each in self._by_pid.values() if not each.is_alive]

    @property
    def open_descriptors(self) -> frozenset[int]:
        """The fake pidfds that are currently open."""
        return frozenset(self._processes_by_pidfd)

    def process(self, pid: int) -> FakeProcess:
        """Return the process that has this pid now, dead or alive.

        Raises:
            KeyError: No process has it.
        """
        return self._by_pid[pid]

    def is_readable(self, pidfd: int) -> bool:
        """Return whether the process of a descriptor has ended; False if the descriptor is closed."""
        process = self._processes_by_pidfd.get(pidfd)
        return process is not None and not process.is_alive

    # Actions of the test

    def start(self, name: str, *, port: int | None = None, tag: str = "", is_child: bool = False) -> FakeProcess:
        """Start a process that is not a member and, by default, not a child of the code under test."""
        process = FakeProcess(
            pid=self._take_pid(),
            start_ticks=self._take_ticks(),
            name=name,
            group=0,
            tag=tag,
            port=port,
            is_child=is_child,
        )
        process.group = process.pid
        self._by_pid[process.pid] = process
        return process

    def fork(self, parent: FakeProcess, *, leaves_group: bool = False, takes_port: bool = False) -> FakeProcess:
        """Let a process start a child.

        Args:
            parent: The process.
            leaves_group: The child makes its own session, like a daemon, and does not end with the parent's group.
            takes_port: The child listens on the parent's port, too, and keeps it after the parent's end.
        """
        child = self.start(parent.name, port=parent.port if takes_port else None, tag=parent.tag)
        child.is_forked, child.parent = True, parent.pid
        if not leaves_group:
            child.group = parent.group
        return child

    def exit(self, process: FakeProcess, code: int = 0) -> None:
        """Make a process exit with a code. This has no effect if it has already ended."""
        self._end(process, ProcessExit(reason=f"exited with code {code}", normal=code == 0, code=code))

    def crash(self, process: FakeProcess, number: signal.Signals = signal.SIGSEGV) -> None:
        """Make a process die from a signal. This has no effect if it has already ended."""
        self._end(process, ProcessExit(reason=f"killed by {number.name}", normal=False, code=128 + number))

    def send(self, process: FakeProcess, number: signal.Signals) -> None:
        """Send a signal to one process.

        SIGSTOP suspends it, SIGCONT resumes it, others end it unless it ignores them.
        """
        process.signals.append(number)
        if not process.is_alive:
            return
        match number:
            case signal.SIGKILL:
                self.crash(process, number)
            case signal.SIGSTOP:
                process.hangs = True
            case signal.SIGCONT:
                process.hangs = False
                waiting, process.waiting = process.waiting, []
                for each in waiting:
                    self._deliver(process, each)
            case _ if process.hangs:
                process.waiting.append(number)
            case _:
                self._deliver(process, number)

    def close(self, *descriptors: int) -> None:
        """Close fake pidfds, as the kernel does when their owner ends. Unknown ones are ignored."""
        for descriptor in descriptors:
            self._processes_by_pidfd.pop(descriptor, None)

    def disown(self, prefix: str) -> None:
        """Simulate the exit of the parent of all members with a tag prefix, so that another process reaps them."""
        for process in list(self._by_pid.values()):
            if process.tag.startswith(prefix):
                process.is_child = False
                if not process.is_alive:
                    del self._by_pid[process.pid]

    # The functions of `adapters.members.processes`

    def spawn(
        self,
        spec: AgentSpec | LaunchSpec,
        *,
        member: str,
        port: int | None,
        environment: Mapping[str, str],  # noqa: ARG002 - the interface of the real function
        log_path: Path,  # noqa: ARG002 - the interface of the real function
    ) -> WatchedProcess:
        """Start a fake member process in its own session. It listens on its port at once.

        With `main_pid` in the spec, it is a command that belongs to the member with that pid, and does not listen.

        Raises:
            SpawnError: There is no executable, or the test has set an error.
        """
        self._clock.advance(self.spawn_takes_s)
        if spec.executable is None:
            raise SpawnError(f"no executable; set executablePath of agent {spec.agent_type}")
        if self.spawn_faults:
            raise SpawnError(f"{self.spawn_faults.pop(0)}: {spec.executable}")
        is_command = isinstance(spec, LaunchSpec) and spec.main_pid is not None
        process = self.start(spec.agent_type, port=None if is_command else port, tag=member, is_child=True)
        process.is_forked = is_command
        if not is_command:
            self.on_spawn(process)
        return self._open_pidfd(process)

    def start_ticks(self, pid: int) -> int | None:
        """Return the start time of a live process, or None for a zombie or an unknown pid."""
        process = self._by_pid.get(pid)
        return process.start_ticks if process is not None and process.is_alive else None

    def watch(self, process: ProcessId) -> WatchedProcess | None:
        """Open a pidfd for a process, or return None if it has ended, even if its pid was reused."""
        is_same = self.start_ticks(process.pid) == process.start_ticks
        return self._open_pidfd(self._by_pid[process.pid]) if is_same else None

    def watch_pid(self, pid: int) -> WatchedProcess | None:
        """Open a descriptor of the live process with this pid, or return None."""
        return None if self.start_ticks(pid) is None else self._open_pidfd(self._by_pid[pid])

    def watch_child(self, pid: int) -> WatchedProcess:
        """Open a fake pidfd for a child process, which may be alive or a zombie.

        Raises:
            ProcessLookupError: No process has the pid.
        """
        if pid not in self._by_pid:
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
        return self._open_pidfd(self._by_pid[pid])

    def wait(self, watched: WatchedProcess, *, timeout_s: float) -> bool:
        """Return whether a process ends within the timeout.

        The clock moves by the timeout, unless the process has ended.
        """
        self._clock.advance(0.0 if self.is_readable(watched.pidfd) else timeout_s)
        return self.is_readable(watched.pidfd)

    def kill(self, watched: WatchedProcess, number: signal.Signals = signal.SIGKILL) -> None:
        """Send a signal to one process, but not to its group."""
        self.send(self._get_process(watched), number)

    def signal_group(self, watched: WatchedProcess, number: signal.Signals) -> None:
        """Send a signal to all live processes of the group that the process leads."""
        for each in list(self._by_pid.values()):
            if each.group == watched.group and each.is_alive:
                self.send(each, number)

    def send_stop_signal(self, watched: WatchedProcess, number: signal.Signals, target: str) -> None:
        """Send a signal to a member's group, or with the target `main` to its process, and resume it if it hangs."""
        (self.kill if target == StopSignalTarget.MAIN else self.signal_group)(watched, number)
        if self.is_stopped(watched.process.pid):
            self.signal_group(watched, signal.SIGCONT)

    def reap(self, watched: WatchedProcess, *, ends_group: bool = True) -> ProcessExit:
        """Kill the rest of an ended member's group, close its descriptor, and return how the member ended."""
        process = self._get_process(watched)
        try:
            if ends_group and (process.is_child or self.start_ticks(process.pid) is None):
                self.signal_group(watched, signal.SIGKILL)
            if not process.is_child:
                return ProcessExit(reason=UNKNOWN_EXIT_STATUS_REASON, normal=False)
            del self._by_pid[process.pid]
            return process.ending or ProcessExit(reason="ended", normal=False)
        finally:
            self.forget(watched)

    def has_process_group(self, pid: int) -> bool:
        """Return whether any live process is left in the group that a process has led."""
        return any(each.group == pid for each in self.alive)

    def forget(self, watched: WatchedProcess) -> None:
        """Close the pidfd of a watched process.

        Raises:
            OSError: It is already closed.
        """
        self._get_process(watched)
        del self._processes_by_pidfd[watched.pidfd]

    def find_tagged(self, prefix: str) -> dict[ProcessId, str]:
        """Return the live members whose environment tag starts with `prefix`, each with the rest of its tag."""
        members = [each for each in self._tagged_leaders(prefix) if not each.is_forked]
        return {each.id: each.tag.removeprefix(prefix) for each in members}

    def find_remains(self, prefix: str) -> dict[ProcessId, str]:
        """Return the orphans: live processes that a member has started, and that have left its process group.

        Only processes whose environment tag starts with `prefix` are returned, each with the rest of its tag.
        """
        return {each.id: each.tag.removeprefix(prefix) for each in self._tagged_leaders(prefix) if each.is_forked}

    def list_member_processes(self) -> list[MemberProcess]:
        """Return the live processes of all members. Each group is a session of its own."""
        return [
            MemberProcess(
                process=each.id,
                rlimit_tag=compute_rlimit_tag(0, each.tag),
                name=each.name,
                parent=each.parent,
                group=each.group,
                session=each.group,
                input_pipe=each.input_pipe,
                output_pipe=each.output_pipe,
            )
            for each in self.alive
            if each.tag
        ]

    def list_children(self, pid: int) -> list[int]:
        """Return the live processes that a process has forked."""
        return [each.pid for each in self._by_pid.values() if each.parent == pid and each.is_alive]

    def is_kin(self, pid: int, main_pid: int) -> bool:
        """Return whether a process has the user of a main process."""
        return self.process(pid).is_hidden == self.process(main_pid).is_hidden

    def list_orphans(self) -> list[MemberProcess]:
        """Return the orphans of all members."""
        orphans = self.find_remains("")
        return [each for each in self.list_member_processes() if each.process in orphans]

    def is_tagged(self, process: ProcessId, prefix: str) -> bool:
        """Return whether a process leads a session and has an environment tag with this prefix.

        That includes processes that a member has started.
        """
        return any(found.id == process for found in self._tagged_leaders(prefix))

    def is_stopped(self, pid: int) -> bool:
        """Return whether a live process is suspended and reacts only to SIGKILL and SIGCONT."""
        return self.start_ticks(pid) is not None and self._by_pid[pid].hangs

    def handles_signal(self, pid: int, number: int) -> bool:
        """Return whether a live process survives a signal, because it is among those that it `ignores`."""
        return self.start_ticks(pid) is not None and number in self._by_pid[pid].ignores

    def listens_on(self, process: ProcessId, port: int) -> bool:
        """Return whether a live process listens on a port and does not belong to another user."""
        return any(each.id == process and each.port == port and not each.is_hidden for each in self.alive)

    def find_socket_files(self, ports: Mapping[int, int | None]) -> dict[int, list[SocketFile]]:
        """Return the Unix sockets of the live processes with these pids."""
        return {pid: list(self.process(pid).socket_files) for pid in ports if self.start_ticks(pid) is not None}

    def rss_bytes(self, pid: int) -> int | None:
        """Return the resident memory of a live process."""
        return None if self.start_ticks(pid) is None else self._by_pid[pid].resident_bytes

    def share_bytes(self, pid: int) -> int | None:
        """Return the resident memory of a live process, because fake ones share none."""
        return self.rss_bytes(pid)

    # The functions of `util.ports`

    def is_taken(self, host_name: str, port: int) -> bool:  # noqa: ARG002 - the interface of the real function
        """Return whether a live process listens on a port."""
        return self.listener(port) is not None

    def can_be_shared(self, host_name: str, port: int, *, uid: int | None = None) -> bool:  # noqa: ARG002 - the same
        """Return whether another process may listen on a port, because all that do so now share it."""
        return all(each.shares_port for each in self.alive if each.port == port)

    def free_port(self, host_name: str) -> int:  # noqa: ARG002 - the interface of the real function
        """Return a port that no process has had."""
        self._last_port += 1
        return self._last_port

    def holder_of(self, port: int, *, host_name: str | None = None) -> ListeningProcess:  # noqa: ARG002 - the same
        """Return the process that listens on a port."""
        process = self.listener(port)
        if process is None:
            return VANISHED_PORT_HOLDER
        if process.is_hidden:
            return OTHER_USER_PORT_HOLDER
        return ListeningProcess(pid=process.pid, text=f"pid {process.pid} ({process.name})")

    def listener(self, port: int) -> FakeProcess | None:
        """Return the oldest live process that listens on a port, or None."""
        return next((each for each in self.alive if each.port == port), None)

    # Helpers

    def _tagged_leaders(self, prefix: str) -> list[FakeProcess]:
        return [each for each in self.alive if each.tag and each.pid == each.group and each.tag.startswith(prefix)]

    def _open_pidfd(self, process: FakeProcess) -> WatchedProcess:
        self._last_descriptor += 1
        self._processes_by_pidfd[self._last_descriptor] = process
        other_group = process.group if process.tag and process.group != process.pid else None
        return WatchedProcess(process=process.id, pidfd=self._last_descriptor, other_group=other_group)

    def _get_process(self, watched: WatchedProcess) -> FakeProcess:
        if watched.pidfd not in self._processes_by_pidfd:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return self._processes_by_pidfd[watched.pidfd]

    def _deliver(self, process: FakeProcess, number: signal.Signals) -> None:
        if not process.is_alive or number in process.ignores:
            return
        if process.code_when_asked is None:
            self.crash(process, number)
        else:
            self.exit(process, process.code_when_asked)

    def _end(self, process: FakeProcess, ending: ProcessExit) -> None:
        if not process.is_alive:
            return
        process.ending = ending
        if not process.is_child:
            del self._by_pid[process.pid]

    def _take_pid(self) -> int:
        wanted, self.next_pid = self.next_pid, None
        if wanted is not None and self._is_pid_free(wanted):
            return wanted
        self._last_pid += 1
        while not self._is_pid_free(self._last_pid):
            self._last_pid += 1
        return self._last_pid

    def _is_pid_free(self, pid: int) -> bool:
        # The kernel does not reuse a pid that is still the id of a group.
        return pid not in self._by_pid and all(each.group != pid for each in self._by_pid.values())

    def _take_ticks(self) -> int:
        self._last_ticks = max(self._last_ticks + 1, int(self._clock.now() * CLOCK_TICKS_PER_S))
        return self._last_ticks
