"""Recognizes Windows paths and certificates in a configuration."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

_ABSOLUTE_PATH: Final = re.compile(r"(?<![\w\\/])(?:[A-Za-z]:\\|\\\\[\w.-]+\\)[^\s\"']*")
"""A path with a drive or a server."""

_SUBJECT: Final = re.compile(r"(?:^|,\s*)CN\s*=", re.IGNORECASE)


def to_linux_path(path: str) -> str:
    return re.sub(r"\.exe$", "", path.replace("\\", "/"), flags=re.IGNORECASE)


def is_store_name(name: str) -> bool:
    """Return whether a name is the thumbprint or the subject of a certificate, and not a file."""
    # Windows shows thumbprints with spaces, and adds an invisible character when they are copied.
    digits = re.sub(r"[\s:\u200e]", "", name)
    return bool(re.fullmatch(r"[0-9A-Fa-f]{40}", digits) or _SUBJECT.search(name))


def find_windows_paths(texts: Iterable[str]) -> list[str]:
    return [path for text in texts for path in _ABSOLUTE_PATH.findall(text)]
