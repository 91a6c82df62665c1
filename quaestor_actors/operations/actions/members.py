"""Starting, stopping, restarting and draining members, on any host of a cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.operator import CommandReply, CommandRequest
from quaestor_actors.actors.messages.view import HostView, TreeView
from quaestor_actors.core.dependencies import skips_dependencies
from quaestor_actors.core.hosts.selector import MembersKnownOnHost, MultiHostMemberSelection, select_members_on_hosts
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster, explain_unreachable_host
from quaestor_actors.operations.queries.selection import refuse_unknown
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.changes import mention_waiting_files
from quaestor_actors.operations.waiting.goals import MemberGoal, WantedState, build_goals
from quaestor_actors.operations.waiting.outcome import RequestedChange

WANTED_STATES = {
    MemberCommand.START: WantedState.SERVING,
    MemberCommand.STOP: WantedState.STOPPED,
    MemberCommand.RESTART: WantedState.RESTARTED,
    MemberCommand.RESTART_ROLLING: WantedState.RESTARTED,
    MemberCommand.DRAIN: WantedState.DRAINED,
    MemberCommand.RUN_NOW: WantedState.RAN,
}


def run_member_command(
    cluster: RunningCluster, command: MemberCommand, selectors: Sequence[str], *, by: str = ""
) -> RequestedChange:
    """Send a command to the selected members on their hosts, and return the change to wait for.

    Nothing is done unless every selector names a member. If a host fails to carry the command out, a remark says why,
    and the change has an error. `by` is a name for the members' reasons; empty means `by hand`.

    Raises:
        ConflictError: a selector names no member, or a service where a job is needed.
        OperationError: a selector names only members of a host that cannot be reached.
    """
    hosts = cluster.fetch_hosts()
    chosen = select_reachable(hosts, selectors, cluster.name)
    if command is MemberCommand.RUN_NOW:
        _require_jobs(hosts, chosen)
    answers = send_command(cluster, command, chosen.members_by_host, by=by)
    for host in chosen.skipped_hosts:
        emit_remark(f"left out: {explain_unreachable_host(hosts[host])}")
    goals: list[MemberGoal] = []
    error = ""
    for host in chosen.members_by_host:
        failure, tree = _explain_failure(answers.get(host)), hosts[host].tree
        if failure:
            error = "not every host has obeyed"
            emit_remark(f"{host or 'the cluster'} {failure}")
        elif tree is not None:
            for remark in _list_remarks(command, tree, answers[host].members):
                emit_remark(f"{host}: {remark}" if host else remark)
            is_rolling = command is MemberCommand.RESTART_ROLLING
            goals += build_goals(tree, answers[host].members, WANTED_STATES[command], host=host, is_rolling=is_rolling)
    return RequestedChange(
        display_name=f"{name_command(command)} {' '.join(selectors)}", goals=tuple(goals), error=error
    )


def _list_remarks(command: MemberCommand, tree: TreeView, members: Iterable[str]) -> Iterator[str]:
    if WANTED_STATES[command] not in {WantedState.STOPPED, WantedState.DRAINED}:
        yield from mention_waiting_files(tree.change)
    named = {MemberName.parse(each).agent for each in members} - {each.agent for each in tree.members if each.job}
    for agent in tree.agents if command is MemberCommand.START else ():
        if agent.agent in named and skips_dependencies(agent.waits_for, named):
            yield f"{agent.agent} starts without waiting for {', '.join(agent.waits_for)}"


def name_command(command: MemberCommand) -> str:
    """Return the word that a user types for a command."""
    return "restart" if command is MemberCommand.RESTART_ROLLING else command.value.replace("_", "-")


def _require_jobs(hosts: Mapping[str, HostView], chosen: MultiHostMemberSelection) -> None:
    for host, names in chosen.members_by_host.items():
        tree = hosts[host].tree
        for member in () if tree is None else tree.members:
            if member.member in names and member.job is None:
                agent = member.agent
                remedy = f"to restart it: {format_advised_command('restart', agent)}"
                raise ConflictError(f"{agent} has no schedule, so it is no job; nothing was done; {remedy}")


def select_reachable(hosts: Mapping[str, HostView], selectors: Iterable[str], cluster: str) -> MultiHostMemberSelection:
    """Raise a `ConflictError` if a selector names no member, and an `OperationError` if only unreachable ones."""
    known = {
        name: MembersKnownOnHost(
            members=None if host.tree is None else tuple(member.member for member in host.tree.members),
            is_reachable=host.is_current,
            floating=() if host.tree is None else host.tree.floating,
        )
        for name, host in hosts.items()
    }
    chosen = select_members_on_hosts(selectors, known)
    if chosen.unknown_selectors:
        raise refuse_unknown(cluster, chosen.unknown_selectors, hosts, effect="; nothing was done")
    if chosen.unreachable_selectors:
        text, host = chosen.unreachable_selectors[0]
        raise OperationError(f"{text!r} is on {explain_unreachable_host(hosts[host])}; nothing was done")
    return chosen


def send_command(
    cluster: RunningCluster, command: MemberCommand, members: Mapping[str, tuple[str, ...]], *, by: str = ""
) -> dict[str, CommandReply]:
    """Send a command to the hosts of the given members, and return the replies by host.

    Raises:
        ConflictError: on one machine, a member is not there any more. Among several hosts, others may have carried it
            out.
    """
    cluster.require_recent_launcher(since=(0, 2))
    requests = {
        host: CommandRequest(request_id="", command=command, selectors=names, by=by) for host, names in members.items()
    }
    _, answers = cluster.ask_hosts(requests)
    if (reply := answers.get(LOCAL_HOST_PLACEHOLDER)) is not None and reply.unknown:
        names = ", ".join(map(repr, reply.unknown))
        raise ConflictError(
            f"the cluster {cluster.name!r} has no member {names}; nothing was done. Its configuration has changed"
        )
    return answers


def _explain_failure(reply: CommandReply | None) -> str:
    if reply is None:
        return "does not answer, so the command may or may not have arrived"
    # The configuration may have changed a moment ago.
    return "has no such member any more; nothing was done there" if reply.unknown else ""
