"""Decides the next step of a change of the cookie from what the hosts report, so that any command can resume it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from quaestor_actors.core.access.keyring import CookiePhase
from quaestor_actors.core.etcd.voters import EtcdVoter, explain_lost_majority
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.errors import ConflictError
from quaestor_actors.util.data_classes import dataclass

MIN_VOTERS_TO_SPARE_ONE: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class CookieStatus(WireMessage):
    """One host's part in a change of the cookie. It has no secret."""

    phase: CookiePhase
    current: str
    """The digest of the cookie that the host uses."""
    newest: str
    """The digest of the cookie to which the host changes, or has changed."""
    retired: tuple[str, ...] = ()
    public_key: bytes = b""
    """The X25519 key for which a new cookie is to be encrypted."""
    has_command: bool = False
    """Whether `quaestor hosts rotate-cookie` runs on the host."""
    delay_reason: str = ""
    """Why the host has not completed its phase, apart from etcd. Empty if it has."""
    has_etcd: bool = False
    """Whether the host runs a member of etcd whose certificates come from the cookie."""
    is_etcd_outdated: bool = False
    """Whether that member has started with other CAs than those of the host's cookies."""


class EnterPhase(NamedTuple):
    host: str
    phase: CookiePhase


class AwaitHost(NamedTuple):
    host: str
    reason: str


class RestartOneEtcd(NamedTuple):
    """Restart the etcd of one of these hosts."""

    hosts: tuple[str, ...]


def find_change_to_resume(statuses: Collection[CookieStatus], supplied: str) -> str:
    """Return the digest of the new cookie that all hosts have already, or "" if they must get one.

    `supplied` is the digest of the cookie that the user has supplied, or "" for any.

    Raises:
        ConflictError: the supplied cookie cannot be the new one.
    """
    if any(supplied in each.retired for each in statuses):
        raise ConflictError("this cookie was retired by an earlier change; make a new one")
    newest = {each.newest for each in statuses}
    if newest == {supplied}:
        return supplied
    changing = [each for each in statuses if each.phase is not CookiePhase.FINISHED]
    in_use = next((each.newest for each in changing if each.phase > CookiePhase.ACCEPTING), "")
    if supplied and (in_use or any(each.current == supplied for each in changing)):
        raise ConflictError("a change to another cookie is unfinished; finish it first, without --from-file")
    return newest.pop() if changing and len(newest) == 1 and not supplied else in_use


def choose_next_step(statuses: Mapping[str, CookieStatus], new: str) -> EnterPhase | AwaitHost | RestartOneEtcd | None:
    """Return the next step towards the cookie with the digest `new`, or None if the change is finished.

    Hosts enter each phase in the order of their names. So the first host decides between two commands.
    """
    progress = {host: each.phase if each.newest == new else 0 for host, each in statuses.items()}
    lowest = min(progress.values())
    behind = sorted(host for host in statuses if progress[host] == lowest)
    if lowest == CookiePhase.FINISHED:
        return None
    if lowest:
        for host in behind:
            if reason := statuses[host].delay_reason:
                return AwaitHost(host, reason)
        if outdated := tuple(host for host in behind if statuses[host].is_etcd_outdated):
            return RestartOneEtcd(outdated)
    return EnterPhase(behind[0], CookiePhase(lowest + 1))


def explain_unsafe_restarts(voters: Sequence[EtcdVoter], drained: Collection[str]) -> str:
    """Return why etcd's members cannot restart one at a time now, or "" if they can.

    One or two members never have a majority to spare, so for them it is enough that all serve.
    """
    if silent := [each.host for each in voters if not each.is_serving]:
        return f"etcd does not serve on {', '.join(silent)}"
    if len(voters) < MIN_VOTERS_TO_SPARE_ONE:
        return ""
    return next(filter(None, (explain_lost_majority(voters, each.host, drained=drained) for each in voters)), "")
