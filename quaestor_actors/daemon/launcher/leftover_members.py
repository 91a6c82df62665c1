"""Finds and stops members that still run although no supervisor manages them.

Either the tree did not end them, or the configuration no longer has their agent.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.members.unsupervised import find_members_below, list_recorded_members
from quaestor_actors.core.hosts.selector import build_member_sort_key
from quaestor_actors.core.member.process_tags import parse_agent_and_member
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import ClusterSpec, ShutdownAction
from quaestor_actors.daemon.launcher import stop_file
from quaestor_actors.daemon.launcher.stop_file import StopRecord
from quaestor_actors.daemon.launcher.unsupervised_stops import UnsupervisedStop, run_stops
from quaestor_actors.transport.running_clusters import is_cluster_alive

LEFTOVER_MEMBER_SIGKILL_DELAY_S = 5.0
"""The seconds between the stop signal and SIGKILL for a member that still runs after the actors have ended.

It is short, because the member has already had its normal time to stop.
"""


def stop_leftover_members(spec: ClusterSpec, agents_directory: Path, *, print_line: Callable[[str], None]) -> bool:
    """Stop members that should have ended with the cluster but still run; return whether any survives.

    These are the members of agents with `clusterShutdownAction: Kill`.

    Args:
        spec: the specification of the cluster.
        agents_directory: the directory of its supervisors' state files, which the members' environment tags name.
        print_line: gets a line for the user about the members that the tree has left, and about those that do not end.
    """
    agents = {each.agent_type: each for each in spec.agents if each.shutdown_action is ShutdownAction.KILL}
    stops = []
    for pid, name in find_live_members(agents_directory).items() if agents else ():
        if (agent := agents.get(MemberName.parse(name).agent)) is not None:
            record = StopRecord(
                signal=agent.stop.signal,
                signal_target=agent.stop.signal_target,
                within_s=LEFTOVER_MEMBER_SIGKILL_DELAY_S,
            )
            stops.append(UnsupervisedStop(agents_directory, name, record, pid))
    if not stops:
        return False
    print_line(f"stopping members that have no supervisor: {', '.join(map(str, stops))}")
    if left := run_stops(stops):
        print_line(f"cannot be ended: {', '.join(map(str, left))}")
    return bool(left)


def select_members_ending_with_cluster(directory: Path, members: Mapping[int, str]) -> dict[int, str]:
    """Select the members whose agent has `clusterShutdownAction: Kill`, and return their names by pid."""
    records = stop_file.read_stop_records(directory)
    return {
        pid: name
        for pid, name in members.items()
        if records.get(MemberName.parse(name).agent, StopRecord()).ends_with_cluster
    }


def end_unsupervised_members(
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
    records, agents_directory = stop_file.read_stop_records(directory), directory / "agents"
    has_commands = any(each.command for each in records.values())
    tags = {each.pid: tag for each, tag in find_members_below(agents_directory).items()} if has_commands else {}
    by_rank: dict[int, list[UnsupervisedStop]] = {}
    for pid, name in members.items():
        record = records.get(MemberName.parse(name).agent, StopRecord())
        stop = UnsupervisedStop(agents_directory, name, replace(record, within_s=0) if force else record, pid)
        stop.environment_tag = tags.get(pid, "")
        by_rank.setdefault(record.rank, []).append(stop)
    living = [each for rank in sorted(by_rank) for each in run_stops(by_rank[rank], on_waiting)]
    if not living and not is_cluster_alive(directory):
        # With their supervisors' state files, the next cluster would take their ends for failures.
        for agent in {MemberName.parse(member).agent for member in members.values()}:
            (agents_directory / f"{agent}.json").unlink(missing_ok=True)
    killed = {each.pid: each.killed for stops in by_rank.values() for each in stops if each.killed}
    return {each.pid: each.name for each in living}, killed


def end_helpers_of_stopped_cluster(directory: Path) -> bool:
    """End what the jobs and other ended members of a cluster have left running, and return whether there was any."""
    if is_cluster_alive(directory):
        return False
    records, agents_directory = stop_file.read_stop_records(directory), directory / "agents"
    stops = [
        UnsupervisedStop(agents_directory, name, records.get(MemberName.parse(name).agent, StopRecord()))
        for name in set(list_recorded_members(agents_directory)).difference(
            find_live_members(agents_directory).values()
        )
    ]
    run_stops(stops)
    return any(each.pid for each in stops)


def find_live_members(agents_directory: Path) -> dict[int, str]:
    """Return the names of all live members of a cluster by pid, sorted by name."""
    found = {process: parse_agent_and_member(tag)[1] for process, tag in find_members_below(agents_directory).items()}
    return {process.pid: name for process, name in sorted(found.items(), key=lambda one: build_member_sort_key(one[1]))}


def find_unconfigured_members(agents: Container[str], agents_directory: Path) -> dict[str, int]:
    """Return the pids of the live members whose agent is no longer configured, by member name.

    The agent was removed from the configuration while no launcher ran.
    """
    found = {}
    for process, tag in find_members_below(agents_directory, skip=lambda file: file.stem in agents).items():
        agent, name = parse_agent_and_member(tag)
        if name and agent not in agents:
            found[name] = process.pid
    return dict(sorted(found.items()))
