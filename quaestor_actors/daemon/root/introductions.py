"""Connects a child actor that has just started with the others, and sends it the changes it missed."""

from __future__ import annotations

from collections.abc import Collection

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.agent import ConfigureAgent, RegistryAvailable
from quaestor_actors.actors.messages.hosts import ConfigureHosts
from quaestor_actors.actors.messages.prober import ProberAvailable
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, SubscribeToRegistry
from quaestor_actors.actors.messages.supervision import CarriedActorAddress
from quaestor_actors.daemon.root.child_plans import (
    API_ACTOR_NAME,
    COORDINATOR,
    HOSTS_ACTOR_NAME,
    PROBER_ACTOR_NAME,
    REGISTRY_ACTOR_NAME,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.context import RootContext


class ChildActorConnector:
    """Connects the agents with the prober and the registry, and the balancers with the registry."""

    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._connections = 0
        """A counter that grows each time an agent is connected to the registry or deregistered.

        Messages to the registry carry this number, so that it can ignore those of a replaced supervisor.
        """
        self._removed_agents: list[str] = []
        """The removed agents of which the registry has not been told yet. A starting one may await them."""

    def on_child_ready(self, name: str, address: ActorAddress | CarriedActorAddress) -> None:
        """Give a child actor that has just started the addresses and updates that it needs."""
        if name == COORDINATOR and self._root.floating is not None:
            self._root.floating.on_coordinator_ready(address)
            return
        if name in {HOSTS_ACTOR_NAME, API_ACTOR_NAME}:
            # The list may have changed while the actor was being created.
            self._root.send(address, ConfigureHosts(hosts=self._root.plans.spec.hosts))
        self._connect_prober(name)
        self._send_updates_to_new_supervisor(name, address)
        self._connect_registry(name)

    def deregister_removed_agent(self, name: str) -> None:
        """Remove the registrations of a removed supervisor, because it may have ended without doing so."""
        if (agent := parse_supervisor_name(name)) != name:
            self._removed_agents.append(agent)
            self._announce_removed_agents()

    def _announce_removed_agents(self) -> None:
        while self._removed_agents and (registry := self._root.children.find_address(REGISTRY_ACTOR_NAME)) is not None:
            self._connections += 1
            owner, epoch = self._removed_agents.pop(), self._connections
            self._root.send(
                registry, AnnounceRegistrations(owner=owner, registry_connection_number=epoch, registrations=())
            )

    def _connect_prober(self, name: str) -> None:
        """Tell a newly started supervisor the prober's address, or tell all supervisors if the prober is new."""
        if (prober := self._root.children.find_address(PROBER_ACTOR_NAME)) is None:
            return
        message = ProberAvailable(
            prober=prober, incarnation=self._root.children.state.children[PROBER_ACTOR_NAME].incarnation
        )
        for supervisor in _select_clients(self._root.plans.agents, server=PROBER_ACTOR_NAME, new_child=name):
            self._root.children.send(supervisor, message)

    def _connect_registry(self, name: str) -> None:
        """Connect a newly started supervisor or balancer to the registry, or all of them if the registry is new."""
        if (registry := self._root.children.find_address(REGISTRY_ACTOR_NAME)) is None:
            return
        supervisors = _select_clients(self._root.plans.agents, server=REGISTRY_ACTOR_NAME, new_child=name)
        self._announce_removed_agents()
        for supervisor in self._root.children.list_addresses(supervisors):
            self._connections += 1
            self._root.send(
                supervisor, RegistryAvailable(registry=registry, registry_connection_number=self._connections)
            )
        balancers = _select_clients(self._root.plans.balancers, server=REGISTRY_ACTOR_NAME, new_child=name)
        for follower in self._root.children.list_addresses(balancers):
            self._root.send(registry, SubscribeToRegistry(follower=follower))

    def _send_updates_to_new_supervisor(self, name: str, address: ActorAddress | CarriedActorAddress) -> None:
        """Send an agent the changes that came while its supervisor was being created."""
        agent = self._root.plans.agents.get(name)
        if agent is None:
            return
        if (plan := self._root.plans.take_changed_agent_plan(name)) is not None:
            self._root.send(address, ConfigureAgent(plan=plan))
        self._root.send(address, self._root.get_dependencies(agent.agent_type))
        if self._root.floating is not None:
            self._root.floating.send_job_history(agent.agent_type)
        for command in self._root.pending_commands.list_commands_to_resend(name, self._root.members):
            self._root.send(address, command)


def _select_clients(clients: Collection[str], *, server: str, new_child: str) -> Collection[str]:
    """Return which of the actors `clients` must be connected to the actor `server` after `new_child` started.

    The server is the prober or the registry. If it is the one that started, all clients are returned. Otherwise only
    the new child is, provided that it is a client.
    """
    if new_child == server:
        return clients
    return (new_child,) if new_child in clients else ()
