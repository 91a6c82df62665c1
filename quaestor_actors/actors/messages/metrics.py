"""The message with which the root starts the actor that serves Prometheus metrics."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.diagnosis.certificates import CertificateFiles
from quaestor_actors.core.spec import MetricsSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StartMetrics:
    identity: ActorIdentity
    spec: MetricsSpec
    directory: Path
    """The directory of the files in which other processes keep their metric counters."""
    certificates: tuple[CertificateFiles, ...]
