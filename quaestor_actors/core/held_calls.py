"""The part of a member's reason that names the calls which its process held when it crashed or was stuck.

Callers choose that text. So it is one part, which follows the whole cause, and whoever judges a reason leaves it out.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

OVERRUN = re.compile(r"a call .*for longer than maxCallSeconds", re.DOTALL)
"""How the reason of an overrun begins. The method in it is a caller's text, too."""
_PART = re.compile(r"; it held ([^;]*)")


def add_held_calls(cause: str, texts: Iterable[str]) -> str:
    """`texts` are what each queue says about the process, and may be empty."""
    held = ", ".join(dict.fromkeys(filter(None, texts))).replace(";", ",")
    return f"{cause}; it held {held}" if held else cause


def find_held_calls(reason: str) -> str:
    return found[1] if (found := _PART.search(reason)) else ""


def remove_held_calls(reason: str) -> str:
    return _PART.sub("", reason)
