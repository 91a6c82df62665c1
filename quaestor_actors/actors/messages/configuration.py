"""The request with which an operator on any host changes the configuration of another one, and the reply."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from thespian.actors import ActorAddress

    from quaestor_actors.core.changes.plan import ChangePlan


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationRequest(WireMessage):
    """From an operator to the root of any host: make the launcher there change its configuration."""

    request_id: str
    by: str = ""
    """The operator's name, with the host on which the command runs."""
    goes_back: bool = False
    """Whether to use the last good configuration before the current one instead of the files."""
    entry: int = 0
    """The history entry to use; 0: none. Only for the operator's own host: older versions would ignore it."""
    canary: str = ""
    """How many members of each agent change, as an operator types it; empty: all. Only for the operator's host."""
    files: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)
    """The configuration files to write into that host's directory, by name. Other files there stay unchanged."""
    only_plans: bool = False
    """Whether to return only the plan, and change nothing."""
    digest: str = ""
    """The digest of the plan that the operator has confirmed; empty: any plan will do."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationReply(WireMessage):
    """The answer to one ConfigurationRequest."""

    request_id: str
    refusal: str = ""
    """The readable reason why nothing was changed; empty: the change has begun, or is possible."""
    plan: ChangePlan | None = None
    """The changes that the host would make, if the request was for a plan."""
    number: int = 0
    """The number of the configuration in the history of that host; 0: the request was for a plan."""
    is_outdated: bool = False
    """Whether the request was refused because the plan is no longer the confirmed one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationWanted:
    """To the launcher: a configuration request, and the address that waits for the reply."""

    request: ConfigurationRequest
    reply_to: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationAnswered:
    """From the launcher: send this reply."""

    reply: ConfigurationReply
    reply_to: ActorAddress
