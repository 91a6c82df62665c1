"""Where requests that only the leader may answer go."""

from __future__ import annotations

import re
from collections.abc import Sequence

from quaestor_actors.cluster.member import Member
from quaestor_actors.cluster.peer import Peer

_PARAMETER = re.compile(r"[{<]|^:")
"""As in `{id}` of FastAPI, `<int:id>` of Flask and Django, and `:id`."""
_ANY_REST = re.compile(r"<path:|:path[}>]|\*")
"""A parameter that may contain slashes."""


class Paths:
    """Paths, each with all below it."""

    def __init__(self, paths: Sequence[str] | str) -> None:
        """Take them with or without a slash at either end; a single text is one path."""
        given = (paths,) if isinstance(paths, str) else paths
        self._patterns = tuple(_compile(f"/{path.strip('/')}".rstrip("/")) for path in given)

    def __contains__(self, path: str) -> bool:
        return any(pattern.match(path) for pattern in self._patterns)


def _compile(root: str) -> re.Pattern[str]:
    """Return the pattern of a path and all below it. A segment with a parameter stands for any segment."""
    pattern = ""
    for segment in root.split("/")[1:]:
        if _ANY_REST.search(segment):
            return re.compile(f"{pattern}/")
        pattern += "/[^/]*" if _PARAMETER.search(segment) else re.escape(f"/{segment}")
    return re.compile(rf"{pattern}(?:/|\Z)" if pattern else "")


def other_leader(cluster: Member) -> Peer | None:
    """Return the leader; None: there is none, or it is this process, which does not answer: its term is ending."""
    leader = cluster.get_leader_info()
    return None if leader is None or leader.identifier == cluster.identifier else leader


def address_of(leader: Peer, key: str) -> str | None:
    """Return the address in a leader's metadata; None: there is none that could be one.

    A port alone stands for that port on the leader's host.
    """
    found = leader.metadata.get(key)
    if isinstance(found, int) and not isinstance(found, bool) and leader.host:
        host = f"[{leader.host}]" if ":" in leader.host else leader.host
        return f"{host}:{found}"
    return found if isinstance(found, str) and found.isascii() and found.isprintable() and found else None
