"""The state of a member or an agent, the reason, and the next step, on one screen."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import AgentView, HostView, MemberView, TreeView
from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.output.member_output import last_lines, log_paths
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.adapters.records.event_log import ClusterEvents
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.near_names import instead_of, nearest
from quaestor_actors.core.hosts.selector import spelled, split
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.queries.hosts import ask_hosts, fetch_status_in, hosts_of, why_not
from quaestor_actors.operations.queries.loads import add_loads, fetch_with_loads
from quaestor_actors.operations.queries.peers import ask_groups
from quaestor_actors.operations.queries.records import logs_in
from quaestor_actors.operations.remarks import remark
from quaestor_actors.operations.views.explain import Explained, ExplainedActor, actor_listing, actor_of, explain_listing
from quaestor_actors.operations.views.listing import ShownList
from quaestor_actors.operations.views.status import members_in_order
from quaestor_actors.util.bounded import UnresponsiveError

if TYPE_CHECKING:
    from quaestor_actors.operations.views.explain_group import ExplainedGroup
    from quaestor_actors.operations.views.explain_service import ExplainedService
    from quaestor_actors.operations.views.peers import GroupView
    from quaestor_actors.operations.views.status import ClusterStatus
    from quaestor_actors.operations.views.xds import XdsClientRow

EVENTS = 300
"""A screen shows a few of them, and folds repeated failures."""
LINES = 60
"""The same for lines of output."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Width:
    """The room for the lines of an explanation."""

    cells: int | None = None
    """Of the terminal; None: a line is as long as it needs."""
    is_wide: bool = False
    """Show all events in a table, with all columns."""


def explain_list(
    directory: Path, who: str, width: Width = Width(), *, has_groups: bool = True, others: int = 0
) -> ShownList[Event]:
    """Return the screen of `quaestor explain`.

    Args:
        directory: the cluster's runtime directory.
        who: a member, an agent, an actor or a service; or a group of services, or one of its members.
        width: the room for it.
        has_groups: whether it may be a group.
        others: how many members have problems beside this one.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
        ConflictError: there is nothing of that name, or several other hosts have one.
        OperationError: the host has never answered.
    """
    try:
        known = find_out(directory, who)
    except (NotRunningError, ConflictError, OperationError) as error:
        if isinstance(error, ConflictError) and (service := _find_service(directory, who)) is not None:
            # Explaining a member of a cluster does not need this.
            from quaestor_actors.operations.views.explain_service import service_listing

            return service_listing(service, width=width.cells, is_wide=width.is_wide)
        if not has_groups:
            raise
        return group_list(who, error, width)
    if isinstance(known, ExplainedActor):
        return actor_listing(known, width=width.cells, is_wide=width.is_wide)
    more = f"{others} more {'problem' if others == 1 else 'problems'}: {quaestor('status')}"
    listing = explain_listing(known, width=width.cells, is_wide=width.is_wide)
    return replace(listing, notes=("", more) if others else ())


def group_list(who: str, error: QuaestorError, width: Width = Width()) -> ShownList[Event]:
    """Return the screen of a group of services, or of one of its members.

    Args:
        who: `shop`, or `shop/server_a`.
        error: why no cluster has anything of that name.
        width: the room for it.

    Raises:
        QuaestorError: no group has it either.
    """
    if not (groups := ask_groups()):
        raise error
    from quaestor_actors.operations.views.explain_group import group_listing

    return group_listing(_find_group(who, groups, error), width=width.cells, is_wide=width.is_wide)


def _find_service(directory: Path, who: str) -> ExplainedService | None:
    """Return what is known of a service; None: it has no location, and no xDS client follows it."""
    from quaestor_actors.core.xds.names import resource_name
    from quaestor_actors.operations.queries.registry import ask_contents
    from quaestor_actors.operations.queries.xds_clients import ask_xds_clients
    from quaestor_actors.operations.views.explain_service import ExplainedService

    found = ask_contents(directory).entries
    services = [resource_name(each.location.scope, each.location.service_name) for each in found]
    entries = tuple(each for each, service in zip(found, services, strict=True) if service == who)
    shown = fetch_status_in(directory)
    clients = ask_xds_clients(directory, shown, (who,)).rows
    if not entries and not clients:
        return None
    loads = [load for of_host in add_loads(directory, shown).loads.values() for load in of_host]
    # A load has no scope, and a server may have services of several names.
    names = {entry.location.service_name for entry in entries}
    return ExplainedService(
        cluster=directory.name,
        service=who,
        entries=entries,
        loads={load.address: load for load in loads if load.service in names},
        clients=clients,
        events=tuple(reversed(ClusterEvents(logs_in(directory)).added([who], count=EVENTS))),
        now=time.time(),
        similar=None if entries else nearest(who, services),
    )


def _find_group(who: str, groups: Sequence[GroupView], error: QuaestorError) -> ExplainedGroup:
    """Return what is known of a group, or of one of its members.

    Args:
        who: `shop`, or `shop/server_a`.
        groups: those that services here have joined.
        error: why no cluster has anything of that name.

    Raises:
        QuaestorError: no group has it either.
    """
    from quaestor_actors.operations.queries.group_events import GroupEvents
    from quaestor_actors.operations.views.explain_group import ExplainedGroup, concerns

    name = who.removesuffix("/*")
    for group in groups:
        # `quaestor status` shows a member with its machine.
        own = name.removeprefix(f"{group.group}/")
        peer = next((each for each in group.peers if own != name and own in {each.identifier, each.name}), None)
        if peer is not None or group.group == name:
            found = [each for each in GroupEvents().added([group.group]) if concerns(each, group, peer)]
            return ExplainedGroup(group=group, peer=peer, events=tuple(found[: -EVENTS - 1 : -1]), now=time.time())
    there = ", ".join(dict.fromkeys(each.group for each in groups))
    raise type(error)(f"{error}; no group has it either: there are {there}") from error


def find_out(directory: Path, who: str) -> Explained | ExplainedActor:
    """Return what is known of a member, an agent or an actor of a running cluster.

    Args:
        directory: the cluster's runtime directory.
        who: `Worker/2@a3`; without a host, the member on this host, or else the only one of that name.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
        ConflictError: it has nothing of that name, or several other hosts have one.
        OperationError: the host has never answered.
    """
    shown = fetch_with_loads(directory)
    who, host = _choose(hosts_of(shown), who, shown.own_host)
    if host.tree is None:
        raise OperationError(f"nothing is known of {why_not(host)}")
    who = _spelled(host.tree, who)
    known = _explained(host.tree, who)
    who = known.member.member if isinstance(known, Explained) and known.member is not None else who
    if isinstance(known, Explained) and host.tree.xds_address is not None:
        known = replace(known, clients=_rejecting_clients(directory, known, shown))
    if host.name:
        known = replace(known, host=host)
    if host.name == shown.own_host:
        return _with_own_records(directory, known, who)
    return _with_records_of(directory, host.name, known, who) if host.is_current else known


def _rejecting_clients(directory: Path, known: Explained, shown: ClusterStatus) -> tuple[XdsClientRow, ...]:
    """Return the xDS clients that reject something about the services of a member, or of all members of an agent."""
    # Most clusters serve no xDS.
    from quaestor_actors.operations.queries.xds_clients import ask_xds_clients

    members = known.members if known.member is None else (known.member,)
    about = [join_address(each.host, each.port) for each in members if each.port is not None]
    found = ask_xds_clients(directory, shown, about).rows if about else ()
    return tuple(row for row in found if row.client.rejections)


def _choose(hosts: dict[str, HostView], text: str, own: str) -> tuple[str, HostView]:
    """Return the name without a host, and the host."""
    who, name = split(text, hosts)
    if name is not None:
        if name not in hosts:
            raise ConflictError(f"there is no host {name!r}; there are {', '.join(hosts)}")
        return who, hosts[name]
    found = [host for host in hosts.values() if host.tree is not None and _has(host.tree, who)]
    if hosts[own] in found or not found:
        return who, hosts[own]
    if len(found) > 1:
        names = " or ".join(f"{who}@{host.name}" for host in found)
        raise ConflictError(f"{who!r} is on several hosts: write {names}")
    return who, found[0]


def _spelled(tree: TreeView, who: str) -> str:
    """Return a name as the tree spells it: upper and lower case do not matter where only one name is alike."""
    agents = [agent.agent for agent in tree.agents]
    actors = [actor.name for actor in tree.actors]
    names = [*agents, *(member.member for member in tree.members), *actors]
    return spelled(who, [*names, *(name.removeprefix("actor/") for name in actors)])


def _has(tree: TreeView, who: str) -> bool:
    who = _spelled(tree, who)
    is_agent = _agent_of(tree, who.removesuffix("/*")) is not None
    return is_agent or any(each.member == who for each in tree.members) or actor_of(tree, who) is not None


def _explained(tree: TreeView, who: str) -> Explained | ExplainedActor:
    """Return what the tree of a host shows of a member, an agent or an actor.

    Raises:
        ConflictError: there is nothing of that name.
    """
    # A job is its only member.
    member = next((each for each in tree.members if each.member in ((who, f"{who}/1") if each.job else (who,))), None)
    agent = _agent_of(tree, who.removesuffix("/*") if member is None else member.member.rpartition("/")[0])
    if agent is None and (actor := actor_of(tree, who)) is not None:
        return ExplainedActor(cluster=tree.cluster, actor=actor, events=(), now=time.time())
    if agent is None:
        actors = [each.name.removeprefix("actor/") for each in tree.actors if each.name.startswith("actor/")]
        names = [each.member for each in members_in_order(tree)]
        there = instead_of(who, names, [*(each.agent for each in tree.agents), *actors])
        raise ConflictError(f"the cluster {tree.cluster!r} has no member {who!r}. {there}")
    return Explained(
        cluster=tree.cluster,
        agent=agent,
        member=member,
        members=tuple(each for each in members_in_order(tree) if each.member.rpartition("/")[0] == agent.agent),
        supervisor=next((each for each in tree.actors if each.name == f"agent/{agent.agent}"), None),
        started=None,
        events=(),
        output=(),
        output_path=None,
        now=time.time(),
        change=tree.change,
    )


def _with_own_records(directory: Path, known: Explained | ExplainedActor, who: str) -> Explained | ExplainedActor:
    """Add what the files and the processes of this machine show."""
    try:
        logs = logs_in(directory)
    except UnresponsiveError as error:
        remark(f"events and output are missing: {error}")
        return known
    found = ClusterEvents(logs).added([who], count=EVENTS)
    if isinstance(known, ExplainedActor):
        return replace(known, events=tuple(reversed(found)))
    member = known.member
    path = None if member is None else log_paths(logs).get(who)
    return replace(
        known,
        started=None if member is None else _started(member),
        events=tuple(reversed(found)),
        output=() if path is None else _shown_lines(last_lines(path, LINES), directory),
        output_path=None if path is None else str(path),
    )


def _with_records_of(
    directory: Path, host: str, known: Explained | ExplainedActor, who: str
) -> Explained | ExplainedActor:
    """Add what the files of another host show."""
    # Explaining a member of this host does not need this.
    from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, OutputReply, OutputRequest

    _, events = ask_hosts(directory, {host: EventsRequest(request_id="", selectors=(who,), count=EVENTS)})
    if isinstance(reply := events.get(host), EventsReply):
        known = replace(known, events=tuple(reversed(reply.events)))
    if isinstance(known, ExplainedActor) or known.member is None:
        return known
    _, outputs = ask_hosts(directory, {host: OutputRequest(request_id="", selectors=(who,), count=LINES)})
    if isinstance(reply := outputs.get(host), OutputReply) and reply.outputs:
        (output,) = reply.outputs
        known = replace(known, output=_shown_lines(output.lines, directory), output_path=f"{output.path} on {host}")
    return known


def _agent_of(tree: TreeView, agent_type: str) -> AgentView | None:
    """Return an agent by its type."""
    return next((each for each in tree.agents if each.agent == agent_type), None)


def _started(member: MemberView) -> float | None:
    ticks = None if member.pid is None else proc_stat.start_ticks(member.pid)
    if ticks is None:
        return None
    # The kernel counts from the boot, and includes the time that the machine slept.
    since_boot_s = ticks / os.sysconf("SC_CLK_TCK")
    return time.time() - (time.clock_gettime(time.CLOCK_BOOTTIME) - since_boot_s)


def _shown_lines(lines: Iterable[bytes], directory: Path) -> tuple[str, ...]:
    """Return lines that a member has written, ready to be shown: people paste an explanation into tickets."""
    texts = [line.decode(errors="replace") for line in lines]
    if secrets := kept_secrets.values_in(directory):
        from quaestor_actors.core.secrets.masking import without_values

        texts = [without_values(text, secrets) for text in texts]
    return tuple(text.expandtabs() for text in texts)
