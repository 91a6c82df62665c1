"""Decides which hosts and floating members a cluster has, while the configurations of its hosts differ.

A change of one host takes effect before the cluster wants its release. So each host *declares* its hosts and floating
agents in etcd, and only the difference from its previous declaration changes the agreement. A host that has missed a
change has no such difference, so it changes nothing.

Hosts and agents are both *items* with a count: 1 for a listed host, and the number of members for an agent. A host may
lower only a count that it has declared itself. A host's first declaration lowers no count, and raises none that a
change has set. A release that the cluster wants or has wanted (`core.hosts.releases`) is an old one, as after a
rollback; it takes nothing away from other hosts. A count that no listed host declares is replaced by the highest one
that they declare, so hosts with the same configuration get exactly that configuration.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import field, replace
from functools import lru_cache
from hashlib import sha256
from typing import Annotated

from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import INLINE, Key

_HOST, _AGENT = "hosts/", "agents/"

_MAX_EARLIER = 10
"""The number of a host's earlier configurations that are remembered. They show a rollback where no release does."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeclaredHostConfig:
    """The hosts and floating agents that one host's configuration lists."""

    hosts: Annotated[frozenset[str], Key("hosts")]
    floating_agents: Annotated[frozenset[Floating], Key("floating")]
    count_by_host_or_agent: Mapping[str, int] = field(init=False, compare=False, repr=False)
    """1 per host, the member count per agent."""

    def __post_init__(self) -> None:
        """Derive the counts once, because they are looked up for each agent."""
        counts = {_HOST + host: 1 for host in self.hosts} | {
            _AGENT + each.agent: each.count for each in self.floating_agents
        }
        object.__setattr__(self, "count_by_host_or_agent", counts)

    @property
    def floating_members(self) -> frozenset[Slot]:
        return frozenset(slot for agent in self.floating_agents for slot in agent.slots)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostConfigRecord:
    """What one host has declared. It stays while the host is offline."""

    declared_config: Annotated[DeclaredHostConfig, INLINE]
    members_removed_by_last_change: Annotated[frozenset[Slot], Key("dropped")] = frozenset()
    """Those that the host's last change has removed from its configuration."""
    earlier_config_digests: Annotated[tuple[str, ...], Key("earlier")] = ()
    """The digests of the host's earlier declarations that led to the current one, the oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Agreement:
    """The hosts and floating members of a cluster. Treat mappings as read-only."""

    count_by_host_or_agent: Annotated[Mapping[str, int], Key("counts")] = field(default_factory=dict)
    """The keys are `hosts/NAME` and `agents/NAME`. Counts of 0 are left out."""
    hosts_and_agents_set_by_change: Annotated[frozenset[str], Key("changed")] = frozenset()
    """The items whose count was set by a change, and not by a host's first declaration. A removed item stays here."""
    record_by_host: Annotated[Mapping[str, HostConfigRecord], Key("records")] = field(default_factory=dict)
    """A host that has not been online yet has none."""
    hosts: frozenset[str] = field(init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        """Derive the hosts once, because they are looked up for each member."""
        items = (item for item in self.count_by_host_or_agent if item.startswith(_HOST))
        object.__setattr__(self, "hosts", frozenset(item.removeprefix(_HOST) for item in items))

    @property
    def declared_config_by_host(self) -> dict[str, DeclaredHostConfig]:
        """Only the listed hosts count."""
        return {
            host: self.record_by_host[host].declared_config for host in sorted(self.hosts & self.record_by_host.keys())
        }

    def has_member(self, slot: Slot) -> bool:
        return slot.number <= self.count_by_host_or_agent.get(_AGENT + slot.agent, 0)

    def is_changed(self, agent: str) -> bool:
        """Return whether a floating agent's agreed member count was set by a configuration change."""
        return _AGENT + agent in self.hosts_and_agents_set_by_change

    def is_member_removed(self, slot: Slot) -> bool:
        """Return whether that is certain: a member may still belong to a host that has declared nothing."""
        is_known = self.is_changed(slot.agent) or self.hosts <= self.record_by_host.keys()
        return is_known and not self.has_member(slot)


def add_declaration(
    agreement: Agreement,
    host: str,
    own: DeclaredHostConfig,
    online_hosts: AbstractSet[str],
    *,
    is_old: bool | None = None,
) -> Agreement:
    """Return the agreement with what one host declares. It is the same object if nothing changes.

    `is_old` says whether the host's release is an old one. It is None until all hosts have named a release: then the
    hosts' earlier declarations decide.
    """
    before = agreement.record_by_host.get(host)
    if _HOST + host not in agreement.count_by_host_or_agent:
        # It cannot list itself, unless it belongs to a set of hosts that takes the place of all listed ones.
        is_new = (
            _HOST + host not in agreement.hosts_and_agents_set_by_change
            if before is None
            else before.declared_config.hosts != own.hosts
        )
        if not is_new or online_hosts & agreement.hosts:
            return agreement
        agreement, before = Agreement(), None
    if before is not None and before.declared_config == own:
        return agreement
    after = (
        _merge_first(agreement, host, own)
        if before is None
        else _merge_change(agreement, host, own, online_hosts, is_old=is_old)
    )
    # Hosts come first, as only listed ones have a say about agents. The host that declares is the last one to go.
    items = {
        *after.count_by_host_or_agent,
        *(item for each in after.declared_config_by_host.values() for item in each.count_by_host_or_agent),
    }
    for item in sorted(items, key=lambda item: (item.startswith(_AGENT), item == _HOST + host, item)):
        after = _correct_count(after, item)
    return after


def _merge_first(agreement: Agreement, host: str, own: DeclaredHostConfig) -> Agreement:
    raised = {
        item: count
        for item, count in own.count_by_host_or_agent.items()
        if item not in agreement.hosts_and_agents_set_by_change
        and count > agreement.count_by_host_or_agent.get(item, 0)
    }
    records = {**agreement.record_by_host, host: HostConfigRecord(declared_config=own)}
    return replace(
        agreement, count_by_host_or_agent={**agreement.count_by_host_or_agent, **raised}, record_by_host=records
    )


def _merge_change(
    agreement: Agreement, host: str, own: DeclaredHostConfig, online_hosts: AbstractSet[str], *, is_old: bool | None
) -> Agreement:
    before, digest = agreement.record_by_host[host], _digest(own)
    if is_old is None:
        is_old = any(digest in each.earlier_config_digests for each in agreement.record_by_host.values())
    old, new = before.declared_config.count_by_host_or_agent, own.count_by_host_or_agent
    others = {
        name: each.count_by_host_or_agent for name, each in agreement.declared_config_by_host.items() if name != host
    }
    for item in sorted(old.keys() | new.keys()):
        was, wanted, agreed = old.get(item, 0), new.get(item, 0), agreement.count_by_host_or_agent.get(item, 0)
        if was == wanted or (wanted <= agreed and was != agreed):
            continue
        held = {name: counts.get(item, 0) for name, counts in others.items() if is_old and item != _HOST + name}
        # A host that is away protects what it has, but keeps nothing from starting.
        if agreed not in (held[name] for name in held.keys() & online_hosts):
            kept = max((count for count in held.values() if count <= agreed), default=0)
            agreement = _set_count(agreement, item, max(wanted, kept), is_change=True)
    earlier = (*before.earlier_config_digests, _digest(before.declared_config))
    earlier = earlier[: earlier.index(digest)] if digest in earlier else earlier[-_MAX_EARLIER:]
    record = HostConfigRecord(
        declared_config=own,
        members_removed_by_last_change=before.declared_config.floating_members - own.floating_members,
        earlier_config_digests=earlier,
    )
    return replace(agreement, record_by_host={**agreement.record_by_host, host: record})


def _correct_count(agreement: Agreement, item: str) -> Agreement:
    """Replace an agreed count that no host's configuration has by the highest configured one.

    That a host lists itself counts only if a configuration change has added it to the agreement.
    """
    is_changed = item in agreement.hosts_and_agents_set_by_change
    voters = (each for name, each in agreement.declared_config_by_host.items() if is_changed or item != _HOST + name)
    counts = {each.count_by_host_or_agent.get(item, 0) for each in voters}
    if not counts or agreement.count_by_host_or_agent.get(item, 0) in counts:
        return agreement
    return _set_count(agreement, item, max(counts), is_change=item.startswith(_AGENT))


def _set_count(agreement: Agreement, item: str, count: int, *, is_change: bool) -> Agreement:
    counts = {each: value for each, value in {**agreement.count_by_host_or_agent, item: count}.items() if value}
    changed = agreement.hosts_and_agents_set_by_change | ({item} if is_change else set())
    return replace(agreement, count_by_host_or_agent=counts, hosts_and_agents_set_by_change=changed)


def _digest(declared: DeclaredHostConfig) -> str:
    agents = sorted((each.agent, each.count, each.spread, each.prefer) for each in declared.floating_agents)
    return sha256(repr((sorted(declared.hosts), agents)).encode()).hexdigest()[:12]


def list_floating_agents(agreement: Agreement, own: Iterable[Floating], placed_slots: Iterable[Slot]) -> list[Floating]:
    """Return the floating agents whose members the coordinator has to place on hosts.

    They are the agents in the agreement, and any others that still have placed members that are not known to be
    removed. The settings `spread` and `prefer` come from this host's configuration (`own`), or else from that of
    another host.
    """
    counts = {
        item.removeprefix(_AGENT): count
        for item, count in agreement.count_by_host_or_agent.items()
        if item.startswith(_AGENT)
    }
    for slot in sorted(placed_slots):
        if not agreement.has_member(slot) and not agreement.is_member_removed(slot):
            counts[slot.agent] = slot.number
    declared = (
        each for declaration in agreement.declared_config_by_host.values() for each in declaration.floating_agents
    )
    known = {each.agent: each for each in own}
    for each in (*sorted(declared, key=lambda each: each.agent), *(Floating(agent=name, count=0) for name in counts)):
        known.setdefault(each.agent, each)
    return [replace(each, count=counts[name]) for name, each in known.items() if name in counts]


def format_agreement(agreement: Agreement) -> str:
    document = records.encode(agreement)
    for record in document["records"].values():
        record["dropped"] = sorted((slot["agent"], slot["number"]) for slot in record["dropped"])
    return json.dumps(document, separators=(",", ":"), sort_keys=True)


@lru_cache(maxsize=2)
def parse_agreement(text: str) -> Agreement:
    """Parse an agreement from the JSON of `format_agreement`, ignoring the fields of later versions.

    Invalid text gives an empty agreement. That is safe: the hosts then declare their configurations again, which
    removes nothing that any of them has.
    """
    try:
        document = json.loads(text)
        for record in document["records"].values():
            record["dropped"] = [{"agent": agent, "number": number} for agent, number in record["dropped"]]
        return records.decode(Agreement, document)
    except records.DAMAGED:
        return Agreement()
