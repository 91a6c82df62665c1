"""Finds the systemd unit that runs a launcher, so that its cluster can be restarted through systemd."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME


def find_systemctl_start_command(launcher_pid: int) -> str | None:
    """Return the `systemctl` command that starts a launcher's service, or None if it has no service.

    The result is also None if the launcher has ended.
    """
    try:
        cgroups = Path(f"/proc/{launcher_pid}/cgroup").read_text(encoding="utf-8", errors="replace")
        environ = systemd.read_process_environment(launcher_pid)
    except OSError:
        return None
    return build_systemctl_start_command(cgroups, environ, launcher_pid)


def build_systemctl_start_command(cgroups: str, environ: Mapping[str, str], launcher_pid: int) -> str | None:
    """Build the `systemctl` command that starts a process's service, or None if systemd did not start it.

    The result is also None for a mere descendant of a service, which systemd did not start directly.

    Args:
        cgroups: the process's control groups, as in cgroups(7).
        environ: its environment. Everything that a service starts inherits it.
        launcher_pid: its pid.
    """
    if not systemd.is_started_by_systemd(launcher_pid, environ):
        return None
    paths = (
        line.split(":", 2)[2].removesuffix(f"/{LAUNCHER_CGROUP_NAME}")
        for line in cgroups.splitlines()
        if line.count(":") > 1
    )
    unit_path = next((path for path in paths if path.endswith(".service")), None)
    if unit_path is None:
        return None
    per_user = " --user" if "/user@" in unit_path.rpartition("/")[0] else ""
    return f"systemctl{per_user} start {unit_path.rpartition('/')[2].removesuffix('.service')}"
