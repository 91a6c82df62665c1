"""The SDK with which services form a group, elect a leader and discover each other.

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


def __getattr__(name: str) -> Any:
    found = globals()[name] = getattr(_import_module(name), name)
    return found


def _import_module(name: str) -> object:
    """Import the module that defines a public name only now, so that each program loads only what it needs."""
    # ruff: noqa: PLC0415
    match name:
        case "Cluster":
            from quaestor_actors.cluster import cluster

            return cluster
        case "Change" | "Changed" | "Event" | "Joined" | "LeaderChanged" | "Left" | "Peer" | "Sender":
            from quaestor_actors.cluster import peer

            return peer
        case "Etcd":
            from quaestor_actors.cluster import join_request

            return join_request
        case "LeaderOnly":
            from quaestor_actors.cluster import web

            return web
        case "QCluster":
            from quaestor_actors.cluster import qcluster

            return qcluster
        case "State":
            from quaestor_actors.cluster import state

            return state
        case "Stats":
            from quaestor_actors.cluster import member

            return member
        case "Term":
            from quaestor_actors.cluster import term

            return term
        case _ if name in __all__ and name.endswith("Error"):
            from quaestor_actors.cluster import errors

            return errors
        case _:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return __all__
