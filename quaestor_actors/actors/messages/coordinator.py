"""The messages by which the root starts and configures the coordinator, and gets its status.

The two actors also exchange classes of `core.hosts.grants`. The root sends `RunningMembersChanged` and
`HostLeaving`. The coordinator sends `FloatingMemberGrant`, `JobHistoriesReadFromEtcd` and `OneOffRunAnswersReceived`.
"""

from __future__ import annotations

from dataclasses import field
from pathlib import Path

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import CoordinationView
from quaestor_actors.core.hosts.grants import HostRelease
from quaestor_actors.core.spec import Floating, StoreSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StartCoordinator:
    identity: ActorIdentity
    host: str
    hosts: tuple[str, ...]
    floating_agents: tuple[Floating, ...]
    store: StoreSpec
    directory: Path
    """For the file of its lease and fencing tokens."""
    is_drained: bool = False
    release: HostRelease = field(default_factory=HostRelease)


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigureCoordinator:
    hosts: tuple[str, ...]
    floating_agents: tuple[Floating, ...]
    etcd_endpoints: tuple[tuple[str, int], ...]
    is_drained: bool
    release: HostRelease


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinationReported:
    view: CoordinationView
