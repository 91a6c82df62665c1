"""The message with which the root starts the actor that serves the HTTP API."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.spec import ApiSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StartApi:
    identity: ActorIdentity
    spec: ApiSpec
    directory: Path
    """The cluster's runtime directory."""
    log_directory: Path
    hosts: tuple[str, ...]
    """The names of the cluster's hosts, or a single empty name if the cluster has only one host."""
