"""Live members that no agent keeps: the tree did not end them, or the configuration no longer has their agent."""

from __future__ import annotations

import resource
import select
import signal
import time
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from pathlib import Path

from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.hosts.selector import by_number
from quaestor_actors.core.member.marks import agent_and_member
from quaestor_actors.core.spec import ClusterSpec, ShutdownAction
from quaestor_actors.daemon.launcher import stop_notes
from quaestor_actors.daemon.launcher.stop_notes import StopNote
from quaestor_actors.transport.running_clusters import is_alive

POLITE_S = 5.0
"""After the stop signal. The tree has already waited for its members; these are the ones that it did not reach."""

KILL_S = 2.0

REMAINS_S = 3.0
"""For processes that members have started, and that outlive them; as much as an agent gives them."""

LOOK_S = 0.25
SPARE_FILES = 100


def end_members(spec: ClusterSpec, agents_directory: Path, *, say: Callable[[str], None]) -> bool:
    """End the live members that `clusterShutdownAction: Kill` names; return whether one of them still lives.

    Args:
        spec: of the cluster.
        agents_directory: the folder of its supervisors' notes, with which members are marked.
        say: gets a line for the user about the members that the tree has left, and about those that do not end.
    """
    agents = {each.agent_type: each for each in spec.agents if each.shutdown_action is ShutdownAction.KILL}
    left = _members_of(agents, agents_directory) if agents else []
    if not left:
        return False
    say(f"stopping members that the tree has left: {_named(left)}")
    for each in left:
        processes.signal_group(each.watched, signal.Signals[agents[each.agent].stop.signal])
    left = _living(left, POLITE_S)
    for each in left:
        processes.signal_group(each.watched, signal.SIGKILL)
    left = _living(left, KILL_S)
    if left:
        say(f"cannot be ended: {_named(left)}")
    return bool(left)


def ending_with_cluster(directory: Path, members: Mapping[int, str]) -> dict[int, str]:
    """Return those members, by pid, that `clusterShutdownAction: Kill` names."""
    notes = stop_notes.read(directory)
    return {pid: name for pid, name in members.items() if notes.get(_agent_of(name), StopNote()).ends_with_cluster}


def end_left_members(
    directory: Path, members: Mapping[int, str], *, force: bool, waiting: Callable[[Sequence[str], float], None]
) -> dict[int, str]:
    """End members that no cluster keeps, with everything that they have started; return those that cannot be ended.

    They end as their cluster would end them: an agent before those that it depends on, by its own signal and deadline.

    Args:
        directory: the runtime folder of their cluster.
        members: their names by pid.
        force: kill them at once.
        waiting: gets, again and again, the members that still live, and the seconds until they are killed. It may raise
            to end the waiting.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if len(members) > soft - SPARE_FILES:
        # Each member needs a descriptor.
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    notes = stop_notes.read(directory)
    left: dict[int, list[_Member]] = {}
    for pid, name in members.items():
        if (watched := processes.watch_pid(pid)) is not None:
            member = _Member(name=name, watched=watched)
            left.setdefault(notes.get(member.agent, StopNote()).rank, []).append(member)
    living: list[_Member] = []
    for rank in sorted(left):
        due = {}
        for each in left[rank]:
            note = notes.get(each.agent, StopNote())
            at_once = force or note.within_s <= 0
            processes.signal_group(each.watched, signal.SIGKILL if at_once else signal.Signals[note.signal])
            # A suspended process gets the signal only when it goes on.
            processes.signal_group(each.watched, signal.SIGCONT)
            due[each] = time.monotonic() + (0.0 if at_once else note.within_s)
        living += _ended_by(due, waiting)
    _end_remains(directory, set(members.values()))
    if not living and not is_alive(directory):
        # With their supervisors' notes, the next cluster would take their ends for failures.
        for agent in set(map(_agent_of, members.values())):
            (directory / "agents" / f"{agent}.json").unlink(missing_ok=True)
    return {each.watched.process.pid: each.name for each in living}


def _ended_by(due: Mapping[_Member, float], waiting: Callable[[Sequence[str], float], None]) -> list[_Member]:
    """Wait for members that have got their signal, and kill each at its deadline; return those that still live."""
    left, killed = dict(due), set[_Member]()
    while left:
        now = time.monotonic()
        for each, at in left.items():
            if at <= now and each not in killed:
                processes.signal_group(each.watched, signal.SIGKILL)
                killed.add(each)
        if all(each in killed and at + KILL_S <= now for each, at in left.items()):
            break
        waiting([each.name for each in left], max(0.0, max(left.values()) - now))
        # select(2) would take no descriptor above 1023.
        poll = select.poll()
        for each in left:
            poll.register(each.watched.pidfd, select.POLLIN)
        ready = {descriptor for descriptor, _ in poll.poll(LOOK_S * 1000)}
        for each in [each for each in left if each.watched.pidfd in ready]:
            # Its group may still have processes that it has started.
            processes.reap(each.watched)
            del left[each]
    return list(left)


def _end_remains(directory: Path, members: Container[str]) -> None:
    """End what these members, which have ended, had started in sessions of its own."""
    found = processes.find_remains(f"{directory}/agents/")
    remains = [
        _Member(name=name, watched=watched)
        for process, mark in found.items()
        if (name := agent_and_member(mark)[1]) in members and (watched := processes.watch(process)) is not None
    ]
    for number, patience_s in ((signal.SIGTERM, REMAINS_S), (signal.SIGKILL, KILL_S)):
        for each in remains:
            processes.kill(each.watched, number)
            processes.kill(each.watched, signal.SIGCONT)
        remains = _living(remains, patience_s)


def members_in(agents_directory: Path) -> dict[int, str]:
    """Return the names of all live members of a cluster by pid, in the order of their names."""
    found = {
        process: agent_and_member(tag)[1] for process, tag in processes.find_tagged(f"{agents_directory}/").items()
    }
    return {process.pid: name for process, name in sorted(found.items(), key=lambda one: by_number(one[1]))}


def unconfigured_members(agents: Container[str], agents_directory: Path) -> dict[str, int]:
    """Return the pids of live members, by name, whose agent is not among these.

    The agent was removed from the configuration while no launcher ran.
    """
    found = {}
    for process, tag in processes.find_tagged(f"{agents_directory}/").items():
        agent, name = agent_and_member(tag)
        if name and agent not in agents:
            found[name] = process.pid
    return dict(sorted(found.items()))


@dataclass(frozen=True, slots=True, kw_only=True)
class _Member:
    name: str
    watched: WatchedProcess

    @property
    def agent(self) -> str:
        return _agent_of(self.name)


def _agent_of(member: str) -> str:
    return member.rpartition("/")[0]


def _members_of(agents: Container[str], agents_directory: Path) -> list[_Member]:
    """Return the live members of some agents."""
    found = []
    for process, tag in processes.find_tagged(f"{agents_directory}/").items():
        agent, name = agent_and_member(tag)
        if agent in agents and (watched := processes.watch(process)) is not None:
            found.append(_Member(name=name, watched=watched))
    return sorted(found, key=attrgetter("name"))


def _named(members: Iterable[_Member]) -> str:
    return ", ".join(f"{each.name} (pid {each.watched.process.pid})" for each in members)


def _living(members: Iterable[_Member], patience_s: float) -> list[_Member]:
    """Wait until all members have ended, or the time is over; return the live ones, and forget the others."""
    give_up_at = time.monotonic() + patience_s
    living = []
    for each in members:
        if processes.wait(each.watched, timeout_s=max(0.0, give_up_at - time.monotonic())):
            processes.forget(each.watched)
        else:
            living.append(each)
    return living
