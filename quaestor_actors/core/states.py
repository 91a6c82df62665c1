"""The states that views, events and plans name. Messages between hosts carry their values, as text.

Every command loads this module, so it imports nothing of the package.
"""

from __future__ import annotations

from enum import StrEnum


class MemberState(StrEnum):
    """The state of a member in its lifecycle; docs/lifecycle.md explains each state."""

    PENDING = "pending"
    STARTING = "starting"
    SERVING = "serving"
    DRAINED = "drained"
    """As good as serving, but taken out of discovery by hand."""
    DEGRADED = "degraded"
    DRAINING = "draining"
    STOPPING = "stopping"
    STOPPED = "stopped"
    BACKING_OFF = "backing_off"
    FAILED = "failed"


class AgentPhase(StrEnum):
    """The phase of an agent's lifecycle."""

    WAITING = "waiting"
    """The agent waits for its dependencies; members that already run keep running."""
    RUNNING = "running"
    STOPPING = "stopping"
    GAVE_UP = "gave_up"
    DONE = "done"


class ActorState(StrEnum):
    """The states in the life of an actor."""

    PENDING = "pending"
    STARTING = "starting"
    RUNNING = "running"
    CRASHED = "crashed"
    BACKING_OFF = "backing_off"
    STOPPING = "stopping"
    STOPPED = "stopped"
    DONE = "done"
    """The actor has ended by itself, and is not restarted."""
    FAILED = "failed"
    """The supervisor has given the actor up."""


class HostPresence(StrEnum):
    """The state of a host, as this host knows it."""

    HERE = "here"
    """The host is this one."""
    AWAITED = "awaited"
    """The host has sent nothing since this one began to listen."""
    JOINED = "joined"
    LOST = "lost"
    """The host was online, and is silent now or has left."""


class StoreConnectionState(StrEnum):
    """The state of the connection to the store, for people."""

    CONNECTING = "connecting"
    """The store has not answered yet, and followers have no view."""
    FALLBACK = "fallback"
    """The store has never answered; followers have a view without it."""
    FOLLOWING = "following"
    DEGRADED = "degraded"
    """The store is lost; followers keep their last view."""


class ConfigurationOutcome(StrEnum):
    """How a configuration has turned out."""

    TRIAL = "on_trial"
    CANARY = "canary"
    """Some members have proven the configuration, and the others wait for an operator."""
    GOOD = "good"
    ROLLED_BACK = "rolled_back"
    """The configuration failed, and the last good one was restored."""
    PAUSED = "paused"
    """The configuration failed, and waits for an operator. The members that it has reached keep it."""
    REPLACED = "replaced"
    """The next configuration came before the end of this one's trial."""
    ABORTED = "aborted"
    """An operator has ended the trial, and the last good configuration was restored."""


class DisplayState(StrEnum):
    """The states of a member that commands show, but that no supervisor reports."""

    UNKNOWN = "unknown"
    """The member's host or supervisor does not answer."""
    NOT_THERE = "not there"
    """The member is not in its host's view: not yet, or no longer."""
    GONE = "gone"
    """The member has been removed."""
    EJECTED = "ejected"
    """The member serves, but gets few calls because it fails too many."""
    DONE = "done"
    """The member is stopped because it has completed its work."""


class JobDisplayState(StrEnum):
    """The states that commands show for a job, which neither serves nor is stopped between its runs."""

    RUNNING = "running"
    IDLE = "idle"
    PAUSED = "paused"


class LocationEventState(StrEnum):
    """The state of a service's location, in its events."""

    OFFERED = "offered"
    WITHHELD = "withheld"
    EJECTED = "ejected"
    RESTORED = "restored"
    """The location is no longer ejected."""
    REJECTED = "rejected"
    """An xDS client rejects the service's resources."""


class GroupEventState(StrEnum):
    """The states in a group's events, other than the names of its leaders."""

    JOINED = "joined"
    GONE = "gone"
    NO_LEADER = "no leader"


class HealthCheckStatus(StrEnum):
    """The result of `quaestor health`: a status of grpc.health.v1, or no answer."""

    SERVING = "SERVING"
    NOT_SERVING = "NOT_SERVING"
    UNKNOWN = "UNKNOWN"
    UNREACHABLE = "unreachable"


class ClusterPhase(StrEnum):
    """The state of a host's whole tree, in its events."""

    RUNNING = "running"
    STOPPING = "stopping"
    STOPPED = "stopped"


class PlanVerb(StrEnum):
    """What an action of a plan does to its subject."""

    START = "start"
    STOP = "stop"
    REPLACE = "replace"
    """Another process starts in its place."""
    CHANGE = "change"
    """Nothing stops."""
