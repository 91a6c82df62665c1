"""Finds a user's actor by its name, on one host or among several hosts."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import TYPE_CHECKING

from quaestor_actors.core.states import ActorState, HostConnectionState
from quaestor_actors.core.tree.child_actors import ChildActor
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.core.hosts.membership import KnownHost

_MAX_LISTED_NAMES = 8


class ActorUnavailableReason(StrEnum):
    UNKNOWN = "unknown"
    """There is no such actor."""
    LOST = "lost"
    """The actor's host is lost."""
    AWAY = "away"
    """The actor is starting, or its host does not answer."""
    ENDED = "ended"
    """The actor was given up or has done its work."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorAvailability(WireMessage):
    """Whether an actor can receive messages, and if not, why."""

    trouble: ActorUnavailableReason | None = None
    """None if it can."""
    reason: str = ""


def check_here(name: str, child: ChildActor | None, known_names: Iterable[str]) -> ActorAvailability:
    """Answer as the root of the actor's own host. `name` includes the host if there are several.

    `child` is None if the root has no such actor, and `known_names` are all that it has.
    """
    if child is None:
        names = sorted(known_names)
        few = ", ".join(names[:_MAX_LISTED_NAMES]) + (", ..." if len(names) > _MAX_LISTED_NAMES else "")
        return ActorAvailability(
            trouble=ActorUnavailableReason.UNKNOWN, reason=f"there is no actor {name}; there are: {few or 'none'}"
        )
    match child.state:
        case ActorState.RUNNING:
            return ActorAvailability()
        case ActorState.STOPPING if child.is_being_replaced:
            problem = ActorUnavailableReason.AWAY
        case ActorState.FAILED | ActorState.DONE | ActorState.STOPPED | ActorState.STOPPING:
            problem = ActorUnavailableReason.ENDED
        case _:
            problem = ActorUnavailableReason.AWAY
    is_failed = child.state is ActorState.FAILED
    state = "was given up" if is_failed else f"is {child.state.value.replace('_', ' ')}"
    return ActorAvailability(trouble=problem, reason=f"it {state}: {child.reason}")


def check_there(host: KnownHost, answer: ActorAvailability | None) -> ActorAvailability:
    """`answer` is that of the host's root, or None if it has not answered."""
    if answer is not None:
        return answer
    problem = ActorUnavailableReason.LOST if host.state is HostConnectionState.LOST else ActorUnavailableReason.AWAY
    return ActorAvailability(trouble=problem, reason=f"{host.name} is {_describe_silent(host)}")


def find_host(
    name: str, hosts: Iterable[KnownHost], answers: Mapping[str, ActorAvailability]
) -> tuple[str, ActorAvailability]:
    """Return the first of the hosts on which the actor can receive messages, or "" and the reason."""
    hosts = tuple(hosts)
    answered = [(host.name, answers[host.name]) for host in hosts if host.name in answers]
    for problem in (None, ActorUnavailableReason.AWAY, ActorUnavailableReason.ENDED):
        for host_name, availability in answered:
            if availability.trouble is problem:
                return ("" if problem else host_name), availability
    silent = [host for host in hosts if host.name not in answers]
    if not silent:
        return "", ActorAvailability(
            trouble=ActorUnavailableReason.UNKNOWN, reason=f"there is no actor {name} on any host"
        )
    silence = "; ".join(f"{host.name} is {_describe_silent(host)}" for host in silent)
    reason = f"no host that answers has an actor {name}; {silence}"
    are_lost = all(host.state is HostConnectionState.LOST for host in silent)
    return "", ActorAvailability(
        trouble=ActorUnavailableReason.LOST if are_lost else ActorUnavailableReason.AWAY, reason=reason
    )


def _describe_silent(host: KnownHost) -> str:
    if host.state is HostConnectionState.JOINED:
        return f"there, and does not answer{f' ({host.reason})' if host.reason else ''}"
    return f"{host.state.value}: {host.reason}"
