"""The request with which an operator on any host changes the configuration of another one, and the reply."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quaestor_actors.core.crossing import Crossing

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from thespian.actors import ActorAddress

    from quaestor_actors.core.changes.plan import Plan


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationRequest(Crossing):
    """From an operator to the root of any host: have the launcher there change its configuration."""

    request_id: str
    by: str = ""
    """The operator's name, with the host on which the command runs."""
    goes_back: bool = False
    """Use the last good configuration before the present one, and not the files."""
    entry: int = 0
    """Use this configuration of the history; 0: none. It is for the own host alone: older ones would ignore it."""
    canary: str = ""
    """How many members of each agent change, as an operator types it; empty: all. For the own host alone."""
    files: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)
    """Configuration files by name, to be written into the folder of that host; others stay as they are there."""
    only_plans: bool = False
    """Change nothing, and return the plan."""
    digest: str = ""
    """That of the plan that the operator has confirmed; empty: any plan will do."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationReply(Crossing):
    """The answer to one ConfigurationRequest."""

    request_id: str
    refusal: str = ""
    """Why nothing was changed, for people; empty: the change has begun, or is possible."""
    plan: Plan | None = None
    """The changes that the host would make, if the request was for a plan."""
    number: int = 0
    """The number of the configuration in the history of that host; 0: the request was for a plan."""
    is_outdated: bool = False
    """The request was refused because the plan is no longer the confirmed one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationWanted:
    """To the launcher: a request, and who waits for the reply."""

    request: ConfigurationRequest
    reply_to: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationAnswered:
    """From the launcher: send this reply."""

    reply: ConfigurationReply
    reply_to: ActorAddress
