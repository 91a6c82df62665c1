"""Decides which child actors the root has, and builds the settings and first message of each.

They are derived from the configuration that is in force at that moment.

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
from quaestor_actors.actors.children import ChildActorPlan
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
from quaestor_actors.actors.messages.supervision import ActorIdentity, StartCarrier
from quaestor_actors.actors.messages.user_actor import StartUserActor
from quaestor_actors.actors.registry.registry_actor import CarriedRegistryActor, RegistryActor
from quaestor_actors.core.agent.one_off import StepHold
from quaestor_actors.core.agent.rules import build_member_rules
from quaestor_actors.core.agent.state import Dependencies, MovedMemberState
from quaestor_actors.core.alerts.links import list_page_addresses
from quaestor_actors.core.changes.progress import ChangeProgress, extract_settings_for_all_agents
from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.etcd.agent import derive_quota_settings, find_managed_etcd
from quaestor_actors.core.hosts.grants import HostRelease, MemberMove, OneOffRunPermission
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import LOAD_BALANCER, ActorSpec, AgentSpec, ClusterSpec, ShutdownAction, Slot
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.core.tree.actor_settings import (
    collect_registry_tls,
    list_placeable_agents,
    list_queue_balancers,
    list_static_registrations,
)
from quaestor_actors.core.tree.child_actors import MARGIN_PER_MEMBER_S, ChildSpec, RestartRule
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.daemon.root.changes import ConfigurationChangeRunner

if TYPE_CHECKING:
    from quaestor_actors.core.xds.bootstrap import ControlPlaneTarget

REGISTRY_ACTOR_NAME = "registry"
BALANCER_ACTOR_NAME = "balancer"
METRICS_ACTOR_NAME = "metrics"
API_ACTOR_NAME = "api"
NOTIFIER_ACTOR_NAME = "notifier"
COORDINATOR = "coordinator"
HOSTS_ACTOR_NAME = "hosts"
KEEPER_ACTOR_NAME = "keeper"
SUPERVISOR_CARRIER_ACTOR_NAME = "agents"
"""The name of the carrier process in which all agents' supervisors run."""
PROBER_ACTOR_NAME = "prober"
EXTRA_ACTOR_STOP_TIME_S = 5.0
"""The seconds that an actor may take to stop, in addition to the deadlines of its members."""
MAX_STOP_ATTEMPTS = 3


def format_supervisor_name(agent_type: str) -> str:
    """Return the name of the actor that supervises an agent."""
    return f"agent/{agent_type}"


def parse_supervisor_name(name: str) -> str:
    """Return the name of the agent that a supervisor with this actor name supervises."""
    return name.removeprefix("agent/")


def format_user_actor_name(name: str) -> str:
    """Return the name that a user actor has in the supervision tree."""
    return f"actor/{name}"


def has_health_checks(agents: Iterable[AgentSpec]) -> bool:
    """Return whether any of these agents has a health check that needs the prober."""
    return any(agent.probe.kind.is_run_by_prober for agent in agents)


def preload_actor_modules(spec: ClusterSpec) -> None:
    """Import the modules that this cluster's actors need for gRPC and TLS, before the actors are forked.

    The launcher calls this, so that all forked actors share the memory of these modules.
    """
    if has_health_checks(agent for agent in spec.agents if not agent.is_builtin_balancer):
        import quaestor_actors.actors.agent.prober
    if spec.balancer is not None:
        import quaestor_actors.actors.balancer.balancer_actor
    if _uses_tls(spec):
        import quaestor_actors.util.pem  # noqa: F401 - for the forks


def _uses_tls(spec: ClusterSpec) -> bool:
    balanced = () if spec.balancer is None else spec.balancer.agents
    has_certificate = spec.balancer is not None and spec.balancer.certificate is not None
    return has_certificate or any(agent.use_tls for agent in (*spec.agents, *balanced))


class ChildActorPlanner:
    """Builds the plans from which the root creates its child actors, from the current specification.

    `spec` may be replaced at any time.
    """

    def __init__(self, start: StartRoot, *, get_dependencies: Callable[[str], Dependencies]) -> None:
        self.start = start
        self._removed_agents = [each for each in start.removed_agents_to_stop if self._get_state_path(each).exists()]
        self.changes = ConfigurationChangeRunner(start.spec, start.change, self._removed_agents)
        self._spec = replace(start.spec, agents=())
        self.agents: dict[str, AgentSpec] = {}
        """The agents by the names of their supervisors."""
        self._planned_supervisors: set[str] = set()
        """The supervisors whose last plans still hold."""
        self.release = HostRelease()
        self.step_hold: StepHold | None = None
        self._member_count = 0
        """The number of members on this host, all of which share one carrier, one prober and the CPUs."""
        self._affected_agents: set[str] = set()
        """The agents whose plans may have changed with the specification."""
        self._agents_in_last_change: Iterable[str] = ()
        self._one_off_steps: frozenset[str] = frozenset()
        self._control_plane: ControlPlaneTarget | None = None
        self._has_ever_had_health_checks = has_health_checks(start.removed_agents_to_stop)
        """Whether any agent of this root has ever had a health check, so that the prober is needed."""
        self._stop_ranks: Mapping[str, int] = {}
        self._are_stop_ranks_outdated = True
        self.spec = self.changes.running_spec
        self._affected_agents.clear()
        self._get_dependencies = get_dependencies
        self.restart_holds: Mapping[str, str] = {}
        """The agents that start only after the restart of their dependencies, each with the reason."""
        self.one_off_step_permissions: Mapping[str, OneOffRunPermission] = {}
        """Whether each floating one-off step may run on this host, with its fencing token, by agent name."""
        self.sent_agent_plans: dict[str, AgentPlan] = {}
        """The last plan that each agent's supervisor has got."""
        self.drain: str | None = None
        """Who has drained this host, as in `drained by hand`, or None if it is not drained."""
        self.moves: Mapping[Slot, MemberMove] = {}
        """The floating members that a command moves to other hosts."""
        self.moved_states: Mapping[Slot, MovedMemberState] = {}
        """The states in which floating members come from other hosts."""
        self.grant_number = 0
        """The number of the coordinator's last assignment of floating members, which `spec` reflects."""
        self._has_ever_had_agents = bool(start.removed_agents_to_stop)
        """Whether this root has ever had an agent, so that the supervisors' carrier is needed.

        Removed agents count, too, because their members may still have to be stopped.
        """

    @property
    def spec(self) -> ClusterSpec:
        """The specification that is in force."""
        return self._spec

    @spec.setter
    def spec(self, spec: ClusterSpec) -> None:
        before, self._spec = self._spec, spec
        plane_before, self._control_plane = self._control_plane, _find_member_control_plane(spec)
        affects_all = (
            extract_settings_for_all_agents(before) != extract_settings_for_all_agents(spec)
            or plane_before != self._control_plane
        )
        self._update_agents(
            *((before.agents, spec.agents) if affects_all else list_unshared_agents(before.agents, spec.agents))
        )
        # Computed here, as they are needed after each message of each child.
        self.floating_agents = [agent for agent in spec.agents if agent.floating is not None]
        self.placeable_agents = list_placeable_agents(replace(spec, agents=tuple(self.floating_agents)))
        """The floating agents that the coordinator places."""
        self.user_actors: Mapping[str, ActorSpec] = {
            format_user_actor_name(n): a for n, a in select_local_actors(spec).items()
        }
        """The specifications of this host's user actors, by their names in the supervision tree."""
        good = None if self.changes.change is None else self.changes.change.previous_spec
        steps = self.changes.desired_spec.one_off_steps.union(
            () if good is None else good.one_off_steps, self.changes.still_running_one_off_steps
        )
        self._affected_agents.update(
            steps ^ self._one_off_steps, self._agents_in_last_change, self.changes.agents_in_change
        )
        self._one_off_steps, self._agents_in_last_change = steps, self.changes.agents_in_change

    def _update_agents(self, previous: Sequence[AgentSpec], current: Sequence[AgentSpec]) -> None:
        before, after = ({agent.agent_type: agent.depends_on for agent in each} for each in (previous, current))
        self._are_stop_ranks_outdated |= before != after
        for agent in previous:
            if self.agents.pop(name := format_supervisor_name(agent.agent_type), None) is not None:
                self._planned_supervisors.discard(name)
                self._member_count -= agent.process_count
        for agent in current:
            if not agent.is_builtin_balancer:
                self.agents[format_supervisor_name(agent.agent_type)] = agent
                self._member_count += agent.process_count
                self._affected_agents.add(agent.agent_type)
                self._has_ever_had_health_checks |= has_health_checks([agent])

    def take_agents_affected_by_spec(self) -> set[str]:
        """Return the agents whose plans may have changed with the specifications since the last call."""
        affected, self._affected_agents = self._affected_agents, set()
        return affected

    @property
    def balancers(self) -> list[str]:
        """The names of the balancer actors, one for each balancer process.

        The first is `BALANCER_ACTOR_NAME`.
        """
        count = 0 if self.spec.balancer is None else self.spec.balancer.frontends
        return [
            BALANCER_ACTOR_NAME if number == 1 else f"{BALANCER_ACTOR_NAME}/{number}" for number in range(1, count + 1)
        ]

    def take_changed_plans(self) -> tuple[list[ChildActorPlan], frozenset[str]]:
        """Return the plans of the root's child actors, in the order in which they are created.

        Supervisors whose plans from an earlier call still hold are left out, and their names are returned.
        """
        # An agent stops before the agents that it depends on. The registry stops last, as every stop deregisters
        # members.
        ranks = self._update_stop_ranks()
        unchanged = frozenset(self._planned_supervisors)
        last = max(ranks.values(), default=-1) + 2
        self._has_ever_had_agents = self._has_ever_had_agents or bool(self.agents)
        plans = list(self._plan_basic_actors(last))
        for name in filterfalse(unchanged.__contains__, self.agents):
            agent = self.agents[name]
            plans.append(self._plan_agent_supervisor(name, agent, rank=ranks[agent.agent_type] + 1))
            self._planned_supervisors.add(name)
        awaited = (name for agent in self.spec.agents if agent.depends_on for name, _ in agent.depends_on)
        balancer_rank = ranks[LOAD_BALANCER] + 1 if self.balancers and LOAD_BALANCER in awaited else 0
        return [*plans, *self._plan_optional_actors(last, balancer_rank)], unchanged

    def _update_stop_ranks(self) -> Mapping[str, int]:
        if self._are_stop_ranks_outdated:
            before, self._stop_ranks = self._stop_ranks, cluster_agents.compute_stop_ranks(self.spec.agents)
            self._are_stop_ranks_outdated = False
            self._planned_supervisors -= {
                format_supervisor_name(name) for name, _ in self._stop_ranks.items() - before.items()
            }
        return self._stop_ranks

    def plan_removed_agent_supervisors(self) -> list[ChildActorPlan]:
        """Return plans for supervisors whose only task is to stop the members of agents that were removed.

        Only agents that still have a state file get one.
        """
        left = {format_supervisor_name(each.agent_type): each for each in self._removed_agents}
        return [
            self._plan_agent_supervisor(name, agent, rank=0, margin_s=MARGIN_PER_MEMBER_S * agent.process_count)
            for name, agent in left.items()
        ]

    def build_agent_plan(self, name: str) -> AgentPlan:
        """Return the plan of the agent whose supervisor has this name."""
        return self._build_agent_plan_from_spec(self.agents[name])

    def take_changed_agent_plan(self, name: str) -> AgentPlan | None:
        """Return the plan that the caller must send to a running supervisor, or None if that has it already."""
        if (plan := self.build_agent_plan(name)) == self.sent_agent_plans[name]:
            return None
        self.sent_agent_plans[name] = plan
        return plan

    def _build_agent_plan_from_spec(self, agent: AgentSpec) -> AgentPlan:
        rules = build_member_rules(agent, self.spec, cpu_count=os.cpu_count() or 1)
        if self._is_one_off(agent):
            is_rolled_back = self.release.is_rollback and self.changes.change is None
            rules = replace(rules, is_one_off=True, is_rolled_back=is_rolled_back)
        grant = 0 if agent.floating is None else self.grant_number
        is_moving_job = agent.job is not None and Slot(agent.agent_type, 1) in self.moves
        plan = AgentPlan(
            spec=agent,
            member_rules=rules,
            heartbeat_interval_s=self.spec.heartbeat_interval_s,
            grant_number=grant,
            xds_control_plane=self._control_plane,
            host=self.spec.host,
            one_off_step_permission=self.one_off_step_permissions.get(agent.agent_type, OneOffRunPermission()),
            step_hold=self.step_hold if self._is_one_off(agent) else None,
            reason_to_delay_starts=self.changes.start_delay_reasons_by_agent.get(agent.agent_type)
            or self.restart_holds.get(agent.agent_type, ""),
            is_drained=self.drain is not None if agent.floating is None else is_moving_job,
            moved_states={
                slot.member_name: each for slot, each in self.moved_states.items() if slot.agent == agent.agent_type
            },
        )
        progress = self.changes.change_progress
        if progress is None or agent.agent_type not in self.changes.agents_in_change:
            return plan
        return self._add_trial_state_to_agent_plan(plan, progress)

    def _is_one_off(self, agent: AgentSpec) -> bool:
        return (
            agent.agent_type in self._one_off_steps
            and agent.job is None
            and agent.restart.type is not RestartType.PERMANENT
        )

    def _add_trial_state_to_agent_plan(self, plan: AgentPlan, progress: ChangeProgress) -> AgentPlan:
        agent, change = plan.spec, progress.change
        most = None if change.canary is None else change.canary.count_canaries_for_agent(agent)
        plan = replace(plan, change=change.number, max_members_on_new_config=most)
        if change.previous_spec is None or agent.job is not None:
            return plan
        previous = self.changes.last_good_agents.get(agent.agent_type)
        if previous is not None and agent.floating is not None:
            # The coordinator decides which members run here, whatever the configuration is.
            is_unplaced = bool(agent.step_digest) and previous.floating is not None and not previous.step_digest
            previous = replace(previous, numbers=() if is_unplaced else agent.numbers, tokens=agent.tokens)
        if previous is not None:
            rules = build_member_rules(previous, change.previous_spec, cpu_count=os.cpu_count() or 1)
            stopped = progress.members_stopped_for_conflict.intersection(previous.members)
            plan = replace(plan, previous_spec=previous, previous_member_rules=rules, members_to_stop_early=stopped)
        return replace(
            plan,
            is_new=previous is None,
            is_rollback=change.is_rollback,
            stage=progress.get_agent_stage(agent.agent_type),
            config_change_failure_reason=progress.failure_reason,
        )

    def find_supervisors_with_members_to_stop(self) -> frozenset[str]:
        """Return the names of the supervisors that may have running members which must stop with the cluster.

        An agent is assumed to have running members as long as its state file exists.
        """
        ending = (each for each in self.agents.items() if each[1].shutdown_action is ShutdownAction.KILL)
        return frozenset(name for name, agent in ending if self._get_state_path(agent).exists())

    def _get_state_path(self, agent: AgentSpec) -> Path:
        return self.start.state_directory / f"{agent.agent_type}.json"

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
    ) -> ChildActorPlan:
        """Build the plan from which one child actor is created.

        Its first message is built anew for each incarnation, from the specification of that moment.

        `stop_s` is the time in seconds that the child may need to finish its work when it is stopped, such as stopping
        its members.
        """

        def first_message(incarnation: int) -> object:
            cluster, level = self.spec.name, self.spec.log_level
            return build_first_message(
                ActorIdentity(cluster=cluster, name=name, incarnation=incarnation, log_level=level)
            )

        spec = ChildSpec(
            name=name,
            stop_rank=rank,
            stop_deadline_s=(stop_s or 0.0) + EXTRA_ACTOR_STOP_TIME_S,
            max_stop_attempts=1 if stop_s is None else MAX_STOP_ATTEMPTS,
            member_count=member_count,
            restart_rule=restart_rule,
            carrier_name=carrier,
            needs_pings=needs_pings,
        )
        return ChildActorPlan(spec=spec, actor_class=actor_class, first_message=first_message)

    def _plan_basic_actors(self, last: int) -> Iterator[ChildActorPlan]:
        """Yield the actors that are created before the supervisors. `last` is the stop rank after all agents."""
        plan_pinged = partial(self._plan, member_count=self._member_count, needs_pings=True)
        # The members start as soon as the carrier exists, so it comes first. It stops after those that it carries.
        if self._has_ever_had_agents:
            yield plan_pinged(SUPERVISOR_CARRIER_ACTOR_NAME, Carrier, self._start_carrier, rank=last + 1)
        if self._has_ever_had_health_checks:
            from quaestor_actors.actors.agent.prober import ProberActor

            yield plan_pinged(PROBER_ACTOR_NAME, ProberActor, self._start_prober, rank=last)
        plan_registry = partial(self._plan, REGISTRY_ACTOR_NAME, build_first_message=self._start_registry, rank=last)
        if self.spec.stores:
            from quaestor_actors.actors.registry.etcd_registry_actor import EtcdRegistryActor

            yield plan_registry(EtcdRegistryActor)
        elif self._has_ever_had_agents:
            yield plan_registry(CarriedRegistryActor, carrier=SUPERVISOR_CARRIER_ACTOR_NAME)
        else:
            yield plan_registry(RegistryActor)
        if self.spec.hosts and self.spec.stores:
            from quaestor_actors.actors.hosts.coordinator_actor import CoordinatorActor

            yield self._plan(COORDINATOR, CoordinatorActor, self._start_coordinator, rank=last)
        if find_managed_etcd(self.spec) is not None:
            from quaestor_actors.actors.registry.keeper_actor import KeeperActor

            # Whatever happens to the keeper, etcd and the cluster keep running.
            yield self._plan(KEEPER_ACTOR_NAME, KeeperActor, self._start_keeper, restart_rule=RestartRule())
        if self.spec.has_other_hosts:
            from quaestor_actors.actors.hosts.hosts_actor import HostsActor

            yield self._plan(HOSTS_ACTOR_NAME, HostsActor, self._start_hosts, rank=last)

    def _plan_optional_actors(self, last: int, balancer_rank: int) -> Iterator[ChildActorPlan]:
        """Yield the actors that are created after the supervisors."""
        for number, name in enumerate(self.balancers, start=1):
            from quaestor_actors.actors.balancer.balancer_actor import BalancerActor

            yield self._plan(name, BalancerActor, partial(self._start_balancer, number), rank=balancer_rank)
        for name, spec in self.user_actors.items():
            from quaestor_actors.actors.user_actor import UserActor

            rule = RestartRule(restart=spec.restart, intensity=spec.intensity)
            yield self._plan(name, UserActor, partial(self._start_user_actor, spec), restart_rule=rule)
        if self.spec.metrics is not None:
            from quaestor_actors.actors.metrics.metrics_actor import MetricsActor

            yield self._plan(METRICS_ACTOR_NAME, MetricsActor, self._start_metrics)
        if self.spec.api is not None:
            from quaestor_actors.web.api_actor import ApiActor

            yield self._plan(API_ACTOR_NAME, ApiActor, self._start_api)
        if self.spec.notify:
            from quaestor_actors.actors.alerts.notifier_actor import FINAL_SEND_TIMEOUT_S, NotifierActor

            yield self._plan(
                NOTIFIER_ACTOR_NAME,
                NotifierActor,
                self._start_notifier,
                # It stops late, because it may have to report why the cluster stops.
                rank=last,
                stop_s=FINAL_SEND_TIMEOUT_S,
                needs_pings=True,
                # Whatever happens to the notifier, the cluster keeps running.
                restart_rule=RestartRule(),
            )

    def _plan_agent_supervisor(self, name: str, agent: AgentSpec, *, rank: int, margin_s: float = 0) -> ChildActorPlan:
        rules = build_member_rules(agent, self.spec, cpu_count=1)
        return self._plan(
            name,
            AgentSupervisor,
            partial(self._start_agent, agent),
            rank=rank,
            stop_s=rules.drain_s + rules.shutdown_deadline_s + margin_s,
            member_count=agent.process_count,
            # A supervisor that crashes again and again says nothing about the other agents, nor about the root.
            restart_rule=RestartRule(),
            carrier=SUPERVISOR_CARRIER_ACTOR_NAME,
        )

    # The first messages

    def _start_carrier(self, identity: ActorIdentity) -> StartCarrier:
        return StartCarrier(identity=identity)

    def _start_prober(self, identity: ActorIdentity) -> StartProber:
        return StartProber(identity=identity, directory=self.start.state_directory)

    def _start_registry(self, identity: ActorIdentity) -> StartRegistry:
        return StartRegistry(
            identity=identity,
            agents_to_wait_for=frozenset(agent.agent_type for agent in self.agents.values()),
            static_registrations=list_static_registrations(self.spec),
            stores=self.spec.stores,
            tls=collect_registry_tls(self.spec),
            directory=self.start.state_directory,
            other_hosts=tuple(host for host in self.spec.hosts if host.name != self.spec.host),
            etcd_space_rules=derive_quota_settings(self.spec),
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
            queue_balancers=list_queue_balancers(self.spec),
            directory=self.start.state_directory,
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
        self.sent_agent_plans[name] = self._build_agent_plan_from_spec(self.agents.get(name, agent))
        return StartAgent(
            plan=self.sent_agent_plans[name],
            environment=self.start.environment,
            state_path=self._get_state_path(agent),
            log_directory=self.start.log_directory,
            dependencies=self._get_dependencies(agent.agent_type) if is_configured else Dependencies(are_met=False),
            is_fresh_launch=identity.incarnation == 1 and self.start.identity.incarnation == 1,
        )


def _find_member_control_plane(spec: ClusterSpec) -> ControlPlaneTarget | None:
    """Return the xDS control plane that the members' gRPC clients should connect to, or None.

    The result is None if no balancer serves xDS, or if the balancer requires client certificates, because members
    cannot use it then.
    """
    balancer = spec.balancer
    if balancer is None or balancer.xds is None or balancer.enforce_mutual_tls:
        return None
    from quaestor_actors.adapters.connections.tls import find_system_roots
    from quaestor_actors.core.xds.bootstrap import build_control_plane_target

    plane = build_control_plane_target(spec, balancer, balancer.xds, system_roots=find_system_roots)
    return replace(plane, node=append_host_to_member_name("", spec.host))
