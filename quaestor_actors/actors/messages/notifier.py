"""The message that starts the notifier, the actor that sends alerts."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.alerts.links import PageAddresses
from quaestor_actors.core.diagnosis.certificates import CertificateFiles
from quaestor_actors.core.spec import ReceiverSpec
from quaestor_actors.util.data_classes import dataclass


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
