"""The checks of `quaestor doctor`, which turn its measurements into findings with remedies."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from enum import StrEnum

from quaestor_actors.util.data_classes import dataclass

MAX_CLOCK_SKEW_S = 2.0
"""A larger difference from etcd's clock makes times in logs and leases misleading. etcd tells only whole seconds."""

_BASE_DESCRIPTORS = 256
"""How many descriptors an actor's process needs in addition to its connections."""
_DESCRIPTORS_PER_MEMBER = 5
_RENEWAL_PERIOD = timedelta(days=30)
"""The time before its expiry at which a certificate valid for a year or more should be renewed."""
_MAX_NAMED = 20


class Severity(StrEnum):
    ERROR = "error"
    """Something does not work, or is not safe."""
    WARNING = "warning"
    """Everything works, but may behave unexpectedly."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One problem that `quaestor doctor` has found, with its remedy."""

    check: str
    """The stable one-word name of the check that has found the problem."""
    severity: Severity
    what: str
    """A sentence that describes the problem."""
    where: str
    """The file, address or process that has the problem."""
    remedy: str
    is_advice: bool = False
    """Whether nothing is wrong with this set-up, so that the finding does not change the exit code."""


def build_kill_command(pids: Iterable[int]) -> str:
    """Return the command line with which an operator ends the process groups of members."""
    return " ".join(("kill", "--", *(f"-{pid}" for pid in sorted(pids))))


def describe_leftover_members(members: Mapping[int, str], cluster: str) -> str:
    """Return a message about members, given by pid, that keep running without their cluster."""
    is_one = len(members) == 1
    them = "it" if is_one else "them"
    count = "1 member keeps running" if is_one else f"{len(members)} members keep running"
    named = (
        "" if len(members) > _MAX_NAMED else ": " + ", ".join(f"{name} (pid {pid})" for pid, name in members.items())
    )
    end = shlex.join(("quaestor", "down", "--members", "--cluster", cluster))
    return f"{count}{named}; the next `quaestor cluster` adopts {them}, `{end}` stops {them}"


def check_clock_skew(offset_s: float, *, uncertainty_s: float, where: str) -> Finding | None:
    """`offset_s` is how far this machine's clock is ahead of etcd's."""
    apart_s = abs(offset_s) - uncertainty_s
    if apart_s <= MAX_CLOCK_SKEW_S:
        return None
    direction = "ahead of" if offset_s > 0 else "behind"
    return Finding(
        check="clock",
        severity=Severity.WARNING,
        what=f"this machine's clock is {abs(offset_s):.0f} s {direction} that of etcd",
        where=where,
        remedy="synchronize the clocks of both machines, for example with chrony or systemd-timesyncd",
    )


def check_descriptor_limit(limit: int, *, members: int, where: str) -> Finding | None:
    """`limit` is the hard limit of open files, to which our processes raise their own."""
    needed = _BASE_DESCRIPTORS + _DESCRIPTORS_PER_MEMBER * members
    if limit >= needed:
        return None
    return Finding(
        check="descriptors",
        severity=Severity.ERROR,
        what=f"at most {limit} open files are allowed, and {members} members may need {needed}",
        where=where,
        remedy="raise the hard limit (ulimit -Hn, LimitNOFILE= of the service), and start the cluster again",
    )


def check_certificate_expiry(begins: datetime, ends: datetime, *, now: datetime, file: str) -> Finding | None:
    if now < ends - min((ends - begins) / 10, _RENEWAL_PERIOD):
        return None
    is_over = ends <= now
    return Finding(
        check="certificates",
        severity=Severity.ERROR if is_over else Severity.WARNING,
        what=(f"the certificate {'has expired' if is_over else 'expires'} on {ends:%Y-%m-%d at %H:%M} UTC"),
        where=file,
        remedy="write a new certificate and its key to the same files; they take effect without a restart",
    )
