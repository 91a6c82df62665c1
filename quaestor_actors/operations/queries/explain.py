"""Gathers the data for `quaestor explain`: the state of a member or agent, its reason and next step."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import AgentView, HostView, MemberView, TreeView
from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.output.member_output import find_log_paths, read_last_lines
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.near_names import find_nearest_name, suggest_names
from quaestor_actors.core.hosts.selector import match_name_ignoring_case, split_selector
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host
from quaestor_actors.operations.queries.loads import add_member_loads
from quaestor_actors.operations.queries.peers import fetch_groups
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.explain import (
    ActorExplanation,
    MemberExplanation,
    build_explain_listing,
    find_actor,
)
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.services import ServiceCalls, build_slot_documents
from quaestor_actors.operations.views.status import sort_members
from quaestor_actors.operations.views.text import format_count
from quaestor_actors.util.bounded import UnresponsiveError

if TYPE_CHECKING:
    from quaestor_actors.operations.views.explain_group import GroupExplanation
    from quaestor_actors.operations.views.explain_service import ServiceExplanation
    from quaestor_actors.operations.views.peers import GroupView
    from quaestor_actors.operations.views.status import ClusterStatus
    from quaestor_actors.operations.views.xds import XdsClientRow

EVENTS_TO_FETCH = 300
LINES_TO_FETCH = 60
"""`quaestor explain` shows only a few of the events and lines, and collapses repeated ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainLayout:
    width: int | None = None
    """Of the terminal, or None if lines are not wrapped."""
    is_wide: bool = False
    """Whether all events are shown in a table with all columns."""


def fetch_explain_listing(
    cluster: RunningCluster,
    subject: str,
    layout: ExplainLayout = ExplainLayout(),
    *,
    has_groups: bool = True,
    other_problems: int = 0,
) -> OutputListing[Event]:
    """Explain a member, an agent, an actor or a service; or with `has_groups`, a group or one of its members.

    `other_problems` is the number of members that have problems beside this one.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
        ConflictError: there is nothing of that name, or several other hosts have one.
        OperationError: the host has never answered.
    """
    try:
        explanation = fetch_explanation(cluster, subject)
    except (NotRunningError, ConflictError, OperationError) as error:
        if isinstance(error, ConflictError) and (service := _explain_service(cluster, subject)) is not None:
            return build_explain_listing(service, width=layout.width, is_wide=layout.is_wide)
        if not has_groups:
            raise
        return fetch_group_listing(subject, error, layout)
    listing = build_explain_listing(explanation, width=layout.width, is_wide=layout.is_wide)
    if not other_problems or isinstance(explanation, ActorExplanation):
        return listing
    more = f"{format_count(other_problems, 'more problem')}: {format_advised_command('status')}"
    return replace(listing, remarks=("", more))


def fetch_group_listing(
    subject: str, error: QuaestorError, layout: ExplainLayout = ExplainLayout()
) -> OutputListing[Event]:
    """Explain `shop` or `shop/server_a`. `error` says why no cluster has it, and is raised if no group has it."""
    if not (groups := fetch_groups()):
        raise error
    explanation = _explain_group(subject, groups, error)
    return build_explain_listing(explanation, width=layout.width, is_wide=layout.is_wide)


def _explain_service(cluster: RunningCluster, subject: str) -> ServiceExplanation | None:
    """Return None if the service is not known, and no xDS client subscribes to it."""
    from quaestor_actors.core.xds.names import build_resource_name
    from quaestor_actors.operations.queries.registry import fetch_registry
    from quaestor_actors.operations.queries.xds_clients import fetch_xds_clients
    from quaestor_actors.operations.views.explain_service import ServiceExplanation

    found = fetch_registry(cluster).entries
    services = [build_resource_name(each.location.scope, each.location.service_name) for each in found]
    entries = tuple(each for each, service in zip(found, services, strict=True) if service == subject)
    status = add_member_loads(cluster, cluster.fetch_status(), with_holders=True)
    clients, calls = fetch_xds_clients(cluster, status, (subject,)).rows, _select_calls(status, (subject,))
    if not entries and not clients and not calls.services:
        return None
    loads = [load for of_host in status.loads.values() for load in of_host]
    # A load has no scope, and a server may have services of several names.
    names = {entry.location.service_name for entry in entries}
    logs = require_log_directory(cluster.directory)
    events = ClusterEventReader(logs).read_new_events([subject], count=EVENTS_TO_FETCH)
    return ServiceExplanation(
        cluster=cluster.name,
        service=subject,
        entries=entries,
        loads={load.address: load for load in loads if load.service in names},
        subscribed_xds_clients=clients,
        events=tuple(reversed(events)),
        now=time.time(),
        suggested_service_name=None if entries or calls.services else find_nearest_name(subject, services),
        calls=calls,
    )


def _select_calls(status: ClusterStatus, names: Sequence[str], member: MemberView | None = None) -> ServiceCalls:
    """Of a member, only its slots count."""
    services = [each for each in status.services if each.service in names]
    slots = build_slot_documents(services, status.current_trees)
    if member is None:
        return ServiceCalls(services=services, slots=slots)
    address = join_address(member.host, member.port or 0)
    return ServiceCalls(slots=[each for each in slots if each["address"] == address])


def _explain_group(subject: str, groups: Sequence[GroupView], error: QuaestorError) -> GroupExplanation:
    from quaestor_actors.operations.queries.group_events import GroupEventReader
    from quaestor_actors.operations.views.explain_group import GroupExplanation, is_about

    name = subject.removesuffix("/*")
    for group in groups:
        # `quaestor status` shows a member with its machine.
        own = name.removeprefix(f"{group.group}/")
        peer = next((each for each in group.peers if own != name and own in {each.identifier, each.name}), None)
        if peer is not None or group.group == name:
            found = [each for each in GroupEventReader().read_new_events([group.group]) if is_about(each, group, peer)]
            return GroupExplanation(
                group=group, peer=peer, events=tuple(found[: -EVENTS_TO_FETCH - 1 : -1]), now=time.time()
            )
    there = ", ".join(dict.fromkeys(each.group for each in groups))
    raise type(error)(f"{error}; no group has it either: there are {there}") from error


def fetch_explanation(cluster: RunningCluster, subject: str) -> MemberExplanation | ActorExplanation:
    """A `subject` without `@HOST` is the one on this host, or else the only one of that name."""
    status = add_member_loads(cluster, cluster.fetch_status(), with_holders=True)
    subject, host = _find_host({each.name: each for each in status.all_hosts}, subject, status.own_host)
    if host.tree is None:
        raise OperationError(f"nothing is known of {explain_unreachable_host(host)}")
    subject = _match_name(host.tree, subject)
    explanation = _explain(host.tree, subject)
    if isinstance(explanation, MemberExplanation):
        subject = subject if explanation.member is None else explanation.member.member
        explanation = replace(explanation, calls=_select_calls(status, explanation.agent.services, explanation.member))
        if host.tree.xds_address is not None:
            clients = _find_rejections(cluster, explanation, status)
            explanation = replace(explanation, rejecting_xds_clients=clients)
    if host.name:
        explanation = replace(explanation, host=host)
    if host.name == status.own_host:
        return _add_own_records(cluster.directory, explanation, subject)
    return _add_host_records(cluster, host.name, explanation, subject) if host.is_current else explanation


def _find_rejections(
    cluster: RunningCluster, explanation: MemberExplanation, status: ClusterStatus
) -> tuple[XdsClientRow, ...]:
    # Most clusters serve no xDS.
    from quaestor_actors.operations.queries.xds_clients import fetch_xds_clients

    members = explanation.members if explanation.member is None else (explanation.member,)
    about = [join_address(each.host, each.port) for each in members if each.port is not None]
    found = fetch_xds_clients(cluster, status, about).rows if about else ()
    return tuple(row for row in found if row.client.rejections)


def _find_host(hosts: dict[str, HostView], text: str, own: str) -> tuple[str, HostView]:
    """Split a name such as `Worker/2@a3` into the bare name and the host that runs it."""
    subject, name = split_selector(text, hosts)
    if name is not None:
        if name not in hosts:
            raise ConflictError(f"there is no host {name!r}; there are {', '.join(hosts)}")
        return subject, hosts[name]
    found = [host for host in hosts.values() if host.tree is not None and _has_subject(host.tree, subject)]
    if hosts[own] in found or not found:
        return subject, hosts[own]
    if len(found) > 1:
        names = " or ".join(f"{subject}@{host.name}" for host in found)
        raise ConflictError(f"{subject!r} is on several hosts: write {names}")
    return subject, found[0]


def _match_name(tree: TreeView, subject: str) -> str:
    agents = [agent.agent for agent in tree.agents]
    actors = [actor.name for actor in tree.actors]
    names = [*agents, *(member.member for member in tree.members), *actors]
    return match_name_ignoring_case(subject, [*names, *(name.removeprefix("actor/") for name in actors)])


def _has_subject(tree: TreeView, subject: str) -> bool:
    subject = _match_name(tree, subject)
    is_agent = _find_agent(tree, subject.removesuffix("/*")) is not None
    return is_agent or any(each.member == subject for each in tree.members) or find_actor(tree, subject) is not None


def _explain(tree: TreeView, subject: str) -> MemberExplanation | ActorExplanation:
    # A job is its only member.
    member = next(
        (each for each in tree.members if each.member in ((subject, f"{subject}/1") if each.job else (subject,))), None
    )
    agent = _find_agent(tree, subject.removesuffix("/*") if member is None else member.agent)
    if agent is None and (actor := find_actor(tree, subject)) is not None:
        return ActorExplanation(cluster=tree.cluster, actor=actor, now=time.time())
    if agent is None:
        actors = [each.name.removeprefix("actor/") for each in tree.actors if each.name.startswith("actor/")]
        names = [each.member for each in sort_members(tree)]
        there = suggest_names(subject, names, [*(each.agent for each in tree.agents), *actors])
        raise ConflictError(f"the cluster {tree.cluster!r} has no member {subject!r}. {there}")
    return MemberExplanation(
        cluster=tree.cluster,
        agent=agent,
        member=member,
        members=tuple(each for each in sort_members(tree) if each.agent == agent.agent),
        supervisor=next((each for each in tree.actors if each.name == f"agent/{agent.agent}"), None),
        now=time.time(),
        change=tree.change,
    )


def _add_own_records(
    directory: Path, explanation: MemberExplanation | ActorExplanation, subject: str
) -> MemberExplanation | ActorExplanation:
    try:
        logs = require_log_directory(directory)
    except UnresponsiveError as error:
        emit_remark(f"events and output are missing: {error}")
        return explanation
    found = ClusterEventReader(logs).read_new_events([subject], count=EVENTS_TO_FETCH)
    if isinstance(explanation, ActorExplanation):
        return replace(explanation, events=tuple(reversed(found)))
    member = explanation.member
    path = None if member is None else find_log_paths(logs).get(subject)
    return replace(
        explanation,
        process_started_at=None if member is None else _read_start_time(member),
        events=tuple(reversed(found)),
        output=() if path is None else _mask_lines(read_last_lines(path, LINES_TO_FETCH), directory),
        output_path=None if path is None else str(path),
    )


def _add_host_records(
    cluster: RunningCluster, host: str, explanation: MemberExplanation | ActorExplanation, subject: str
) -> MemberExplanation | ActorExplanation:
    # Explaining a member of this host does not need this.
    from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, OutputReply, OutputRequest

    request = EventsRequest(request_id="", selectors=(subject,), count=EVENTS_TO_FETCH, asked_at=time.time())
    _, events = cluster.ask_hosts({host: request})
    if isinstance(reply := events.get(host), EventsReply):
        explanation = replace(explanation, events=tuple(reversed(reply.events)))
    if isinstance(explanation, ActorExplanation) or explanation.member is None:
        return explanation
    _, outputs = cluster.ask_hosts({host: OutputRequest(request_id="", selectors=(subject,), count=LINES_TO_FETCH)})
    if isinstance(reply := outputs.get(host), OutputReply) and reply.outputs:
        (output,) = reply.outputs
        explanation = replace(
            explanation,
            output=_mask_lines(output.lines, cluster.directory),
            output_path=f"{output.path} on {host}",
        )
    return explanation


def _find_agent(tree: TreeView, agent_type: str) -> AgentView | None:
    return next((each for each in tree.agents if each.agent == agent_type), None)


def _read_start_time(member: MemberView) -> float | None:
    ticks = None if member.pid is None else proc_stat.read_start_ticks(member.pid)
    if ticks is None:
        return None
    # The kernel counts from the boot, and includes the time that the machine slept.
    since_boot_s = ticks / os.sysconf("SC_CLK_TCK")
    return time.time() - (time.clock_gettime(time.CLOCK_BOOTTIME) - since_boot_s)


def _mask_lines(lines: Iterable[bytes], directory: Path) -> tuple[str, ...]:
    """People paste explanations into tickets."""
    texts = [line.decode(errors="replace") for line in lines]
    if secrets := kept_secrets.read_secret_values(directory):
        from quaestor_actors.core.secrets.masking import mask_secrets

        texts = [mask_secrets(text, secrets) for text in texts]
    return tuple(text.expandtabs() for text in texts)
