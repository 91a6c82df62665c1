"""`quaestor install-service`: write the systemd unit file of a cluster."""

from __future__ import annotations

import contextlib
import math
import os
import pwd
import re
import shlex
import stat
import sys
import sysconfig
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import click

from quaestor_actors.adapters.members.limit_rights import detect_cgroup_rights
from quaestor_actors.adapters.records.runtime_directory import (
    find_home_directory,
    find_runtime_base_directory,
    make_directories,
)
from quaestor_actors.cli.options import config_option
from quaestor_actors.config import CLUSTER_FILE, find_main_config_file, load_cluster, load_standalone_balancer
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.core.diagnosis.limit_rights import (
    SYSTEMD_DELEGATE_SETTING,
    build_limit_warning,
    find_machine_cgroup_problem,
    list_configured_limits,
)
from quaestor_actors.core.spec import ClusterSpec, ShutdownAction
from quaestor_actors.core.tree.readiness import (
    TREE_START_ALLOWANCE_S,
    compute_max_member_stop_s,
    compute_max_shutdown_s,
    compute_max_startup_s,
)
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.directory_names import find_current_directory

PROGRAM_NAME = "quaestor"
SYSTEM_UNIT_DIRECTORY = Path("/etc/systemd/system")
SERVICE_SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The default PATH of a system service, see systemd.exec(5)."""
TIMEOUT_MARGIN_S = 30.0
"""The seconds added to the launcher's own deadlines, so that systemd never acts before the launcher."""
SYSTEMD_WATCHDOG_TIMEOUT_S = 30
RESTART_DELAY_S = 2
NOFILE_LIMITS = "65536:524288"
"""The service's soft and hard limits of open files.

The hard limit is systemd's own default.
"""
RELEASE_CGROUP_SCRIPT = (
    'own=$$(sed -n s/^0:://p /proc/self/cgroup); echo -cpu -memory > "/sys/fs/cgroup$${own%%/.control}'
    '/cgroup.subtree_control"'
)
"""The shell script that turns off the CPU and memory controllers of the service's cgroup after a stop.

A launcher does this itself when it exits, but not when it is killed. systemd runs the script in the child cgroup

`.control`, so the script strips that suffix from its own cgroup's path.
"""
UNIT_NAME_PATTERN = re.compile(r"[A-Za-z0-9_][A-Za-z0-9:_.-]{0,199}")
"""The pattern of the unit names that systemd.unit(5) allows, without templates and escapes."""
UnitLines = list[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class SystemdService:
    """The settings from which a cluster's systemd unit file is written."""

    name: str
    spec: ClusterSpec
    program: Path
    """The absolute path of the `quaestor` program."""
    subcommand: str
    config_directory: Path
    """The absolute path of the configuration directory."""
    is_user_service: bool
    """Whether this is a user service (`systemctl --user`) instead of a system service."""
    run_as_user: str | None = None
    """The user that a system service runs as, or None for root."""

    @property
    def directory_name(self) -> str:
        """The name of the service's directories in /run and /var/log.

        It has no colons, because systemd reads what follows a colon as the name of a link.
        """
        return self.name.replace(":", "-")


def render_unit_file(service: SystemdService) -> str:
    """Return the text of a service's unit file, with comments that explain its settings."""
    install = ["[Install]", f"WantedBy={'default' if service.is_user_service else 'multi-user'}.target"]
    sections = (
        _render_unit_section(service),
        [
            *_render_start_settings(service),
            *_render_stop_settings(service),
            *_render_limit_settings(service),
            *_render_cgroup_settings(service),
        ],
        install,
    )
    return "\n".join("\n".join(lines) + "\n" for lines in sections)


def _render_unit_section(service: SystemdService) -> UnitLines:
    directory = re.sub(r'["\\]', r"\\\g<0>", _escape_specifiers(str(service.config_directory)))
    lines = [
        (
            "# Written by `quaestor install-service`. "
            f"To change a line, run: {_format_systemctl(service)} edit {service.name}"
        ),
        "",
        "[Unit]",
        f"Description=quaestor cluster {_pad_trailing_backslash(_escape_specifiers(service.spec.name))}",
    ]
    if not service.is_user_service:
        lines += [
            "# Members may need names and addresses of the network when they start.",
            "Wants=network-online.target",
            "After=network-online.target",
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


def _format_systemctl(service: SystemdService) -> str:
    return "systemctl --user" if service.is_user_service else "systemctl"


def _render_start_settings(service: SystemdService) -> UnitLines:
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
        f"WorkingDirectory=-{format_directory_value(str(service.config_directory))}",
        *_render_user_settings(service),
    ]


def _render_user_settings(service: SystemdService) -> UnitLines:
    if service.run_as_user is None:
        return []
    return [
        f"User={_escape_specifiers(service.run_as_user)}",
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
            f"QUAESTOR_LOG_DIR=/var/log/{service.directory_name} "
            f"QUAESTOR_SECRETS_DIR=/var/lib/quaestor-secrets/{service.directory_name}"
        ),
    ]


def _render_stop_settings(service: SystemdService) -> UnitLines:
    stopped_s = compute_max_member_stop_s(service.spec)
    ended = [agent.agent_type for agent in service.spec.agents if agent.shutdown_action is ShutdownAction.KILL]
    return [
        "# Only the launcher gets the signal. It stops, in order, the members whose clusterShutdownAction is Kill",
        f"# ({', '.join(ended) or 'none here'}); the others keep running, and the next start adopts them.",
        "KillMode=process",
        f"# With this configuration members have {stopped_s:g} s to finish requests and to end. Then the launcher",
        "# kills them; systemd kills the launcher only if that hangs.",
        f"TimeoutStopSec={math.ceil(compute_max_shutdown_s(service.spec) + TIMEOUT_MARGIN_S)}",
        "# Exit code 0 means that the cluster has done its work (autoShutdown), or was stopped: no restart.",
        "Restart=on-failure",
        f"RestartSec={RESTART_DELAY_S}",
        "# A configuration error (2), or a port or name in use (5), would fail again. Something that may appear later,",
        "# such as a program on a disk that is mounted late, never causes exit code 2.",
        f"RestartPreventExitStatus={int(ExitCode.USAGE)} {int(ExitCode.CONFLICT)}",
        "# The launcher resets the watchdog while its actors answer. If they hang, systemd kills the launcher and",
        "# starts it again. Members keep running. It uses SIGKILL, because a core dump would contain the cookie.",
        f"WatchdogSec={SYSTEMD_WATCHDOG_TIMEOUT_S}",
        "WatchdogSignal=SIGKILL",
        "# If the kernel kills a member for its memory, the agent restarts it. The default stops the whole service.",
        "OOMPolicy=continue",
    ]


def _render_limit_settings(service: SystemdService) -> UnitLines:
    lines = [
        "# The actors need a descriptor for each member and a connection for each location; the default is 1024.",
        f"LimitNOFILE={NOFILE_LIMITS}",
        "# Threads of members count here, too; their agents limit them.",
        "TasksMax=infinity",
        "# Members inherit the following restrictions, which do not affect ordinary services.",
    ]
    if _list_agents_of_other_users(service):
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


def _render_cgroup_settings(service: SystemdService) -> UnitLines:
    if not any(list_configured_limits(service.spec)):
        return [] if service.is_user_service else ["ProtectControlGroups=yes"]
    return [
        "# Members with memoryLimitMegabytes or cpuLimit get control groups below that of the service.",
        SYSTEMD_DELEGATE_SETTING,
        "# The kernel lets systemd start the next launcher only in a group that gives no controllers to its children.",
        "# So members that keep running have no limits until the next launcher, which sets them again.",
        f"ExecStopPost=-/bin/sh -c '{RELEASE_CGROUP_SCRIPT}'",
    ]


def _escape_specifiers(text: str) -> str:
    """Escape `%` in a text, so that systemd does not expand it as a specifier."""
    return text.replace("%", "%%")


def _pad_trailing_backslash(text: str) -> str:
    """Append a space to a text that ends in a backslash, so that systemd does not join the next line."""
    return f"{text} " if text.endswith("\\") else text


def quote_argument(text: str) -> str:
    """Return one argument of a command line, quoted by the rules of systemd.service(5)."""
    if re.fullmatch(r"[A-Za-z0-9_./:=@+-]+", text):
        return text
    escaped = _escape_specifiers(text).replace("\\", "\\\\").replace('"', '\\"').replace("$", "$$")
    return f'"{escaped}"'


def quote_program(path: str) -> str:
    """Quote a program's path for a unit file's command line.

    systemd replaces no variables in that path.

    Raises:
        OperationError: systemd cannot start a program with such a name.
    """
    if re.search(r"[\"'\\]", path):
        raise OperationError(f"systemd cannot start a program whose path has quotes or backslashes: move {path}")
    return _escape_specifiers(path) if re.fullmatch(r"\S+", path) else f'"{_escape_specifiers(path)}"'


def format_directory_value(path: str) -> str:
    """Format a directory as an unquoted unit file value, which systemd reads to the end of the line."""
    # systemd would drop a blank at the end, and join the next line after a backslash.
    return _escape_specifiers(path) + ("/" if path.endswith(("\\", " ")) else "")


def _require_printable_path(path: Path) -> Path:
    """Return a path unchanged, after checking that a unit file can contain it.

    Raises:
        OperationError: it has characters that cannot be printed.
    """
    text = str(path)
    if not text.isprintable():
        raise OperationError(
            f"a unit file cannot contain {text!r}: rename the directory or file with unprintable characters"
        )
    return path


def _find_own_program() -> Path:
    called = Path(sys.argv[0]).absolute()
    scripts = Path(sysconfig.get_path("scripts"))
    # Not resolved: the link to the command may lead to another release tomorrow.
    for found in (called, scripts / PROGRAM_NAME):
        if found.name == PROGRAM_NAME and found.is_file() and os.access(found, os.X_OK):
            return _require_printable_path(Path(os.path.abspath(found)))  # noqa: PTH100 - resolve() would follow links
    raise OperationError(
        f"there is no {PROGRAM_NAME} command at {called} or in {scripts}: install quaestor-actors with pip"
    )


def _load_configuration(directory: Path | None, environ: Mapping[str, str]) -> tuple[str, Path, LoadedClusterConfig]:
    """Return the subcommand, the directory and the loaded configuration, as the service will find them.

    Raises:
        ConfigError: there is no configuration, or it cannot be used.
    """
    found, leading = find_main_config_file(directory, cwd=find_current_directory())
    is_cluster = leading == CLUSTER_FILE
    load: Callable[..., LoadedClusterConfig] = load_cluster if is_cluster else load_standalone_balancer
    found = _require_printable_path(Path(os.path.abspath(found)))  # noqa: PTH100 - resolve() would follow links
    # The service runs in this directory, and executables may be relative to it.
    with contextlib.chdir(found):
        return "cluster" if is_cluster else "load-balancer", found, load(found, environ=environ)


def _describe_shell_variables(service: SystemdService, loaded: LoadedClusterConfig) -> str:
    """Return a warning if the configuration uses variables of this shell, or else an empty string."""
    used = [name for name, value in loaded.configuration.secrets.items() if value and name in os.environ]
    if not (names := [name for name in used if name != "PATH"]):
        return ""
    return (
        f"the configuration uses {', '.join(names)} of this shell, and the service does not inherit variables; "
        f"set them with `{_format_systemctl(service)} edit {service.name}`, as Environment={names[0]}=VALUE "
        "below [Service]"
    )


def _list_agents_of_other_users(service: SystemdService) -> list[str]:
    """Return the agents whose members run as another user than the launcher."""
    own = service.run_as_user or (_get_own_user_name() if service.is_user_service else "root")
    return [f"{agent.agent_type} ({agent.user})" for agent in service.spec.agents if agent.user not in {None, own}]


def _get_own_user_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        # A container may have no name for the user.
        return str(os.geteuid())


def _check_can_switch_users(service: SystemdService) -> None:
    others = _list_agents_of_other_users(service)
    if others and (service.is_user_service or service.run_as_user is not None):
        raise click.UsageError(f"only a service of root can start members as other users: {', '.join(others)}")


def _describe_insecure_path(service: SystemdService) -> str | None:
    """Return a warning if another user could change the service's program or configuration.

    Only root and the service's own user are trusted.
    """
    if service.is_user_service:
        return None
    trusted = {0} if service.run_as_user is None else {0, pwd.getpwnam(service.run_as_user).pw_uid}
    for path in (service.program, Path(sys.prefix), service.config_directory):
        for place in (path, *path.parents):
            found = place.stat()
            writable = found.st_mode & 0o022 and not found.st_mode & stat.S_ISVTX
            if found.st_uid not in trusted or writable:
                user = service.run_as_user or "root"
                return f"{place} can be changed by others, who can thereby run any program as {user}"
    return None


def _describe_unenforceable_limits(spec: ClusterSpec) -> Iterator[str]:
    """Yield a warning for each configured CPU or memory limit that this machine cannot enforce.

    No setting of the unit can make these limits work.
    """
    if wanted := list(list_configured_limits(spec)):
        rights = detect_cgroup_rights(os.getpid(), find_runtime_base_directory(os.environ) / spec.name / "agents")
        for agent, controller in wanted:
            if (found := find_machine_cgroup_problem(rights, controller)) is not None:
                yield str(build_limit_warning(agent, controller, found, if_started_here=False))


def _get_default_unit_path(name: str, *, per_user: bool) -> Path:
    if not per_user:
        return SYSTEM_UNIT_DIRECTORY / f"{name}.service"
    config = os.environ.get("XDG_CONFIG_HOME")
    if not config:
        if (home := find_home_directory(os.environ)) is None:
            raise OperationError("this user has no home directory for units: choose a file with --output")
        config = str(home / ".config")
    return Path(config) / "systemd" / "user" / f"{name}.service"


def write_unit(path: Path, text: str, *, force: bool) -> bool:
    """Write a unit file atomically, and return False if it already has this content.

    Raises:
        ConflictError: a different file exists, and `force` is not set.
        OperationError: the file cannot be written.
    """
    try:
        if path.is_file() and path.read_bytes() == text.encode():
            return False
        # Not exists(): a masked unit is a link to /dev/null.
        if os.path.lexists(path) and not force:
            raise ConflictError(f"{path} exists and is different: compare with --output -, or replace it with --force")
        make_directories(path.parent)
        # systemd warns about a unit that not every user can read.
        write_atomically(path, text, mode=0o644, is_synced=True)
    except OSError as error:
        raise OperationError(
            f"cannot write {path}: {error.strerror}; run as root, or use --user, or choose a file with --output"
        ) from error
    return True


def list_next_steps(service: SystemdService, path: Path) -> list[str]:
    """Return the commands that start the service."""
    systemctl = _format_systemctl(service)
    target = _get_default_unit_path(service.name, per_user=service.is_user_service)
    steps = [] if path == target else [shlex.join(["install", "-D", "-m", "644", str(path), str(target)])]
    steps += [f"{systemctl} daemon-reload", f"{systemctl} enable --now {service.name}"]
    if service.is_user_service:
        return [*steps, "loginctl enable-linger    # to run also while you are not logged in", "quaestor status"]
    place = "/run/quaestor" if service.run_as_user is None else f"/run/{service.directory_name}"
    status = f"env QUAESTOR_RUNTIME_DIR={place} {shlex.quote(str(service.program))} status"
    return [*steps, status if service.run_as_user is None else f"sudo -u {shlex.quote(service.run_as_user)} {status}"]


def _parse_unit_name(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    if value is None:
        return None
    name = value.removesuffix(".service")
    if not UNIT_NAME_PATTERN.fullmatch(name):
        raise click.BadParameter("a name has only letters, digits and : _ . -, and begins with a letter or digit")
    return name


def _parse_run_as_user(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    if value is None:
        return None
    try:
        found = pwd.getpwnam(value)
    except KeyError:
        raise click.BadParameter(f"there is no user {value}") from None
    return None if found.pw_uid == 0 else value


@click.command("install-service")
@config_option
@click.option("--name", callback=_parse_unit_name, help="Name of the service. Default: quaestor-CLUSTER.")
@click.option("--user", "per_user", is_flag=True, help="Install a user service instead of a system service.")
@click.option(
    "--run-as", metavar="USER", callback=_parse_run_as_user, help="User that runs a system service. Default: root."
)
@click.option(
    "--output",
    type=click.Path(path_type=Path, allow_dash=True),
    metavar="FILE",
    help="File to write, or - for standard output. Default: a file in systemd's unit directory.",
)
@click.option("--force", is_flag=True, help="Replace an existing file that differs.")
def install_service(
    *,
    config_directory: Path | None,
    name: str | None,
    per_user: bool,
    run_as: str | None,
    output: Path | None,
    force: bool,
) -> None:
    """Write the systemd unit file for a cluster or a standalone balancer.

    The command checks the configuration first. It does not start the service, but prints the commands that do.

    Example: quaestor install-service -c /etc/quaestor
    """
    if per_user and run_as is not None:
        raise click.UsageError("--run-as is for system services; with --user the service runs as you")
    # A system service has another home and other settings. `{env:NAME}` needs the other variables, and gets a remark.
    others = {name: value for name, value in os.environ.items() if not name.startswith(("QUAESTOR_", "XDG_", "HOME"))}
    environ = os.environ if per_user else {**others, "PATH": SERVICE_SEARCH_PATH}
    subcommand, directory, loaded = _load_configuration(config_directory, environ)
    service = SystemdService(
        name=name or "quaestor-" + re.sub(r"[^A-Za-z0-9:_.-]", "-", loaded.spec.name)[:100],
        spec=loaded.spec,
        program=_find_own_program(),
        subcommand=subcommand,
        config_directory=directory,
        is_user_service=per_user,
        run_as_user=run_as,
    )
    _check_can_switch_users(service)
    for remark in (
        *loaded.warnings,
        *_describe_unenforceable_limits(loaded.spec),
        _describe_shell_variables(service, loaded),
        _describe_insecure_path(service),
    ):
        if remark:
            click.echo(remark, err=True)
    _write_or_print_unit(service, output, force=force)


def _write_or_print_unit(service: SystemdService, output: Path | None, *, force: bool) -> None:
    text = render_unit_file(service)
    if output == Path("-"):
        click.echo(text, nl=False)
        return
    path = Path(output or _get_default_unit_path(service.name, per_user=service.is_user_service)).absolute()
    click.echo(f"{path}: {'written' if write_unit(path, text, force=force) else 'is up to date'}")
    click.echo("Next:")
    for step in list_next_steps(service, path):
        click.echo(f"  {step}")
