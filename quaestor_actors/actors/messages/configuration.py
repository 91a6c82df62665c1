"""The messages with which an operator on one host changes the configuration of another host."""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.hosts.grants import FinishedDeploy
    from quaestor_actors.core.process_id import ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationRequest(WireMessage):
    """To the root of any host, whose launcher makes the change."""

    request_id: str
    by: str = ""
    """The operator's name, with the host on which the command runs."""
    goes_back: bool = False
    """Whether to roll back to the previous good configuration instead of applying the files."""
    entry: int = 0
    """The number of the configuration history entry to apply, or 0 for none."""
    canary: str = ""
    """As the operator has typed it, or empty for all members. Only in requests to the operator's own host."""
    files: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)
    """Names and contents to write on the receiving host. Other files in its directory stay."""
    only_plans: bool = False
    digest: str = ""
    """Of the plan that the operator has confirmed, or empty for any. The host refuses another plan."""
    release: str = ""
    """The release that the host must end up with, wherever its link points, or empty for any."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationReply(WireMessage):
    request_id: str
    refusal: str = ""
    plan: ChangePlan | None = None
    number: int = 0
    """The number of the new configuration in the host's history, or 0 if only a plan was requested."""
    is_outdated: bool = False
    """Whether the request was refused because the plan is no longer the confirmed one."""
    warnings: tuple[str, ...] | None = None
    """With a plan: the warnings about the files, or None if a command has to read them itself to know all."""
    main_file: str = ""
    """With a plan: the path of the leading configuration file."""
    release: str = ""
    """With a plan: the release to which it leads."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordDeployRequest:
    """A command's request to its own root to have the wanted release written to etcd. It gets a `MaintenanceReply`."""

    request_id: str
    deploy: FinishedDeploy


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployClaim:
    """A command asks its own root to record in etcd that it changes several hosts. It gets a `MaintenanceReply`."""

    request_id: str
    text: str
    """For people, and unique."""
    process: ProcessId | None
    """The claim ends with it. None ends it now."""
