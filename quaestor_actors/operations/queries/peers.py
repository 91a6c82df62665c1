"""Asking the peers daemon of this user about the groups of services, and having a leader hand over."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.util.peers_directory import SOCKET_NAME, folder_of

if TYPE_CHECKING:
    from quaestor_actors.operations.views.peers import GroupView

ANSWER_TIMEOUT_S = 3.0
HAND_OVER_TIMEOUT_S = 15.0
"""The daemon itself gives up before."""


class HandOverTimeoutError(OperationError):
    """The leader has not ended its work in time, and hands over later."""


def folder() -> str:
    """Return the folder of this user's peers daemon."""
    return folder_of(os.environ)


def ask_shown() -> Mapping[str, Any] | None:
    """Return everything that the peers daemon shows; None: no daemon runs, so no service here is in a group.

    Raises:
        NotRunningError: it does not answer.
        OperationError: it belongs to another user.
    """
    answer = _ask({"show": {}}, ANSWER_TIMEOUT_S)
    return None if answer is None else answer["shown"]


def ask_groups() -> tuple[GroupView, ...]:
    """Return the groups that the peers daemon knows; none if no daemon runs.

    Raises:
        NotRunningError: it does not answer.
        OperationError: it belongs to another user.
    """
    shown = ask_shown()
    if shown is None:
        return ()
    # `quaestor status` does without this while no daemon runs.
    from quaestor_actors.operations.views.peers import groups_of

    return groups_of(shown)


def hand_over(group: str, to: str | None) -> str | None:
    """Have the leader of a group hand over, and return the next leader; None: no daemon runs.

    Args:
        group: its name.
        to: the next leader; None: the next in line.

    Raises:
        ConflictError: the group has no leader, or no such member that may lead.
        HandOverTimeoutError: the leader has not ended its work in time.
        NotRunningError: the daemon does not answer.
        OperationError: etcd does not answer.
    """
    answer = _ask({"hand_over": {"group": group, "to": to, "by": _user()}}, HAND_OVER_TIMEOUT_S)
    if answer is None or "handed" in answer:
        return None if answer is None else str(answer["handed"]["to"])
    kind, reason = answer["failed"]["kind"], answer["failed"]["reason"]
    match kind:
        case "timeout":
            raise HandOverTimeoutError(reason)
        case "etcd":
            raise OperationError(reason)
        case _:
            raise ConflictError(f"{reason} (`quaestor peers` shows the groups here)")


def _ask(question: dict[str, Any], timeout_s: float) -> dict[str, Any] | None:
    place = folder()
    try:
        os.lstat(f"{place}/{SOCKET_NAME}")
        # `quaestor status` does without this while no daemon runs.
        from quaestor_actors.cluster import door

        answer = door.ask(place, question, timeout_s=timeout_s)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except TimeoutError as error:
        raise NotRunningError(
            f"the peers daemon does not answer within {timeout_s:g} s; its log is {place}/daemon.log"
        ) from error
    except PermissionError as error:
        raise OperationError(f"the peers daemon in {place} belongs to another user: ask as that user") from error
    if answer is not None and "refused" in answer:
        raise OperationError(answer["refused"]["reason"])
    return answer


def _user() -> str:
    """Return the present user, for the reason that others see."""
    return f"{user_name()}@{socket.gethostname()}"
