"""Starts a member's process with everything that its `LaunchSpec` asks for, or explains why it does not start.

Most members are started by posix_spawn(3), in a third of a millisecond. A folder, a umask, a user or limits of
their own need a real fork, which takes some milliseconds. No step waits long for a user's path or name: see
`util.bounded`.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import functools
import os
import pwd
import resource
import shlex
import signal
import subprocess
import sys
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.adapters.machine import spawning
from quaestor_actors.adapters.machine.file_limit import limit_of_the_user
from quaestor_actors.adapters.members import etcd_start, member_groups
from quaestor_actors.adapters.members.marks import MEMBER_VARIABLE, branded_children
from quaestor_actors.adapters.output.output_file import open_output
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.environment import FENCING_TOKEN_VARIABLE, STORE_PASSWORD_VARIABLE
from quaestor_actors.core.etcd.flags import is_derived, without_variables_of_others
from quaestor_actors.core.member.telemetry import named_variables, without_names
from quaestor_actors.core.placeholders import filled
from quaestor_actors.core.spec import KEY_VALUE_STORE, UNLIMITED
from quaestor_actors.errors import SpawnError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.directory_names import followed, moved_away, replaced_current_folder
from quaestor_actors.util.mounts import is_on_root_disk

_NOT_INHERITED = frozenset({STORE_PASSWORD_VARIABLE, MEMBER_VARIABLE})
_STDERR = 2
_POLL_S = 0.01
_FIRST_LINE = 256
"""The system reads no more of a script to find its interpreter; see execve(2)."""
_MOST_GROUPS = 65_536
"""NGROUPS_MAX of Linux."""
_DEFAULT_SHELL = "/bin/sh"
"""The meaning of an empty field in the user database; see passwd(5)."""


def start_process(
    spec: LaunchSpec, *, mark: str, port: int | None, environment: Mapping[str, str], log_path: Path
) -> int:
    """Start a member in a session of its own, and return its pid.

    Raises:
        SpawnError: the process could not be started; nothing is left behind.
    """
    if spec.working_directory is None and (folder := replaced_current_folder()) is not None:
        # Another folder has taken the name of the one in which the cluster was launched.
        spec = replace(spec, working_directory=folder)
    try:
        spec = in_its_release(spec)
        account = account_of(spec)
        variables = _variables(spec, account, mark=mark, port=port, environment=environment)
        command = command_line(spec, port)
        if spec.agent_type == KEY_VALUE_STORE and is_derived(command[1:]):
            command, variables = etcd_start.build_start(command, variables, _etcd_options(spec, account, mark))
            # The start changes the user itself.
            account = None
        log = _open_log(log_path)
        try:
            return _start(spec, account, command, variables, log, mark)
        finally:
            os.close(log)
    except UnresponsiveError as error:
        raise SpawnError(str(error)) from error
    except OSError as error:
        raise SpawnError(_start_fault(spec, error)) from error
    except subprocess.SubprocessError as error:
        raise SpawnError(_preparation_fault(spec)) from error
    except ValueError as error:
        # An unclosed quote, a NUL, or `=` in a variable's name; a specification from Python may have them.
        raise SpawnError(f"{error}; check the arguments and the environment of agent {spec.agent_type}") from error


def _etcd_options(spec: LaunchSpec, account: Account | None, mark: str) -> etcd_start.StartOptions:
    other = None if account is None or account.is_own else account
    return etcd_start.StartOptions(
        directory=mark.partition("/agents/")[0],
        host_name=spec.host_name,
        is_program_found=spec.is_program_found,
        account=None if other is None else etcd_start.EtcdAccount(other.uid, other.gid, other.groups),
    )


def in_its_release(spec: LaunchSpec) -> LaunchSpec:
    """Return a specification that leads to its release, even if the links in it lead to another one by now.

    Raises:
        UnresponsiveError: a link does not answer.
    """
    moved = moved_away(spec.links)
    if not moved:
        return spec
    try:
        words = [followed(word, moved) for word in _split(spec.arguments)]
    except ValueError:
        # A quote is not closed. The start itself reports that.
        return spec
    return replace(
        spec,
        executable=None if spec.executable is None else followed(spec.executable, moved),
        arguments=shlex.join(words),
        environment=tuple((name, followed(value, moved)) for name, value in spec.environment),
        working_directory=None if spec.working_directory is None else followed(spec.working_directory, moved),
    )


# The command


@functools.lru_cache(maxsize=256)
def _split(arguments: str) -> tuple[str, ...]:
    # Agents start the same line again and again, and splitting is slow next to the rest of a start.
    return tuple(shlex.split(arguments))


def command_line(spec: LaunchSpec, port: int | None) -> list[str]:
    """Return the argument vector of a member.

    The Python that runs this project also runs a `.py` file without the executable bit. The system runs everything
    else, and honours `#!`.

    Raises:
        SpawnError: there is no executable.
        ValueError: a quote in the arguments is not closed.
        UnresponsiveError: the program does not answer.
    """
    if spec.executable is None:
        raise SpawnError(f"no executable; set executablePath of agent {spec.agent_type}")
    arguments = [filled(argument, host_name=spec.host_name, port=port) for argument in _split(spec.arguments)]
    program = spec.executable
    interpreted = program.endswith(".py") and not bounded.read(program, os.access, program, os.X_OK)
    return [*([sys.executable] if interpreted else []), program, *arguments]


# The environment


def without_secrets(environment: Mapping[str, str]) -> Mapping[str, str]:
    """Return the part of the cluster's environment that its child processes may inherit.

    The mark of a member is not in it. A member may have launched the cluster, as Jupyter's terminal does. With the mark
    all processes of the cluster would count as that member's, and a warden would end itself with the member. For the
    same reason their traces must not name that member.
    """
    return {name: value for name, value in without_names(environment).items() if name not in _NOT_INHERITED}


def for_directory(environment: Mapping[str, str], directory: str | None) -> Mapping[str, str]:
    """Return what a process inherits that starts in a directory; None: in the current one.

    A shell looks at the directories in `PWD` and `OLDPWD`, and would wait for a dead mount that it does not need.
    """
    names = ("OLDPWD",) if directory is None else ("PWD", "OLDPWD")
    hazards = [name for name in names if name in environment and not is_on_root_disk(environment[name])]
    return {name: value for name, value in environment.items() if name not in hazards} if hazards else environment


def _variables(
    spec: LaunchSpec, account: Account | None, *, mark: str, port: int | None, environment: Mapping[str, str]
) -> dict[str, str]:
    """Return a member's environment; of two variables with the same name, the later one counts."""
    variables = {
        **_inherited(spec, environment),
        **({} if spec.token is None else {FENCING_TOKEN_VARIABLE: str(spec.token)}),
        **(account.variables if account else {}),
        **dict(spec.secrets),
        **{name: filled(value, host_name=spec.host_name, port=port) for name, value in spec.environment},
        MEMBER_VARIABLE: mark,
    }
    return {**variables, **named_variables(variables, mark, host=os.uname().nodename, instance=str(uuid.uuid4()))}


def _inherited(spec: LaunchSpec, environment: Mapping[str, str]) -> Mapping[str, str]:
    kept = for_directory(without_secrets(environment), spec.working_directory)
    if spec.agent_type != KEY_VALUE_STORE:
        return kept
    try:
        return without_variables_of_others(shlex.split(spec.arguments), kept)
    except ValueError:
        # A quote is not closed. The start itself reports that.
        return kept


# The user


@dataclass(frozen=True, slots=True, kw_only=True)
class Account:
    """A user of this machine, with everything that a login as that user would bring."""

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]
    """The primary group and the supplementary ones."""
    home: str
    shell: str

    @property
    def is_own(self) -> bool:
        """True when this process already runs as that user."""
        return self.uid == os.geteuid()

    @property
    def variables(self) -> Mapping[str, str]:
        """The variables from which programs learn their user; see environ(7)."""
        return {"HOME": self.home, "USER": self.name, "LOGNAME": self.name, "SHELL": self.shell}


def account_of(spec: LaunchSpec) -> Account | None:
    """Return the account that a member runs as; None if its agent names no user.

    Every start looks it up anew, so a changed group membership counts from the next start on.

    Raises:
        SpawnError: there is no such user, this process may not become that user, or the name service does not answer.
    """
    if spec.user is None:
        return None
    try:
        account = bounded.read(f"the name service for the user {spec.user}", _find_account, spec.user)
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
    groups, count = (ctypes.c_uint32 * _MOST_GROUPS)(), ctypes.c_int(_MOST_GROUPS)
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
    except (KeyError, OverflowError):
        return None


# The process


def _open_log(path: Path) -> int:
    try:
        return open_output(path)
    except OSError as error:
        raise SpawnError(
            f"cannot write its output: {error.strerror}: {path}; "
            "the directory must be writable, and the file must be neither a link nor a pipe without a reader"
        ) from error


def _is_plain(spec: LaunchSpec, account: Account | None) -> bool:
    changes_user = account is not None and not account.is_own
    return not changes_user and spec.working_directory is None and spec.umask is None and not _has_limits(spec)


def _has_limits(spec: LaunchSpec) -> bool:
    return bool(spec.rlimits) or spec.control_group is not None


def _start(
    spec: LaunchSpec, account: Account | None, command: list[str], environment: Mapping[str, str], log: int, mark: str
) -> int:
    """Start a process on another thread. If it is slow to become its program, it counts as started.

    Raises:
        UnresponsiveError: its directory or program does not answer; the process is killed.
    """
    if bounded.has_late_calls():
        # Each start on a dead mount would take a wait, and leave a process that even SIGKILL may not end.
        check_paths(spec)
    if _is_plain(spec, account):
        # `subprocess.Popen` takes three times as long.
        start = functools.partial(spawning.spawn, command, environment, output=log, defaults=_prepare_once())
    else:
        start = functools.partial(_start_prepared, spec, account, command, environment, log)
    with branded_children(mark), limit_of_the_user():
        call = bounded.Call(start)
        call.wait(bounded.patience_s())
    while not call.wait(_POLL_S):
        for pid in spawning.unstarted_children(call.thread_id):
            try:
                check_paths(spec)
            except UnresponsiveError:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                call.abandon(lambda killed: os.waitpid(killed, 0))
                raise
            return call.result() if call.wait(0) else pid
    return call.result()


def check_paths(spec: LaunchSpec) -> None:
    """Check that the directory, the program and the interpreter of a start answer, whether they exist or not.

    Raises:
        UnresponsiveError: one of them does not.
    """
    if spec.working_directory is not None:
        paths.require_answer(spec.working_directory)
    try:
        if spec.executable is not None:
            missing_interpreter(spec.executable)
    except UnresponsiveError:
        raise
    except OSError:
        return


@functools.cache
def _prepare_once() -> tuple[int, ...]:
    """Prepare this process for starting members; return the signals that must have their default effect in them."""
    _keep_descriptors_private()
    # A pidfd tells the end of each member. Thespian's handler would connect to this process first, for each of them.
    if callable(signal.getsignal(signal.SIGCHLD)):
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    # Python ignores two signals for itself, and programs would inherit that. Those with a handler get their default
    # effect anyway, and sooner if they are named.
    handled = (number for number in signal.valid_signals() if callable(signal.getsignal(number)))
    return (signal.SIGPIPE, signal.SIGXFSZ, *handled)


def _keep_descriptors_private() -> None:
    """Keep the descriptors that this process inherited from its members.

    Descriptors that Python opens are private from the start (PEP 446).
    """
    inherited = [int(entry.name) for entry in Path("/proc/self/fd").iterdir()]
    for descriptor in inherited:
        if descriptor <= _STDERR:
            continue
        try:
            os.set_inheritable(descriptor, False)  # noqa: FBT003 - positional only
        except OSError as error:
            # The descriptor that read the folder is among its entries.
            if error.errno != errno.EBADF:
                raise


def _start_prepared(
    spec: LaunchSpec, account: Account | None, command: list[str], environment: Mapping[str, str], log: int
) -> int:
    """Start a process with a folder, a umask, a user or limits of its own."""
    prepare = _preparation(spec, account)
    switch = account if account is not None and not account.is_own and prepare is None else None
    child = subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=subprocess.STDOUT,
        env=environment,
        start_new_session=True,
        cwd=spec.working_directory,
        umask=-1 if spec.umask is None else spec.umask,
        user=switch.uid if switch else None,
        group=switch.gid if switch else None,
        extra_groups=switch.groups if switch else None,
        # With a function it forks, and then waits without the interpreter's lock.
        preexec_fn=prepare or (os.getpid if spawning.POPEN_BLOCKS_THREADS else None),  # noqa: PLW1509 - it takes no lock, and limits can be set in no other way
    )
    # `processes.reap` reaps it through its pidfd, so Popen must not wait for it.
    child.returncode = 0
    return child.pid


def _preparation(spec: LaunchSpec, account: Account | None) -> Callable[[], None] | None:
    """Return the function that the new process runs before it becomes the program; None without any limits.

    Only a Python function can set limits there. Set on the running program, they would come after it has read them.
    Set on the supervisor, they would bind the supervisor, hard limits for good. The function also changes the user,
    because only root may raise a hard limit, and only the cluster's user may enter the control group.
    """
    if not _has_limits(spec):
        return None
    limits = tuple((_limit_number(name), value) for name, value in spec.rlimits)

    def prepare() -> None:
        if spec.control_group is not None:
            member_groups.join(Path(spec.control_group))
        for number, value in limits:
            resource.setrlimit(number, (value, value))
        if account is not None and not account.is_own:
            os.setgroups(account.groups)
            os.setresgid(account.gid, account.gid, account.gid)
            os.setresuid(account.uid, account.uid, account.uid)

    return prepare


def _limit_number(name: str) -> int:
    number: int = getattr(resource, f"RLIMIT_{name.upper()}")
    return number


# Why a start failed


def _start_fault(spec: LaunchSpec, error: OSError) -> str:
    """Return why the system did not start a process; the cause comes first, and the remedy last."""
    resources = {errno.EAGAIN, errno.ENOMEM}
    if error.filename in {None, spec.working_directory} and error.errno not in resources:
        return _preparation_fault(spec)
    path = str(error.filename or spec.executable)
    if error.errno == errno.ENOENT and os.path.exists(path):  # noqa: PTH110 - Path's raises where a folder may not be entered
        return _loader_fault(path)
    return f"{error.strerror}: {path}; {_remedy(path, spec, error.errno)}"


def _loader_fault(path: str) -> str:
    """Return why the system does not find what has to load a program that exists."""
    with contextlib.suppress(OSError):
        if missing := missing_interpreter(path):
            return f"{missing}; install that program, or correct the line"
    return f"{path} was built for another system, and its loader does not exist here; build it for this one"


def missing_interpreter(path: str) -> str:
    """Return that the interpreter in the first line of a script does not exist; empty if it does, or there is none.

    Raises:
        OSError: the script cannot be read, or it or its interpreter does not answer.
    """
    first = bounded.read(path, _read_first_line, path)
    words = first.removeprefix(b"#!").split() if first.startswith(b"#!") else []
    if not words or bounded.read(interpreter := os.fsdecode(words[0]), _is_there, interpreter):
        return ""
    return f"there is no program {interpreter}, which the first line of {path} names"


def _read_first_line(path: str) -> bytes:
    with paths.open_regular(path) as program:
        return program.read(_FIRST_LINE).partition(b"\n")[0]


def _is_there(path: str) -> bool:
    bounded.ask_server(path)
    return os.path.exists(path)  # noqa: PTH110 - Path's raises where a folder may not be entered


def _preparation_fault(spec: LaunchSpec) -> str:
    """Return why the preparation of a new process failed: its folder, a limit, or the change of user."""
    folder = spec.working_directory
    if folder is not None and not (os.path.isdir(folder) and os.access(folder, os.X_OK)):  # noqa: PTH112 - raises not
        return f"cannot enter the working directory {folder}; create it, or correct workingDirectory"
    for name, value in spec.rlimits:
        _, highest = resource.getrlimit(_limit_number(name))
        if highest != resource.RLIM_INFINITY and (value == UNLIMITED or value > highest):
            return (
                f"its limit {name}: {_limit_text(value)} is above the hard limit {highest} of the cluster; lower it, "
                f"or start the cluster with a higher one (systemd: Limit{name.upper()}=)"
            )
    asked = [f"{name}: {_limit_text(value)}" for name, value in spec.rlimits]
    asked += [f"user: {spec.user}"] if spec.user is not None else []
    return f"the system refuses {', '.join(asked)}; the cluster lacks the privilege, see capabilities(7)"


def _limit_text(limit: int) -> str:
    return "unlimited" if limit == UNLIMITED else str(limit)


def _remedy(path: str, spec: LaunchSpec, number: int | None) -> str:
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
        case errno.ENOMEM:
            return "free memory, or start fewer members"
        case _:
            return "execve(2) lists the causes"
