"""Finds the systemd unit whose main process is a launcher: its cluster is started again through systemd."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.core.member.limits import LAUNCHER_GROUP


def find_start_command(launcher_pid: int) -> str | None:
    """Return the command that starts a launcher's service again; None: it runs as no service, or has ended."""
    try:
        cgroups = Path(f"/proc/{launcher_pid}/cgroup").read_text(encoding="utf-8", errors="replace")
        environ = systemd.read_process_environment(launcher_pid)
    except OSError:
        return None
    return build_start_command(cgroups, environ, launcher_pid)


def build_start_command(cgroups: str, environ: Mapping[str, str], launcher_pid: int) -> str | None:
    """Return the command that starts the service of a process again; None: systemd has not started the process itself.

    Args:
        cgroups: the process's control groups, as in cgroups(7).
        environ: its environment. Everything that a service starts inherits it.
        launcher_pid: its pid.
    """
    if not systemd.is_started_by_systemd(launcher_pid, environ):
        return None
    paths = (
        line.split(":", 2)[2].removesuffix(f"/{LAUNCHER_GROUP}") for line in cgroups.splitlines() if line.count(":") > 1
    )
    found = next((path for path in paths if path.endswith(".service")), None)
    if found is None:
        return None
    per_user = " --user" if "/user@" in found.rpartition("/")[0] else ""
    return f"systemctl{per_user} start {found.rpartition('/')[2].removesuffix('.service')}"
