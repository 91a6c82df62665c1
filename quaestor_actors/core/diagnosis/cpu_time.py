"""Says whether a killed process had used up the CPU time that its `rlimits` allow: a pure function."""

from __future__ import annotations

from quaestor_actors.core.spec import UNLIMITED


def add_reached_cpu_limit(reason: str, *, used_s: float | None, limit_s: int | None) -> str:
    """Return the reason of an exit, with the CPU time and its limit if that may be why the process was killed.

    The kernel ends a process at this limit with a SIGKILL that looks like any other.
    """
    if reason != "killed by SIGKILL" or used_s is None or limit_s is None or limit_s == UNLIMITED or used_s < limit_s:
        return reason
    return f"{reason} after {used_s:.1f} s of CPU time, and its limit is {limit_s} s"
