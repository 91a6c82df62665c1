"""Forwards operators' requests from the root to the agents, the launcher or the responsible actor."""

from __future__ import annotations

from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.balancer import ListXdsClients
from quaestor_actors.actors.messages.configuration import (
    ConfigurationReply,
    ConfigurationRequest,
)
from quaestor_actors.actors.messages.hosts import (
    ForwardedRequest,
    HostsReply,
    HostsRequest,
    LauncherRequest,
    MaintenanceReply,
)
from quaestor_actors.actors.messages.launcher import ClusterEnding
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.observer import ObservationReply, ObservationRequest, UsageReply, UsageRequest
from quaestor_actors.actors.messages.operator import (
    EndReply,
    EndRequest,
    ReloadReply,
    ReloadRequest,
    XdsClientsReply,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.core.location import join_address
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.daemon.root.child_plans import (
    API_ACTOR_NAME,
    HOSTS_ACTOR_NAME,
)
from quaestor_actors.daemon.root.cluster_stop import stop_children
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.spec_applier import set_all_members_to_stop_on_shutdown


def stop_on_request(root: RootContext, request: EndRequest) -> EndReply:
    """Stop the cluster at an operator's request.

    If it is already stopping, the request has an effect only if it adds `force` or asks to stop all members.
    """
    if root.children.state.is_stopping and not request.stops_all_members and not request.force:
        return EndReply(request_id=request.request_id)
    how = "killing members at once" if request.force else "stopping"
    reason = f"asked by `quaestor down`: {how}{', with all members' if request.stops_all_members else ''}"
    ending = ClusterEnding(
        reason=reason, has_failed=False, stops_all_members=request.stops_all_members, force=request.force
    )
    root.launcher.send(ending)
    if request.stops_all_members:
        set_all_members_to_stop_on_shutdown(root)
    stop_children(root, reason, force=request.force)
    return EndReply(request_id=request.request_id)


def forward_to_launcher(
    root: RootContext, request: ReloadRequest | ConfigurationRequest | LauncherRequest, sender: ActorAddress
) -> None:
    """Forward an operator's request to the launcher."""
    if isinstance(request, ReloadRequest):
        # An earlier version sends fewer fields.
        fill_missing_fields(request)
        root.launcher.send(ForwardedRequest(request=request, reply_to=sender))
        root.send(sender, ReloadReply(request_id=request.request_id))
    elif runtime_directory.find_launcher_pid(root.start.state_directory.parent) is None:
        refusal = "its launcher was killed, so no change can be applied; start the cluster there again"
        reply_type = MaintenanceReply if isinstance(request, LauncherRequest) else ConfigurationReply
        root.send(sender, reply_type(request_id=request.request_id, refusal=refusal))
    else:
        root.launcher.send(ForwardedRequest(request=request, reply_to=sender))


def request_xds_clients(root: RootContext, request: XdsClientsRequest, sender: ActorAddress) -> None:
    """Have the balancers list their xDS clients, one after the other."""
    if running := root.children.list_addresses(root.plans.balancers):
        first, *others = running
        ask = ListXdsClients(
            request_id=request.request_id,
            reply_to=sender,
            service_filter=request.about,
            remaining_frontends=tuple(others),
        )
        root.send(first, ask)
    else:
        root.send(sender, XdsClientsReply(request_id=request.request_id, clients=()))


def request_loads(root: RootContext, request: LoadsRequest, sender: ActorAddress) -> None:
    """Forward a request for members' loads to the balancers."""
    # A balancer may know thousands of locations on other machines: ask only for those of this host.
    own = (join_address(each.host, each.port) for each in root.members.values() if each.port)
    request_id, addresses = request.request_id, request.addresses or tuple(own)
    # With a shared store, the clients of this host's services may report to the balancer of any host.
    spec = root.plans.spec
    has_services = any(agent.service_names for agent in spec.agents)
    needs_all_hosts = spec.stores and has_services and addresses and not request.addresses
    if needs_all_hosts and (hosts := root.children.find_address(HOSTS_ACTOR_NAME)) is not None:
        root.send(hosts, ForwardedRequest(request=replace(request, addresses=addresses), reply_to=sender))
    elif running := root.children.list_addresses(root.plans.balancers):
        # All frontends know the same.
        root.send(running[0], ForwardedRequest(request=replace(request, addresses=addresses), reply_to=sender))
    else:
        root.send(sender, LoadsReply(request_id=request_id, loads=(), is_complete=not root.plans.balancers))


def forward_to_hosts_actor(
    root: RootContext, request: HostsRequest | EventsRequest | OutputRequest, sender: ActorAddress
) -> None:
    """Forward a request that concerns other hosts, or comes from one, to the hosts actor."""
    if (hosts := root.children.find_address(HOSTS_ACTOR_NAME)) is not None:
        root.send(hosts, ForwardedRequest(request=request, reply_to=sender))
    elif isinstance(request, HostsRequest):
        root.send(sender, HostsReply(request_id=request.request_id))


def forward_to_observer(root: RootContext, request: ObservationRequest | UsageRequest, sender: ActorAddress) -> None:
    """Forward a request for the host's recorded state or resource usage to the API actor's observer."""
    if (api := root.children.find_address(API_ACTOR_NAME)) is not None:
        root.send(api, ForwardedRequest(request=request, reply_to=sender))
    elif isinstance(request, UsageRequest):
        refusal = f"{root.plans.spec.host} records no usage of members, because its API does not run"
        root.send(sender, UsageReply(request_id=request.request_id, refusal=refusal))
    else:
        root.send(sender, ObservationReply(request_id=request.request_id))
