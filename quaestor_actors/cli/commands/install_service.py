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
import tempfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import click

from quaestor_actors.adapters.members.limit_rights import rights_of
from quaestor_actors.adapters.records.runtime_directory import base_directory, home_of, make_folders
from quaestor_actors.cli.options import config_option
from quaestor_actors.config import CLUSTER_FILE, find_leading_file, load_balancer, load_cluster
from quaestor_actors.config.loaded import LoadedCluster
from quaestor_actors.core.diagnosis.limit_rights import DELEGATE, obstacle_of_machine, unenforced, wanted_limits
from quaestor_actors.core.spec import ClusterSpec, ShutdownAction
from quaestor_actors.core.tree.readiness import TREE_START_S, ended_within_s, ready_within_s, stopped_within_s
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.util.directory_names import current_folder

COMMAND = "quaestor"
SYSTEM_UNITS = Path("/etc/systemd/system")
SERVICE_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The default PATH of a system service, see systemd.exec(5)."""
MARGIN_S = 30.0
"""Added to the launcher's own deadlines, so that systemd never acts before the launcher."""
WATCHDOG_S = 30
RESTART_PAUSE_S = 2
DESCRIPTORS = "65536:524288"
"""Soft and hard limit; the hard one is systemd's own default."""
RELEASE_GROUP = (
    'own=$$(sed -n s/^0:://p /proc/self/cgroup); echo -cpu -memory > "/sys/fs/cgroup$${own%%/.control}'
    '/cgroup.subtree_control"'
)
"""Does for a launcher that was killed what it does at its end. systemd runs it in `.control` below the service."""
UNIT_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9:_.-]{0,199}")
"""The names that systemd.unit(5) allows, without templates and escapes."""
Lines = list[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """A cluster as a systemd service."""

    name: str
    spec: ClusterSpec
    command: Path
    """The quaestor command, absolute."""
    verb: str
    directory: Path
    """The folder of the configuration, absolute."""
    per_user: bool
    """Whether the user's own service manager runs it, and not the system's."""
    run_as: str | None = None
    """The user of a system service; None: root."""

    @property
    def folder(self) -> str:
        """The name of its folders in /run and /var/log; after a colon systemd would read the name of a link."""
        return self.name.replace(":", "-")


def unit_text(service: Service) -> str:
    """Return the unit file; a comment above each line says why it is there."""
    install = ["[Install]", f"WantedBy={'default' if service.per_user else 'multi-user'}.target"]
    sections = (_unit(service), [*_running(service), *_keeping(service), *_limits(service), *_groups(service)], install)
    return "\n".join("\n".join(lines) + "\n" for lines in sections)


def _unit(service: Service) -> Lines:
    directory = re.sub(r'["\\]', r"\\\g<0>", _literal(str(service.directory)))
    lines = [
        f"# Written by `quaestor install-service`. To change a line, run: {_systemctl(service)} edit {service.name}",
        "",
        "[Unit]",
        f"Description=quaestor cluster {_ended(_literal(service.spec.name))}",
    ]
    if not service.per_user:
        lines += [
            "# Members may need names and addresses of the network when they start.",
            "Wants=network-online.target",
            "After=network-online.target",
            "# It starts after the disk with the program is mounted. Agents wait for the files that members need.",
            f"RequiresMountsFor={quoted_program(str(service.command))}",
        ]
    return [
        *lines,
        "# It starts after the disk with the configuration is mounted.",
        f'RequiresMountsFor="{directory}"',
        "# systemd never gives up starting it: members must not run without a supervisor.",
        "StartLimitIntervalSec=0",
    ]


def _systemctl(service: Service) -> str:
    return "systemctl --user" if service.per_user else "systemctl"


def _running(service: Service) -> Lines:
    ready_s = TREE_START_S + ready_within_s(service.spec)
    arguments = " ".join(quoted(text) for text in (service.verb, "--configDir", str(service.directory)))
    return [
        "[Service]",
        "# The service counts as started when all members serve, or after the longest start-up deadline,",
        f"# which is {ready_s:g} s with this configuration.",
        "Type=notify",
        f"TimeoutStartSec={math.ceil(ready_s + MARGIN_S)}",
        "# Only the launcher reports the state of the service, not its members.",
        "NotifyAccess=main",
        f"ExecStart={quoted_program(str(service.command))} {arguments}",
        "# SIGHUP reads the configuration again; one with errors is reported and changes nothing.",
        "ExecReload=/bin/kill -HUP $MAINPID",
        "# Members start here unless their agent has a workingDirectory. If it is missing, the history is used.",
        f"WorkingDirectory=-{directory_value(str(service.directory))}",
        *_identity(service),
    ]


def _identity(service: Service) -> Lines:
    if service.run_as is None:
        return []
    return [
        f"User={_literal(service.run_as)}",
        "# Its files stay when the service stops. The next start uses them to find the members that keep running.",
        f"RuntimeDirectory={service.folder}",
        "RuntimeDirectoryMode=0700",
        "RuntimeDirectoryPreserve=yes",
        f"LogsDirectory={service.folder}",
        "LogsDirectoryMode=0700",
        "# The secrets of the configuration in force survive a reboot here.",
        f"StateDirectory=quaestor-secrets/{service.folder}",
        "StateDirectoryMode=0700",
        (
            f"Environment=QUAESTOR_RUNTIME_DIR=/run/{service.folder} QUAESTOR_LOG_DIR=/var/log/{service.folder} "
            f"QUAESTOR_SECRETS_DIR=/var/lib/quaestor-secrets/{service.folder}"
        ),
    ]


def _keeping(service: Service) -> Lines:
    stopped_s = stopped_within_s(service.spec)
    ended = [agent.agent_type for agent in service.spec.agents if agent.shutdown_action is ShutdownAction.KILL]
    return [
        "# Only the launcher gets the signal. It stops, in order, the members whose clusterShutdownAction is Kill",
        f"# ({', '.join(ended) or 'none here'}); the others keep running, and the next start adopts them.",
        "KillMode=process",
        f"# With this configuration members have {stopped_s:g} s to finish requests and to end. Then the launcher",
        "# kills them; systemd kills the launcher only if that hangs.",
        f"TimeoutStopSec={math.ceil(ended_within_s(service.spec) + MARGIN_S)}",
        "# Exit code 0 means that the cluster has done its work (autoShutdown), or was stopped: no restart.",
        "Restart=on-failure",
        f"RestartSec={RESTART_PAUSE_S}",
        "# A configuration error (2), or a port or name in use (5), would fail again. Something that may appear later,",
        "# such as a program on a disk that is mounted late, never causes exit code 2.",
        f"RestartPreventExitStatus={int(ExitCode.USAGE)} {int(ExitCode.CONFLICT)}",
        "# The launcher resets the watchdog while its actors answer. If they hang, systemd kills the launcher and",
        "# starts it again. Members keep running. It uses SIGKILL, because a core dump would contain the cookie.",
        f"WatchdogSec={WATCHDOG_S}",
        "WatchdogSignal=SIGKILL",
        "# If the kernel kills a member for its memory, the agent restarts it. The default stops the whole service.",
        "OOMPolicy=continue",
    ]


def _limits(service: Service) -> Lines:
    lines = [
        "# The actors need a descriptor for each member and a connection for each location; the default is 1024.",
        f"LimitNOFILE={DESCRIPTORS}",
        "# Threads of members count here, too; their agents limit them.",
        "TasksMax=infinity",
        "# Members inherit the following restrictions, which do not affect ordinary services.",
    ]
    if _agents_of_other_users(service):
        lines += ["# No NoNewPrivileges=yes: agents here start members as other users, with the rights of these users."]
    else:
        lines += ["# Must be `no` if a member needs sudo or file capabilities."]
        if service.per_user or service.run_as is not None:
            lines += ["# Then remove LockPersonality and ProtectKernel..., too: for any user but root they imply it."]
        lines += ["NoNewPrivileges=yes"]
    lines += ["LockPersonality=yes"]
    if not service.per_user:
        lines += ["ProtectKernelModules=yes", "ProtectKernelLogs=yes"]
    return lines


def _groups(service: Service) -> Lines:
    if not any(wanted_limits(service.spec)):
        return [] if service.per_user else ["ProtectControlGroups=yes"]
    return [
        "# Members with memoryLimitMegabytes or cpuLimit get control groups below that of the service.",
        DELEGATE,
        "# The kernel lets systemd start the next launcher only in a group that gives no controllers to its children.",
        "# So members that keep running have no limits until the next launcher, which sets them again.",
        f"ExecStopPost=-/bin/sh -c '{RELEASE_GROUP}'",
    ]


def _literal(text: str) -> str:
    """Return text in which systemd replaces nothing; `%` begins a specifier."""
    return text.replace("%", "%%")


def _ended(text: str) -> str:
    """Return text that can end a line; a backslash at the end would join the next line."""
    return f"{text} " if text.endswith("\\") else text


def quoted(text: str) -> str:
    """Return one argument of a command line, quoted by the rules of systemd.service(5)."""
    if re.fullmatch(r"[A-Za-z0-9_./:=@+-]+", text):
        return text
    escaped = _literal(text).replace("\\", "\\\\").replace('"', '\\"').replace("$", "$$")
    return f'"{escaped}"'


def quoted_program(path: str) -> str:
    """Return the path of a command line's program, in which systemd replaces no variables.

    Raises:
        OperationError: systemd cannot start a program with such a name.
    """
    if re.search(r"[\"'\\]", path):
        raise OperationError(f"systemd cannot start a program whose path has quotes or backslashes: move {path}")
    return _literal(path) if re.fullmatch(r"\S+", path) else f'"{_literal(path)}"'


def directory_value(path: str) -> str:
    """Return a path as the value of a setting, which systemd reads to the end of the line, without quotes."""
    # systemd would drop a blank at the end, and join the next line after a backslash.
    return _literal(path) + ("/" if path.endswith(("\\", " ")) else "")


def _plain(path: Path) -> Path:
    """Return a path that a unit file can contain.

    Raises:
        OperationError: it has characters that cannot be printed.
    """
    text = str(path)
    if not text.isprintable():
        raise OperationError(
            f"a unit file cannot contain {text!r}: rename the directory or file with unprintable characters"
        )
    return path


def _own_command() -> Path:
    called = Path(sys.argv[0]).absolute()
    scripts = Path(sysconfig.get_path("scripts"))
    # Not resolved: the link to the command may lead to another release tomorrow.
    for found in (called, scripts / COMMAND):
        if found.name == COMMAND and found.is_file() and os.access(found, os.X_OK):
            return _plain(Path(os.path.abspath(found)))  # noqa: PTH100 - resolve() would follow links
    raise OperationError(f"there is no {COMMAND} command at {called} or in {scripts}: install quaestor-actors with pip")


def _load(directory: Path | None, environ: Mapping[str, str]) -> tuple[str, Path, LoadedCluster]:
    """Return the verb for a configuration, its folder, and the loaded configuration, as the service will find them.

    Raises:
        ConfigError: there is no configuration, or it cannot be used.
    """
    found, leading = find_leading_file(directory, cwd=current_folder())
    is_cluster = leading == CLUSTER_FILE
    load: Callable[..., LoadedCluster] = load_cluster if is_cluster else load_balancer
    found = _plain(Path(os.path.abspath(found)))  # noqa: PTH100 - resolve() would follow links
    # The service runs in this folder, and executables may be relative to it.
    with contextlib.chdir(found):
        return "cluster" if is_cluster else "load-balancer", found, load(found, environ=environ)


def _variables(service: Service, loaded: LoadedCluster) -> str:
    """Return a remark on the variables of this shell that the configuration uses; empty: there are none."""
    used = [name for name, value in loaded.configuration.secrets.items() if value and name in os.environ]
    if not (names := [name for name in used if name != "PATH"]):
        return ""
    return (
        f"the configuration uses {', '.join(names)} of this shell, and the service does not inherit variables; "
        f"set them with `{_systemctl(service)} edit {service.name}`, as Environment={names[0]}=VALUE below [Service]"
    )


def _agents_of_other_users(service: Service) -> list[str]:
    """Return the agents whose members run as another user than the launcher."""
    own = service.run_as or (_own_name() if service.per_user else "root")
    return [f"{agent.agent_type} ({agent.user})" for agent in service.spec.agents if agent.user not in {None, own}]


def _own_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        # A container may have no name for the user.
        return str(os.geteuid())


def _check_users(service: Service) -> None:
    others = _agents_of_other_users(service)
    if others and (service.per_user or service.run_as is not None):
        raise click.UsageError(f"only a service of root can start members as other users: {', '.join(others)}")


def _exposed(service: Service) -> str | None:
    """Return a warning if another user than root or the service's own could change the program or configuration."""
    if service.per_user:
        return None
    trusted = {0} if service.run_as is None else {0, pwd.getpwnam(service.run_as).pw_uid}
    for path in (service.command, Path(sys.prefix), service.directory):
        for place in (path, *path.parents):
            found = place.stat()
            writable = found.st_mode & 0o022 and not found.st_mode & stat.S_ISVTX
            if found.st_uid not in trusted or writable:
                user = service.run_as or "root"
                return f"{place} can be changed by others, who can thereby run any program as {user}"
    return None


def _impossible_limits(spec: ClusterSpec) -> Iterator[str]:
    """Yield warnings about the limits that no unit can make possible on this machine."""
    if wanted := list(wanted_limits(spec)):
        rights = rights_of(os.getpid(), base_directory(os.environ) / spec.name / "agents")
        for agent, controller in wanted:
            if (found := obstacle_of_machine(rights, controller)) is not None:
                yield str(unenforced(agent, controller, found, if_started_here=False))


def _default_path(name: str, *, per_user: bool) -> Path:
    if not per_user:
        return SYSTEM_UNITS / f"{name}.service"
    config = os.environ.get("XDG_CONFIG_HOME")
    if not config:
        if (home := home_of(os.environ)) is None:
            raise OperationError("this user has no home directory for units: choose a file with --output")
        config = str(home / ".config")
    return Path(config) / "systemd" / "user" / f"{name}.service"


def write_unit(path: Path, text: str, *, force: bool) -> bool:
    """Write the file whole or not at all; return False if it exists with this content.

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
        make_folders(path.parent)
        _replace(path, text)
    except OSError as error:
        raise OperationError(
            f"cannot write {path}: {error.strerror}; run as root, or use --user, or choose a file with --output"
        ) from error
    return True


def _replace(path: Path, text: str) -> None:
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
            # systemd warns about a unit that not every user can read.
            os.fchmod(descriptor, 0o644)
            file.flush()
            os.fsync(descriptor)
        Path(temporary).replace(path)
    except BaseException:
        Path(temporary).unlink()
        raise


def next_steps(service: Service, path: Path) -> list[str]:
    """Return the commands that start the service."""
    systemctl = _systemctl(service)
    target = _default_path(service.name, per_user=service.per_user)
    steps = [] if path == target else [shlex.join(["install", "-D", "-m", "644", str(path), str(target)])]
    steps += [f"{systemctl} daemon-reload", f"{systemctl} enable --now {service.name}"]
    if service.per_user:
        return [*steps, "loginctl enable-linger    # to run also while you are not logged in", "quaestor status"]
    place = "/run/quaestor" if service.run_as is None else f"/run/{service.folder}"
    status = f"env QUAESTOR_RUNTIME_DIR={place} {shlex.quote(str(service.command))} status"
    return [*steps, status if service.run_as is None else f"sudo -u {shlex.quote(service.run_as)} {status}"]


def _unit_name(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    if value is None:
        return None
    name = value.removesuffix(".service")
    if not UNIT_NAME.fullmatch(name):
        raise click.BadParameter("a name has only letters, digits and : _ . -, and begins with a letter or digit")
    return name


def _existing_user(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    if value is None:
        return None
    try:
        found = pwd.getpwnam(value)
    except KeyError:
        raise click.BadParameter(f"there is no user {value}") from None
    return None if found.pw_uid == 0 else value


@click.command("install-service")
@config_option
@click.option("--name", callback=_unit_name, help="Name of the service. Default: quaestor-CLUSTER.")
@click.option("--user", "per_user", is_flag=True, help="Install a user service instead of a system service.")
@click.option(
    "--run-as", metavar="USER", callback=_existing_user, help="User that runs a system service. Default: root."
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
    environ = os.environ if per_user else {**others, "PATH": SERVICE_PATH}
    verb, directory, loaded = _load(config_directory, environ)
    service = Service(
        name=name or "quaestor-" + re.sub(r"[^A-Za-z0-9:_.-]", "-", loaded.spec.name)[:100],
        spec=loaded.spec,
        command=_own_command(),
        verb=verb,
        directory=directory,
        per_user=per_user,
        run_as=run_as,
    )
    _check_users(service)
    for remark in (*loaded.warnings, *_impossible_limits(loaded.spec), _variables(service, loaded), _exposed(service)):
        if remark:
            click.echo(remark, err=True)
    _write_or_print(service, output, force=force)


def _write_or_print(service: Service, output: Path | None, *, force: bool) -> None:
    text = unit_text(service)
    if output == Path("-"):
        click.echo(text, nl=False)
        return
    path = Path(output or _default_path(service.name, per_user=service.per_user)).absolute()
    click.echo(f"{path}: {'written' if write_unit(path, text, force=force) else 'is up to date'}")
    click.echo("Next:")
    for step in next_steps(service, path):
        click.echo(f"  {step}")
