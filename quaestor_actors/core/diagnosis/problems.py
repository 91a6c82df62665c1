"""The checks of `quaestor doctor`, which turn its measurements into findings with remedies."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from enum import StrEnum

from quaestor_actors.util.data_classes import dataclass

MAX_CLOCK_SKEW_S = 2.0
"""The maximum seconds by which this machine's clock may differ from etcd's without a warning.

A larger difference makes times in logs and leases misleading. etcd reports its time only in whole seconds.
"""

BASE_FILE_DESCRIPTORS = 256
"""How many descriptors an actor's process needs in addition to its connections."""
FILE_DESCRIPTORS_PER_MEMBER = 5
CERTIFICATE_RENEWAL_PERIOD = timedelta(days=30)
"""The time before its expiry at which a certificate valid for a year or more should be renewed."""
MAX_NAMED_PROCESSES = 20
"""The maximum number of processes that a message names."""


class Severity(StrEnum):
    """How serious a finding is."""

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
    """Return a `kill` command line with which an operator can end members and their children.

    It ends their process groups.
    """
    return " ".join(("kill", "--", *(f"-{pid}" for pid in sorted(pids))))


def describe_leftover_members(members: Mapping[int, str], cluster: str) -> str:
    """Return a message about members that keep running without their cluster.

    Args:
        members: their names by pid.
        cluster: its name.
    """
    is_one = len(members) == 1
    them = "it" if is_one else "them"
    count = "1 member keeps running" if is_one else f"{len(members)} members keep running"
    named = (
        ""
        if len(members) > MAX_NAMED_PROCESSES
        else ": " + ", ".join(f"{name} (pid {pid})" for pid, name in members.items())
    )
    end = shlex.join(("quaestor", "down", "--members", "--cluster", cluster))
    return f"{count}{named}; the next `quaestor cluster` adopts {them}, `{end}` stops {them}"


def check_clock_skew(offset_s: float, *, uncertainty_s: float, where: str) -> Finding | None:
    """Return a finding if this machine's clock differs too much from etcd's, else None.

    `offset_s` is how far this machine's clock is ahead.
    """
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
    """Return a finding if the limit of open files is too low for the number of members, else None.

    Our processes raise their limit to the hard limit.
    """
    needed = BASE_FILE_DESCRIPTORS + FILE_DESCRIPTORS_PER_MEMBER * members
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
    """Return a finding if a certificate has expired or will expire soon, else None."""
    if now < ends - min((ends - begins) / 10, CERTIFICATE_RENEWAL_PERIOD):
        return None
    is_over = ends <= now
    return Finding(
        check="certificates",
        severity=Severity.ERROR if is_over else Severity.WARNING,
        what=(f"the certificate {'has expired' if is_over else 'expires'} on {ends:%Y-%m-%d at %H:%M} UTC"),
        where=file,
        remedy="write a new certificate and its key to the same files; they take effect without a restart",
    )
