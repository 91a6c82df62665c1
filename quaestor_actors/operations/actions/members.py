"""Starting, stopping, restarting and draining members, on any host of a cluster."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from quaestor_actors.actors.messages.agent import Command
from quaestor_actors.actors.messages.operator import CommandReply, CommandRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.hosts.selector import ChosenOnHosts, HostMembers, choose_on_hosts
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.queries.hosts import THIS_HOST, ask_hosts, ask_status, why_not
from quaestor_actors.operations.queries.selection import no_member
from quaestor_actors.operations.remarks import remark
from quaestor_actors.operations.waiting.goals import Goal, WantedState, goals_for

OUTCOMES = {
    Command.START: WantedState.SERVING,
    Command.STOP: WantedState.STOPPED,
    Command.RESTART: WantedState.RESTARTED,
    Command.RESTART_ROLLING: WantedState.RESTARTED,
    Command.DRAIN: WantedState.DRAINED,
    Command.RUN_NOW: WantedState.RAN,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Commanded:
    """The outcome of sending a command to members."""

    goals: tuple[Goal, ...]
    """Of the members whose hosts have got it."""
    has_failed: bool = False
    """Some host has not obeyed; a remark says which one, and why."""


def command_members(directory: Path, command: Command, selectors: Iterable[str], *, by: str = "") -> Commanded:
    """Command members on their hosts. Unless every selector names a member, nothing is done.

    Args:
        directory: the cluster's runtime directory.
        command: the command.
        selectors: as on a command line.
        by: a name for the reasons of the members; empty: `by hand`.

    Raises:
        ConflictError: a selector names no member, or a service where a job is needed.
        OperationError: a selector names only members of a host that cannot be reached.
    """
    hosts = ask_status(directory)
    chosen = _choose(hosts, selectors, directory.name)
    if command is Command.RUN_NOW:
        _refuse_services(hosts, chosen)
    answers = send_command(directory, command, chosen.members, by=by)
    for host in chosen.left_out:
        remark(f"left out: {why_not(hosts[host])}")
    goals: list[Goal] = []
    has_failed = False
    for host in chosen.members:
        failure, tree = _failure(answers.get(host)), hosts[host].tree
        if failure:
            has_failed = True
            remark(f"{host or 'the cluster'} {failure}")
        elif tree is not None:
            is_rolling = command is Command.RESTART_ROLLING
            goals += goals_for(tree, answers[host].members, OUTCOMES[command], host=host, is_rolling=is_rolling)
    return Commanded(goals=tuple(goals), has_failed=has_failed)


def _refuse_services(hosts: Mapping[str, HostView], chosen: ChosenOnHosts) -> None:
    for host, names in chosen.members.items():
        tree = hosts[host].tree
        for member in () if tree is None else tree.members:
            if member.member in names and member.job is None:
                agent = member.member.rpartition("/")[0]
                remedy = f"to restart it: {quaestor('restart', agent)}"
                raise ConflictError(f"{agent} has no schedule, so it is no job; nothing was done; {remedy}")


def _choose(hosts: Mapping[str, HostView], selectors: Iterable[str], cluster: str) -> ChosenOnHosts:
    """Return the members that selectors name on the hosts that can be reached.

    Raises:
        ConflictError: a selector names no member.
        OperationError: a selector names only members of a host that cannot be reached.
    """
    known = {
        name: HostMembers(
            members=None if host.tree is None else tuple(member.member for member in host.tree.members),
            is_reachable=host.is_current,
        )
        for name, host in hosts.items()
    }
    chosen = choose_on_hosts(selectors, known)
    if chosen.unknown:
        raise no_member(cluster, chosen.unknown, hosts, effect="; nothing was done")
    if chosen.out_of_reach:
        text, host = chosen.out_of_reach[0]
        raise OperationError(f"{text!r} is on {why_not(hosts[host])}; nothing was done")
    return chosen


def send_command(
    directory: Path, command: Command, members: Mapping[str, tuple[str, ...]], *, by: str = ""
) -> dict[str, CommandReply]:
    """Send the command to the hosts of these members, and return their answers by host.

    Raises:
        ConflictError: on one machine, a member is not there any more. Among several hosts, others may have obeyed.
    """
    requests = {
        host: CommandRequest(request_id="", command=command, selectors=names, by=by) for host, names in members.items()
    }
    _, answers = ask_hosts(directory, requests)
    if (reply := answers.get(THIS_HOST)) is not None and reply.unknown:
        names = ", ".join(map(repr, reply.unknown))
        raise ConflictError(
            f"the cluster {directory.name!r} has no member {names}; nothing was done. Its configuration has changed"
        )
    return answers


def _failure(reply: CommandReply | None) -> str:
    """Return why a host did not obey a command; empty if it did."""
    if reply is None:
        return "does not answer, and may have got the command or not"
    # The configuration may have changed a moment ago.
    return "has no such member any more; nothing was done there" if reply.unknown else ""
