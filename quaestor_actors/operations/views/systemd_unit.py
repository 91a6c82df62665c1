"""Renders the text of the systemd unit file that runs a cluster.

Some settings are left out on purpose. With `PrivateTmp`, `PrivateNetwork` or `DynamicUser`, adopted members would see
other files and networks than the new launcher. `ProtectSystem`, `ProtectHome` and device limits depend on what the
members need. Members would inherit `LimitCORE`. If a user adds `DelegateSubgroup=`, it must be `quaestor-launcher`.
"""

from __future__ import annotations

import math
import os
import pwd
import re
from pathlib import Path

from quaestor_actors.core.changes.plan import with_members_ending
from quaestor_actors.core.diagnosis.limit_rights import DELEGATE_SETTING, list_configured_limits
from quaestor_actors.core.spec import ClusterSpec, ShutdownAction
from quaestor_actors.core.tree.readiness import (
    TREE_START_ALLOWANCE_S,
    compute_max_member_stop_s,
    compute_max_shutdown_s,
    compute_max_startup_s,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.util.data_classes import dataclass

SERVICE_SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The default PATH of a system service, see systemd.exec(5)."""
TIMEOUT_MARGIN_S = 30.0
"""The seconds added to the launcher's own deadlines, so that systemd never acts before the launcher."""
WATCHDOG_S = 30
RESTART_DELAY_S = 2
NOFILE_LIMITS = "65536:524288"
"""The soft and the hard limit of open files. The hard one is systemd's own default."""
DISABLE_CONTROLLERS = (
    'own=$$(sed -n s/^0:://p /proc/self/cgroup); echo -cpu -memory > "/sys/fs/cgroup$${own%%/.control}'
    '/cgroup.subtree_control"'
)
"""The shell script that turns off the CPU and memory controllers of the service's cgroup after a stop.

A launcher does this itself when it exits, but not when it is killed. systemd runs the script in the child cgroup
`.control`, so the script strips that suffix from its own cgroup's path.
"""
UnitLines = list[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class SystemdService:
    name: str
    spec: ClusterSpec
    program: Path
    """The absolute path of `quaestor`."""
    subcommand: str
    config_directory: Path
    """Absolute, too."""
    is_user_service: bool
    """For `systemctl --user`."""
    run_as_user: str | None = None
    """The user that a system service runs as, or None for root."""

    @property
    def directory_name(self) -> str:
        return _name_directories(self.name)


def _name_directories(service: str) -> str:
    """Return the name of a service's directories in /run and /var/log.

    It has no colons, because systemd reads what follows a colon as the name of a link.
    """
    return service.replace(":", "-")


def find_log_base(service: str) -> Path:
    """Return QUAESTOR_LOG_DIR of a system service that has a user of its own."""
    return Path("/var/log", _name_directories(service))


def render_unit_file(service: SystemdService) -> str:
    install = ["[Install]", f"WantedBy={'default' if service.is_user_service else 'multi-user'}.target"]
    settings = [*_render_start(service), *_render_stop(service), *_render_limits(service), *_render_cgroups(service)]
    sections = (_render_unit(service), settings, install)
    return "\n".join("\n".join(lines) + "\n" for lines in sections)


def _render_unit(service: SystemdService) -> UnitLines:
    directory = re.sub(r'["\\]', r"\\\g<0>", _escape_percent(str(service.config_directory)))
    lines = [
        (
            "# Written by `quaestor install-service`. "
            f"To change a line, run: {format_systemctl(service)} edit {service.name}"
        ),
        "",
        "[Unit]",
        f"Description=quaestor cluster {_end_line(_escape_percent(service.spec.name))}",
    ]
    if not service.is_user_service:
        lines += [
            "# Members may need names and addresses of the network when they start.",
            "Wants=network-online.target",
            "After=network-online.target",
            "# ExecStop asks systemd over D-Bus, which therefore has to stop later.",
            "After=dbus.service",
            "# It starts after the disk with the program is mounted. Agents wait for the files that members need.",
            f"RequiresMountsFor={quote_program(str(service.program))}",
        ]
    return [
        *lines,
        "# It starts after the disk with the configuration is mounted.",
        f'RequiresMountsFor="{directory}"',
        "# systemd never gives up starting it: members must not run without a supervisor.",
        "StartLimitIntervalSec=0",
    ]


def format_systemctl(service: SystemdService) -> str:
    return "systemctl --user" if service.is_user_service else "systemctl"


def _render_start(service: SystemdService) -> UnitLines:
    ready_s = TREE_START_ALLOWANCE_S + compute_max_startup_s(service.spec)
    arguments = " ".join(
        quote_argument(text) for text in (service.subcommand, "--configDir", str(service.config_directory))
    )
    return [
        "[Service]",
        "# The service counts as started when all members serve, or after the longest start-up deadline,",
        f"# which is {ready_s:g} s with this configuration.",
        "Type=notify",
        f"TimeoutStartSec={math.ceil(ready_s + TIMEOUT_MARGIN_S)}",
        "# Only the launcher reports the state of the service, not its members.",
        "NotifyAccess=main",
        f"ExecStart={quote_program(str(service.program))} {arguments}",
        "# SIGHUP reads the configuration again; one with errors is reported and changes nothing.",
        "ExecReload=/bin/kill -HUP $MAINPID",
        "# Members start here unless their agent has a workingDirectory. If it is missing, the history is used.",
        f"WorkingDirectory=-{format_directory(str(service.config_directory))}",
        *_render_user(service),
    ]


def _render_user(service: SystemdService) -> UnitLines:
    if service.run_as_user is None:
        return []
    return [
        f"User={_escape_percent(service.run_as_user)}",
        "# Its files stay when the service stops. The next start uses them to find the members that keep running.",
        f"RuntimeDirectory={service.directory_name}",
        "RuntimeDirectoryMode=0700",
        "RuntimeDirectoryPreserve=yes",
        f"LogsDirectory={service.directory_name}",
        "LogsDirectoryMode=0700",
        "# The secrets of the configuration in force survive a reboot here.",
        f"StateDirectory=quaestor-secrets/{service.directory_name}",
        "StateDirectoryMode=0700",
        (
            f"Environment=QUAESTOR_RUNTIME_DIR=/run/{service.directory_name} "
            f"QUAESTOR_LOG_DIR={find_log_base(service.name)} "
            f"QUAESTOR_SECRETS_DIR=/var/lib/quaestor-secrets/{service.directory_name}"
        ),
    ]


def _render_stop(service: SystemdService) -> UnitLines:
    all_stopping = with_members_ending(service.spec)
    stopped_s = compute_max_member_stop_s(all_stopping)
    down = " ".join(map(quote_argument, (str(service.program), "down", "--members", "--cluster", service.spec.name)))
    at_shutdown = f"-/bin/sh -c '{format_systemctl(service)} is-system-running | grep -q stopping && \"$$@\"' sh {down}"
    ended = [agent.agent_type for agent in service.spec.agents if agent.shutdown_action is ShutdownAction.KILL]
    return [
        "# Only the launcher gets the signal. It stops, in order, the members whose clusterShutdownAction is Kill",
        f"# ({', '.join(ended) or 'none here'}); the others keep running, and the next start adopts them.",
        "KillMode=process",
        "# When the machine shuts down, all members stop in order. systemd would signal all their processes at once.",
        f"ExecStop={at_shutdown}",
        "# systemd skips ExecStop while the service starts. Otherwise this finds no cluster, and says so.",
        f"ExecStopPost={at_shutdown}",
        f"# With this configuration members have {stopped_s:g} s to finish requests and to end. Then the launcher",
        "# kills them; systemd kills the launcher only if that hangs.",
        f"TimeoutStopSec={math.ceil(compute_max_shutdown_s(all_stopping) + TIMEOUT_MARGIN_S)}",
        "# Exit code 0 means that the cluster has done its work (autoShutdown), or was stopped: no restart.",
        "Restart=on-failure",
        f"RestartSec={RESTART_DELAY_S}",
        "# A configuration error (2), or a port or name in use (5), would fail again. Something that may appear later,",
        "# such as an address or a file on a disk that is mounted late, causes neither.",
        f"RestartPreventExitStatus={int(ExitCode.USAGE)} {int(ExitCode.CONFLICT)}",
        "# The launcher resets the watchdog while its actors answer. If they hang, systemd kills the launcher and",
        "# starts it again. Members keep running. It uses SIGKILL, because a core dump would contain the cookie.",
        f"WatchdogSec={WATCHDOG_S}",
        "WatchdogSignal=SIGKILL",
        "# If the kernel kills a member for its memory, the agent restarts it. The default stops the whole service.",
        "OOMPolicy=continue",
    ]


def _render_limits(service: SystemdService) -> UnitLines:
    lines = [
        "# The actors need a descriptor for each member and a connection for each location; the default is 1024.",
        f"LimitNOFILE={NOFILE_LIMITS}",
        "# Threads of members count here, too; their agents limit them.",
        "TasksMax=infinity",
        "# Members inherit the following restrictions, which do not affect ordinary services.",
    ]
    if list_other_users(service):
        lines += ["# No NoNewPrivileges=yes: agents here start members as other users, with the rights of these users."]
    else:
        lines += ["# Must be `no` if a member needs sudo or file capabilities."]
        if service.is_user_service or service.run_as_user is not None:
            lines += ["# Then remove LockPersonality and ProtectKernel..., too: for any user but root they imply it."]
        lines += ["NoNewPrivileges=yes"]
    lines += ["LockPersonality=yes"]
    if not service.is_user_service:
        lines += ["ProtectKernelModules=yes", "ProtectKernelLogs=yes"]
    return lines


def _render_cgroups(service: SystemdService) -> UnitLines:
    if not any(list_configured_limits(service.spec)):
        return [] if service.is_user_service else ["ProtectControlGroups=yes"]
    return [
        "# Members with memoryLimitMegabytes or cpuLimit get control groups below that of the service.",
        DELEGATE_SETTING,
        "# The kernel lets systemd start the next launcher only in a group that gives no controllers to its children.",
        "# So members that keep running have no limits until the next launcher, which sets them again.",
        f"ExecStopPost=-/bin/sh -c '{DISABLE_CONTROLLERS}'",
    ]


def _escape_percent(text: str) -> str:
    return text.replace("%", "%%")


def _end_line(text: str) -> str:
    """Append a space to a text that ends in a backslash, so that systemd does not join the next line."""
    return f"{text} " if text.endswith("\\") else text


def quote_argument(text: str) -> str:
    """Return one argument of a command line, quoted by the rules of systemd.service(5)."""
    if re.fullmatch(r"[A-Za-z0-9_./:=@+-]+", text):
        return text
    escaped = _escape_percent(text).replace("\\", "\\\\").replace('"', '\\"').replace("$", "$$")
    return f'"{escaped}"'


def quote_program(path: str) -> str:
    """A program's path is quoted differently from an argument, because systemd replaces no variables in it."""
    if re.search(r"[\"'\\]", path):
        raise OperationError(f"systemd cannot start a program whose path has quotes or backslashes: move {path}")
    return _escape_percent(path) if re.fullmatch(r"\S+", path) else f'"{_escape_percent(path)}"'


def format_directory(path: str) -> str:
    """Format a directory as an unquoted unit file value, which systemd reads to the end of the line."""
    # systemd would drop a blank at the end, and join the next line after a backslash.
    return _escape_percent(path) + ("/" if path.endswith(("\\", " ")) else "")


def list_other_users(service: SystemdService) -> list[str]:
    """Return the agents whose members run as another user than the launcher."""
    own = service.run_as_user or (_get_own_user() if service.is_user_service else "root")
    return [f"{agent.agent_type} ({agent.user})" for agent in service.spec.agents if agent.user not in {None, own}]


def _get_own_user() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        # A container may have no name for the user.
        return str(os.geteuid())
