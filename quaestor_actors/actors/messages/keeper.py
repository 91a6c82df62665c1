"""The messages by which the root starts the keeper, and the keeper reports on this host's etcd."""

from __future__ import annotations

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.spec import AgentSpec, StoreSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StartKeeper:
    """The root's first message to the keeper, which tells it to manage this host's etcd."""

    identity: ActorIdentity
    agent: AgentSpec
    store: StoreSpec
    """The connection settings of the cluster's etcd, with this host's endpoint first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdUnavailabilityReported:
    """The keeper's report to the root of why this host's etcd does not serve."""

    reason: str
    """The reason why etcd does not serve, or empty if it serves or the reason is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartEtcd:
    """The keeper's request that the root restart this host's etcd if it is running."""

    reason: str
