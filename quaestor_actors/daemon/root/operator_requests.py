"""Forwards operators' requests from the root to the agents, the launcher or the responsible actor."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.actors.messages.balancer import ListLoads, ListXdsClients
from quaestor_actors.actors.messages.configuration import (
    ConfigurationReply,
    ConfigurationRequest,
    ForwardConfigurationRequest,
)
from quaestor_actors.actors.messages.hosts import (
    ForwardedRequest,
    HostsReply,
    HostsRequest,
    LauncherRequest,
    MaintenanceReply,
)
from quaestor_actors.actors.messages.launcher import ReloadRequested
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.member_settings import MemberSettingsReply, MemberSettingsRequest
from quaestor_actors.actors.messages.observer import ObservationReply, ObservationRequest, UsageReply, UsageRequest
from quaestor_actors.actors.messages.operator import (
    CommandReply,
    CommandRequest,
    RegistryRequest,
    ReloadReply,
    ReloadRequest,
    XdsClientsReply,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.actors.messages.registry import ListRegistrations
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.hosts import selector
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import MemberState
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.daemon.root.child_plans import (
    API_ACTOR_NAME,
    HOSTS_ACTOR_NAME,
    REGISTRY_ACTOR_NAME,
    ChildActorPlanner,
    format_supervisor_name,
)
from quaestor_actors.daemon.root.launcher_link import LauncherLink
from quaestor_actors.daemon.root.member_commands import MemberCommandSender
from quaestor_actors.daemon.root.member_settings import answer_member_settings_request


class OperatorRequestRouter:
    """Forwards each operator request to the actor that handles it, or replies itself if that actor is down."""

    def __init__(
        self,
        owner: TreeActor,
        plans: ChildActorPlanner,
        children: ChildActors,
        members: Mapping[str, MemberView],
        launcher: LauncherLink,
        commands: MemberCommandSender,
        directory: Path,
    ) -> None:
        """Create the router with the parts of the root that it needs to forward requests.

        `members` maps each member's name to its status, and the root keeps it up to date. `directory` is the cluster's
        runtime directory.
        """
        self._root_actor = owner
        self._child_actor_planner = plans
        self._child_actors = children
        self._member_views_by_name = members
        self._launcher = launcher
        self._command_sender = commands
        self._runtime_directory = directory

    def send_command_to_members(self, request: CommandRequest) -> CommandReply:
        """Send a command to the supervisors of the selected members, unless a selector is unknown."""
        chosen = selector.select_members(request.selectors, self._member_views_by_name)
        members_by_agent: dict[str, list[str]] = {}
        for member in chosen.members:
            members_by_agent.setdefault(MemberName.parse(member).agent, []).append(member)
        records, commands = dict(request.records), {}
        for agent_name, members in members_by_agent.items():
            agent = self._child_actor_planner.agents.get(format_supervisor_name(agent_name))
            if (
                agent is None
                or chosen.unknown_selectors
                or (request.command is MemberCommand.RUN_NOW and agent.job is None)
            ):
                continue
            record = records.get(agent_name, "")
            commands[agent_name] = MemberCommandMessage(
                command=request.command, members=tuple(members), requested_by=request.by, backup_job_history=record
            )
        self._command_sender.send(request.command, commands)
        return CommandReply(request_id=request.request_id, members=chosen.members, unknown=chosen.unknown_selectors)

    def look_up_member_settings(self, request: MemberSettingsRequest) -> MemberSettingsReply:
        """Return everything that a member of this host is started with."""
        return answer_member_settings_request(request, self._child_actor_planner, self._member_views_by_name)

    def restart_etcd(self, reason: str) -> None:
        """Restart this host's etcd at the keeper's request, as if an operator had commanded it."""
        # An etcd that does not run does the same at its next start, and one that an operator has stopped stays so.
        member = self._member_views_by_name.get(ETCD_MEMBER_NAME)
        if member is not None and member.pid is not None and member.state != MemberState.STOPPING:
            by = f"the keeper, as {reason}"
            self.send_command_to_members(
                CommandRequest(request_id="", command=MemberCommand.RESTART, selectors=(ETCD_MEMBER_NAME,), by=by)
            )

    def forward_to_launcher(
        self, request: ReloadRequest | ConfigurationRequest | LauncherRequest, sender: ActorAddress
    ) -> None:
        """Forward an operator's request to the launcher."""
        if isinstance(request, ReloadRequest):
            # An earlier version sends fewer fields.
            fill_missing_fields(request)
            self._launcher.send(
                ReloadRequested(
                    step=request.step,
                    requested_by=request.by,
                    history_entry_number=request.entry,
                    canary=request.canary,
                )
            )
            self._root_actor.send(sender, ReloadReply(request_id=request.request_id))
        elif runtime_directory.find_launcher_pid(self._runtime_directory) is None:
            refusal = "its launcher was killed, so no change can be applied; start the cluster there again"
            reply_type = MaintenanceReply if isinstance(request, LauncherRequest) else ConfigurationReply
            self._root_actor.send(sender, reply_type(request_id=request.request_id, refusal=refusal))
        elif isinstance(request, LauncherRequest):
            self._launcher.send(ForwardedRequest(request=request, reply_to=sender))
        else:
            self._launcher.send(ForwardConfigurationRequest(request=request, reply_to=sender))

    def forward_to_registry(self, request: RegistryRequest, sender: ActorAddress) -> None:
        """Forward a request for the list of registrations to the registry."""
        self._child_actors.send(REGISTRY_ACTOR_NAME, ListRegistrations(request_id=request.request_id, reply_to=sender))

    def forward_to_balancers(self, request: LoadsRequest | XdsClientsRequest, sender: ActorAddress) -> None:
        """Forward a request for members' loads or for the xDS clients to the balancers."""
        if isinstance(request, LoadsRequest):
            self._request_loads(request, sender)
        elif running := self._child_actors.list_addresses(self._child_actor_planner.balancers):
            first, *others = running
            ask = ListXdsClients(
                request_id=request.request_id,
                reply_to=sender,
                service_filter=request.about,
                remaining_frontends=tuple(others),
            )
            self._root_actor.send(first, ask)
        else:
            self._root_actor.send(sender, XdsClientsReply(request_id=request.request_id, clients=()))

    def _request_loads(self, request: LoadsRequest, sender: ActorAddress) -> None:
        # A balancer may know thousands of locations on other machines: ask only for those of this host.
        own = (join_address(each.host, each.port) for each in self._member_views_by_name.values() if each.port)
        request_id, addresses = request.request_id, request.addresses or tuple(own)
        # With a shared store, the clients of this host's services may report to the balancer of any host.
        spec = self._child_actor_planner.spec
        has_services = any(agent.service_names for agent in spec.agents)
        needs_all_hosts = spec.stores and has_services and addresses and not request.addresses
        if needs_all_hosts and (hosts := self._child_actors.find_address(HOSTS_ACTOR_NAME)) is not None:
            self._root_actor.send(
                hosts, ForwardedRequest(request=replace(request, addresses=addresses), reply_to=sender)
            )
        elif running := self._child_actors.list_addresses(self._child_actor_planner.balancers):
            # All frontends know the same.
            ask = ListLoads(request_id=request_id, reply_to=sender, addresses=frozenset(addresses))
            self._root_actor.send(running[0], ask)
        else:
            self._root_actor.send(
                sender, LoadsReply(request_id=request_id, loads=(), is_complete=not self._child_actor_planner.balancers)
            )

    def forward_to_hosts_actor(
        self, request: HostsRequest | EventsRequest | OutputRequest, sender: ActorAddress
    ) -> None:
        """Forward a request that concerns other hosts, or comes from one, to the hosts actor."""
        if (hosts := self._child_actors.find_address(HOSTS_ACTOR_NAME)) is not None:
            self._root_actor.send(hosts, ForwardedRequest(request=request, reply_to=sender))
        elif isinstance(request, HostsRequest):
            self._root_actor.send(sender, HostsReply(request_id=request.request_id))

    def forward_to_observer(self, request: ObservationRequest | UsageRequest, sender: ActorAddress) -> None:
        """Forward a request for the host's recorded state or resource usage to the API actor's observer."""
        if (api := self._child_actors.find_address(API_ACTOR_NAME)) is not None:
            self._root_actor.send(api, ForwardedRequest(request=request, reply_to=sender))
        elif isinstance(request, UsageRequest):
            refusal = f"{self._child_actor_planner.spec.host} records no usage of members, because its API does not run"
            self._root_actor.send(sender, UsageReply(request_id=request.request_id, refusal=refusal))
        else:
            self._root_actor.send(sender, ObservationReply(request_id=request.request_id))
