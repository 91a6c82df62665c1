"""Answers the requests for which the root keeps no state, or forwards them to whoever can."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.balancer import ListXdsClients
from quaestor_actors.actors.messages.calls import CallsReply, EndedCallsRequest, LiveCallsRequest
from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.hosts import (
    ForwardedRequest,
    HostsReply,
    HostsRequest,
    LauncherRequest,
    MaintenanceReply,
)
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.observer import ObservationReply, ObservationRequest, UsageReply, UsageRequest
from quaestor_actors.actors.messages.operator import (
    MemberSettings,
    MemberSettingsReply,
    MemberSettingsRequest,
    ReloadReply,
    ReloadRequest,
    ScaleReply,
    ScaleRequest,
    XdsClientsReply,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.actors.messages.user_actor import FindActor, FindActorOnOtherHosts, FindActorReply
from quaestor_actors.adapters.machine.inheritance import read_rlimits, read_umask
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.core.agent.launch import add_xds_bootstrap
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.scaling import Unscalable
from quaestor_actors.core.hosts.finding import ActorAvailability, ActorUnavailableReason, check_here
from quaestor_actors.core.hosts.member_choice import choose_member
from quaestor_actors.core.hosts.selector import append_host_to_member_name, split_selector
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.daemon.root.child_plans import API, HOSTS, format_supervisor_name, format_user_actor_name
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.errors import ConflictError
from quaestor_actors.util.directory_names import find_current_directory, find_replaced_cwd


def forward_to_launcher(
    root: RootContext,
    request: ReloadRequest | ConfigurationRequest | ScaleRequest | LauncherRequest,
    sender: ActorAddress,
) -> None:
    if isinstance(request, ReloadRequest):
        # An earlier version sends fewer fields.
        fill_missing_fields(request)
        root.launcher.send(ForwardedRequest(request=request, reply_to=sender))
        root.send(sender, ReloadReply(request_id=request.request_id))
    elif runtime_directory.find_launcher_pid(root.start.state_directory.parent) is None:
        refusal = "its launcher was killed, so no change can be applied; start the cluster there again"
        if isinstance(request, ScaleRequest):
            refused = Unscalable(reason=refusal)
            root.send(sender, ScaleReply(request_id=request.request_id, plan=ChangePlan(), refused=refused))
        else:
            reply_type = MaintenanceReply if isinstance(request, LauncherRequest) else ConfigurationReply
            root.send(sender, reply_type(request_id=request.request_id, refusal=refusal))
    else:
        root.launcher.send(ForwardedRequest(request=request, reply_to=sender))


def forward_to_hosts(
    root: RootContext, request: HostsRequest | EventsRequest | OutputRequest | EndedCallsRequest, sender: ActorAddress
) -> None:
    """Forward a request that concerns other hosts, or comes from one."""
    if (hosts := root.children.find_address(HOSTS)) is not None:
        root.send(hosts, ForwardedRequest(request=request, reply_to=sender))
    elif isinstance(request, HostsRequest):
        root.send(sender, HostsReply(request_id=request.request_id))
    elif isinstance(request, EndedCallsRequest):
        root.send(sender, CallsReply(request_id=request.request_id, refusal="the actor that reads them is restarting"))


def forward_to_observer(root: RootContext, request: ObservationRequest | UsageRequest, sender: ActorAddress) -> None:
    if (api := root.children.find_address(API)) is not None:
        root.send(api, ForwardedRequest(request=request, reply_to=sender))
    elif isinstance(request, UsageRequest):
        refusal = f"{root.plans.spec.host} records no usage of members, because its API does not run"
        root.send(sender, UsageReply(request_id=request.request_id, refusal=refusal))
    else:
        root.send(sender, ObservationReply(request_id=request.request_id))


def ask_for_xds_clients(root: RootContext, request: XdsClientsRequest, sender: ActorAddress) -> None:
    """Have the balancers list them, one after the other."""
    if running := root.children.list_addresses(root.plans.balancers):
        first, others = running[0], tuple(running[1:])
        ask = ListXdsClients(
            request_id=request.request_id, reply_to=sender, service_filter=request.about, remaining_frontends=others
        )
        root.send(first, ask)
    else:
        root.send(sender, XdsClientsReply(request_id=request.request_id, clients=()))


def ask_for_live_calls(root: RootContext, request: LiveCallsRequest, sender: ActorAddress) -> None:
    # A balancer with queues has one frontend.
    if running := root.children.list_addresses(root.plans.balancers):
        root.send(running[0], ForwardedRequest(request=request, reply_to=sender))
    else:
        refusal = "the balancer does not run" if root.plans.balancers else ""
        root.send(sender, CallsReply(request_id=request.request_id, refusal=refusal))


def ask_for_loads(root: RootContext, request: LoadsRequest, sender: ActorAddress) -> None:
    # A balancer may know thousands of locations on other machines: ask only for those of this host.
    own = (join_address(each.host, each.port) for each in root.members.values() if each.port)
    request_id, addresses = request.request_id, request.addresses or tuple(own)
    # With a shared store, the clients of this host's services may report to the balancer of any host.
    spec = root.plans.spec
    has_services = any(agent.service_names for agent in spec.agents)
    needs_all_hosts = spec.stores and has_services and addresses and not request.addresses
    if needs_all_hosts and (hosts := root.children.find_address(HOSTS)) is not None:
        root.send(hosts, ForwardedRequest(request=replace(request, addresses=addresses), reply_to=sender))
    elif running := root.children.list_addresses(root.plans.balancers):
        # All frontends know the same.
        root.send(running[0], ForwardedRequest(request=replace(request, addresses=addresses), reply_to=sender))
    else:
        root.send(sender, LoadsReply(request_id=request_id, loads=(), is_complete=not root.plans.balancers))


def find_actor(root: RootContext, request: FindActor, sender: ActorAddress) -> None:
    """Answer where a user actor is, or have the other hosts asked."""

    def refuse(trouble: ActorUnavailableReason, reason: str) -> None:
        status = ActorAvailability(trouble=trouble, reason=reason)
        root.send(sender, FindActorReply(request_id=request.request_id, name=request.name, standing=status))

    spec = root.plans.spec
    hosts = [host.name for host in spec.hosts]
    name, host = split_selector(request.name, hosts)
    if host is not None and host not in hosts:
        known = f"there are {', '.join(hosts)}" if hosts else "the cluster is on one machine"
        refuse(ActorUnavailableReason.UNKNOWN, f"there is no host {host}; {known}")
        return
    here = find_local_actor(root, name, request.request_id)
    is_elsewhere = here.standing.trouble is ActorUnavailableReason.UNKNOWN if host is None else host != spec.host
    if not is_elsewhere or not spec.has_other_hosts:
        root.send(sender, here)
    elif (others := root.children.find_address(HOSTS)) is not None:
        question = FindActorOnOtherHosts(request_id=request.request_id, name=name, host=host or "")
        root.send(others, ForwardedRequest(request=question, reply_to=sender))
    else:
        refuse(ActorUnavailableReason.AWAY, "the actor for the other hosts is being replaced")


def find_local_actor(root: RootContext, name: str, request_id: str) -> FindActorReply:
    full_name, child_name = append_host_to_member_name(name, root.plans.spec.host), format_user_actor_name(name)
    child = root.children.get(child_name)
    return FindActorReply(
        request_id=request_id,
        name=full_name,
        standing=check_here(full_name, child, select_local_actors(root.plans.spec)),
        address=root.children.find_address(child_name),
        incarnation=0 if child is None else child.incarnation,
    )


def find_member_settings(root: RootContext, request: MemberSettingsRequest) -> MemberSettingsReply:
    """Tell `quaestor exec` how a member is started. What that inherits, its supervisor has inherited from the root."""
    try:
        agent, number = _choose_member(root, request.selector)
    except ConflictError as error:
        return MemberSettingsReply(request_id=request.request_id, refusal=str(error))
    name = str(MemberName.build(agent.agent_type, number))
    plan = root.plans.build_agent_plan(root.plans.agents[format_supervisor_name(agent.agent_type)])
    previous, member = plan.previous_spec, root.members.get(name)
    if previous is not None and name in previous.members and member is not None and not member.is_changed:
        # A change is on trial, and has not reached this member.
        agent = previous
    environment = add_xds_bootstrap(dict(root.start.environment), agent, plan.xds_control_plane, f"exec {name}")
    settings = MemberSettings(
        agent=agent,
        number=number,
        port=None if member is None or member.pid is None else member.port,
        environment=tuple(environment.items()),
        directory=find_replaced_cwd() or str(find_current_directory()),
        umask=read_umask(),
        rlimits=read_rlimits(),
    )
    return MemberSettingsReply(request_id=request.request_id, settings=settings)


def _choose_member(root: RootContext, selector: str) -> tuple[AgentSpec, int]:
    """Choose a member of the latest configuration, or else one that a change on trial has yet to remove."""
    try:
        return choose_member(selector, root.plans.spec.agents, host=root.plans.spec.host)
    except ConflictError:
        with suppress(ConflictError):
            agent, number = choose_member(selector, root.changes.last_good_agents.values(), host=root.plans.spec.host)
            if str(MemberName.build(agent.agent_type, number)) in root.members:
                return agent, number
        raise
