"""Derives from the configuration in force which children the root has, and what it tells each of them.

The modules of optional actors are imported only when such an actor is planned. All actors are forked from the root, so
an import at the top would cost memory in each of them.
"""

# ruff: noqa: PLC0415 - see above

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import filterfalse
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.supervisor import AgentSupervisor
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.actors.children import ChildPlan
from quaestor_actors.actors.messages.agent import AgentPlan, StartAgent
from quaestor_actors.actors.messages.balancer import StartBalancer
from quaestor_actors.actors.messages.hosts import StartHosts
from quaestor_actors.actors.messages.launcher import StartRoot
from quaestor_actors.actors.messages.optional_actors import (
    StartApi,
    StartCoordinator,
    StartKeeper,
    StartMetrics,
    StartNotifier,
)
from quaestor_actors.actors.messages.prober import StartProber
from quaestor_actors.actors.messages.registry import StartRegistry
from quaestor_actors.actors.messages.supervision import ActorIdentity, StartCarrier
from quaestor_actors.actors.messages.user_actor import StartUserActor
from quaestor_actors.actors.registry.registry_actor import CarriedRegistryActor, RegistryActor
from quaestor_actors.core.agent.one_off import StepHold
from quaestor_actors.core.agent.rules import build_member_rules
from quaestor_actors.core.agent.state import Dependencies, MovedMemberState
from quaestor_actors.core.alerts.links import list_page_addresses
from quaestor_actors.core.changes.progress import ChangeProgress, common_settings
from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.etcd.agent import derive_quota_settings, find_managed_etcd
from quaestor_actors.core.hosts.grants import HostRelease, MemberMove, OneOffRunPermission
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import LOAD_BALANCER, ActorSpec, AgentSpec, ClusterSpec, ShutdownAction, Slot
from quaestor_actors.core.tree import actor_settings, cluster_agents
from quaestor_actors.core.tree.child_actors import MARGIN_PER_MEMBER_S, ChildSpec, RestartRule
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.daemon.root.changes import Changes

if TYPE_CHECKING:
    from quaestor_actors.core.xds.bootstrap import ControlPlaneTarget

CARRIER = "agents"
PROBER = "prober"
REGISTRY = "registry"
BALANCER = "balancer"
COORDINATOR = "coordinator"
KEEPER = "keeper"
HOSTS = "hosts"
METRICS = "metrics"
API = "api"
NOTIFIER = "notifier"

STOP_MARGIN_S = 5.0
"""An actor's time to stop, beyond the deadlines of its members."""
MAX_STOP_ATTEMPTS = 3


def format_supervisor_name(agent: str) -> str:
    return f"agent/{agent}"


def parse_supervisor_name(name: str) -> str:
    return name.removeprefix("agent/")


def find_supervisor_name(member: str) -> str:
    return format_supervisor_name(MemberName.parse(member).agent)


def format_user_actor_name(name: str) -> str:
    return f"actor/{name}"


class ChildPlans:
    def __init__(self, start: StartRoot, *, get_dependencies: Callable[[str], Dependencies]) -> None:
        self.start, self._get_dependencies = start, get_dependencies
        self._removed_agents = [each for each in start.removed_agents_to_stop if self._get_state_path(each).exists()]
        self.changes = Changes(start.spec, start.change, self._removed_agents)
        self.sent: dict[str, AgentPlan] = {}
        """The last plan that each supervisor has got."""

        # What other parts of the root put into the plans
        self.release = HostRelease()
        self.step_hold: StepHold | None = None
        self.restart_holds: Mapping[str, str] = {}
        """The agents that start only after the restart of their dependencies, each with the reason."""
        self.drain: str | None = None
        """Who has drained this host, as in `drained by hand`."""
        self.grant_number = 0
        """Of the grant that `spec` reflects."""
        self.step_permissions: Mapping[str, OneOffRunPermission] = {}
        self.moves: Mapping[Slot, MemberMove] = {}
        """The floating members that a command moves to other hosts."""
        self.moved_states: Mapping[Slot, MovedMemberState] = {}
        """The states in which floating members come from other hosts."""

        # What follows from `set_spec`
        self.spec = replace(start.spec, agents=())
        self.agents: dict[str, AgentSpec] = {}
        """By the names of their supervisors."""
        self._planned: set[str] = set()
        """The supervisors whose last `ChildPlan` still holds."""
        self._affected: set[str] = set()
        """The agents whose `AgentPlan` may have changed."""
        self._on_trial: Iterable[str] = ()
        self._steps: frozenset[str] = frozenset()
        self._member_count = 0
        self._control_plane: ControlPlaneTarget | None = None
        self._ranks: Mapping[str, int] = {}
        self._are_ranks_outdated = True
        # Once needed, these two stay, because the members of removed agents may still have to be stopped.
        self._needs_carrier = bool(start.removed_agents_to_stop)
        self._needs_prober = any(agent.probe.kind.is_run_by_prober for agent in start.removed_agents_to_stop)
        self.set_spec(self.changes.running_spec)
        self._affected.clear()

    def set_spec(self, spec: ClusterSpec) -> None:
        before, self.spec = self.spec, spec
        plane_before, self._control_plane = self._control_plane, _find_control_plane(spec)
        has_new_settings = common_settings(before) != common_settings(spec)
        if has_new_settings or plane_before != self._control_plane or _has_xds(before) != _has_xds(spec):
            self._update_agents(before.agents, spec.agents)
        else:
            self._update_agents(*list_unshared_agents(before.agents, spec.agents))
        # Computed here, as they are needed after each message of each child.
        self.floating_agents = [agent for agent in spec.agents if agent.floating is not None]
        self.placeable_agents = actor_settings.list_placeable_agents(replace(spec, agents=tuple(self.floating_agents)))
        self.user_actors = {format_user_actor_name(name): each for name, each in select_local_actors(spec).items()}
        changes = self.changes
        last_good_steps = () if changes.last_good is None else changes.last_good.one_off_steps
        steps = changes.desired.one_off_steps.union(last_good_steps, changes.late_steps)
        self._affected.update(steps ^ self._steps, self._on_trial, changes.agents_on_trial)
        self._steps, self._on_trial = steps, changes.agents_on_trial

    def _update_agents(self, old: Sequence[AgentSpec], new: Sequence[AgentSpec]) -> None:
        before, after = ({agent.agent_type: agent.depends_on for agent in each} for each in (old, new))
        self._are_ranks_outdated |= before != after
        for agent in old:
            if self.agents.pop(name := format_supervisor_name(agent.agent_type), None) is not None:
                self._planned.discard(name)
                self._member_count -= agent.process_count
        for agent in new:
            if not agent.is_builtin_balancer:
                self.agents[format_supervisor_name(agent.agent_type)] = agent
                self._member_count += agent.process_count
                self._affected.add(agent.agent_type)
                self._needs_prober |= agent.probe.kind.is_run_by_prober

    @property
    def balancers(self) -> list[str]:
        """One actor for each frontend."""
        count = 0 if self.spec.balancer is None else self.spec.balancer.frontends
        return [BALANCER if number == 1 else f"{BALANCER}/{number}" for number in range(1, count + 1)]

    def find_supervisors_with_members_to_stop(self) -> frozenset[str]:
        """Assume that an agent has members for as long as its state file exists."""
        ending = (each for each in self.agents.items() if each[1].shutdown_action is ShutdownAction.KILL)
        return frozenset(name for name, agent in ending if self._get_state_path(agent).exists())

    def _get_state_path(self, agent: AgentSpec) -> Path:
        return self.start.state_directory / f"{agent.agent_type}.json"

    # Which children there are

    def take_changed_children(self) -> tuple[list[ChildPlan], frozenset[str]]:
        """Return the plans in the order of creation, and the supervisors whose last plans still hold."""
        if self._are_ranks_outdated:
            before, self._ranks = self._ranks, cluster_agents.compute_stop_ranks(self.spec.agents)
            self._planned -= {format_supervisor_name(agent) for agent, _ in self._ranks.items() - before.items()}
            self._are_ranks_outdated = False
        ranks, unchanged = self._ranks, frozenset(self._planned)
        # The rank after all agents. The registry has it, because each of their stops deregisters members.
        last = max(ranks.values(), default=-1) + 2
        self._needs_carrier |= bool(self.agents)
        plans = list(self._plan_before_supervisors(last))
        for name in filterfalse(unchanged.__contains__, self.agents):
            agent = self.agents[name]
            plans.append(self._plan_supervisor(agent, rank=ranks[agent.agent_type] + 1))
            self._planned.add(name)
        awaited = (name for agent in self.spec.agents if agent.depends_on for name, _ in agent.depends_on)
        balancer_rank = ranks[LOAD_BALANCER] + 1 if self.balancers and LOAD_BALANCER in awaited else 0
        return [*plans, *self._plan_after_supervisors(last, balancer_rank)], unchanged

    def plan_removed_supervisors(self) -> list[ChildPlan]:
        """Plan those that only stop the members of agents that were removed before the root's start."""
        return [
            self._plan_supervisor(agent, rank=0, margin_s=MARGIN_PER_MEMBER_S * agent.process_count)
            for agent in self._removed_agents
        ]

    def _plan_before_supervisors(self, last: int) -> Iterator[ChildPlan]:
        plan_pinged = partial(self._plan, member_count=self._member_count, needs_pings=True)
        # The members start as soon as the carrier exists, so it comes first. It stops after those that it carries.
        if self._needs_carrier:
            yield plan_pinged(CARRIER, Carrier, self._start_carrier, rank=last + 1)
        if self._needs_prober:
            from quaestor_actors.actors.agent.prober import ProberActor

            yield plan_pinged(PROBER, ProberActor, self._start_prober, rank=last)
        if self.spec.stores:
            from quaestor_actors.actors.registry.etcd_registry_actor import EtcdRegistryActor

            yield self._plan(REGISTRY, EtcdRegistryActor, self._start_registry, rank=last)
        elif self._needs_carrier:
            yield self._plan(REGISTRY, CarriedRegistryActor, self._start_registry, rank=last, carrier=CARRIER)
        else:
            yield self._plan(REGISTRY, RegistryActor, self._start_registry, rank=last)
        if self.spec.hosts and self.spec.stores:
            from quaestor_actors.actors.hosts.coordinator_actor import CoordinatorActor

            yield self._plan(COORDINATOR, CoordinatorActor, self._start_coordinator, rank=last)
        if find_managed_etcd(self.spec) is not None:
            from quaestor_actors.actors.registry.keeper_actor import KeeperActor

            # Whatever happens to the keeper, etcd and the cluster keep running.
            yield self._plan(KEEPER, KeeperActor, self._start_keeper, restart_rule=RestartRule())
        if self.spec.has_other_hosts:
            from quaestor_actors.actors.hosts.hosts_actor import HostsActor

            yield self._plan(HOSTS, HostsActor, self._start_hosts, rank=last)

    def _plan_supervisor(self, agent: AgentSpec, *, rank: int, margin_s: float = 0) -> ChildPlan:
        rules = build_member_rules(agent, self.spec, cpu_count=1)
        return self._plan(
            format_supervisor_name(agent.agent_type),
            AgentSupervisor,
            partial(self._start_agent, agent),
            rank=rank,
            stop_s=rules.drain_s + rules.shutdown_deadline_s + margin_s,
            member_count=agent.process_count,
            # A supervisor that crashes again and again says nothing about the other agents, nor about the root.
            restart_rule=RestartRule(),
            carrier=CARRIER,
        )

    def _plan_after_supervisors(self, last: int, balancer_rank: int) -> Iterator[ChildPlan]:
        for number, name in enumerate(self.balancers, start=1):
            from quaestor_actors.actors.balancer.balancer_actor import BalancerActor

            start, members = partial(self._start_balancer, number), self._member_count
            yield self._plan(name, BalancerActor, start, rank=balancer_rank, member_count=members, needs_pings=True)
        for name, spec in self.user_actors.items():
            from quaestor_actors.actors.user_actor import UserActor

            rule = RestartRule(restart=spec.restart, intensity=spec.intensity)
            yield self._plan(name, UserActor, partial(self._start_user_actor, spec), restart_rule=rule)
        if self.spec.metrics is not None:
            from quaestor_actors.actors.metrics.metrics_actor import MetricsActor

            yield self._plan(METRICS, MetricsActor, self._start_metrics)
        if self.spec.api is not None:
            from quaestor_actors.web.api_actor import ApiActor

            yield self._plan(API, ApiActor, self._start_api)
        if self.spec.notify:
            from quaestor_actors.actors.alerts.notifier_actor import FINAL_SEND_TIMEOUT_S, NotifierActor

            yield self._plan(
                NOTIFIER,
                NotifierActor,
                self._start_notifier,
                # It stops late, because it may have to report why the cluster stops.
                rank=last,
                stop_s=FINAL_SEND_TIMEOUT_S,
                needs_pings=True,
                # Whatever happens to the notifier, the cluster keeps running.
                restart_rule=RestartRule(),
            )

    def _plan(  # noqa: PLR0913 - the fields of a child's specification
        self,
        name: str,
        actor_class: type[TreeActor],
        build_first_message: Callable[[ActorIdentity], object],
        *,
        rank: int = 0,
        stop_s: float | None = None,
        member_count: int = 0,
        restart_rule: RestartRule | None = None,
        carrier: str = "",
        needs_pings: bool = False,
    ) -> ChildPlan:
        """Plan a child that needs `stop_s` to finish its work. Each incarnation gets a first message of its time."""

        def first_message(incarnation: int) -> object:
            cluster, level = self.spec.name, self.spec.log_level
            identity = ActorIdentity(cluster=cluster, name=name, incarnation=incarnation, log_level=level)
            return build_first_message(identity)

        spec = ChildSpec(
            name=name,
            stop_rank=rank,
            stop_deadline_s=(stop_s or 0.0) + STOP_MARGIN_S,
            max_stop_attempts=1 if stop_s is None else MAX_STOP_ATTEMPTS,
            member_count=member_count,
            restart_rule=restart_rule,
            carrier=carrier,
            needs_pings=needs_pings,
        )
        return ChildPlan(spec=spec, actor_class=actor_class, first_message=first_message)

    # What a supervisor is told about its agent

    def take_affected_agents(self) -> set[str]:
        affected, self._affected = self._affected, set()
        return affected

    def take_changed_agent_plan(self, supervisor: str) -> AgentPlan | None:
        """Return the plan that the caller must send, or None if the supervisor has it already."""
        if (plan := self.build_agent_plan(self.agents[supervisor])) == self.sent[supervisor]:
            return None
        self.sent[supervisor] = plan
        return plan

    def build_agent_plan(self, agent: AgentSpec) -> AgentPlan:
        name, changes = agent.agent_type, self.changes
        rules = build_member_rules(agent, self.spec, cpu_count=os.cpu_count() or 1)
        is_one_off = name in self._steps and agent.job is None and agent.restart.type is not RestartType.PERMANENT
        if is_one_off:
            rules = replace(rules, is_one_off=True, is_rolled_back=self.release.is_rollback and changes.change is None)
        is_moving_job = agent.job is not None and Slot(name, 1) in self.moves
        last_good = (changes.change and changes.change.previous_spec) or changes.desired
        plan = AgentPlan(
            spec=agent,
            member_rules=rules,
            heartbeat_interval_s=self.spec.heartbeat_interval_s,
            grant_number=0 if agent.floating is None else self.grant_number,
            xds_control_plane=self._control_plane,
            has_xds=_has_xds(self.spec),
            host=self.spec.host,
            release=last_good.release,
            step_permission=self.step_permissions.get(name, OneOffRunPermission()),
            step_hold=self.step_hold if is_one_off else None,
            hold=changes.holds.get(name) or self.restart_holds.get(name, ""),
            is_drained=self.drain is not None if agent.floating is None else is_moving_job,
            moved_states={slot.member_name: each for slot, each in self.moved_states.items() if slot.agent == name},
        )
        if changes.progress is None or name not in changes.agents_on_trial:
            return plan
        return self._add_trial(plan, changes.progress)

    def _add_trial(self, plan: AgentPlan, progress: ChangeProgress) -> AgentPlan:
        agent, change = plan.spec, progress.change
        canaries = None if change.canary is None else change.canary.count_for(agent)
        if change.previous_spec is None or agent.job is not None:
            return replace(plan, change=change.number, max_members=canaries)
        rules, stopped = plan.previous_rules, plan.released
        previous = self.changes.last_good_agents.get(agent.agent_type)
        if previous is not None and agent.floating is not None:
            # The coordinator decides which members run here, whatever the configuration is.
            is_unplaced = bool(agent.step_digest) and previous.floating is not None and not previous.step_digest
            previous = replace(previous, numbers=() if is_unplaced else agent.numbers, tokens=agent.tokens)
        if previous is not None:
            rules = build_member_rules(previous, change.previous_spec, cpu_count=os.cpu_count() or 1)
            stopped = progress.released.intersection(previous.members)
        # New secrets, or a switched link to a program, keep the name of the release.
        release = self.changes.desired.release
        suffix = f"#{change.number}" if release == plan.release else ""
        return replace(
            plan,
            change=change.number,
            max_members=canaries,
            previous_spec=previous,
            previous_rules=rules,
            release=release + suffix,
            previous_release=plan.release,
            released=stopped,
            is_new=previous is None,
            is_rollback=change.is_rollback,
            must_rest=plan.member_rules.min_members is not None
            and any(agent.agent_type in each.resting for each in change.steps),
            stage=progress.stage_of(agent.agent_type),
            stop_reason=progress.failure_reason,
        )

    # The first messages

    def _start_carrier(self, identity: ActorIdentity) -> StartCarrier:
        return StartCarrier(identity=identity)

    def _start_prober(self, identity: ActorIdentity) -> StartProber:
        return StartProber(identity=identity, directory=self.start.state_directory)

    def _start_registry(self, identity: ActorIdentity) -> StartRegistry:
        return StartRegistry(
            identity=identity,
            awaited_agents=frozenset(agent.agent_type for agent in self.agents.values()),
            static_registrations=actor_settings.list_static_registrations(self.spec),
            stores=self.spec.stores,
            tls=actor_settings.collect_registry_tls(self.spec),
            directory=self.start.state_directory,
            other_hosts=tuple(host for host in self.spec.hosts if host.name != self.spec.host),
            quota=derive_quota_settings(self.spec),
        )

    def _start_coordinator(self, identity: ActorIdentity) -> StartCoordinator:
        return StartCoordinator(
            identity=identity,
            host=self.spec.host,
            hosts=tuple(host.name for host in self.spec.hosts),
            floating_agents=self.placeable_agents,
            is_drained=self.drain is not None,
            release=self.release,
            store=self.spec.stores[0],
            directory=self.start.state_directory,
        )

    def _start_keeper(self, identity: ActorIdentity) -> StartKeeper:
        if (agent := find_managed_etcd(self.spec)) is None:
            raise RuntimeError("a keeper is created only where the cluster runs an etcd")
        return StartKeeper(identity=identity, agent=agent, store=self.spec.stores[0])

    def _start_hosts(self, identity: ActorIdentity) -> StartHosts:
        return StartHosts(
            identity=identity,
            hosts=self.spec.hosts,
            own_host=self.spec.host,
            directory=self.start.state_directory.parent,
            log_directory=self.start.log_directory,
        )

    def _start_balancer(self, number: int, identity: ActorIdentity) -> StartBalancer:
        if self.spec.balancer is None:
            raise RuntimeError("a balancer is created only where one is configured")
        return StartBalancer(
            identity=identity,
            spec=self.spec.balancer,
            frontend_number=number,
            is_alone=not self.spec.stores,
            queue_balancers=actor_settings.list_queue_balancers(self.spec),
            host=self.spec.host,
            directory=self.start.state_directory,
            log_directory=self.start.log_directory,
        )

    def _start_metrics(self, identity: ActorIdentity) -> StartMetrics:
        if self.spec.metrics is None:
            raise RuntimeError("metrics are served only where that is configured")
        directory, certificates = self.start.state_directory, list_certificates(self.spec)
        return StartMetrics(identity=identity, spec=self.spec.metrics, directory=directory, certificates=certificates)

    def _start_api(self, identity: ActorIdentity) -> StartApi:
        if self.spec.api is None:
            raise RuntimeError("the API is served only where that is configured")
        directory, logs = self.start.state_directory.parent, self.start.log_directory
        hosts = tuple(host.name for host in self.spec.hosts) or ("",)
        return StartApi(identity=identity, spec=self.spec.api, directory=directory, log_directory=logs, hosts=hosts)

    def _start_notifier(self, identity: ActorIdentity) -> StartNotifier:
        return StartNotifier(
            identity=identity,
            receivers=self.spec.notify,
            page=list_page_addresses(self.spec, socket.gethostname()),
            certificates=list_certificates(self.spec),
            host=self.spec.host if self.spec.has_other_hosts else "",
            directory=self.start.state_directory.parent,
            log_directory=self.start.log_directory,
        )

    def _start_user_actor(self, spec: ActorSpec, identity: ActorIdentity) -> StartUserActor:
        return StartUserActor(identity=identity, spec=spec, name=append_host_to_member_name(spec.name, self.spec.host))

    def _start_agent(self, agent: AgentSpec, identity: ActorIdentity) -> StartAgent:
        # An agent that is no longer configured is created again if it ended before its members had stopped.
        name, is_configured = identity.name, identity.name in self.agents
        self.sent[name] = self.build_agent_plan(self.agents.get(name, agent))
        return StartAgent(
            plan=self.sent[name],
            environment=self.start.environment,
            state_path=self._get_state_path(agent),
            log_directory=self.start.log_directory,
            dependencies=self._get_dependencies(agent.agent_type) if is_configured else Dependencies(are_met=False),
            is_fresh_launch=identity.incarnation == 1 and self.start.identity.incarnation == 1,
        )


def preload_actor_modules(spec: ClusterSpec) -> None:
    """Import what this cluster needs for gRPC and TLS into the launcher, so that all forked actors share the memory."""
    if any(agent.probe.kind.is_run_by_prober for agent in spec.agents if not agent.is_builtin_balancer):
        import quaestor_actors.actors.agent.prober
    if spec.balancer is not None:
        import quaestor_actors.actors.balancer.balancer_actor
    if _uses_tls(spec):
        import quaestor_actors.util.pem  # noqa: F401 - for the forks


def _uses_tls(spec: ClusterSpec) -> bool:
    balanced = () if spec.balancer is None else spec.balancer.agents
    has_certificate = spec.balancer is not None and spec.balancer.certificate is not None
    return has_certificate or any(agent.use_tls for agent in (*spec.agents, *balanced))


def _has_xds(spec: ClusterSpec) -> bool:
    return spec.balancer is not None and spec.balancer.xds is not None


def _find_control_plane(spec: ClusterSpec) -> ControlPlaneTarget | None:
    """Return the one for the members' gRPC clients. They cannot use one that requires client certificates."""
    balancer = spec.balancer
    if balancer is None or balancer.xds is None or balancer.enforce_mutual_tls:
        return None
    from quaestor_actors.adapters.connections.tls import find_system_roots
    from quaestor_actors.core.xds.bootstrap import build_control_plane_target

    plane = build_control_plane_target(spec, balancer, balancer.xds, system_roots=find_system_roots)
    return replace(plane, node=append_host_to_member_name("", spec.host))
