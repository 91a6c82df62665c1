"""Recognizes Windows paths and certificates in a configuration."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

_ABSOLUTE_PATH_PATTERN: Final = re.compile(r"(?<![\w\\/])(?:[A-Za-z]:\\|\\\\[\w.-]+\\)[^\s\"']*")
"""The pattern of a Windows path with a drive or a server."""

_CERTIFICATE_SUBJECT_PATTERN: Final = re.compile(r"(?:^|,\s*)CN\s*=", re.IGNORECASE)


def to_linux_path(path: str) -> str:
    """Return the Linux form of a relative Windows path."""
    return re.sub(r"\.exe$", "", path.replace("\\", "/"), flags=re.IGNORECASE)


def is_windows_certificate_name(name: str) -> bool:
    """Return whether a name is the thumbprint or the subject of a certificate, and not a file."""
    # Windows shows thumbprints with spaces, and adds an invisible character when they are copied.
    digits = re.sub(r"[\s:\u200e]", "", name)
    return bool(re.fullmatch(r"[0-9A-Fa-f]{40}", digits) or _CERTIFICATE_SUBJECT_PATTERN.search(name))


def find_windows_paths(texts: Iterable[str]) -> list[str]:
    """Return the absolute Windows paths in texts."""
    return [path for text in texts for path in _ABSOLUTE_PATH_PATTERN.findall(text)]
