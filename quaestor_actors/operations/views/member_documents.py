"""The documents of a member: the whole one of commands and the API, and the short one of the web page."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, NotRequired, TypedDict, final

from quaestor_actors.core.job.record import JobRunOutcome
from quaestor_actors.core.states import MemberState
from quaestor_actors.operations.views.fields import Age, Count, Field, Filled, Share, Time, rounded
from quaestor_actors.operations.views.next_step import has_failed_recently


@final
class JobRunDocument(TypedDict):
    """One run of a job."""

    number: int
    """From 1."""
    outcome: Annotated[str, Field(examples=JobRunOutcome)]
    """How it has turned out."""
    at: Time
    """When it started, or was given up."""
    due_at: Time | None
    """Its time in the schedule; null: an operator has asked for it."""
    cluster_host: Annotated[Filled | None, Field("host")]
    """The host of the run, in a cluster of several hosts."""
    duration_s: Annotated[float | None, rounded(3)]
    """Null: it still runs, has never run, or nobody has seen its end."""
    exit_code: int | None
    """128 plus the number of the signal if one has ended it; null: there is none, or it is unknown."""
    reason: str
    """Why it runs, or how it has ended, as readable text."""
    output: str
    """The last line that it wrote."""


@final
class JobDocument(TypedDict):
    """The schedule and the last runs of a job."""

    schedule: str | None
    """A cron expression; null: it runs only when an operator asks."""
    time_zone: str
    """The zone of the schedule."""
    next_run: Annotated[Time | None, Field("next_at")]
    """The next time of the schedule; null: there is none, or the job is paused."""
    paused: bool
    """An operator has stopped it."""
    last_success: Annotated[Time | None, Field("succeeded_at")]
    """When the last successful run ended."""
    totals: Mapping[str, int]
    """The number of all runs that are over, by their outcome."""
    runs: Sequence[JobRunDocument]
    """The last ten runs, the oldest first."""


class MemberDocument(TypedDict):
    """A process of an agent."""

    member: str
    """AGENT/NUMBER."""
    state: Annotated[str, Field(examples=MemberState)]
    reason: str
    """The reason of the state, as readable text."""
    pid: int | None
    host: str
    port: int | None
    restarts: Count
    incarnation: Count
    """The number of the current process: each start adds one."""
    failures: NotRequired[Count]
    """Unexpected ends in a row; they set the backoff."""
    failed_starts: NotRequired[Count]
    """Failed starts in a row. At the agent's startup_retries the member is given up."""
    failed_checks: NotRequired[Count]
    """Failed health checks in a row."""
    check: NotRequired[str]
    """The result of the last health check of the process; empty: there was none."""
    deadline: NotRequired[Time | None]
    """ISO 8601: the time of the next step in this state, such as the next start; null: no step depends on time."""
    recycle_at: NotRequired[Time | None]
    """ISO 8601: the time from which the process may be replaced because of its age."""
    due: NotRequired[str | None]
    """The reason why the process is replaced when it is its turn."""
    drained: NotRequired[str | None]
    """The reason why clients do not get the member; null: it is not drained."""
    awaits_idle: NotRequired[bool]
    """Requests from before the drain may still be running."""
    completed: NotRequired[bool]
    """The last process ended normally by itself, and must not restart: the job is done."""
    is_resting: NotRequired[bool]
    """It is stopped until calls need it."""
    failed_at: NotRequired[Time | None]
    """ISO 8601: when a process of the member last ended unexpectedly, or could not be started; null: never, or not
    known.
    """
    last_failure: NotRequired[str]
    """Why that was; empty: never."""
    failing_since: NotRequired[Time | None]
    """ISO 8601: when the first of the `failures` in a row was; null: there is none, or not known."""
    beside: NotRequired[str]
    """The second process of the member while one takes the place of the other, as readable text; empty: it has none."""
    is_changed: NotRequired[bool]
    """It runs with the configuration that is on trial."""
    job: NotRequired[JobDocument | None]
    """Null: the member is no job. A job is serving while it runs, and else stopped."""
    error_rate: NotRequired[Share | None]
    """The part of its recent calls that failed, and not because of their caller; null: no balancer knows of recent
    calls.
    """
    ejected_at: NotRequired[Time | None]
    """Since when it gets few calls, because it fails clearly more of them than the other members; null: it is not
    ejected.
    """
    ejection: NotRequired[str]
    """Why it is ejected; empty: it is not."""
    since: Time
    """ISO 8601: the last change of the state."""
    for_s: Age
    """Time since the last change of the state, in seconds."""
    has_failed_lately: NotRequired[Annotated[bool, Field(has_failed_recently)]]
    """The last failure was within the last hour, and the member has a process again, or gets one."""


class HostMemberDocument(MemberDocument, total=False):
    """A process of an agent."""

    cluster_host: Filled
    """The host, in a cluster of several hosts."""
    is_current: bool
    """The member's host and supervisor have just answered; only in a cluster of several hosts."""


@final
class OverviewMemberEntry(TypedDict):
    """A member. It has times instead of durations, so it stays the same for as long as the member does."""

    member: str
    agent: str
    cluster_host: str
    """Empty on one machine."""
    state: str
    """As in the status; done: its work is complete; running, idle, paused: of a job; unknown: its host does not answer.
    """
    since: Time
    """When the state began."""
    reason: str
    next: str
    """What happens if nobody acts."""
    pid: int | None
    address: str | None
    restarts: int
    failed_at: Time | None
    """Its last failure."""
    last_failure: str
    is_changed: bool
    """It has the configuration on trial."""
    job: JobDocument | None
    """Null: the member is no job."""
