"""How operators name members: `Worker/2`, `Worker` and `Worker/*` for all members of an agent, `all` and `*` for all.

Upper and lower case do not matter where only one agent has such a name.
Several hosts each have such members. `Worker/2@a3` is the member on one host, `Worker/2` and `Worker/2@*` are those on
all hosts.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from quaestor_actors.core.member_name import MemberName

ALL_HOSTS = "*"
ALL_SELECTORS = frozenset({"*", "all"})
"""Selectors that name every member, unless an agent has that name."""

MAX_NAMED_MEMBERS = 3
"""The maximum number of members that a sentence names."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSelection:
    """The members that selectors name."""

    members: tuple[str, ...]
    """The selected members, each once, in the order in which they were found."""
    unknown_selectors: tuple[str, ...]
    """Selectors that name no member."""


def match_spelling(name: str, known: Iterable[str]) -> str:
    """Return the one known name that differs from a name only by case; else the name as it is."""
    names = dict.fromkeys(known)
    alike = [] if name in names else [each for each in names if each.lower() == name.lower()]
    return alike[0] if len(alike) == 1 else name


def expand_selectors(selectors: Iterable[str], agents: Iterable[str]) -> list[str]:
    """Return selectors with the agents' names as they are spelled, and with every agent in place of `all` and `*`."""
    known = list(agents)
    found: dict[str, None] = {}
    for selector in selectors:
        agent, suffix = MemberName.parse(selector)
        name = str(MemberName(match_spelling(agent, known), suffix)) if agent else match_spelling(selector, known)
        found.update(dict.fromkeys(known if name.lower() in ALL_SELECTORS and name not in known else [name]))
    return list(found)


def select_members(selectors: Iterable[str], members: Iterable[str]) -> MemberSelection:
    """Return the members that the selectors name."""
    known = list(members)
    agents = list(dict.fromkeys(MemberName.parse(name).agent for name in known))
    chosen: dict[str, None] = {}
    unknown_selectors = []
    for selector in selectors:
        names = expand_selectors([selector], agents)
        wanted = {*names, *(name.removesuffix("/*") for name in names)}
        found = [name for name in known if name in names or MemberName.parse(name).agent in wanted]
        chosen.update(dict.fromkeys(found))
        if not found:
            unknown_selectors.append(selector)
    return MemberSelection(members=tuple(chosen), unknown_selectors=tuple(unknown_selectors))


@dataclass(frozen=True, slots=True, kw_only=True)
class HostMembers:
    """The members of a host."""

    members: tuple[str, ...] | None
    """The members in the host's last answer; None: it has never answered."""
    is_reachable: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class MultiHostSelection:
    """The members that selectors name on several hosts."""

    members_by_host: dict[str, tuple[str, ...]]
    """The selected members, by host. Unreachable hosts, and hosts without such members, are left out."""
    unknown_selectors: tuple[str, ...]
    """Selectors that name no member."""
    unreachable_selectors: tuple[tuple[str, str], ...]
    """Selectors that name only members on a host that cannot be reached, and that host."""
    skipped_hosts: tuple[str, ...]
    """The unreachable hosts that may have further members that the selectors name."""


def split_selector(text: str, hosts: Iterable[str]) -> tuple[str, str | None]:
    """Return the two parts of a selector: the members, and the host; None: all hosts.

    Hosts compare case-insensitively. Text after the last `@` that names no host is returned as written. On one machine
    the only host has an empty name, and an `@` belongs to the member.
    """
    known = list(hosts)
    name, at, host = text.rpartition("@")
    if not at or known == [""]:
        return text, None
    if host == ALL_HOSTS:
        return name, None
    return name, next((each for each in known if each.lower() == host.lower()), host)


def build_member_sort_key(member: str) -> tuple[str, int]:
    """Return the key by which members are sorted: `Worker/2` comes before `Worker/10`."""
    name = MemberName.parse(member)
    return name.agent, name.number if name.suffix else 0


def qualify_with_host(name: str, host: str) -> str:
    """Return the name of a member among several hosts; without a host the name stays as it is."""
    return f"{name}@{host}" if host else name


def select_members_on_hosts(selectors: Iterable[str], hosts: Mapping[str, HostMembers]) -> MultiHostSelection:
    """Return the members of each host that the selectors name."""
    chosen: dict[str, dict[str, None]] = {}
    unknown_selectors, unreachable_selectors, skipped_hosts = [], [], dict[str, None]()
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
            skipped_hosts.update(dict.fromkeys(away))
        elif away and (host is not None or found[away[0]]):
            unreachable_selectors.append((text, away[0]))
        else:
            unknown_selectors.append(text)
    return MultiHostSelection(
        members_by_host={host: tuple(chosen[host]) for host in hosts if host in chosen},
        unknown_selectors=tuple(unknown_selectors),
        unreachable_selectors=tuple(unreachable_selectors),
        skipped_hosts=tuple(skipped_hosts),
    )


def format_member_list(members: Sequence[str]) -> str:
    """Return the first members, and how many more there are, as a part of a sentence."""
    more = len(members) - MAX_NAMED_MEMBERS
    if more > 0:
        return f"{', '.join(members[:MAX_NAMED_MEMBERS])} and {more} more"
    *others, last = members
    return f"{', '.join(others)} and {last}" if others else last
