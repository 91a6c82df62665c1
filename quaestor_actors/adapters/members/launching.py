"""Starts a member's process with everything that its `LaunchSpec` asks for, or explains why it does not start.

Most members are started by posix_spawn(3), in a third of a millisecond. A directory, a umask, a user or limits of
their own need a real fork, which takes some milliseconds. No step waits long for a user's path or name: see
`util.bounded`.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import functools
import operator
import os
import pwd
import resource
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import fields, replace
from pathlib import Path

from quaestor_actors.adapters.machine import control_groups, inheritance, spawning
from quaestor_actors.adapters.members.membership import MEMBER_TAG_VARIABLE, tag_next_child
from quaestor_actors.adapters.output.output_file import open_output
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.environment import FENCING_TOKEN_VARIABLE, STORE_PASSWORD_VARIABLE
from quaestor_actors.core.etcd.flags import drop_foreign_etcd_variables, has_generated_arguments
from quaestor_actors.core.member.telemetry import build_telemetry_variables, strip_member_attributes
from quaestor_actors.core.spec import KEY_VALUE_STORE, UNLIMITED
from quaestor_actors.errors import SpawnError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_replaced_cwd, find_retargeted_links, follow_links
from quaestor_actors.util.interpreter import (
    describe_missing_interpreter,
    loads_only_from_root_disk,
    suggest_interpreter_remedy,
)
from quaestor_actors.util.mounts import is_on_root_disk

_UNINHERITED_VARIABLES = frozenset({STORE_PASSWORD_VARIABLE, MEMBER_TAG_VARIABLE})
_FIELDS_WITHOUT_FORK = frozenset(
    {
        *("agent_type", "executable", "arguments", "host_name", "port", "release", "links", "is_program_found"),
        *("environment", "secrets", "token", "number", "member_value", "has_notify_socket", "watchdog_s", "main_pid"),
        *("only_main_may_notify", "is_notify_socket_abstract"),
        # These take effect through the account and through `control_group`.
        *("user", "memory_limit_bytes", "cpu_limit"),
    }
)
"""A start that sets any other field of `LaunchSpec` takes `_fork`."""
PIPE_DIRECTORY = Path("/proc/self/fd")
"""A log path in this directory names the pipe of an `output_relay.OutputRelay`."""
_STDERR_FD = 2
_POLL_INTERVAL_S = 0.01
_MAX_GROUPS = 65_536
"""Of one user, on Linux (NGROUPS_MAX)."""
_DEFAULT_SHELL = "/bin/sh"
"""What an empty field in the user database stands for; see passwd(5)."""


def start_process(
    spec: LaunchSpec, *, tag: str, port: int | None, environment: Mapping[str, str], log_path: Path
) -> int:
    """Return the pid. `processes.spawn` has the contract."""
    if spec.working_directory is None and (directory := find_replaced_cwd()) is not None:
        # Another directory has taken the name of the one in which the cluster was launched.
        spec = replace(spec, working_directory=directory)
    inheritance.release_spare_descriptors()
    try:
        spec = pin_links(spec)
        account = look_up_account(spec)
        variables = build_environment(spec, account, tag=tag, port=port, environment=environment)
        command = build_command(spec, port)
        if spec.agent_type == KEY_VALUE_STORE and has_generated_arguments(command[1:]):
            command, variables = _wrap_etcd(command, variables, spec, account, tag)
            # The wrapper changes the user itself.
            account = None
        log = _open_log(log_path)
        try:
            return _start(spec, account, command, variables, log, tag)
        finally:
            os.close(log)
    except UnresponsiveError as error:
        raise SpawnError(str(error)) from error
    except OSError as error:
        raise SpawnError(_explain_start_error(spec, error)) from error
    except subprocess.SubprocessError as error:
        raise SpawnError(explain_preexec_error(spec)) from error
    except ValueError as error:
        # An unclosed quote, a NUL, or `=` in a variable's name; a specification from Python may have them.
        raise SpawnError(f"{error}; check the arguments and the environment of agent {spec.agent_type}") from error
    finally:
        inheritance.take_spare_descriptors()


def _start(
    spec: LaunchSpec, account: Account | None, command: list[str], variables: Mapping[str, str], log: int, tag: str
) -> int:
    """Return the pid, even if the process is slow to reach exec. A start that may block is made on another thread.

    If its directory or program does not answer, kill the process and raise `UnresponsiveError`.
    """
    if bounded.has_hanging_calls():
        # Each start on a dead mount would take a wait, and leave a process that even SIGKILL may not end.
        require_responsive_paths(spec)
    if _can_use_posix_spawn(spec, account):
        # `subprocess.Popen` takes three times as long.
        signals = prepare_spawning()
        if loads_only_from_root_disk(command[0]):
            with tag_next_child(tag, spec.main_pid), inheritance.use_original_file_limit():
                return spawning.spawn_holding_gil(command, variables, output=log, default_signals=signals)
        start = functools.partial(spawning.spawn, command, variables, output=log, default_signals=signals)
    else:
        start = functools.partial(_fork, spec, account, command, variables, log)
    with tag_next_child(tag, spec.main_pid), inheritance.use_original_file_limit():
        call = bounded.BackgroundCall(start)
        call.wait(bounded.current_timeout_s())
    while not call.wait(_POLL_INTERVAL_S):
        for pid in spawning.list_children_before_exec(call.thread_id):
            try:
                require_responsive_paths(spec)
            except UnresponsiveError:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                call.abandon(lambda killed: os.waitpid(killed, 0))
                raise
            return call.get_result() if call.wait(0) else pid
    return call.get_result()


def _open_log(path: Path) -> int:
    try:
        return os.open(path, os.O_RDWR) if path.parent == PIPE_DIRECTORY else open_output(path)
    except OSError as error:
        raise SpawnError(
            f"cannot write its output: {error.strerror}: {path}; "
            "the directory must be writable, and the file must be neither a link nor a pipe without a reader"
        ) from error


# The command


def build_command(spec: LaunchSpec, port: int | None) -> list[str]:
    """This Python runs a `.py` file without the executable bit. The system runs all else, and honours `#!`."""
    if spec.executable is None:
        raise SpawnError(f"no executable; set executablePath of agent {spec.agent_type}")
    arguments = [spec.fill_placeholders(argument, port=port) for argument in _split_arguments(spec.arguments)]
    program = spec.executable
    interpreted = program.endswith(".py") and not bounded.read_with_timeout(program, os.access, program, os.X_OK)
    return [*([sys.executable] if interpreted else []), program, *arguments]


@functools.lru_cache(maxsize=256)
def _split_arguments(arguments: str) -> tuple[str, ...]:
    # Agents start the same line again and again, and splitting is slow next to the rest of a start.
    return tuple(shlex.split(arguments))


def _wrap_etcd(
    command: list[str], variables: dict[str, str], spec: LaunchSpec, account: Account | None, tag: str
) -> tuple[list[str], dict[str, str]]:
    from quaestor_actors.adapters.members import etcd_start  # noqa: PLC0415 - only where the cluster runs an etcd

    other = None if account is None or account.is_current_user else account
    options = etcd_start.EtcdStartOptions(
        directory=tag.partition("/agents/")[0],
        host_name=spec.host_name,
        is_program_found=spec.is_program_found,
        account=None if other is None else etcd_start.EtcdUserAccount(other.uid, other.gid, other.groups),
    )
    return etcd_start.build_etcd_start_command(command, variables, options)


def pin_links(spec: LaunchSpec) -> LaunchSpec:
    """Replace the symlinks that have since changed by their original targets. It may raise `UnresponsiveError`."""
    moved = find_retargeted_links(spec.links)
    if not moved:
        return spec
    try:
        words = [follow_links(word, moved) for word in _split_arguments(spec.arguments)]
    except ValueError:
        # A quote is not closed. The start itself reports that.
        return spec
    program, directory = spec.executable, spec.working_directory
    return replace(
        spec,
        executable=None if program is None else follow_links(program, moved),
        arguments=shlex.join(words),
        environment=tuple((name, follow_links(value, moved)) for name, value in spec.environment),
        working_directory=None if directory is None else follow_links(directory, moved),
    )


def require_responsive_paths(spec: LaunchSpec) -> None:
    """Raise `UnresponsiveError` if the directory, program or interpreter does not answer. They need not exist."""
    if spec.working_directory is not None:
        paths.require_answer(spec.working_directory)
    try:
        if spec.executable is not None:
            describe_missing_interpreter(spec.executable)
    except UnresponsiveError:
        raise
    except OSError:
        return


# The environment


def build_environment(
    spec: LaunchSpec, account: Account | None, *, tag: str, port: int | None, environment: Mapping[str, str]
) -> dict[str, str]:
    variables = {
        **_inherit(spec, environment),
        **({} if spec.token is None else {FENCING_TOKEN_VARIABLE: str(spec.token)}),
        **(account.login_variables if account else {}),
        **dict(spec.secrets),
        **{name: spec.fill_placeholders(value, port=port) for name, value in spec.environment},
        MEMBER_TAG_VARIABLE: tag,
    }
    variables |= build_telemetry_variables(variables, tag, host=os.uname().nodename, instance=_draw_uuid())
    return variables


def _inherit(spec: LaunchSpec, environment: Mapping[str, str]) -> Mapping[str, str]:
    kept = drop_risky_pwd(drop_uninherited(environment), spec.working_directory)
    if spec.agent_type != KEY_VALUE_STORE:
        return kept
    try:
        return drop_foreign_etcd_variables(shlex.split(spec.arguments), kept)
    except ValueError:
        # A quote is not closed. The start itself reports that.
        return kept


def drop_uninherited(environment: Mapping[str, str]) -> Mapping[str, str]:
    """Leave out etcd's password, and what identifies a member: its tag and its tracing attributes.

    The cluster has the latter if it was launched from within a member, such as Jupyter's terminal. With that tag, all
    its processes would count as that member's, and a fencing watchdog would kill itself along with the member.
    """
    kept = dict(strip_member_attributes(environment))
    for name in _UNINHERITED_VARIABLES:
        kept.pop(name, None)
    return kept


def drop_risky_pwd(environment: Mapping[str, str], directory: str | None) -> Mapping[str, str]:
    """Leave out `PWD` and `OLDPWD` if they name a file system that could hang.

    A shell accesses both at its start, and would block on a dead mount that it does not even need. A process without a
    working `directory` of its own keeps `PWD`.
    """
    names = ("OLDPWD",) if directory is None else ("PWD", "OLDPWD")
    hazards = [name for name in names if name in environment and not is_on_root_disk(environment[name])]
    return {name: value for name, value in environment.items() if name not in hazards} if hazards else environment


def _draw_uuid() -> str:
    """Return a random UUID (RFC 9562, version 4), in a fraction of the time of `uuid.uuid4`."""
    digits = os.urandom(16).hex()
    variant = "89ab"[int(digits[16], 16) % 4]
    return f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-{variant}{digits[17:20]}-{digits[20:]}"


# The user


@dataclass(frozen=True, slots=True, kw_only=True)
class Account:
    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]
    """The primary group and the supplementary ones."""
    home: str
    shell: str

    @property
    def is_current_user(self) -> bool:
        return self.uid == os.geteuid()

    @property
    def login_variables(self) -> Mapping[str, str]:
        """The variables from which programs learn their user; see environ(7)."""
        return {"HOME": self.home, "USER": self.name, "LOGNAME": self.name, "SHELL": self.shell}


def look_up_account(spec: LaunchSpec) -> Account | None:
    """Return None if the agent names no user.

    Every start looks it up anew, so a changed group membership counts from the next start on.

    Raises:
        SpawnError: there is no such user, this process may not become that user, or the name service does not answer.
    """
    if spec.user is None:
        return None
    try:
        account = bounded.read_with_timeout(f"the name service for the user {spec.user}", _find_account, spec.user)
    except UnresponsiveError as error:
        raise SpawnError(str(error)) from error
    if account is None:
        raise SpawnError(
            f"there is no user '{spec.user}' on this machine; create it, or name one that `getent passwd` lists"
        )
    if os.geteuid() not in {0, account.uid}:
        raise SpawnError(f"only root can start members as {spec.user}; run the cluster as root, or remove `user`")
    return account


def _find_account(user: str) -> Account | None:
    if (entry := _find_user(user)) is None:
        return None
    # `os.getgrouplist` would hold the interpreter's lock while it waits.
    groups, count = (ctypes.c_uint32 * _MAX_GROUPS)(), ctypes.c_int(_MAX_GROUPS)
    getgrouplist = ctypes.CDLL(None).getgrouplist
    getgrouplist(os.fsencode(entry.pw_name), ctypes.c_uint32(entry.pw_gid), groups, ctypes.byref(count))
    return Account(
        name=entry.pw_name,
        uid=entry.pw_uid,
        gid=entry.pw_gid,
        groups=tuple(groups[: count.value]),
        home=entry.pw_dir,
        shell=entry.pw_shell or _DEFAULT_SHELL,
    )


def _find_user(user: str) -> pwd.struct_passwd | None:
    try:
        return pwd.getpwnam(user)
    except KeyError:
        # Not a name; perhaps a number.
        pass
    except ValueError:
        # A NUL, which no name has.
        return None
    if not (user.isascii() and user.isdecimal()):
        return None
    try:
        return pwd.getpwuid(int(user))
    # A number beyond the type of user ids overflows.
    except KeyError, OverflowError:
        return None


# Starts by posix_spawn


def _can_use_posix_spawn(spec: LaunchSpec, account: Account | None) -> bool:
    changes_user = account is not None and not account.is_current_user
    # posix_spawn searches no PATH. Only a stop command may name its program in that way.
    is_path = "/" in (spec.executable or "")
    spec_class: type = type(spec)
    return is_path and not changes_user and _build_field_check(spec_class)(spec)


@functools.cache
def _build_field_check(spec_class: type) -> Callable[[LaunchSpec], bool]:
    """Return a quick function that tells whether all fields that need a fork are unset."""
    others = [each for each in fields(spec_class) if each.name not in _FIELDS_WITHOUT_FORK]
    get_values = operator.attrgetter(*(each.name for each in others))
    unset_values = [(None, (), each.default) for each in others]
    return lambda spec: all(map(operator.contains, unset_values, get_values(spec), strict=True))


@functools.cache
def prepare_spawning() -> tuple[int, ...]:
    """Prepare this process once for starting members, and return the signals whose handling they reset."""
    hide_descriptors()
    # A pidfd tells the end of each member. Thespian's handler would connect to this process first, for each of them.
    if callable(signal.getsignal(signal.SIGCHLD)):
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    # Python ignores two signals for itself, and programs would inherit that. Those with a handler get their default
    # effect anyway, and sooner if they are named.
    handled = (number for number in signal.valid_signals() if callable(signal.getsignal(number)))
    return (signal.SIGPIPE, signal.SIGXFSZ, *handled)


def hide_descriptors() -> None:
    """Keep members from inheriting what this process has inherited. What Python opens is private anyway (PEP 446)."""
    inherited = [int(entry.name) for entry in Path("/proc/self/fd").iterdir()]
    for descriptor in inherited:
        if descriptor <= _STDERR_FD:
            continue
        try:
            os.set_inheritable(descriptor, False)  # noqa: FBT003 - positional only
        except OSError as error:
            # The descriptor that read the directory is among its entries.
            if error.errno != errno.EBADF:
                raise


# Starts by fork


def _fork(spec: LaunchSpec, account: Account | None, command: list[str], variables: Mapping[str, str], log: int) -> int:
    has_limits = spec.rlimits or spec.control_group is not None
    prepare = functools.partial(confine, spec, account) if has_limits else None
    switch = account if account is not None and not account.is_current_user and prepare is None else None
    child = subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=subprocess.STDOUT,
        env=variables,
        start_new_session=True,
        cwd=spec.working_directory,
        umask=-1 if spec.umask is None else spec.umask,
        user=switch.uid if switch else None,
        group=switch.gid if switch else None,
        extra_groups=switch.groups if switch else None,
        preexec_fn=prepare,  # noqa: PLW1509 - it takes no lock, and limits can be set in no other way
    )
    # `processes.reap` reaps it through its pidfd, so Popen must not wait for it.
    child.returncode = 0
    return child.pid


def confine(spec: LaunchSpec, account: Account | None) -> None:
    """Give this process a member's control group, limits and user, between fork and exec.

    There is no other good moment to set limits. After the exec, the program may already have read them. Before the
    fork, they would also bind the supervisor, which could never raise a hard limit again.

    The user comes last: only root may raise a hard limit, and only the cluster's user may enter the control group.
    """
    if spec.control_group is not None:
        _join_cgroup(Path(spec.control_group))
    for name, value in spec.rlimits:
        resource.setrlimit(get_rlimit_constant(name), (value, value))
    if account is not None and not account.is_current_user:
        os.setgroups(account.groups)
        os.setresgid(account.gid, account.gid, account.gid)
        os.setresuid(account.uid, account.uid, account.uid)


def _join_cgroup(group: Path) -> None:
    try:
        control_groups.write_control_file(group / "cgroup.procs", "0")
    except OSError as error:
        # Standard error is already the member's log.
        os.write(_STDERR_FD, os.fsencode(f"quaestor: this member runs without its limits: {error.strerror}: {group}\n"))


def get_rlimit_constant(name: str) -> int:
    number: int = getattr(resource, f"RLIMIT_{name.upper()}")
    return number


# Why a start failed


def _explain_start_error(spec: LaunchSpec, error: OSError) -> str:
    """The cause comes first, and the remedy last."""
    resources = {errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE}
    if error.filename in {None, spec.working_directory} and error.errno not in resources:
        return explain_preexec_error(spec, error.strerror or "")
    path = str(error.filename or spec.executable)
    if error.errno == errno.ENOENT and os.path.exists(path):  # noqa: PTH110 - Path's raises where a directory may not be entered
        return _explain_missing_loader(path)
    return f"{error.strerror}: {path}; {_suggest_remedy(path, spec, error.errno)}"


def _explain_missing_loader(path: str) -> str:
    with contextlib.suppress(OSError):
        if missing := describe_missing_interpreter(path):
            return f"{missing}; {suggest_interpreter_remedy(missing)}"
    return f"{path} exists, but its loader or that of its interpreter does not; it is probably for another system"


def explain_preexec_error(spec: LaunchSpec, system_error: str = "") -> str:
    """Blame the directory, a limit, or the change of user. `system_error` is the system's text, if it is known."""
    directory = spec.working_directory
    if directory is not None and not (os.path.isdir(directory) and os.access(directory, os.X_OK)):  # noqa: PTH112 - raises not
        return f"cannot enter the working directory {directory}; create it, or correct workingDirectory"
    for name, value in spec.rlimits:
        _, highest = resource.getrlimit(get_rlimit_constant(name))
        if highest != resource.RLIM_INFINITY and (value == UNLIMITED or value > highest):
            return (
                f"its limit {name}: {_format_limit(value)} is above the hard limit {highest} of the cluster; lower it, "
                f"or start the cluster with a higher one (systemd: Limit{name.upper()}=)"
            )
    asked = [f"{name}: {_format_limit(value)}" for name, value in spec.rlimits]
    asked += [f"user: {spec.user}"] if spec.user is not None else []
    if not asked:
        return f"its process failed before the start of its program: {system_error or 'the cause is not known'}"
    return f"the system refuses {', '.join(asked)}; probably the cluster lacks the privilege, see capabilities(7)"


def _format_limit(limit: int) -> str:
    return "unlimited" if limit == UNLIMITED else str(limit)


def _suggest_remedy(path: str, spec: LaunchSpec, number: int | None) -> str:  # noqa: PLR0911 - a table
    match number:
        case errno.ENOENT if os.path.lexists(path):
            return "it is a link to a file that does not exist; correct the link"
        case errno.ENOENT:
            return "install it, or correct executablePath"
        case errno.EACCES:
            user = "this user" if spec.user is None else spec.user
            return f"{user} must be allowed to execute it, as a file, and to enter the directories above it"
        case errno.ENOEXEC:
            return "its first line must be `#!` and an interpreter, or it must be a program for this machine"
        case errno.E2BIG:
            return "shorten its arguments and environment"
        case errno.ETXTBSY:
            return "something still writes to it; replace programs by renaming"
        case errno.EAGAIN:
            return "a limit on processes is reached; raise it (nproc, or pids.max of the control group)"
        case errno.EMFILE | errno.ENFILE:
            return "the cluster or the machine has reached its limit of open files; raise it"
        case errno.ENOMEM:
            return "free memory, or start fewer members"
        case _:
            return "execve(2) lists the causes"
