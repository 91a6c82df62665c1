"""The SDK for services that form a group: they elect a leader, and know each other.

It needs the standard library alone. `quaestor_actors.cluster.aio` has the same names for asyncio.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quaestor_actors.cluster.cluster import Cluster
    from quaestor_actors.cluster.errors import (
        ChangesLostError,
        ClusterError,
        HandOverError,
        IdentifierTakenError,
        JoinError,
        MessageError,
        NoAnswerError,
        NotLeaderError,
        StoreUnavailableError,
    )
    from quaestor_actors.cluster.join_request import Etcd
    from quaestor_actors.cluster.member import Stats
    from quaestor_actors.cluster.peer import Change, Changed, Event, Joined, LeaderChanged, Left, Peer, Sender
    from quaestor_actors.cluster.qcluster import QCluster
    from quaestor_actors.cluster.state import State
    from quaestor_actors.cluster.term import Term
    from quaestor_actors.cluster.web import LeaderOnly

__all__ = [
    "Change",
    "Changed",
    "ChangesLostError",
    "Cluster",
    "ClusterError",
    "Etcd",
    "Event",
    "HandOverError",
    "IdentifierTakenError",
    "JoinError",
    "Joined",
    "LeaderChanged",
    "LeaderOnly",
    "Left",
    "MessageError",
    "NoAnswerError",
    "NotLeaderError",
    "Peer",
    "QCluster",
    "Sender",
    "State",
    "Stats",
    "StoreUnavailableError",
    "Term",
]

_MODULES = {
    "Change": "peer",
    "Changed": "peer",
    "ChangesLostError": "errors",
    "Cluster": "cluster",
    "ClusterError": "errors",
    "Etcd": "join_request",
    "Event": "peer",
    "HandOverError": "errors",
    "IdentifierTakenError": "errors",
    "JoinError": "errors",
    "Joined": "peer",
    "LeaderChanged": "peer",
    "LeaderOnly": "web",
    "Left": "peer",
    "MessageError": "errors",
    "NoAnswerError": "errors",
    "NotLeaderError": "errors",
    "Peer": "peer",
    "QCluster": "qcluster",
    "Sender": "peer",
    "State": "state",
    "Stats": "member",
    "StoreUnavailableError": "errors",
    "Term": "term",
}
"""The module of each name. It is imported when the name is used, so that each program loads only what it needs."""


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module  # noqa: PLC0415

    found = globals()[name] = getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
    return found


def __dir__() -> list[str]:
    return __all__
