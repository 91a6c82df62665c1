"""Tells misspelt placeholders from braces that the program needs: `${HEAP}`, `{level}`, `/v1/{name}`, JSON."""

from __future__ import annotations

import re
from difflib import SequenceMatcher
from typing import Final

from quaestor_actors.core.placeholders import HOST_NAME, PORT

_IN_BRACES: Final = re.compile(r"(?<![{$])\{([A-Za-z][\w-]*)\}", re.ASCII)
_AFTER_DOLLAR: Final = re.compile(r"\$(\{HostName\}|\{Port\})")

_SLIP: Final = 0.82
"""The share of equal letters, from 0 to 1. `Ports` and `Hostnam` are above it, `Part` and `UserName` below."""


def misspelt_placeholder(text: str) -> tuple[str, str] | None:
    """Return a misspelt placeholder and its probable correction; None: there is none."""
    if found := _AFTER_DOLLAR.search(text):
        return found[0], found[1]
    for found in _IN_BRACES.finditer(text):
        for known in (HOST_NAME, PORT):
            if found[0] != known and _is_like(found[1], known.strip("{}")):
                return found[0], known
    return None


def _is_like(name: str, known: str) -> bool:
    """Tell whether a name has the letters of ours in any case and order, or is similar and begins with a capital."""
    letters, ours = re.sub("[^a-z]", "", name.lower()), known.lower()
    if sorted(letters) == sorted(ours) and letters[0] == ours[0]:
        return True
    if not name[0].isupper():
        return False
    return name == "Host" == known[:4] or SequenceMatcher(None, letters, ours).ratio() > _SLIP
