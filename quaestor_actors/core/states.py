"""The states that appear in views, events and plans. Messages between hosts contain them as strings.

This module imports nothing from the package, because every command loads it.
"""

from __future__ import annotations

from enum import StrEnum


class MemberState(StrEnum):
    """The state of a member in its lifecycle; docs/reference/supervision.md explains each state."""

    PENDING = "pending"
    STARTING = "starting"
    SERVING = "serving"
    DRAINED = "drained"
    """The member is healthy, but an operator has taken it out of service discovery."""
    DEGRADED = "degraded"
    DRAINING = "draining"
    STOPPING = "stopping"
    STOPPED = "stopped"
    BACKING_OFF = "backing_off"
    FAILED = "failed"


class AgentPhase(StrEnum):
    WAITING = "waiting"
    """The agent waits for its dependencies; members that already run keep running."""
    RUNNING = "running"
    STOPPING = "stopping"
    GAVE_UP = "gave_up"
    DONE = "done"


class ActorState(StrEnum):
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
    """The supervisor no longer restarts the actor."""


class HostConnectionState(StrEnum):
    HERE = "here"
    """The host is the local machine."""
    AWAITED = "awaited"
    """Nothing has been received from the host since the local host began to listen."""
    JOINED = "joined"
    LOST = "lost"
    """The host was online, and is silent now or has left."""


class StoreConnectionState(StrEnum):
    """Of the registry."""

    CONNECTING = "connecting"
    """The first connection to etcd is still being made, so no locations are known yet."""
    FALLBACK = "fallback"
    """etcd has never answered, so the registry falls back to the locations that it knows without etcd."""
    FOLLOWING = "following"
    DEGRADED = "degraded"
    """The connection to etcd is lost, so the registry's subscribers keep their last known locations."""


class ConfigurationOutcome(StrEnum):
    TRIAL = "on_trial"
    CANARY = "canary"
    """Only the canary members run the configuration, successfully, and the others wait for an operator."""
    GOOD = "good"
    ROLLED_BACK = "rolled_back"
    """The configuration failed, and the last good one was restored."""
    PAUSED = "paused"
    """The configuration has failed, and its rollout is stopped until an operator decides.

    The members that it has reached keep it.
    """
    REPLACED = "replaced"
    """A newer configuration was applied before the trial of this one had ended."""
    ABORTED = "aborted"
    """An operator has ended the trial, and the last good configuration was restored."""


CONFIG_OUTCOMES_DURING_TRIAL = frozenset({ConfigurationOutcome.TRIAL, ConfigurationOutcome.CANARY})
"""The results that a configuration has while it is on trial or a canary, when only some members may run it."""


class DisplayState(StrEnum):
    """The extra states of a member that the CLI derives for display, and that no supervisor reports."""

    UNKNOWN = "unknown"
    """The member's host or supervisor does not answer."""
    NOT_THERE = "not there"
    """The member's host does not list the member yet, or no longer does."""
    GONE = "gone"
    EJECTED = "ejected"
    """The member serves, but gets few calls because it fails too many."""
    DONE = "done"
    """The member is stopped because it has completed its work."""
    RESTING = "resting"
    """The member is stopped until calls need it."""


class JobDisplayState(StrEnum):
    """The usual states `serving` and `stopped` would mislead for a job that waits for its next run."""

    RUNNING = "running"
    IDLE = "idle"
    PAUSED = "paused"


class LocationEventState(StrEnum):
    OFFERED = "offered"
    WITHHELD = "withheld"
    EJECTED = "ejected"
    RESTORED = "restored"
    """The location is no longer ejected."""
    REJECTED = "rejected"
    """An xDS client rejects the service's resources."""
    QUEUE = "queue"
    """The service's queue has moved to the balancer at this address."""


class PeerGroupEventState(StrEnum):
    """The states that events report for a peer group, other than the name of a new leader."""

    JOINED = "joined"
    GONE = "gone"
    NO_LEADER = "no leader"


class HealthCheckStatus(StrEnum):
    """The result of `quaestor health`, which is a gRPC health status or `unreachable`."""

    SERVING = "SERVING"
    NOT_SERVING = "NOT_SERVING"
    UNKNOWN = "UNKNOWN"
    UNREACHABLE = "unreachable"


WAITING_FILES_PREFIX = "the files have changed since configuration "
"""Begins the reason why files are not in force, if they only wait for `apply`."""
ESSENTIAL_STOP_PREFIX = "the essential "
"""Begins the reason for which a cluster stops without anybody's wish. Stored events have it."""


class ClusterPhase(StrEnum):
    """The states that events report for a host's supervision tree as a whole."""

    RUNNING = "running"
    STOPPING = "stopping"
    STOPPED = "stopped"


class PlanActionKind(StrEnum):
    START = "start"
    STOP = "stop"
    REPLACE = "replace"
    """The subject's process is replaced by a new one."""
    CHANGE = "change"
    """The subject's settings change without stopping any process."""
