"""What a supervisor tells the queues about its members, and what each of them answers. Members are named by address."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import IntEnum
from typing import NotRequired, TypedDict

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

ASK_INTERVAL_S = 1.0
"""The longest between two questions, while a supervisor needs answers."""
RECHECK_S = 0.1
"""The shortest, unless there is news."""
OVERRUN_FOUND_S = 2.0
"""A call that exceeds its limit is found within so long."""


class Blame(IntEnum):
    """Why a member's process has died. Of several queues' answers, the greatest counts."""

    MEMBER = 0
    CALL = 1
    """Perhaps because of a call: it has answered others before."""
    OPEN = 2
    """The queues have not said yet, or wait for a retry."""
    INPUT = 3


class PoolQuestion(TypedDict):
    """It is plain data, because hosts of 0.4.0 get it, too. A later key must be optional."""

    agent: str
    host: str
    """As in its members' addresses."""
    services: tuple[str, ...]
    serving: tuple[str, ...]
    closed: tuple[str, ...]
    """They must get no further call."""
    shared: tuple[str, ...]
    """Those of `closed` at which a successor listens, too. A server with load reports hands its port over by itself."""
    max_call_s: float | None
    is_on_demand: bool
    """Calls should go to few members, so that the others can rest."""
    is_on_trial: bool
    starting: int
    resting: int
    failure: str
    """Why a member cannot start."""
    has_given_up: bool
    keeps_failing: NotRequired[bool]
    """Each member that should run has failed its last starts."""
    is_stopped: NotRequired[bool]
    """All members are stopped or drained, so none comes by itself."""
    crashed: NotRequired[tuple[tuple[str, float, bool], ...]]
    """Their processes have just crashed, or were ended because they hung.

    Each comes with the time of its end, and whether that was a signal that a person may have sent.
    """
    forgives: NotRequired[bool]
    """An operator has started or restarted members, so no input or caller is held back any more."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolAnswer(WireMessage):
    is_known: bool = True
    """False in place of a balancer that does not answer, and of one that its clients may not have found yet."""
    is_bypassed: bool = False
    """Members may get calls of which the balancer learns nothing."""
    wanted: int = 0
    """The resting members to start."""
    idle_s: Mapping[str, float] = field(default_factory=dict)
    overruns: Mapping[str, str] = field(default_factory=dict)
    """The serving members at which a call has exceeded `max_call_s`, each with the reason."""
    next_overrun_s: float = ASK_INTERVAL_S
    """The next one is at least so far away."""
    taken: tuple[str, ...] = ()
    """The closed members whose slots are held by calls within `max_call_s`."""
    awaited: tuple[str, ...] = ()
    """Those of `taken` for which a caller still waits."""
    stuck: tuple[str, ...] = ()
    """The closed members whose calls have all exceeded `max_call_s`. A balancer of 0.5.0 also guesses without it."""
    answered_s: Mapping[str, float] = field(default_factory=dict)
    """How long ago each serving member has last answered a call."""
    given_up: tuple[str, ...] = ()
    """The closed members that may still work on a call whose caller has left, and which is within `max_call_s`."""
    held: Mapping[str, str] = field(default_factory=dict)
    """The members that have crashed or have an overrun, each with a text that names the calls that it held."""
    blames: Mapping[str, int] = field(default_factory=dict)
    """The value of a `Blame` for each of `crashed`."""
    spoiled: Mapping[str, str] = field(default_factory=dict)
    """The serving members that need a new process, each with the reason."""
    blocked: Mapping[str, str] = field(default_factory=dict)
    """The same, for those that get no call until then."""
    doubted: tuple[str, ...] = ()
    """The serving members whose health check should run now."""


NO_ANSWER = PoolAnswer(is_known=False)
ANSWER_OF_EARLIER_VERSION = PoolAnswer(is_bypassed=True)
