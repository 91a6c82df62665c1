"""The messages by which the root starts the keeper, and the keeper reports on this host's etcd."""

from __future__ import annotations

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.spec import AgentSpec, StoreSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StartKeeper:
    identity: ActorIdentity
    agent: AgentSpec
    store: StoreSpec
    """With this host's endpoint first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdUnavailabilityReported:
    reason: str
    """Empty if etcd serves, or if the reason is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartEtcd:
    reason: str
