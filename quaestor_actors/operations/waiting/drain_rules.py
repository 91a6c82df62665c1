"""Pure functions that decide from the hosts' status whether one may be drained, and where floating members go."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property

from quaestor_actors.actors.messages.maintenance import AgentDrainSettings
from quaestor_actors.actors.messages.view import (
    CoordinationView,
    HostView,
    MemberView,
    PlaceView,
    TreeView,
    collect_current_trees,
)
from quaestor_actors.actors.problems import find_release_differences
from quaestor_actors.core.gateway import is_gateway, read_drain
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.hosts.placement import place_members, plan_rebalance
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.peers.group import GroupState
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.core.states import ConfigurationOutcome, MemberState

GATEWAY_NOTICE_S = 5.0


@dataclass(frozen=True, kw_only=True)
class HostsSnapshot:
    """The answers of all hosts at one moment."""

    host: str
    """The host that a command is about, and whose view of etcd counts. It has answered."""
    views: Mapping[str, HostView]
    agents: Mapping[str, Mapping[str, AgentDrainSettings]]
    """The agents of each host that has answered."""
    announced: frozenset[str] = frozenset()
    """The hosts for which a command is checking if they may be drained."""

    @cached_property
    def trees(self) -> dict[str, TreeView]:
        """The trees of the hosts that have answered."""
        return collect_current_trees(self.views.values())

    @cached_property
    def _differing_hosts(self) -> set[str]:
        return set(find_release_differences(self.trees))

    @property
    def tree(self) -> TreeView:
        return self.trees[self.host]

    @property
    def coordination(self) -> CoordinationView | None:
        return self.tree.coordination

    @property
    def drained_hosts(self) -> set[str]:
        """The hosts that were drained at their last answer."""
        return {name for name, each in self.views.items() if each.tree is not None and each.tree.drain is not None}

    @cached_property
    def places(self) -> dict[Slot, PlaceView]:
        """The place of each floating member, except one-off steps."""
        steps = {each.agent for each in self.tree.agents if each.is_one_off}
        places = () if self.coordination is None else self.coordination.places
        named = ((MemberName.parse(each.member), each) for each in places)
        return {Slot(name.agent, name.number): each for name, each in named if name.agent not in steps}

    def find_member(self, slot: Slot) -> MemberView | None:
        """Return a floating member on the host of its place, or None if it is not known to have arrived there."""
        place = self.places[slot]
        tree = self.trees.get(place.host) if place.claimed_by == place.host else None
        return None if tree is None else next((each for each in tree.members if each.member == place.member), None)

    def list_eligible(self, slot: Slot) -> list[str]:
        """Return the hosts that can take a floating member. Those with another release count only if no other can."""
        online = () if self.coordination is None else self.coordination.hosts
        able = [
            name
            for name, tree in self.trees.items()
            if name in online and tree.drain is None and slot.member_name in tree.floating
        ]
        return [name for name in able if name not in self._differing_hosts] or able

    def list_agents(self) -> list[Floating]:
        """Return the agents that have placed members, with `spread` and `prefer` from `host` if it has them."""
        known = {name: each for host in (*self.agents, self.host) for name, each in self.agents[host].items()}
        return [
            Floating(agent=name, count=count, spread=known[name].spread, prefer=known[name].prefer)
            if name in known
            else Floating(agent=name, count=count)
            for name, count in {slot.agent: slot.number for slot in sorted(self.places)}.items()
        ]

    def list_services(self, host: str, member: MemberView) -> tuple[str, ...]:
        """Return the services of a member. A host that has not named its agents is taken to have those of `host`."""
        agent = self.agents.get(host, self.agents[self.host]).get(member.agent)
        return () if agent is None or member.job is not None else agent.services

    def list_servers(self) -> list[MemberView]:
        """Return the members of `host` that have a process and services, and do not float."""
        running = (each for each in self.tree.members if each.pid and each.member not in self.tree.floating)
        return [each for each in running if self.list_services(self.host, each)]


def _is_at_rest(member: MemberView) -> bool:
    return member.job is None and member.state == MemberState.STOPPED


def plan_drain(hosts: HostsSnapshot) -> dict[Slot, str]:
    """Return the next host of each floating member of the drained host, if there is one."""
    agents, own = hosts.list_agents(), [s for s, each in hosts.places.items() if each.host == hosts.host]
    current: dict[Slot, str | None] = {slot: None for agent in agents for slot in agent.slots}
    eligible = {slot: set(hosts.list_eligible(slot) if slot in own else ()) for slot in current}
    current |= {slot: each.host for slot, each in hosts.places.items()}
    placed = place_members(agents, hosts.views.keys() - {hosts.host}, hosts.views, current, eligible)
    return {slot: placed[slot] for slot in own if slot in placed}


def plan_spread(hosts: HostsSnapshot) -> dict[Slot, str]:
    """Return the moves that spread the floating members. Those that are stopped or given up stay, and do not count."""
    members = {slot: hosts.find_member(slot) for slot in hosts.places}
    placement = {
        slot: hosts.places[slot].host
        for slot, each in members.items()
        if each is None or not (_is_at_rest(each) or each.state == MemberState.FAILED)
    }
    eligible = {slot: hosts.list_eligible(slot) for slot in placement}
    return plan_rebalance(hosts.list_agents(), placement, eligible)


def explain_floating_trial(hosts: HostsSnapshot, host: str) -> str:
    """Return why no floating member should leave a host during its change, or "". Another would replace its canary."""
    tree = hosts.trees[host]
    changed = [each.member for each in tree.members if each.is_changed and each.member in tree.floating]
    unfinished = {ConfigurationOutcome.TRIAL, ConfigurationOutcome.CANARY, ConfigurationOutcome.PAUSED}
    if not changed or tree.change is None or tree.change.result not in unfinished:
        return ""
    return (
        f"{changed[0]} is on trial with configuration {tree.change.number} of {host} (wait for that change, or run "
        "`quaestor promote` or `quaestor abort` there)"
    )


def find_objections(hosts: HostsSnapshot, groups: Mapping[str, GroupState]) -> Iterator[str]:
    """Yield what the cluster would lack without a host, apart from etcd's majority."""
    host, peers = hosts.host, [each.peer for group in groups.values() for each in group.members.values()]
    own = {
        service
        for member in (*hosts.list_servers(), *(each for each in hosts.tree.members if each.is_resting))
        if member.state == MemberState.SERVING or member.is_spare
        for service in hosts.list_services(host, member)
    } | {each.service_name for peer in list_own_peers(hosts, groups) for each in peer.services}
    others = {
        service
        for name, tree in hosts.trees.items()
        for member in tree.members
        if name != host and tree.drain is None and (member.state == MemberState.SERVING or member.is_spare)
        for service in hosts.list_services(name, member)
    } | {each.service_name for peer in peers if peer.machine != host for each in peer.registered_services}
    if last := sorted(own - others):
        yield f"{host} has the last serving member of {format_name_list(last)}"
    if trial := explain_floating_trial(hosts, host):
        yield trial
    moves = plan_drain(hosts)
    if stuck := [each.member for slot, each in hosts.places.items() if each.host == host and slot not in moves]:
        yield f"no other host can take {format_name_list(stuck)}"
    if old := sorted({each.identifier for each in peers if each.machine == host and each.cluster is None}):
        yield (
            f"the peers daemon of {format_name_list(old)} has version 0.2, and cannot be drained (end it with SIGTERM "
            "after the upgrade, and its members start a new one)"
        )


def list_own_peers(hosts: HostsSnapshot, groups: Mapping[str, GroupState]) -> list[PeerRecord]:
    """Return the group members that the drained host supervises, and that do not float."""
    floating = {MemberName.parse(each).agent for each in hosts.tree.floating}
    return [
        peer
        for group in groups.values()
        for peer in (each.peer for each in group.members.values())
        if (peer.machine, peer.cluster) == (hosts.host, hosts.tree.cluster) and peer.agent not in floating
    ]


def find_group_blockers(hosts: HostsSnapshot, groups: Mapping[str, GroupState]) -> Iterator[str]:
    """Yield what the peers daemons of a drained host have yet to do."""
    for name, group in groups.items():
        for peer in list_own_peers(hosts, {name: group}):
            if not peer.is_drained:
                yield f"the peers daemon of {peer.identifier} has not noticed the drain"
            elif group.leader is not None and group.leader.value == peer.identifier and group.has_undrained_candidate:
                yield f"{peer.identifier} still leads {name}"


def find_run_blockers(tree: TreeView) -> Iterator[str]:
    """Yield the jobs and one-off steps of a drained host that run, or may still begin a run."""
    steps = {each.agent for each in tree.agents if each.is_one_off}
    for member in tree.members:
        is_job = member.job is not None and member.member not in tree.floating and not member.job.is_held_and_idle
        if is_job or (member.agent in steps and member.pid is not None):
            yield f"{member.member} has not finished its run"


def find_gateway_blockers(tree: TreeView, drained_s: float) -> Iterator[str]:
    """Yield what the gateways of a drained host have yet to do. One of 0.5.0 never learns of the drain."""
    for member in tree.members:
        if member.state == MemberState.SERVING and is_gateway(member.check):
            task = read_drain(member.check)
            if task is None and drained_s < GATEWAY_NOTICE_S:
                task = "has not noticed the drain"
            if task := task or (member.beside and "has a previous process that finishes its requests"):
                yield f"{member.member} {task}"
