"""Defines the request for a configuration change, which is the same whatever has caused it."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

from quaestor_actors.core.configuration import Configuration
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.core.changes.verdict import Canary

BY_CLUSTER = "the cluster"
"""How the history names the user when a host catches up."""


class ChangeOrigin(StrEnum):
    """What has caused a change. The values are the words that the history stores."""

    LAUNCH = "launched"
    WATCHER = "the files were saved"
    SIGNAL = "SIGHUP"
    APPLY = "apply"
    ROLLBACK = "rollback to"
    HOST_LIST = "hosts:"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeRequest:
    """Who wants which configuration, and by what means."""

    origin: ChangeOrigin
    by: str
    detail: str = ""
    """What follows the origin in the history, such as the number to which a rollback goes."""
    configuration: Configuration | None = None
    """The configuration to load, or None for the files on the disk."""
    canary: Canary | None = None
    has_passed_trial: bool = False
    """Whether the configuration passed a trial earlier, so that its one-off steps have completed."""
    only_plans: bool = False

    @property
    def how(self) -> str:
        return f"{self.origin} {self.detail}".rstrip()

    @property
    def is_from_history(self) -> bool:
        """Whether it restores stored files. A rollback to a release that this host has never run reads the disk."""
        return self.origin is ChangeOrigin.ROLLBACK and bool(self.configuration and self.configuration.files)

    @property
    def is_unattended(self) -> bool:
        """Whether nobody waits for an answer, so that the launcher itself has to report a refusal, or try again."""
        return self.origin in {ChangeOrigin.WATCHER, ChangeOrigin.SIGNAL}

    @property
    def announcement(self) -> str:
        """The words with which the launcher's output reports the request, or nothing if it does not."""
        if self.only_plans or self.origin in {ChangeOrigin.LAUNCH, ChangeOrigin.HOST_LIST}:
            return ""
        if self.origin is ChangeOrigin.WATCHER:
            return "the configuration changed"
        return self.how if self.origin is ChangeOrigin.SIGNAL else f"{self.how} by {self.by}"
