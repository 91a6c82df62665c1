"""Defines the exceptions that `Cluster` and the rest of `quaestor_actors.cluster` raise."""

from __future__ import annotations


class ClusterError(Exception):
    """The base class of all errors of this package."""


class JoinError(ClusterError):
    """This process cannot join the group; the message says why, and what to do."""


class IdentifierTakenError(JoinError):
    """Another member of the group has this identifier; the message names its host and pid."""


class NotLeaderError(ClusterError):
    """A write was refused because this member's term as leader is over."""


class StoreUnavailableError(ClusterError):
    """etcd did not answer, or has no quorum. A write may or may not have taken effect."""


class ValueChangedError(ClusterError):
    """Another member has changed the value meanwhile, so nothing was written."""


class ChangesLostError(ClusterError):
    """The changes of a shared state since the requested revision are no longer stored."""


class MessageError(ClusterError):
    """A message got no answer because its receiver has failed or does not exist. The text says why."""


class NoAnswerError(MessageError):
    """There was no answer in time. The receiver may have handled the message or not."""


class HandOverError(ClusterError):
    """The leader did not step down when asked to. The message says why."""
