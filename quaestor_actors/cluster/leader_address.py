"""Matches the requests that only the leader may answer, and finds the leader's address."""

from __future__ import annotations

import re
from collections.abc import Sequence

from quaestor_actors.cluster.member import BaseCluster
from quaestor_actors.cluster.peer import Peer

_PARAMETER = re.compile(r"[{<]|^:")
"""`{id}` of FastAPI, `<int:id>` of Flask and Django, and `:id`."""
_CATCH_ALL = re.compile(r"<path:|:path[}>]|\*")
"""A parameter that may contain slashes."""


class PathPrefixes:
    """A set of paths, each of which also matches all paths below it."""

    def __init__(self, paths: Sequence[str] | str) -> None:
        """A path may have a slash at either end. A single string counts as one path."""
        given = (paths,) if isinstance(paths, str) else paths
        self._patterns = tuple(_compile(f"/{path.strip('/')}".rstrip("/")) for path in given)

    def __contains__(self, path: str) -> bool:
        return any(pattern.match(path) for pattern in self._patterns)


def _compile(root: str) -> re.Pattern[str]:
    """A segment with a parameter matches any segment."""
    pattern = ""
    for segment in root.split("/")[1:]:
        if _CATCH_ALL.search(segment):
            return re.compile(f"{pattern}/")
        pattern += "/[^/]*" if _PARAMETER.search(segment) else re.escape(f"/{segment}")
    return re.compile(rf"{pattern}(?:/|\Z)" if pattern else "")


def find_other_leader(cluster: BaseCluster) -> Peer | None:
    """Return the leader if it is another process, and otherwise None.

    This process is excluded because it may still be listed as the leader while its term is ending, when it no longer
    serves leader-only requests.
    """
    leader = cluster.get_leader_info()
    return None if leader is None or leader.identifier == cluster.identifier else leader


def find_leader_address(leader: Peer, key: str) -> str | None:
    """Return the address under a key of the leader's metadata, or None if there is no valid one.

    A port alone stands for that port on the leader's host.
    """
    found = leader.metadata.get(key)
    if isinstance(found, int) and not isinstance(found, bool) and leader.host:
        host = f"[{leader.host}]" if ":" in leader.host else leader.host
        return f"{host}:{found}"
    return found if isinstance(found, str) and found.isascii() and found.isprintable() and found else None
