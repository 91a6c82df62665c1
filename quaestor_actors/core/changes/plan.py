"""Lists the actions by which a running cluster gets to a new configuration, or says why it cannot."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from quaestor_actors.core.agent.launch import LAUNCH_SPEC_FIELD_NAMES, compute_launch_fingerprints
from quaestor_actors.core.changes.conflicts import find_moved_values
from quaestor_actors.core.changes.differences import (
    ValueChange,
    describe_changes,
    diff_gateways,
    diff_specs,
    format_ranges,
)
from quaestor_actors.core.changes.host_list import describe_tree_move, find_own_endpoint
from quaestor_actors.core.etcd.agent import find_etcd_agent
from quaestor_actors.core.gateway import read_gateway
from quaestor_actors.core.keys.cluster import ClusterKeys
from quaestor_actors.core.keys.declaration import ChangeEffect
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.restart import Strategy
from quaestor_actors.core.shared_agents import list_unshared_agents, share_equal_agents
from quaestor_actors.core.spec import ActorSpec, AgentSpec, BalancerSpec, ClusterSpec, ShutdownAction
from quaestor_actors.core.states import PlanActionKind
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

_FIXED_SETTINGS: Final = {
    "host": "the name of this host",
    **{
        field: key.name
        for field, key in ClusterKeys.find_keys_by_field(ClusterSpec).items()
        if key.effect is ChangeEffect.REFUSE
    },
}
"""The readable name of each setting that cannot change while the cluster runs, by field name."""

CANARY_ACTION_SUBJECT: Final = "canary"
"""The `PlanAction.subject` of the action that changes how many members are canaries."""

_MAX_LISTED_MEMBERS: Final = 3
"""More members with the same change share one line."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanAction(WireMessage):
    """One action of a plan: what starts, stops, is replaced or changes."""

    subject: str
    """An agent, a member, an actor, the balancer, the registry or the cluster."""
    verb: str
    """The value of a `PlanActionKind`."""
    detail: str
    """The values that change, for people. It goes into logs, so it contains no secrets."""
    changes: tuple[ValueChange, ...] = ()
    """All of them, for programs, with secrets masked."""
    step: int = 0
    """The one in which the action begins, from 1, or 0 if it happens at once."""
    effect: str = ""
    """On clients or data."""
    has_gap: bool = False
    """Whether a serving process stops before the next one serves."""

    def __str__(self) -> str:
        remarks = ": ".join(filter(None, (f"step {self.step}" if self.step else "", self.effect)))
        return f"{self.verb:8} {self.subject}: {self.detail}{f' ({remarks})' if remarks else ''}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangePlan(WireMessage):
    """All actions of a change, or why the cluster refuses it."""

    actions: tuple[PlanAction, ...] = ()
    refusal: str | None = None
    steps: tuple[str, ...] = ()
    """Their titles, or none if all actions happen at once."""
    digest: str = ""
    """A digest of both configurations and all actions, or "" if the host runs an earlier version.

    A digest of the actions alone, as for such a host, does not show that a secret was changed again.
    """


def build_plan(old: ClusterSpec, new: ClusterSpec) -> ChangePlan:
    if (refusal := _find_refusal(old, new)) is not None:
        return ChangePlan(refusal=refusal)
    new = keep_order(old, new)
    actions = []
    settings = diff_specs(old, new, without={"agents", "actors", "balancer", "static_agents", "stores"})
    if settings := (*settings, *_diff_agent_order(old, new)):
        actions.append(_build_action(new.name, "change", settings, why=describe_tree_move(old, new)))
    before, after = (
        {agent.agent_type: agent for agent in agents if not agent.is_builtin_balancer}
        for agents in list_unshared_agents(old.agents, new.agents)
    )
    for name, agent in before.items():
        actions.extend([_plan_removal(agent)] if name not in after else _plan_agent(agent, after[name]))
    for name, agent in after.items():
        if name not in before:
            detail = f"{_describe_count(agent)}, added"
            actions.append(PlanAction(subject=name, verb=PlanActionKind.START.value, detail=detail))
    actions.extend(_plan_actors(select_local_actors(old), select_local_actors(new)))
    actions.extend(_plan_balancer(old.balancer, new.balancer))
    if old.stores != new.stores:
        actions.append(_build_action("registry", "replace", diff_specs(old, new, only={"stores"})))
    if old.static_agents != new.static_agents:
        changes = diff_specs(old, new, only={"static_agents"})
        actions.append(_build_action("registry", "change", changes, why="the services outside of the cluster"))
    return ChangePlan(actions=tuple(actions))


def keep_order(old: ClusterSpec, new: ClusterSpec) -> ClusterSpec:
    """Return the new specification with unchanged environment variables and rlimits in their old order.

    The order is part of a member's fingerprint, but no reason to replace the member. The result shares its unchanged
    agents with the old specification.
    """
    gone, come = list_unshared_agents(old.agents, new.agents)
    previous = {agent.agent_type: agent for agent in gone}
    restored = {
        id(agent): each
        for agent in come
        if (each := _keep_agent_order(previous.get(agent.agent_type, agent), agent)) is not agent
    }
    if restored:
        new = replace(new, agents=tuple(restored.get(id(agent), agent) for agent in new.agents))
    return share_equal_agents(old.agents, new)


def _keep_agent_order(old: AgentSpec, new: AgentSpec) -> AgentSpec:
    environment = old.environment if dict(old.environment) == dict(new.environment) else new.environment
    rlimits = old.rlimits if dict(old.rlimits) == dict(new.rlimits) else new.rlimits
    if (environment, rlimits) == (new.environment, new.rlimits):
        return new
    return replace(new, environment=environment, rlimits=rlimits)


def summarize_actions(actions: Iterable[PlanAction]) -> tuple[PlanAction, ...]:
    """Return the actions for display, merging the same action on many members of an agent into one."""
    alike: dict[tuple[str, str, str, str], list[PlanAction]] = {}
    for action in actions:
        agent, suffix = MemberName.parse(action.subject)
        alike.setdefault((agent or suffix, action.verb, action.detail, action.effect), []).append(action)
    return tuple(
        each
        for (agent, *_), group in alike.items()
        for each in ([_merge_actions(agent, group)] if len(group) > _MAX_LISTED_MEMBERS else group)
    )


def _merge_actions(agent: str, group: Sequence[PlanAction]) -> PlanAction:
    numbers = format_ranges(sorted(MemberName.parse(action.subject).number for action in group))
    return replace(group[0], subject=f"{agent}/{numbers} ({len(group)} members)")


def list_removed_agents(
    old: ClusterSpec, new: ClusterSpec, previous: Iterable[AgentSpec] = ()
) -> tuple[AgentSpec, ...]:
    """Return the agents that are no longer configured, with the action `KILL`. `previous` is the last result."""
    gone, come = list_unshared_agents(old.agents, new.agents)
    known = {each.agent_type: each for each in (*previous, *gone) if not each.is_builtin_balancer}
    for each in come:
        known.pop(each.agent_type, None)
    return tuple(replace(each, shutdown_action=ShutdownAction.KILL) for each in known.values())


def with_members_ending(spec: ClusterSpec) -> ClusterSpec:
    agents = tuple(replace(each, shutdown_action=ShutdownAction.KILL) for each in spec.agents)
    return replace(spec, agents=agents)


def _find_refusal(old: ClusterSpec, new: ClusterSpec) -> str | None:
    if old.name != new.name:
        return f"the cluster is called {old.name!r}, and its name cannot change to {new.name!r} while it runs"
    if new.lacks and not lacks_nothing_new(old, new):
        return "; ".join(new.lacks)
    if fixed := _list_fixed_changes(old, new):
        why = "its actors were started with that; stop it on this host, and start it again"
        return f"{' and '.join(fixed)} cannot change while the cluster runs, as {why}"
    if old.hosts or find_etcd_agent(old) is not None:
        from quaestor_actors.core.changes.etcd_refusals import check_etcd_change  # noqa: PLC0415 - only with etcd

        if refusal := check_etcd_change(old, new):
            return refusal
    return _check_floating_values(old, new)


def _check_floating_values(old: ClusterSpec, new: ClusterSpec) -> str | None:
    """Refuse to move a value between floating members, because hosts change in turn, and both would run it."""
    gone, come = list_unshared_agents(old.agents, new.agents)
    before = {agent.agent_type: agent for agent in gone if agent.floating is not None and agent.member_values}
    for agent in (each for each in come if each.agent_type in before):
        for holder, taker in find_moved_values(before[agent.agent_type], agent).items():
            return (
                f"the value of {holder} cannot go to {taker} in one change, as both might run it on different hosts; "
                f"first apply a change that gives {holder} another value, or removes it"
            )
    return None


def _list_fixed_changes(old: ClusterSpec, new: ClusterSpec) -> list[str]:
    if describe_tree_move(old, new):
        return []
    fixed = [name for field, name in _FIXED_SETTINGS.items() if getattr(old, field) != getattr(new, field)]
    return fixed or (
        ["the address and adminPort of this host"] if find_own_endpoint(old) != find_own_endpoint(new) else []
    )


def _describe_count(agent: AgentSpec) -> str:
    if agent.job is not None:
        return f"a job, with the schedule {agent.job.schedule or 'manual'}"
    members = "1 member" if agent.process_count == 1 else f"{agent.process_count} members"
    return members if agent.floating is None else f"{members} on all hosts together"


def _plan_removal(agent: AgentSpec) -> PlanAction:
    detail = f"{_describe_count(agent)}, no longer configured"
    return PlanAction(subject=agent.agent_type, verb=PlanActionKind.STOP.value, detail=detail)


def _plan_agent(old: AgentSpec, new: AgentSpec) -> list[PlanAction]:
    if old.floating is not None and new.floating is not None:
        # The coordinator decides which members run here; only the highest number comes from the configuration.
        numbers = tuple(number for number in old.numbers or () if number <= new.process_count)
        new = replace(new, numbers=numbers, tokens=tuple(token for each in numbers if (token := old.token(each))))
    before, after = compute_launch_fingerprints(old), compute_launch_fingerprints(new)
    # The count of a floating agent is part of `floating`.
    count = diff_specs(old, new, only={"process_count"} if new.floating is None else ())
    # A process gets its notify socket at its start.
    old_socket, new_socket = (
        (probe.kind is ProbeKind.NOTIFY, probe.watchdog_s, probe.notify_access, probe.notify_socket)
        for probe in (old.probe, new.probe)
    )
    launch_fields = LAUNCH_SPEC_FIELD_NAMES | ({"probe"} if old_socket != new_socket else set())
    ports, started_with = diff_specs(old, new, only={"ports"}), diff_specs(old, new, only=launch_fields - {"ports"})
    if of_gateway := tuple(diff_gateways(read_gateway(old.arguments), read_gateway(new.arguments))):
        started_with = (*of_gateway, *diff_specs(old, new, only=launch_fields - {"ports", "arguments"}))
    settings = diff_specs(old, new, without=launch_fields | {"process_count"})
    replaced = [
        _build_action(
            name,
            "replace" if new.job is None else "change",
            (*started_with, *(ports if old.find_port(number) != new.find_port(number) else ())),
        )
        for name, number in new.members.items()
        if name in before and before[name] != after[name]
    ]
    actions = [_build_action(name, "stop", count, why="no longer configured") for name in before if name not in after]
    actions += [_build_action(name, "start", count, why="added") for name in after if name not in before]
    if not replaced:
        # Members that start later, by hand or after a move to this host, start with the new values.
        settings = (*started_with, *(() if actions else ports), *settings)
    actions += replaced
    if settings:
        actions.append(_build_action(new.agent_type, "change", settings))
    return actions


def _diff_agent_order(old: ClusterSpec, new: ClusterSpec) -> tuple[ValueChange, ...]:
    """Return the change in the order of the agents, if the restart strategy depends on that order."""
    if new.strategy is not Strategy.REST_FOR_ONE:
        return ()
    before, after = (dict.fromkeys(agent.agent_type for agent in spec.agents) for spec in (old, new))
    orders = tuple(name for name in before if name in after), tuple(name for name in after if name in before)
    return () if orders[0] == orders[1] else (("agents", *orders),)


def _build_action(subject: str, operation: str, changes: tuple[ValueChange, ...], *, why: str = "") -> PlanAction:
    detail = "; ".join(filter(None, (why, describe_changes(changes))))
    return PlanAction(subject=subject, verb=operation, detail=detail, changes=changes)


def _plan_actors(old: Mapping[str, ActorSpec], new: Mapping[str, ActorSpec]) -> list[PlanAction]:
    actions = [
        PlanAction(subject=name, verb=PlanActionKind.STOP.value, detail="actor, no longer configured here")
        for name in old
        if name not in new
    ]
    for name, actor in new.items():
        if name not in old:
            actions.append(PlanAction(subject=name, verb=PlanActionKind.START.value, detail="actor, added"))
        elif changes := diff_specs(old[name], actor):
            operation = "change" if actor.made_of == old[name].made_of else "replace"
            action = _build_action(name, operation, changes)
            actions.append(replace(action, detail=f"actor, {action.detail}"))
    return actions


def _plan_balancer(old: BalancerSpec | None, new: BalancerSpec | None) -> list[PlanAction]:
    if old == new:
        return []
    if new is None:
        return [PlanAction(subject="balancer", verb=PlanActionKind.STOP.value, detail="no longer configured")]
    if old is None:
        return [PlanAction(subject="balancer", verb=PlanActionKind.START.value, detail="added")]
    return [_build_action("balancer", "replace", diff_specs(old, new))]


def lacks_nothing_new(running: ClusterSpec, changed: ClusterSpec) -> bool:
    """Return whether a changed configuration adds no file, program or user that this machine lacks.

    A typing error in a changed file must not reach the running cluster. But a disk that is not mounted must not prevent
    all other changes.
    """
    known = set(_list_needs(running))
    programs = {agent.executable for agent in running.agents}
    fresh = {name for name in _list_needs(changed) if name not in known}
    for agent in changed.agents:
        # A program that is configured without a path may be in any of these places.
        if not programs & {agent.executable, *agent.places}:
            fresh |= {name for name in (agent.executable, *agent.places) if name is not None}
    return not any(name in complaint for complaint in changed.lacks for name in fresh)


def _list_needs(spec: ClusterSpec) -> Iterator[str]:
    """Yield the files, directories, users and modules that it needs on the machine, but not the agents' programs."""
    found: list[str | None] = []
    for agent in (*spec.agents, *spec.static_agents):
        found += _list_agent_files(agent)
    for store in spec.stores:
        found += [store.password_file, *_list_tls_files(store.tls)]
    if (balancer := spec.balancer) is not None:
        found += [balancer.certificate, balancer.private_key_file, balancer.ca_certificate_file]
    if spec.api is not None:
        found += [spec.api.tokens_file, spec.api.certificate, spec.api.private_key_file]
    found += [actor.class_name.partition(":")[0] for actor in spec.actors]
    found += [name for each in spec.notify for name in (each.secrets_file, *each.program[:1])]
    yield from (name for name in found if name is not None)


def _list_agent_files(agent: AgentSpec) -> list[str | None]:
    user = None if agent.user is None else f"'{agent.user}'"
    return [agent.working_directory, agent.missing_env_file, user, *_list_tls_files(agent.tls)]


def _list_tls_files(tls: ClientTls) -> list[str | None]:
    return [tls.ca_certificate_file, tls.client_certificate, tls.client_private_key_file]
