"""Classifies the restarts of members by cause, such as `exited` or `unhealthy`, for the metrics.

The explanation for people is separate, in the member's `reason`.
"""

from __future__ import annotations

from enum import StrEnum

from quaestor_actors.core.agent.member_map import list_member_changes
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, SupervisedMember
from quaestor_actors.core.states import MemberState


class RestartKind(StrEnum):
    """The cause of a member's restart, as the metrics count it.

    Counters are kept in this order, so new kinds come last.
    """

    EXITED = "exited"
    """The process ended by itself after it had served."""
    START_FAILED = "start_failed"
    """The process never served, because it did not start, exited early or was too slow."""
    UNHEALTHY = "unhealthy"
    """The supervisor stopped the process because it failed its health checks."""
    REPLACED = "replaced"
    """The process was replaced on purpose, not because it failed.

    The cause may be an operator, a configuration change, its age or memory use, or a restart together with other
    members.
    """


RESTART_KINDS = tuple(RestartKind)


def list_restarts(before: AgentState, after: AgentState) -> list[tuple[str, RestartKind]]:
    """Return the members that restart between two states of an agent, each with the restart's cause."""
    changed, _ = list_member_changes(before.members, after.members)
    return [
        (member.member_id, kind)
        for member in changed
        if (previous := before.members.get(member.member_id)) is not None
        and (kind := classify_restart(previous, member)) is not None
    ]


def classify_restart(before: SupervisedMember, after: SupervisedMember) -> RestartKind | None:
    """Return the cause of a member's restart between two states, or None if it does not restart."""
    will_restart = after.state in {MemberState.PENDING, MemberState.BACKING_OFF}
    has_new_one = after.state in LIVE_STATES and after.incarnation > before.incarnation
    if before.state not in LIVE_STATES or not (will_restart or has_new_one):
        return None
    # Only a successor that takes over serves already.
    is_successor = has_new_one and after.state in HEALTHY_STATES
    match before.state:
        case _ if before.is_restart_planned or is_successor:
            return RestartKind.REPLACED
        case MemberState.STARTING:
            return RestartKind.START_FAILED
        case MemberState.SERVING | MemberState.DEGRADED:
            return RestartKind.EXITED
        case _:
            # A start that took too long was counted when the process was told to end; serving clears that count.
            return RestartKind.START_FAILED if before.failed_starts else RestartKind.UNHEALTHY
