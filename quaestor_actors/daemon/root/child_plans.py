"""How the root creates each of its children, from the specification that is in force at that moment.

An actor that not every cluster has is imported with its plan. All actors are forked from the root, and each of them
would carry these modules.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quaestor_actors.actors.agent.supervisor import AgentSupervisor
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.actors.children import ChildPlan
from quaestor_actors.actors.messages.agent import AgentPlan, StartAgent
from quaestor_actors.actors.messages.api import StartApi
from quaestor_actors.actors.messages.balancer import StartBalancer
from quaestor_actors.actors.messages.coordinator import StartCoordinator
from quaestor_actors.actors.messages.hosts import StartHosts
from quaestor_actors.actors.messages.keeper import StartKeeper
from quaestor_actors.actors.messages.launcher import StartRoot
from quaestor_actors.actors.messages.metrics import StartMetrics
from quaestor_actors.actors.messages.notifier import StartNotifier
from quaestor_actors.actors.messages.prober import StartProber
from quaestor_actors.actors.messages.registry import StartRegistry
from quaestor_actors.actors.messages.supervision import Identity, StartCarrier
from quaestor_actors.actors.messages.user_actor import StartUserActor
from quaestor_actors.actors.registry.registry_actor import CarriedRegistry, RegistryActor
from quaestor_actors.core.agent.rules import rules_of
from quaestor_actors.core.changes.progress import Progress
from quaestor_actors.core.diagnosis.certificates import certificates_of
from quaestor_actors.core.etcd.agent import find_kept_etcd
from quaestor_actors.core.etcd.space import derive_rules
from quaestor_actors.core.hosts.floating import floating_of
from quaestor_actors.core.hosts.grants import StepTurn
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import LOAD_BALANCER, ActorSpec, AgentSpec, ClusterSpec, ShutdownAction
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.core.tree.child_actors import ChildSpec, RestartRule
from quaestor_actors.core.tree.user_actor_hosts import actors_here
from quaestor_actors.daemon.root.changes import RootChanges

if TYPE_CHECKING:
    from quaestor_actors.core.xds.bootstrap import ControlPlane

REGISTRY = "registry"
BALANCER = "balancer"
METRICS = "metrics"
API = "api"
NOTIFIER = "notifier"
COORDINATOR = "coordinator"
HOSTS = "hosts"
KEEPER = "keeper"
AGENTS = "agents"
"""The carrier of the agents' supervisors."""
PROBER = "prober"
STOP_MARGIN_S = 5.0
"""The time that an actor may need to stop, beyond the deadlines of its members."""
STOP_MARGIN_FOR_MEMBER_S = 0.02
"""More time for each member of the cluster: all members that end at the same time share the machine's processors."""
STOP_TRIES = 3


def agent_name(agent_type: str) -> str:
    """Return the name of the actor that supervises an agent."""
    return f"agent/{agent_type}"


def user_actor_name(name: str) -> str:
    """Return the name of a user actor in the tree."""
    return f"actor/{name}"


def has_checks(agents: Iterable[AgentSpec]) -> bool:
    """Return whether the members of any agent are checked."""
    return any(agent.probe.kind is not ProbeKind.NONE for agent in agents)


def load_actors(spec: ClusterSpec) -> None:
    """Import the actors of this cluster that use gRPC, and what they need for TLS.

    The guardian does so once, and each root and its children share that.
    """
    if has_checks(agent for agent in spec.agents if not agent.is_builtin_balancer):
        import quaestor_actors.actors.agent.prober  # noqa: PLC0415
    if spec.balancer is not None:
        import quaestor_actors.actors.balancer.balancer_actor  # noqa: PLC0415
    if _uses_tls(spec):
        import quaestor_actors.util.pem  # noqa: F401, PLC0415


def _uses_tls(spec: ClusterSpec) -> bool:
    balanced = () if spec.balancer is None else spec.balancer.agents
    has_certificate = spec.balancer is not None and spec.balancer.certificate is not None
    return has_certificate or any(agent.use_tls for agent in (*spec.agents, *balanced))


class ChildPlans:
    """The plans of all children of one root; `spec` may be replaced at any time."""

    def __init__(self, start: StartRoot, is_open: Callable[[str], bool]) -> None:
        """Take the root's first message, and a function that returns whether an agent's members may start."""
        self._start = start
        self._removed = [each for each in start.former if self._state_file(each).exists()]
        self.changes = RootChanges(start.spec, start.change, self._removed)
        self.spec = self.changes.running
        self._is_open = is_open
        self.turns: Mapping[str, StepTurn] = {}
        """What the coordinator has said about each floating one-off step."""
        self.given: dict[str, AgentPlan] = {}
        """The plan that each agent's supervisor got at its start."""
        self.grant = 0
        """Number of the last grant, which `spec` contains."""
        self._has_agents = bool(start.former)
        """Whether there was ever an agent: members of a former one may still have to be stopped."""
        self._has_checks = has_checks(start.former)
        """Whether the members of any agent were ever checked."""

    @property
    def spec(self) -> ClusterSpec:
        """The specification that is in force."""
        return self._spec

    @spec.setter
    def spec(self, spec: ClusterSpec) -> None:
        self._spec = spec
        agents = (agent for agent in spec.agents if not agent.is_builtin_balancer)
        # Computed here, as they are needed after each message of each child.
        self.agents: Mapping[str, AgentSpec] = {agent_name(agent.agent_type): agent for agent in agents}
        """The agents by the names of their supervisors."""
        self.user_actors: Mapping[str, ActorSpec] = {user_actor_name(n): a for n, a in actors_here(spec).items()}
        """The user actors of this host, by their names in the tree."""
        self._control_plane = _control_plane_for_members(spec)
        good = None if self.changes.change is None else self.changes.change.former
        self._one_offs = self.changes.wanted.one_off_steps | (frozenset() if good is None else good.one_off_steps)
        self._one_offs |= frozenset(self.changes.late_runs)

    @property
    def balancers(self) -> list[str]:
        """The names of the balancer actors, one for each frontend; the first is `BALANCER`."""
        count = 0 if self.spec.balancer is None else self.spec.balancer.frontends
        return [BALANCER if number == 1 else f"{BALANCER}/{number}" for number in range(1, count + 1)]

    def all(self) -> list[ChildPlan]:
        """Return a plan for each child, in the order in which they are created."""
        # An agent stops before the agents that it depends on. The registry stops last, as every stop deregisters
        # members.
        ranks = {name: rank + 1 for name, rank in cluster_agents.stop_ranks(self.spec.agents).items()}
        awaited = {name for agent in self.spec.agents for name, _ in agent.depends_on}
        last = max(ranks.values(), default=0) + 1
        self._has_agents = self._has_agents or bool(self.agents)
        # The members start as soon as the carrier exists, so it comes first. It stops after those that it carries.
        plans = [self._carrier(rank=last + 1)] if self._has_agents else []
        self._has_checks = self._has_checks or has_checks(self.agents.values())
        if self._has_checks:
            plans.append(self._prober(rank=last))
        plans.append(self._registry(rank=last))
        if self.spec.hosts and self.spec.stores:
            plans.append(self._coordinator(rank=last))
        if find_kept_etcd(self.spec) is not None:
            plans.append(self._keeper())
        if self.spec.has_other_hosts:
            plans.append(self._hosts(rank=last))
        margin_s = STOP_MARGIN_FOR_MEMBER_S * self._members
        for name, agent in self.agents.items():
            plans.append(self._agent(name, agent, rank=ranks[agent.agent_type], margin_s=margin_s))
        rank = ranks[LOAD_BALANCER] if LOAD_BALANCER in awaited else 0
        plans += [self._balancer(name, number, rank=rank) for number, name in enumerate(self.balancers, start=1)]
        plans += [self._user_actor(name, spec) for name, spec in self.user_actors.items()]
        if self.spec.metrics is not None:
            plans.append(self._metrics())
        if self.spec.api is not None:
            plans.append(self._api())
        if self.spec.notify:
            plans.append(self._notifier(rank=last))
        return plans

    def former(self) -> list[ChildPlan]:
        """Return a plan for the supervisor of each agent that is no longer configured and has left a state file."""
        left = {agent_name(each.agent_type): each for each in self._removed}
        return [
            self._agent(name, agent, rank=0, margin_s=STOP_MARGIN_FOR_MEMBER_S * agent.process_count)
            for name, agent in left.items()
        ]

    def agent_plan(self, name: str) -> AgentPlan:
        """Return the plan of the agent whose supervisor has this name."""
        return self._plan_of(self.agents[name])

    def _plan_of(self, agent: AgentSpec) -> AgentPlan:
        rules = rules_of(agent, self.spec, processors=os.cpu_count() or 1)
        is_kept = agent.agent_type in self.changes.configured
        grant = 0 if agent.floating is None else self.grant
        plan = AgentPlan(
            spec=agent,
            rules=replace(rules, is_one_off=True) if self._is_one_off(agent) else rules,
            heartbeat_interval_s=self.spec.heartbeat_interval_s,
            grant=grant,
            control_plane=self._control_plane,
            host=self.spec.host,
            turn=self.turns.get(agent.agent_type, StepTurn()),
            held=self.changes.held.get(agent.agent_type, ""),
        )
        progress = self.changes.progress
        return plan if progress is None or not is_kept else self._add_change(plan, progress)

    def _is_one_off(self, agent: AgentSpec) -> bool:
        return (
            agent.agent_type in self._one_offs and agent.job is None and agent.restart.type is not RestartType.PERMANENT
        )

    def _add_change(self, plan: AgentPlan, progress: Progress) -> AgentPlan:
        agent, change = plan.spec, progress.change
        most = None if change.canary is None else change.canary.members_of(agent)
        plan = replace(plan, change=change.number, most=most)
        if change.former is None or agent.job is not None:
            return plan
        former = self.changes.good.get(agent.agent_type)
        if former is not None and agent.floating is not None:
            # The coordinator decides which members run here, whatever the configuration is.
            is_unplaced = bool(agent.step_digest) and former.floating is not None and not former.step_digest
            former = replace(former, numbers=() if is_unplaced else agent.numbers, tokens=agent.tokens)
        return replace(
            plan,
            former=former,
            former_rules=None if former is None else rules_of(former, change.former, processors=os.cpu_count() or 1),
            is_new=former is None,
            stage=progress.stage_of(agent.agent_type),
            released=frozenset() if former is None else progress.released.intersection(former.members),
            failure=progress.failure,
        )

    def with_leftovers(self) -> frozenset[str]:
        """Return the supervisors whose members end with the cluster, and that may have some: they have a state file."""
        ending = (each for each in self.agents.items() if each[1].shutdown_action is ShutdownAction.KILL)
        return frozenset(name for name, agent in ending if self._state_file(agent).exists())

    def _state_file(self, agent: AgentSpec) -> Path:
        return self._start.state_directory / f"{agent.agent_type}.json"

    def static_registrations(self) -> tuple[Registration, ...]:
        """Return the services that run outside of the cluster, and that the registry lists while the cluster runs."""
        return tuple(
            Registration(
                location=Location(service_name=name, host_name=agent.host_name, port=port, use_tls=agent.use_tls),
                tls=agent.tls,
                is_static=True,
            )
            for agent in self.spec.static_agents
            for name in agent.service_names or (agent.agent_type,)
            for port in agent.ports
        )

    def tls_of_services(self) -> dict[str, ClientTls]:
        """Return the TLS settings for connections to services, by service name, from the agents configured here."""
        balanced = self.spec.balancer.agents if self.spec.balancer is not None else ()
        agents = (*self.spec.agents, *balanced)
        known = {name: agent.tls for agent in reversed(agents) if agent.use_tls for name in agent.service_names}
        others = {agent.agent_type: agent.tls for agent in balanced if agent.use_tls and not agent.service_names}
        return others | known

    def _plan(
        self,
        name: str,
        actor_class: type[TreeActor],
        *,
        rank: int,
        first: Callable[[int], Any],
        stop_s: float | None = None,
        **details: Any,
    ) -> ChildPlan:
        """Return the plan of a child; `details` are fields of `ChildSpec`."""
        keeps_processes = stop_s is not None
        spec = ChildSpec(
            name=name,
            stop_rank=rank,
            stop_deadline_s=(stop_s or 0.0) + STOP_MARGIN_S,
            stop_tries=STOP_TRIES if keeps_processes else 1,
            **details,
        )
        return ChildPlan(spec=spec, actor_class=actor_class, first_message=first)

    def _identity(self, name: str, incarnation: int) -> Identity:
        return Identity(cluster=self.spec.name, name=name, incarnation=incarnation, log_level=self.spec.log_level)

    def _carrier(self, *, rank: int) -> ChildPlan:
        def first(incarnation: int) -> StartCarrier:
            return StartCarrier(identity=self._identity(AGENTS, incarnation))

        return self._plan(AGENTS, Carrier, rank=rank, first=first, members=self._members, is_asked=True)

    def _prober(self, *, rank: int) -> ChildPlan:
        from quaestor_actors.actors.agent.prober import ProberActor  # noqa: PLC0415

        def first(incarnation: int) -> StartProber:
            identity = self._identity(PROBER, incarnation)
            return StartProber(identity=identity, directory=self._start.state_directory)

        return self._plan(PROBER, ProberActor, rank=rank, first=first, members=self._members, is_asked=True)

    @property
    def _members(self) -> int:
        """How many members this host keeps. All of them share a carrier, a prober and the processors."""
        return sum(agent.process_count for agent in self.agents.values())

    def _registry(self, *, rank: int) -> ChildPlan:
        def first(incarnation: int) -> StartRegistry:
            return StartRegistry(
                identity=self._identity(REGISTRY, incarnation),
                awaited=frozenset(agent.agent_type for agent in self.agents.values()),
                static=self.static_registrations(),
                stores=self.spec.stores,
                tls=self.tls_of_services(),
                directory=self._start.state_directory,
                other_hosts=tuple(host for host in self.spec.hosts if host.name != self.spec.host),
                space_rules=derive_rules(self.spec),
            )

        if self._has_agents and not self.spec.stores:
            return self._plan(REGISTRY, CarriedRegistry, rank=rank, first=first, carrier=AGENTS)
        return self._plan(REGISTRY, RegistryActor, rank=rank, first=first)

    def _coordinator(self, *, rank: int) -> ChildPlan:
        from quaestor_actors.actors.hosts.coordinator_actor import CoordinatorActor  # noqa: PLC0415

        def first(incarnation: int) -> StartCoordinator:
            return StartCoordinator(
                identity=self._identity(COORDINATOR, incarnation),
                host=self.spec.host,
                hosts=tuple(host.name for host in self.spec.hosts),
                floating=floating_of(self.spec),
                store=self.spec.stores[0],
                directory=self._start.state_directory,
            )

        return self._plan(COORDINATOR, CoordinatorActor, rank=rank, first=first)

    def _keeper(self) -> ChildPlan:
        from quaestor_actors.actors.registry.keeper_actor import KeeperActor  # noqa: PLC0415

        def first(incarnation: int) -> StartKeeper:
            if (agent := find_kept_etcd(self.spec)) is None:
                raise RuntimeError("a keeper is created only where the cluster runs an etcd")
            return StartKeeper(identity=self._identity(KEEPER, incarnation), agent=agent, store=self.spec.stores[0])

        # Whatever happens to it, etcd and the cluster go on.
        return self._plan(KEEPER, KeeperActor, rank=0, first=first, restart_rule=RestartRule())

    def _hosts(self, *, rank: int) -> ChildPlan:
        from quaestor_actors.actors.hosts.hosts_actor import HostsActor  # noqa: PLC0415

        def first(incarnation: int) -> StartHosts:
            return StartHosts(
                identity=self._identity(HOSTS, incarnation),
                hosts=self.spec.hosts,
                own=self.spec.host,
                directory=self._start.state_directory.parent,
                log_directory=self._start.log_directory,
            )

        return self._plan(HOSTS, HostsActor, rank=rank, first=first)

    def _balancer(self, name: str, number: int, *, rank: int) -> ChildPlan:
        from quaestor_actors.actors.balancer.balancer_actor import BalancerActor  # noqa: PLC0415

        def first(incarnation: int) -> StartBalancer:
            if self.spec.balancer is None:
                raise RuntimeError("a balancer is created only where one is configured")
            return StartBalancer(
                identity=self._identity(name, incarnation),
                spec=self.spec.balancer,
                number=number,
                directory=self._start.state_directory,
            )

        return self._plan(name, BalancerActor, rank=rank, first=first)

    def _metrics(self) -> ChildPlan:
        from quaestor_actors.actors.metrics.metrics_actor import MetricsActor  # noqa: PLC0415

        def first(incarnation: int) -> StartMetrics:
            if self.spec.metrics is None:
                raise RuntimeError("metrics are served only where that is configured")
            identity, directory = self._identity(METRICS, incarnation), self._start.state_directory
            certificates = certificates_of(self.spec)
            return StartMetrics(
                identity=identity, spec=self.spec.metrics, directory=directory, certificates=certificates
            )

        return self._plan(METRICS, MetricsActor, rank=0, first=first)

    def _api(self) -> ChildPlan:
        from quaestor_actors.web.api_actor import ApiActor  # noqa: PLC0415

        def first(incarnation: int) -> StartApi:
            if self.spec.api is None:
                raise RuntimeError("the API is served only where that is configured")
            identity, directory = self._identity(API, incarnation), self._start.state_directory.parent
            hosts = tuple(host.name for host in self.spec.hosts) or ("",)
            logs = self._start.log_directory
            return StartApi(identity=identity, spec=self.spec.api, directory=directory, log_directory=logs, hosts=hosts)

        return self._plan(API, ApiActor, rank=0, first=first)

    def _notifier(self, *, rank: int) -> ChildPlan:
        from quaestor_actors.actors.alerts.notifier_actor import LAST_S, Notifier  # noqa: PLC0415

        def first(incarnation: int) -> StartNotifier:
            return StartNotifier(
                identity=self._identity(NOTIFIER, incarnation),
                receivers=self.spec.notify,
                certificates=certificates_of(self.spec),
                host=self.spec.host if self.spec.has_other_hosts else "",
                directory=self._start.state_directory.parent,
                log_directory=self._start.log_directory,
            )

        return self._plan(
            NOTIFIER,
            Notifier,
            # It stops late: why the cluster ends may be a message.
            rank=rank,
            first=first,
            stop_s=LAST_S,
            is_asked=True,
            # Whatever happens to it, the cluster goes on.
            restart_rule=RestartRule(),
        )

    def _user_actor(self, name: str, spec: ActorSpec) -> ChildPlan:
        from quaestor_actors.actors.user_actor import UserActor  # noqa: PLC0415

        def first(incarnation: int) -> StartUserActor:
            full_name = on_host(spec.name, self.spec.host)
            return StartUserActor(identity=self._identity(name, incarnation), spec=spec, name=full_name)

        restart_rule = RestartRule(restart=spec.restart, intensity=spec.intensity)
        return self._plan(name, UserActor, rank=0, first=first, restart_rule=restart_rule)

    def _agent(self, name: str, agent: AgentSpec, *, rank: int, margin_s: float) -> ChildPlan:
        def first(incarnation: int) -> StartAgent:
            # An agent that is no longer configured is created again if it ended before its members had stopped.
            self.given[name] = self._plan_of(self.agents.get(name, agent))
            return StartAgent(
                plan=self.given[name],
                environment=self._start.environment,
                state_path=self._state_file(agent),
                log_directory=self._start.log_directory,
                gate_open=name in self.agents and self._is_open(agent.agent_type),
                fresh=incarnation == 1 and self._start.identity.incarnation == 1,
            )

        rules = rules_of(agent, self.spec, processors=1)
        stop_s = rules.drain_s + rules.shutdown_deadline_s + margin_s
        return self._plan(
            name,
            AgentSupervisor,
            rank=rank,
            first=first,
            stop_s=stop_s,
            members=self._members + agent.process_count,
            # One that crashes again and again says nothing about the other agents, nor about the root.
            restart_rule=RestartRule(),
            carrier=AGENTS,
        )


def _control_plane_for_members(spec: ClusterSpec) -> ControlPlane | None:
    """Return where members find services by xDS; None: nowhere, or the balancer asks clients for a certificate."""
    balancer = spec.balancer
    if balancer is None or balancer.xds is None or balancer.enforce_mutual_tls:
        return None
    from quaestor_actors.adapters.connections.tls import system_roots  # noqa: PLC0415
    from quaestor_actors.core.xds.bootstrap import control_plane  # noqa: PLC0415

    plane = control_plane(spec, balancer, balancer.xds, system_roots=system_roots)
    return replace(plane, node=on_host("", spec.host))
