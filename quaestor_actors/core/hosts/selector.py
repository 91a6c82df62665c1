"""Resolves the selectors by which operators name members, such as `Worker/2`, `Worker` or `all`.

`Worker` and `Worker/*` name all members of an agent, and `all` and `*` all members. Upper and lower case do not matter
where only one agent has such a name.

Several hosts each have such members. `Worker/2@a3` is the member on one host, `Worker/2` and `Worker/2@*` are those on
all hosts.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from quaestor_actors.core.member_name import MemberName
from quaestor_actors.util.data_classes import dataclass

ALL_HOSTS_SELECTOR = "*"
ALL_SELECTORS = frozenset({"*", "all"})
"""Selectors that name every member, unless an agent has that name."""

MAX_NAMED_MEMBERS = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSelection:
    members: tuple[str, ...]
    """Each once, in the order in which they were found."""
    unknown_selectors: tuple[str, ...]


def match_name_ignoring_case(name: str, known: Iterable[str]) -> str:
    """Return the known name that matches `name` ignoring case, or `name` if there is no unique match."""
    return _index_spellings(known).get(name.lower()) or name


def _index_spellings(names: Iterable[str]) -> dict[str, str | None]:
    """Return each name by its lower case, or None where several names share that."""
    spellings: dict[str, str | None] = {}
    for name in set(names):
        spellings[name.lower()] = None if name.lower() in spellings else name
    return spellings


def expand_wildcard_selectors(selectors: Iterable[str], agents: Iterable[str]) -> list[str]:
    """Return selectors with `all` and `*` expanded to every agent, and the case of agent names corrected."""
    known = dict.fromkeys(agents)
    spellings = _index_spellings(known)
    return list(dict.fromkeys(name for selector in selectors for name in _expand(selector, known, spellings)))


def _expand(selector: str, agents: Collection[str], spellings: Mapping[str, str | None]) -> Collection[str]:
    agent, suffix = MemberName.parse(selector)
    name = agent or selector
    name = spellings.get(name.lower()) or name
    name = str(MemberName(name, suffix)) if agent else name
    return agents if name.lower() in ALL_SELECTORS and name not in agents else [name]


def select_members(selectors: Iterable[str], members: Iterable[str]) -> MemberSelection:
    places = {name: place for place, name in enumerate(members)}
    by_agent: dict[str, list[str]] = {}
    for name in places:
        by_agent.setdefault(MemberName.parse(name).agent, []).append(name)
    spellings = _index_spellings(by_agent)
    chosen: dict[str, None] = {}
    unknown_selectors = []
    for selector in selectors:
        names = _expand(selector, by_agent, spellings)
        agents = {*names, *(name.removesuffix("/*") for name in names)}
        named = (name for name in names if name in places)
        found = sorted(
            {*named, *(name for agent in agents for name in by_agent.get(agent, ()))}, key=places.__getitem__
        )
        chosen.update(dict.fromkeys(found))
        if not found:
            unknown_selectors.append(selector)
    return MemberSelection(members=tuple(chosen), unknown_selectors=tuple(unknown_selectors))


@dataclass(frozen=True, slots=True, kw_only=True)
class MembersKnownOnHost:
    members: tuple[str, ...] | None
    """The names of the members in the host's last answer, or None if it has never answered."""
    is_reachable: bool
    floating: tuple[str, ...] = ()
    """The names of the floating members in its configuration, wherever they run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MultiHostMemberSelection:
    members_by_host: dict[str, tuple[str, ...]]
    """The selected members, by host. Unreachable hosts, and hosts without such members, are left out."""
    unknown_selectors: tuple[str, ...]
    unreachable_selectors: tuple[tuple[str, str], ...]
    """The selectors that match only members on an unreachable host, each paired with that host."""
    skipped_hosts: dict[str, tuple[str, ...]]
    """The unreachable hosts that may have further selected members, each with those of its last answer."""


def split_selector(text: str, hosts: Iterable[str]) -> tuple[str, str | None]:
    """Split a selector such as `Worker/2@a3` into its member part and its host, or None for all hosts.

    Hosts compare case-insensitively. Text after the last `@` that names no host is returned as written. On one machine
    the only host has an empty name, and an `@` belongs to the member.
    """
    known = list(hosts)
    name, at, host = text.rpartition("@")
    if not at or known == [""]:
        return text, None
    if host == ALL_HOSTS_SELECTOR:
        return name, None
    return name, next((each for each in known if each.lower() == host.lower()), host)


def build_member_sort_key(member: str) -> tuple[str, int]:
    """Return the key by which members are sorted: `Worker/2` comes before `Worker/10`."""
    name = MemberName.parse(member)
    return name.agent, name.number if name.number_text else 0


def append_host_to_member_name(name: str, host: str) -> str:
    """Return a name such as `Worker/2@a3`, or the name alone if the host is empty."""
    return f"{name}@{host}" if host else name


def select_members_on_hosts(
    selectors: Iterable[str], hosts: Mapping[str, MembersKnownOnHost]
) -> MultiHostMemberSelection:
    chosen: dict[str, dict[str, None]] = {}
    unknown_selectors, unreachable_selectors, skipped_hosts = [], [], dict[str, dict[str, None]]()
    reachable = [each for each in hosts.values() if each.is_reachable]
    floating = {member for each in reachable for member in each.floating}
    # A floating member that a reachable host has is on no other host, whatever that one said last.
    located = floating.intersection(member for each in reachable for member in each.members or ())
    for text in selectors:
        name, host = split_selector(text, hosts)
        meant = hosts if host is None else {host: hosts[host]} if host in hosts else {}
        found = {each: select_members([name], meant[each].members or ()).members for each in meant}
        there = {each: members for each, members in found.items() if members and meant[each].is_reachable}
        for each, members in there.items():
            chosen.setdefault(each, {}).update(dict.fromkeys(members))
        # A host that has never answered may have such a member.
        away = [each for each in meant if not meant[each].is_reachable and (found[each] or meant[each].members is None)]
        if there:
            named = select_members([name], floating).members
            is_all_located = name.lower() not in ALL_SELECTORS and bool(named) and located.issuperset(named)
            for each in away:
                left = [member for member in found[each] if member not in located]
                if left or not (found[each] or is_all_located):
                    skipped_hosts.setdefault(each, {}).update(dict.fromkeys(left))
        elif away and (host is not None or found[away[0]]):
            unreachable_selectors.append((text, away[0]))
        else:
            unknown_selectors.append(text)
    return MultiHostMemberSelection(
        members_by_host={host: tuple(chosen[host]) for host in hosts if host in chosen},
        unknown_selectors=tuple(unknown_selectors),
        unreachable_selectors=tuple(unreachable_selectors),
        skipped_hosts={host: tuple(members) for host, members in skipped_hosts.items()},
    )


def format_member_list(members: Sequence[str]) -> str:
    """Join member names for use in a sentence, shortening a long list with "and N more"."""
    more = len(members) - MAX_NAMED_MEMBERS
    if more > 0:
        return f"{', '.join(members[:MAX_NAMED_MEMBERS])} and {more} more"
    *others, last = members
    return f"{', '.join(others)} and {last}" if others else last
