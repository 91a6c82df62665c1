"""Reading the configuration in a process of its own.

The validation library takes 18 MB and a tenth of a second. The memory is free again when that process ends, and the
launcher uses the time for other work.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import NoReturn

from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConfigError, ConfigFault, OperationError
from quaestor_actors.util import bounded, running_code, system_calls
from quaestor_actors.util.bounded import NO_ANSWER, UnresponsiveError
from quaestor_actors.util.directory_names import current_folder

CANCEL_S = 1.0
PATIENCE_S = 4.0
"""How long a reading waits for one path or name. It holds up no agent, and the path may have to be mounted first."""
CRASHED = 1
"""Exit code of a child process after an unexpected error."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """A configuration that was read."""

    spec: ClusterSpec
    files: tuple[Path, ...]
    """The files to watch, the leading one first; some may not exist yet."""
    loaded: tuple[Path, ...] = ()
    """The files that were read."""
    remarks: tuple[str, ...]
    """Warnings about settings that may not do what the user expects."""
    configuration: Configuration
    """What was read, for the history."""
    lacking: ConfigError | None = None
    """Everything that this machine lacks for the configuration. A cluster that lacks the same things can still use it:
    see `core.changes.plan`."""


class Reader:
    """A child process that reads a configuration while its parent does other work."""

    def __init__(self, read: Callable[[Path | None], Reading], directory: Path | None) -> None:
        """Begin to read the configuration of a folder; None: of the usual places.

        Raises:
            OperationError: the child process does not start.
        """
        self.began_at_ns = time.time_ns()
        try:
            self._answer, theirs = Pipe(duplex=False)
            sys.stdout.flush()
            self._pid = os.fork()
            if not self._pid:
                _read_and_end(theirs, read, directory)
            self._pidfd = system_calls.pidfd_open(self._pid)
        except OSError as error:
            raise OperationError(f"the configuration's reader does not start: {error.strerror or error}") from error
        theirs.close()

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when `result` has an answer."""
        return self._answer.fileno()

    def result(self, *, may_lack: bool = False) -> Reading:
        """Wait for the configuration.

        Args:
            may_lack: return the configuration even if this machine lacks something for it.

        Raises:
            ConfigError: the configuration cannot be used.
            OperationError: the child process ended without an answer.
        """
        try:
            answer = self._answer.recv()
        except EOFError as error:
            code = self._reap()
            # Other libraries may have been upgraded, too.
            remedy = "; quaestor was installed anew, so restart the cluster" if running_code.is_replaced() else ""
            raise OperationError(f"the configuration's reader exited with code {code} and no answer{remedy}") from error
        finally:
            self._answer.close()
        self._reap()
        if isinstance(answer, ConfigError):
            if answer.spec is None or not may_lack:
                raise answer
            file, remarks = Path(answer.leading_file), tuple(map(str, answer.faults))
            return Reading(
                spec=answer.spec, files=(file,), remarks=remarks, configuration=answer.configuration, lacking=answer
            )
        reading: Reading = answer
        return reading

    def cancel(self) -> None:
        """End the child process, and its process group if it leads one."""
        self._answer.close()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._pid, signal.SIGKILL)
        with contextlib.suppress(ProcessLookupError):
            system_calls.pidfd_send_signal(self._pidfd, signal.SIGKILL)
        self._reap()

    def _reap(self) -> int | None:
        """Return the child's exit code; None: it is not known. A process that waits for a disk ends later."""
        ended = select.poll()
        ended.register(self._pidfd)
        ended.poll(CANCEL_S * 1000)
        os.close(self._pidfd)
        try:
            pid, status = os.waitpid(self._pid, os.WNOHANG)
        except ChildProcessError:
            # The launcher reaps all its children.
            return None
        return os.waitstatus_to_exitcode(status) if pid else None


def _read_and_end(answer: Connection, read: Callable[[Path | None], Reading], directory: Path | None) -> NoReturn:
    code = CRASHED
    try:
        # Ctrl+C reaches the parent, too, which reports it.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        bounded.set_patience(PATIENCE_S)
        _send_outcome(answer, read, directory)
        code = 0
    except Exception:  # noqa: BLE001 - nothing above this function may run in the child
        sys.excepthook(*sys.exc_info())
    finally:
        if bounded.has_late_calls():
            # Such a thread may keep this process for good, and with it the locks and pipes of its parent.
            os.closerange(0, os.sysconf("SC_OPEN_MAX"))
        os._exit(code)


def _send_outcome(answer: Connection, read: Callable[[Path | None], Reading], directory: Path | None) -> None:
    try:
        outcome: Reading | ConfigError = read(directory)
    except ConfigError as error:
        outcome = error
    except UnresponsiveError as error:
        message = f"{NO_ANSWER}; bring its file system back"
        outcome = ConfigError(
            (ConfigFault(file=error.filename, line=0, column=0, path="", message=message, may_pass=True),)
        )
    # The parent may have ended meanwhile.
    with contextlib.suppress(BrokenPipeError):
        answer.send(outcome)


def as_launched(
    read: Callable[[Path | None], Reading], directory: Path | None, *, cluster: str | None = None
) -> Reading:
    """Read a configuration as the launcher of its cluster does, if one runs; call this in a process of its own.

    Where the files name programs and folders, PATH, HOME and the current folder decide which ones are meant. These may
    differ between an operator's shell and the launcher, so this process takes on the launcher's.

    Args:
        read: reads the configuration of a folder; None: of the usual places.
        directory: that folder; None: the current one if it has a configuration, else that of the running cluster.
        cluster: its name, needed if several run.
    """
    from quaestor_actors.adapters.records.launchers import folder_of, launched_from, take_environment_of

    if directory is None and not _has_configuration(current_folder()):
        directory = folder_of(os.environ, cluster)
    here: Reading | ConfigError
    name: str | None
    try:
        here = read(directory)
        file, name = here.files[0], here.spec.name
    except ConfigError as error:
        here, file, name = error, Path(error.leading_file), None if error.spec is None else error.spec.name
    launched = launched_from(os.environ, file, name)
    if launched is not None:
        # The launcher may have ended meanwhile, or belong to another user.
        with contextlib.suppress(OSError):
            take_environment_of(launched.launcher)
            return _with_limit_warnings(_with_open_files(read(launched.folder)), launched.launcher)
    if isinstance(here, ConfigError):
        raise here
    return _with_limit_warnings(_with_open_files(here), None if launched is None else launched.launcher)


def _with_open_files(reading: Reading) -> Reading:
    """Add a warning for each file that is being written, because no launcher uses it as it is."""
    from quaestor_actors.adapters.machine.file_writers import FileWriters
    from quaestor_actors.core.changes.unfinished_files import describe_open

    open_files = filter(FileWriters().is_open, reading.configuration.contents)
    return replace(reading, remarks=(*reading.remarks, *map(describe_open, open_files)))


def _with_limit_warnings(reading: Reading, launcher: int | None) -> Reading:
    """Add the limits that a launcher may not set; None: one that is started in the place of this command."""
    if not any(agent.has_limits for agent in reading.spec.agents):
        return reading
    from quaestor_actors.adapters.members.limit_rights import hindered_limits, rights_of
    from quaestor_actors.adapters.records.runtime_directory import base_directory

    # The command is the parent of this process.
    rights = rights_of(launcher or os.getppid(), base_directory(os.environ) / reading.spec.name / "agents")
    warnings = map(str, hindered_limits(reading.spec, rights, is_running=launcher is not None))
    return replace(reading, remarks=(*reading.remarks, *warnings))


def _has_configuration(folder: Path) -> bool:
    from quaestor_actors.config import find_leading_file

    try:
        return find_leading_file(None, cwd=folder)[0] == folder
    except ConfigError:
        # There is a configuration with a fault, which the reader reports.
        return True


def read_cluster(
    directory: Path | None,
    *,
    host: str | None = None,
    environ: Mapping[str, str] | None = None,
    is_tolerant: bool = False,
    former: Configuration | None = None,
) -> Reading:
    """Read a cluster's files, from a folder or the usual places.

    Args:
        directory: None: the usual places.
        host: the name of this machine among the cluster's hosts; None: the host whose address this machine has.
        environ: the environment; None: that of this process.
        is_tolerant: warn if this machine lacks something for a part of the cluster, and go on.
        former: read this configuration, whatever the files are now.
    """
    # Only the child process needs the memory for this.
    from quaestor_actors.config import (
        CLUSTER_FILE,
        LOAD_BALANCER_FILE,
        files_to_watch,
        load_cluster,
    )

    found = _folder(directory, CLUSTER_FILE, former)
    environ = os.environ if environ is None else environ
    loaded = load_cluster(
        found, environ=environ, host=host, is_tolerant=is_tolerant, former=former, find_in_force=_find_in_force
    )
    return Reading(
        spec=loaded.spec,
        files=files_to_watch(loaded.files, CLUSTER_FILE, LOAD_BALANCER_FILE),
        loaded=(*loaded.files, *loaded.included),
        remarks=loaded.warnings,
        configuration=loaded.configuration,
    )


def _find_in_force(cluster: str) -> Configuration | None:
    """Return the configuration with which a cluster runs or last ran, with the secrets that are still kept."""
    from quaestor_actors.adapters.records import history, kept_secrets, runtime_directory

    directory = runtime_directory.base_directory(os.environ) / cluster
    entry = history.History(runtime_directory.logs_of(os.environ, directory) / history.NAME).read().in_force
    return None if entry is None else kept_secrets.restored(entry.configuration, directory)


def _folder(directory: Path | None, file_name: str, former: Configuration | None) -> Path:
    from quaestor_actors.config import find_config_directory

    return find_config_directory(directory, file_name, cwd=current_folder()) if former is None else Path(former.folder)


def read_leading(directory: Path | None, *, host: str | None = None) -> Reading:
    """Read a cluster's files, else the file of a balancer that runs alone; arguments as for `read_cluster`."""
    from quaestor_actors.config import CLUSTER_FILE, find_leading_file

    folder, leading = find_leading_file(directory, cwd=current_folder())
    return read_cluster(folder, host=host) if leading == CLUSTER_FILE else read_load_balancer(folder)


def read_load_balancer(
    directory: Path | None, *, is_tolerant: bool = False, former: Configuration | None = None
) -> Reading:
    """Read the file of a balancer that runs alone; the arguments are those of `read_cluster`."""
    from quaestor_actors.config import LOAD_BALANCER_FILE, files_to_watch, load_balancer

    found = _folder(directory, LOAD_BALANCER_FILE, former)
    loaded = load_balancer(found, environ=os.environ, is_tolerant=is_tolerant, former=former)
    files = files_to_watch(loaded.files, LOAD_BALANCER_FILE)
    return Reading(
        spec=loaded.spec, files=files, loaded=loaded.files, remarks=loaded.warnings, configuration=loaded.configuration
    )
