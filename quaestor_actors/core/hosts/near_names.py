"""Suggests the name that an operator may have meant by an unknown member name."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from difflib import SequenceMatcher

from quaestor_actors.core.member_name import MemberName

_MAX_LISTED_NAMES = 8
_MIN_SIMILARITY = 0.7
"""From 0 to 1."""
_NUMBERED = re.compile(r"(.+?)[^\w*]?(\d*|\*)", re.ASCII)
"""A member's name as people type it: `Worker/2`, `Worker:2`, `Worker-2` or `Worker2`."""


def suggest_names(unknown: str, members: Iterable[str], agents: Iterable[str] = ()) -> str:
    """Return a hint for a selector, without a host, that names no member. `agents` may have no members."""
    known = list(members)
    kinds = list(dict.fromkeys((*agents, *(MemberName.parse(each).agent for each in known))))
    agent = MemberName.parse(unknown).agent.lower()
    if "," in unknown:
        return "Names are separated by spaces"
    # pm2 numbers its processes.
    if siblings := [each for each in known if unknown.isdecimal() or MemberName.parse(each).agent.lower() == agent]:
        return f"Its members: {format_name_list(siblings)}"
    there = f"Its agents: {format_name_list(kinds)}" if kinds else "It has no agents"
    parts = _NUMBERED.fullmatch(unknown)
    near = find_nearest_name(unknown, kinds) or (find_nearest_name(parts[1], kinds) if parts else None)
    if near is None:
        return there
    member = f"{near}/{parts[2]}" if parts else near
    return f"Did you mean {member if member in known else near}? {there}"


def find_nearest_name(word: str, names: Iterable[str]) -> str | None:
    """Return the name that is most similar to a word, or None if no name is similar enough."""
    likeness = {name: SequenceMatcher(None, word.lower(), name.lower()).ratio() for name in names}
    best = max(likeness, key=likeness.__getitem__, default=None)
    return best if best is not None and likeness[best] >= _MIN_SIMILARITY else None


def format_name_list(names: Sequence[str]) -> str:
    """Join names with commas, shortening a long list with "and N more"."""
    more = len(names) - _MAX_LISTED_NAMES
    return ", ".join(names) if more <= 0 else f"{', '.join(names[:_MAX_LISTED_NAMES])} and {more} more"
