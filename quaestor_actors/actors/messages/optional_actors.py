"""The messages between the root and the actors that only some clusters have."""

from __future__ import annotations

from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.core.hosts.grants import HostRelease
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.supervision import ActorIdentity
    from quaestor_actors.actors.messages.view import CoordinationView
    from quaestor_actors.core.alerts.links import PageAddresses
    from quaestor_actors.core.diagnosis.certificates import CertificateFiles
    from quaestor_actors.core.spec import AgentSpec, ApiSpec, Floating, MetricsSpec, ReceiverSpec, StoreSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartApi:
    identity: ActorIdentity
    spec: ApiSpec
    directory: Path
    """The cluster's runtime directory."""
    log_directory: Path
    hosts: tuple[str, ...]
    """The names of the cluster's hosts, or a single empty name if the cluster has only one host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartMetrics:
    identity: ActorIdentity
    spec: MetricsSpec
    directory: Path
    """The directory of the files in which other processes keep their metric counters."""
    certificates: tuple[CertificateFiles, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class StartNotifier:
    identity: ActorIdentity
    receivers: tuple[ReceiverSpec, ...]
    certificates: tuple[CertificateFiles, ...]
    host: str
    """The name of this host, or empty if the cluster has only one host."""
    directory: Path
    """The cluster's runtime directory."""
    log_directory: Path
    page: PageAddresses


# The keeper of this host's etcd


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


# The coordinator
#
# It also exchanges classes of `core.hosts.grants` with the root. The root sends `RunningMembersChanged` and
# `HostLeaving`. The coordinator sends `FloatingMemberGrant`, `JobHistoriesReadFromEtcd` and `OneOffRunAnswersReceived`.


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
