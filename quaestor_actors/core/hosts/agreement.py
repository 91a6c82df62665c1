"""Decides which hosts and floating members a cluster has, while the configurations of its hosts differ.

Nothing in two configurations says which is newer: hosts number them separately, and their clocks may differ. But each
host knows when its own changes. So it declares its hosts and floating agents in the store, and only the difference from
its previous declaration changes the agreement. A host that has missed a change has no difference to bring.

Hosts and agents are both *items* with a count: a listed host has 1, and an agent the number of its members.

- A host lowers only a count that it has had itself.
- A first declaration lowers nothing, and raises nothing that a change has set.
- A declaration that some host has left behind is an old one, as after a rollback. It takes nothing from other hosts.
- A count that no listed host has gives way to their highest. So hosts with the same configuration get exactly that.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from hashlib import sha256

from quaestor_actors.core.spec import Floating, Slot

_HOST, _AGENT = "hosts/", "agents/"

_EARLIER = 10
"""How many earlier declarations of a host are recognised."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Declaration:
    """The part of one host's configuration that concerns the other hosts."""

    hosts: frozenset[str]
    floating: frozenset[Floating]

    @property
    def counts(self) -> dict[str, int]:
        """The count of each item."""
        return {_HOST + host: 1 for host in self.hosts} | {_AGENT + each.agent: each.count for each in self.floating}

    @property
    def slots(self) -> frozenset[Slot]:
        """The floating members."""
        return frozenset(slot for agent in self.floating for slot in agent.slots)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRecord:
    """What a host has declared. It stays while the host is away."""

    declared: Declaration
    dropped: frozenset[Slot] = frozenset()
    """The members that its last change has taken from its configuration."""
    earlier: tuple[str, ...] = ()
    """Digests of the declarations that led to this one, the oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Agreement:
    """The hosts and floating members of a cluster. Treat mappings as read-only."""

    counts: Mapping[str, int] = field(default_factory=dict)
    """By item; none is 0."""
    changed: frozenset[str] = frozenset()
    """The items whose counts come from a change, and not from a first declaration. Removed items stay here."""
    records: Mapping[str, HostRecord] = field(default_factory=dict)
    """By host. A host of version 0.2 has none."""

    @property
    def hosts(self) -> frozenset[str]:
        """The listed hosts."""
        return frozenset(item.removeprefix(_HOST) for item in self.counts if item.startswith(_HOST))

    @property
    def declarations(self) -> dict[str, Declaration]:
        """Those of the listed hosts."""
        return {host: self.records[host].declared for host in sorted(self.hosts & self.records.keys())}

    def has_member(self, slot: Slot) -> bool:
        """Return whether the hosts have agreed on a member."""
        return slot.number <= self.counts.get(_AGENT + slot.agent, 0)

    def is_changed(self, agent: str) -> bool:
        """Return whether a change has set an agent's count."""
        return _AGENT + agent in self.changed

    def is_removed(self, slot: Slot) -> bool:
        """Return whether a member is known to be unwanted: a host that has declared nothing may have made it."""
        is_known = self.is_changed(slot.agent) or self.hosts <= self.records.keys()
        return is_known and not self.has_member(slot)


def declare(agreement: Agreement, host: str, own: Declaration, present: AbstractSet[str]) -> Agreement:
    """Return the agreement after a host has declared its configuration; the same object if nothing changes.

    Args:
        agreement: so far.
        host: that declares.
        own: its configuration.
        present: the hosts that are present.
    """
    before = agreement.records.get(host)
    if _HOST + host not in agreement.counts:
        # It cannot list itself, unless it belongs to a set of hosts that takes the place of all listed ones.
        is_new = _HOST + host not in agreement.changed if before is None else before.declared.hosts != own.hosts
        if not is_new or present & agreement.hosts:
            return agreement
        agreement, before = Agreement(), None
    if before is not None and before.declared == own:
        return agreement
    after = _add(agreement, host, own) if before is None else _change(agreement, host, own, present)
    # Hosts come first, as only listed ones have a say about agents. The host that declares is the last one to go.
    items = {*after.counts, *(item for each in after.declarations.values() for item in each.counts)}
    for item in sorted(items, key=lambda item: (item.startswith(_AGENT), item == _HOST + host, item)):
        after = _settle(after, item)
    return after


def _add(agreement: Agreement, host: str, own: Declaration) -> Agreement:
    raised = {
        item: count
        for item, count in own.counts.items()
        if item not in agreement.changed and count > agreement.counts.get(item, 0)
    }
    records = {**agreement.records, host: HostRecord(declared=own)}
    return replace(agreement, counts={**agreement.counts, **raised}, records=records)


def _change(agreement: Agreement, host: str, own: Declaration, present: AbstractSet[str]) -> Agreement:
    before, digest = agreement.records[host], _digest(own)
    is_old = any(digest in each.earlier for each in agreement.records.values())
    old, new = before.declared.counts, own.counts
    others = {name: each.counts for name, each in agreement.declarations.items() if name != host}
    for item in sorted(old.keys() | new.keys()):
        was, wanted, agreed = old.get(item, 0), new.get(item, 0), agreement.counts.get(item, 0)
        if was == wanted or (wanted <= agreed and was != agreed):
            continue
        held = {name: counts.get(item, 0) for name, counts in others.items() if is_old and item != _HOST + name}
        # A host that is away protects what it has, but keeps nothing from starting.
        if agreed not in (held[name] for name in held.keys() & present):
            kept = max((count for count in held.values() if count <= agreed), default=0)
            agreement = _set_count(agreement, item, max(wanted, kept), is_change=True)
    earlier = (*before.earlier, _digest(before.declared))
    earlier = earlier[: earlier.index(digest)] if digest in earlier else earlier[-_EARLIER:]
    record = HostRecord(declared=own, dropped=before.declared.slots - own.slots, earlier=earlier)
    return replace(agreement, records={**agreement.records, host: record})


def _settle(agreement: Agreement, item: str) -> Agreement:
    """Replace a count that no listed host has. A host's word for itself counts only if a change has listed it."""
    is_changed = item in agreement.changed
    voters = (each for name, each in agreement.declarations.items() if is_changed or item != _HOST + name)
    counts = {each.counts.get(item, 0) for each in voters}
    if not counts or agreement.counts.get(item, 0) in counts:
        return agreement
    return _set_count(agreement, item, max(counts), is_change=item.startswith(_AGENT))


def _set_count(agreement: Agreement, item: str, count: int, *, is_change: bool) -> Agreement:
    counts = {each: value for each, value in {**agreement.counts, item: count}.items() if value}
    return replace(agreement, counts=counts, changed=agreement.changed | {item} if is_change else agreement.changed)


def _digest(declared: Declaration) -> str:
    agents = sorted((each.agent, each.count, each.spread, each.prefer) for each in declared.floating)
    return sha256(repr((sorted(declared.hosts), agents)).encode()).hexdigest()[:12]


def list_floating(agreement: Agreement, own: Iterable[Floating], placed: Iterable[Slot]) -> list[Floating]:
    """Return the agents to place: the agreed ones, and those with a place that are not known to be removed.

    `spread` and `prefer` are those of `own`, or else of another host that has the agent.
    """
    counts = {item.removeprefix(_AGENT): count for item, count in agreement.counts.items() if item.startswith(_AGENT)}
    for slot in sorted(placed):
        if not agreement.has_member(slot) and not agreement.is_removed(slot):
            counts[slot.agent] = slot.number
    declared = (each for declaration in agreement.declarations.values() for each in declaration.floating)
    known = {each.agent: each for each in own}
    for each in (*sorted(declared, key=lambda each: each.agent), *(Floating(agent=name, count=0) for name in counts)):
        known.setdefault(each.agent, each)
    return [replace(each, count=counts[name]) for name, each in known.items() if name in counts]
