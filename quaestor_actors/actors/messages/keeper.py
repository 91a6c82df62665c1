"""Messages between the root and the keeper of this host's etcd."""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.spec import AgentSpec, StoreSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartKeeper:
    """From the root: manage the etcd of this agent."""

    identity: ActorIdentity
    agent: AgentSpec
    store: StoreSpec
    """The specification of the store. Its first endpoint is this host's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdWaitReported:
    """To the root: why etcd does not serve."""

    reason: str
    """The reason why etcd does not serve; empty if it serves, or the reason is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartEtcd:
    """To the root: etcd has to start again, if it runs."""

    reason: str
