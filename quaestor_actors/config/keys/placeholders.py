"""Finds misspellings of placeholders, such as `{Port}`, in a member's settings.

Braces that a program needs are left alone: `${HEAP}`, `{level}`, `/v1/{name}` and JSON.
"""

from __future__ import annotations

import re
from difflib import SequenceMatcher
from typing import Final

from quaestor_actors.core.placeholders import HOST_NAME_PLACEHOLDER, PORT_PLACEHOLDER

_PLACEHOLDER: Final = re.compile(r"(?<![{$])\{([A-Za-z][\w-]*)\}", re.ASCII)

_TYPO_SIMILARITY: Final = 0.82
"""`Ports` and `Hostnam` are more similar to a placeholder than this, and `Part` and `UserName` are less."""


def find_misspelt_placeholder(
    text: str, placeholders: tuple[str, ...] = (HOST_NAME_PLACEHOLDER, PORT_PLACEHOLDER)
) -> tuple[str, str] | None:
    """Return the first misspelling of one of the placeholders in a text and its correction, or None."""
    if known := next((each for each in placeholders if f"${each}" in text), None):
        return f"${known}", known
    for found in _PLACEHOLDER.finditer(text):
        for known in placeholders:
            if found[0] != known and _is_misspelling(found[1], known.strip("{}")):
                return found[0], known
    return None


def _is_misspelling(name: str, known: str) -> bool:
    """A name counts if it is an anagram in any case, or if it is similar and begins with a capital."""
    letters, ours = re.sub("[^a-z]", "", name.lower()), known.lower()
    if sorted(letters) == sorted(ours) and letters[0] == ours[0]:
        return True
    if not name[0].isupper():
        return False
    return name == "Host" == known[:4] or SequenceMatcher(None, letters, ours).ratio() > _TYPO_SIMILARITY
