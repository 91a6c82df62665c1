"""The messages by which `quaestor exec` learns from its host's root how a member is started."""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without it.
if TYPE_CHECKING:
    from quaestor_actors.core.spec import AgentSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettingsRequest(WireMessage):
    request_id: str
    selector: str
    """A member, or an agent for its first member."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettings(WireMessage):
    """An agent's settings for one member, and what that member inherits from the launcher."""

    agent: AgentSpec
    number: int
    port: int | None = None
    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    directory: str | None = None
    """The launcher's directory. None means that of the process that reads this, as for `umask`."""
    umask: int | None = None
    rlimits: tuple[tuple[int, int, int], ...] = ()
    """The launcher's resource limits, each as its number, its soft value and its hard value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettingsReply(WireMessage):
    request_id: str
    settings: MemberSettings | None = None
    refusal: str = ""
