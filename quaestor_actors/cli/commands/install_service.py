"""`quaestor install-service`: write the systemd unit file of a cluster."""

from __future__ import annotations

import contextlib
import os
import pwd
import re
import shlex
import stat
import sys
import sysconfig
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

import click

from quaestor_actors.adapters.members.limit_rights import detect_rights
from quaestor_actors.adapters.records.runtime_directory import (
    find_default_log_directory,
    find_home_directory,
    find_runtime_base_directory,
    make_directories,
)
from quaestor_actors.cli.options import config_directory_option
from quaestor_actors.config import CLUSTER_FILE, find_main_config_file, load_cluster, load_standalone_balancer
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.core.diagnosis.limit_rights import (
    build_limit_warning,
    find_machine_problem,
    list_configured_limits,
)
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.operations.queries.configuration import load_from_disk
from quaestor_actors.operations.views.systemd_unit import (
    SERVICE_SEARCH_PATH,
    SystemdService,
    find_log_base,
    format_systemctl,
    list_other_users,
    render_unit_file,
)
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.directory_names import find_current_directory

PROGRAM_NAME = "quaestor"
SYSTEM_UNIT_DIRECTORY = Path("/etc/systemd/system")
UNIT_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9:_.-]{0,199}")
"""What systemd.unit(5) allows, without templates and escapes."""


def _require_printable(path: Path) -> Path:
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
            return _require_printable(Path(os.path.abspath(found)))  # noqa: PTH100 - resolve() would follow links
    raise OperationError(
        f"there is no {PROGRAM_NAME} command at {called} or in {scripts}: install quaestor into this environment"
    )


def _name_service(cluster: str) -> str:
    return "quaestor-" + re.sub(r"[^A-Za-z0-9:_.-]", "-", cluster)[:100]


def _load_configuration(
    directory: Path | None, environ: Mapping[str, str], *, name: str | None, run_as: str | None
) -> tuple[str, Path, LoadedClusterConfig]:
    """Return the subcommand, the directory and the loaded configuration, as the service will find them."""
    found, leading = find_main_config_file(directory, cwd=find_current_directory())
    is_cluster = leading == CLUSTER_FILE
    found = _require_printable(Path(os.path.abspath(found)))  # noqa: PTH100 - resolve() would follow links

    def find_logs(cluster: str) -> Path:
        if run_as is None:
            return find_default_log_directory(environ, cluster)
        return find_log_base(name or _name_service(cluster)) / cluster

    def load() -> LoadedClusterConfig:
        if is_cluster:
            return load_from_disk(partial(load_cluster, found, environ=environ), find_logs)
        return load_standalone_balancer(found, environ=environ)

    # The service runs in this directory, and executables may be relative to it.
    with contextlib.chdir(found):
        try:
            loaded = load()
        except ConfigError:
            if run_as is None or os.geteuid() != 0:
                raise
            # Secret files must belong to their reader. Root tries first, because the user may get the files later.
            with _acting_as(pwd.getpwnam(run_as)):
                loaded = load()
    return "cluster" if is_cluster else "load-balancer", found, loaded


@contextlib.contextmanager
def _acting_as(user: pwd.struct_passwd) -> Iterator[None]:
    """Exchange root's rights for those of a user, until the block ends."""
    with contextlib.ExitStack() as undo:
        undo.callback(os.setgroups, os.getgroups())
        undo.callback(os.setresgid, *os.getresgid())
        undo.callback(os.setresuid, *os.getresuid())
        os.initgroups(user.pw_name, user.pw_gid)
        os.setresgid(user.pw_gid, user.pw_gid, -1)
        os.setresuid(user.pw_uid, user.pw_uid, -1)
        yield


def _warn_of_variables(service: SystemdService, loaded: LoadedClusterConfig) -> str:
    used = [name for name, value in loaded.configuration.secrets.items() if value and name in os.environ]
    if not (names := [name for name in used if name not in {"PATH", "HOME"}]):
        return ""
    return (
        f"the configuration uses {', '.join(names)} of this shell, and the service does not inherit variables; "
        f"set them with `{format_systemctl(service)} edit {service.name}`, as Environment={names[0]}=VALUE "
        "below [Service]"
    )


def _check_users(service: SystemdService) -> None:
    others = list_other_users(service)
    if others and (service.is_user_service or service.run_as_user is not None):
        raise click.UsageError(f"only a service of root can start members as other users: {', '.join(others)}")


def _warn_of_paths(service: SystemdService) -> str | None:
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


def _warn_of_limits(spec: ClusterSpec) -> Iterator[str]:
    """These are the limits that this machine cannot enforce, whatever the unit says."""
    if wanted := list(list_configured_limits(spec)):
        rights = detect_rights(os.getpid(), find_runtime_base_directory(os.environ) / spec.name / "agents")
        for agent, controller in wanted:
            if (found := find_machine_problem(rights, controller)) is not None:
                yield str(build_limit_warning(agent, controller, found, if_started_here=False))


def _get_unit_path(name: str, *, per_user: bool) -> Path:
    if not per_user:
        return SYSTEM_UNIT_DIRECTORY / f"{name}.service"
    config = os.environ.get("XDG_CONFIG_HOME")
    if not config:
        if (home := find_home_directory(os.environ)) is None:
            raise OperationError("this user has no home directory for units: choose a file with --output")
        config = str(home / ".config")
    return Path(config) / "systemd" / "user" / f"{name}.service"


def write_unit(path: Path, text: str, *, force: bool) -> bool:
    """Return False if the file has this content already. One that differs is replaced only with `force`."""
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
    systemctl = format_systemctl(service)
    target = _get_unit_path(service.name, per_user=service.is_user_service)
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
    if not UNIT_NAME.fullmatch(name):
        raise click.BadParameter("a name has only letters, digits and : _ . -, and begins with a letter or digit")
    return name


def _parse_user(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    if value is None:
        return None
    try:
        found = pwd.getpwnam(value)
    except KeyError:
        raise click.BadParameter(f"there is no user {value}") from None
    return None if found.pw_uid == 0 else value


@click.command("install-service")
@config_directory_option
@click.option("--name", callback=_parse_unit_name, help="Name of the service. Default: quaestor-CLUSTER.")
@click.option("--user", "per_user", is_flag=True, help="Install a user service instead of a system service.")
@click.option("--run-as", metavar="USER", callback=_parse_user, help="User that runs a system service. Default: root.")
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
    home = {} if run_as is None else {"HOME": pwd.getpwnam(run_as).pw_dir}
    environ = os.environ if per_user else {**others, **home, "PATH": SERVICE_SEARCH_PATH}
    subcommand, directory, loaded = _load_configuration(config_directory, environ, name=name, run_as=run_as)
    service = SystemdService(
        name=name or _name_service(loaded.spec.name),
        spec=loaded.spec,
        program=_find_own_program(),
        subcommand=subcommand,
        config_directory=directory,
        is_user_service=per_user,
        run_as_user=run_as,
    )
    _check_users(service)
    for remark in (
        *loaded.warnings,
        *_warn_of_limits(loaded.spec),
        _warn_of_variables(service, loaded),
        _warn_of_paths(service),
    ):
        if remark:
            click.echo(remark, err=True)
    _output_unit(service, output, force=force)


def _output_unit(service: SystemdService, output: Path | None, *, force: bool) -> None:
    text = render_unit_file(service)
    if output == Path("-"):
        click.echo(text, nl=False)
        return
    path = Path(output or _get_unit_path(service.name, per_user=service.is_user_service)).absolute()
    click.echo(f"{path}: {'written' if write_unit(path, text, force=force) else 'is up to date'}")
    click.echo("Next:")
    for step in list_next_steps(service, path):
        click.echo(f"  {step}")
