"""Messages between the root and the coordinator.

They also exchange events and effects of `core.hosts.coordination`: the root sends `RunningSlotsChanged` and `Leaving`,
and the coordinator sends `Grant`, `JobRecordsStored` and `StepsAnswered`.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import CoordinationView
from quaestor_actors.core.spec import Floating, StoreSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartCoordinator:
    """From the root: agree with the other hosts on which host runs which member."""

    identity: ActorIdentity
    host: str
    hosts: tuple[str, ...]
    floating_agents: tuple[Floating, ...]
    store: StoreSpec
    """The store that all hosts share."""
    directory: Path
    """The directory of the term file."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigureCoordinator:
    """From the root: these agents float from now on."""

    floating_agents: tuple[Floating, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinationReported:
    """To the root: the coordinator's state, for status output."""

    view: CoordinationView
