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


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationRequest(WireMessage):
    """An operator's request to the root of any host to change that host's configuration.

    The launcher of that host makes the change.
    """

    request_id: str
    by: str = ""
    """The operator's name, with the host on which the command runs."""
    goes_back: bool = False
    """Whether to roll back to the previous good configuration instead of applying the files."""
    entry: int = 0
    """The number of the configuration history entry to apply, or 0 for none."""
    canary: str = ""
    """The canary size per agent as the operator typed it, or empty if all members get the change.

    The field is set only in requests to the operator's own host.
    """
    files: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)
    """The names and contents of the configuration files to write on the receiving host.

    Other files in its directory stay unchanged.
    """
    only_plans: bool = False
    """Whether this is a dry run, which returns the plan and changes nothing."""
    digest: str = ""
    """The hash of the change plan that the operator has seen and confirmed, or empty to accept any plan.

    The host refuses the request if its plan has a different hash by now.
    """
    release: str = ""
    """The release that the host must end up with, wherever its link points, or empty for any. 0.3.0 ignores it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationReply(WireMessage):
    """A host's reply to a request to change its configuration, with the plan or the reason for a refusal."""

    request_id: str
    refusal: str = ""
    """The reason why the host refused the change, or empty if the change has begun or is possible."""
    plan: ChangePlan | None = None
    """The changes that the host would make, if the request was for a plan."""
    number: int = 0
    """The number of the new configuration in the host's history, or 0 if only a plan was requested."""
    is_outdated: bool = False
    """Whether the request was refused because the plan is no longer the confirmed one."""
    warnings: tuple[str, ...] | None = None
    """With a plan: the warnings about the files, or None if a command has to read them itself to know all."""
    main_file: str = ""
    """With a plan: the path of the leading configuration file."""
    release: str = ""
    """With a plan: the release to which it leads. It is empty from 0.3.0."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordDeployRequest:
    """A command's request to its own root to have the wanted release written to etcd. It gets a `MaintenanceReply`."""

    request_id: str
    deploy: FinishedDeploy
