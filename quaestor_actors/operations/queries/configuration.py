"""Reads and validates the configuration in a separate child process.

Loading the validation library takes 18 MB and a tenth of a second. In a child process, that memory is freed
afterwards, and the launcher can do other work meanwhile.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.shared_agents import SpecDifference, share_equal_agents, subtract_base
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.errors import ConfigError, ConfigFault, OperationError
from quaestor_actors.util import bounded, running_code, system_calls
from quaestor_actors.util.bounded import NO_ANSWER_MESSAGE, UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import (
    find_current_directory,
    find_links_to_release,
    follow_links,
    read_symlinks,
)

if TYPE_CHECKING:
    from quaestor_actors.adapters.records.launchers import LaunchedCluster
    from quaestor_actors.config.loaded import LoadedClusterConfig

REAP_TIMEOUT_S = 1.0
LOOKUP_TIMEOUT_S = 4.0
"""The seconds that the process which reads the configuration waits for one file access or name lookup.

The limit is generous, because a file system may have to be mounted first, and no agent is delayed meanwhile.
"""
CRASH_EXIT_CODE = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationReadResult:
    spec: ClusterSpec
    watched_files: tuple[Path, ...]
    """The main file comes first. Some may not exist yet."""
    loaded_file_paths: tuple[Path, ...] = ()
    warnings: tuple[str, ...]
    configuration: Configuration
    """The raw contents of the files, for the history."""
    prerequisite_error: ConfigError | None = None
    """The error that lists what the configuration needs and this machine lacks, such as a program, or None.

    A running cluster may still apply the configuration if it already runs without the same things: see
    `core.changes.plan`.
    """


class ConfigurationReader:
    """A child process that reads a configuration while its parent does other work."""

    def __init__(
        self,
        read: Callable[[Path | None], ConfigurationReadResult],
        directory: Path | None,
        *,
        known_agents: Sequence[AgentSpec] = (),
    ) -> None:
        """Fork a child process that reads the configuration in a directory, or in the default locations if None.

        The child does not send those of `known_agents` that are unchanged, and the result has the same objects.

        Raises:
            OperationError: the child process does not start.
        """
        self.reading_started_at_ns = time.time_ns()
        self._known_agents = known_agents
        try:
            self._result_pipe, child_end = Pipe(duplex=False)
            sys.stdout.flush()
            self._pid = os.fork()
            if not self._pid:
                _run_child(child_end, partial(_read_difference, read, known_agents), directory)
            self._pidfd = system_calls.pidfd_open(self._pid)
        except OSError as error:
            raise OperationError(f"the configuration's reader does not start: {error.strerror or error}") from error
        child_end.close()

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when `wait_for_result` has an answer."""
        return self._result_pipe.fileno()

    def wait_for_result(self, *, allow_missing: bool = False) -> ConfigurationReadResult:
        """Return the configuration; with `allow_missing`, even if this machine lacks a prerequisite.

        Raises:
            ConfigError: the configuration cannot be used.
            OperationError: the child process ended without an answer.
        """
        try:
            answer = self._result_pipe.recv()
        except EOFError as error:
            code = self._reap_child()
            # Other libraries may have been upgraded, too.
            remedy = "; quaestor was installed anew, so restart the cluster" if running_code.is_replaced() else ""
            raise OperationError(f"the configuration's reader exited with code {code} and no answer{remedy}") from error
        finally:
            self._result_pipe.close()
        self._reap_child()
        if isinstance(answer, ConfigError):
            if answer.spec is None or not allow_missing:
                raise answer
            file, remarks = Path(answer.leading_file), tuple(map(str, answer.faults))
            return ConfigurationReadResult(
                spec=answer.spec,
                watched_files=(file,),
                warnings=remarks,
                configuration=answer.configuration,
                prerequisite_error=answer,
            )
        reading: ConfigurationReadResult = answer[0]
        return replace(reading, spec=answer[1].restore(self._known_agents))

    def cancel(self) -> None:
        """Kill the child process, and its process group if it leads one."""
        self._result_pipe.close()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._pid, signal.SIGKILL)
        with contextlib.suppress(ProcessLookupError):
            system_calls.pidfd_send_signal(self._pidfd, signal.SIGKILL)
        self._reap_child()

    def _reap_child(self) -> int | None:
        """Wait briefly for the child process to exit, and return its exit code, or None if unknown.

        The wait is limited because a process that is blocked on a disk may take much longer to exit.
        """
        ended = select.poll()
        ended.register(self._pidfd)
        ended.poll(REAP_TIMEOUT_S * 1000)
        os.close(self._pidfd)
        try:
            pid, status = os.waitpid(self._pid, os.WNOHANG)
        except ChildProcessError:
            # The launcher reaps all its children.
            return None
        return os.waitstatus_to_exitcode(status) if pid else None


def _read_difference(
    read: Callable[[Path | None], ConfigurationReadResult], known_agents: Sequence[AgentSpec], directory: Path | None
) -> tuple[ConfigurationReadResult, SpecDifference]:
    reading = read(directory)
    difference = subtract_base(share_equal_agents(known_agents, reading.spec), known_agents)
    return replace(reading, spec=difference.settings), difference


def _run_child(answer: Connection, read: Callable[[Path | None], object], directory: Path | None) -> NoReturn:
    code = CRASH_EXIT_CODE
    try:
        # Ctrl+C reaches the parent, too, which reports it.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        bounded.set_max_timeout(LOOKUP_TIMEOUT_S)
        _read_and_send(answer, read, directory)
        code = 0
    except Exception:  # noqa: BLE001 - nothing above this function may run in the child
        sys.excepthook(*sys.exc_info())
    finally:
        if bounded.has_hanging_calls():
            # Such a thread may keep this process for good, and with it the locks and pipes of its parent.
            os.closerange(0, os.sysconf("SC_OPEN_MAX"))
        os._exit(code)


def _read_and_send(answer: Connection, read: Callable[[Path | None], object], directory: Path | None) -> None:
    try:
        outcome = read(directory)
    except ConfigError as error:
        outcome = error
    except UnresponsiveError as error:
        message = f"{NO_ANSWER_MESSAGE}; bring its file system back"
        outcome = ConfigError(
            (ConfigFault(file=error.filename, line=0, column=0, path="", message=message, may_pass=True),)
        )
    # The parent may have ended meanwhile.
    with contextlib.suppress(BrokenPipeError):
        answer.send(outcome)


def read_for_command(
    directory: Path | None, *, host: str | None = None, cluster: str | None = None, allow_missing: bool = False
) -> ConfigurationReadResult:
    """Read the files of a cluster or a standalone balancer in a child process, as its launcher would.

    The arguments are those of `read_with_launcher_environment`, `read_cluster_config` and `wait_for_result`.
    """
    read = partial(read_with_launcher_environment, partial(read_any_config, host=host), cluster=cluster)
    return ConfigurationReader(read, directory).wait_for_result(allow_missing=allow_missing)


def read_with_launcher_environment(
    read: Callable[..., ConfigurationReadResult],
    directory: Path | None,
    *,
    cluster: str | None = None,
    file: Path | None = None,
) -> ConfigurationReadResult:
    """Read a configuration with the environment of the cluster's launcher, if one is running.

    Call this in a separate process.

    Where the files name programs and directories, PATH, HOME and the current directory decide which ones are meant.
    These may differ between an operator's shell and the launcher, so this process takes on the launcher's.

    Args:
        read: reads the configuration of a directory, or from the default locations if given None. For a release
            to which the cluster's link does not lead yet, it also gets `previous`.
        directory: that directory. None means the current one if it has a configuration, else that of the running
            cluster.
        cluster: its name, needed if several run.
        file: the main file that `read` reads, or None for the usual one of the directory.
    """
    from quaestor_actors.adapters.records.launchers import find_config_directory as find_launch_directory
    from quaestor_actors.adapters.records.launchers import find_launched_cluster
    from quaestor_actors.config import find_main_config_file

    if directory is None and not _has_configuration(find_current_directory()):
        directory = find_launch_directory(os.environ, cluster)
    # A wrong path is an error here. Otherwise the files of a cluster that runs next to it would be read in its place.
    file = file or Path(*find_main_config_file(directory, cwd=find_current_directory()))
    # Usually a cluster was started from this very file, and one reading is enough. No cluster has an empty name.
    if found := _read_as_launcher(read, find_launched_cluster(os.environ, file, ""), file):
        return found
    here: ConfigurationReadResult | ConfigError
    name: str | None
    try:
        here = read(directory)
        file, name = here.watched_files[0], here.spec.name
    except ConfigError as error:
        here, file, name = error, Path(error.leading_file), None if error.spec is None else error.spec.name
    launched = find_launched_cluster(os.environ, file, name)
    if found := _read_as_launcher(read, launched, file):
        return found
    last = _find_in_force(name) if name and launched is None else None
    if last and Path(last.folder) != file.parent.absolute() and find_links_to_release(Path(last.folder), file.parent):
        here = _prepare_read(read, Path(last.folder), file)()
    if isinstance(here, ConfigError):
        raise here
    return _warn_of_limits(_warn_of_writers(here), None if launched is None else launched.launcher_pid)


def _prepare_read(
    read: Callable[..., ConfigurationReadResult], directory: Path, file: Path
) -> Callable[[], ConfigurationReadResult]:
    """Return a function that reads a cluster's directory as if its link led to the release that has `file`."""
    links = find_links_to_release(directory, file.parent)
    if not links or file.parent == directory or links == read_symlinks(directory):
        return partial(read, directory)
    return partial(read, file.parent.absolute(), previous=Configuration(files={}, folder=str(directory), links=links))


def _read_as_launcher(
    read: Callable[..., ConfigurationReadResult], launched: LaunchedCluster | None, file: Path
) -> ConfigurationReadResult | None:
    """Take on a launcher's environment, and read its configuration; return None if that is impossible."""
    from quaestor_actors.adapters.records.launchers import imitate_process

    if launched is not None:
        # The launcher may have ended meanwhile, or belong to another user.
        with contextlib.suppress(OSError):
            read_files = _prepare_read(read, launched.directory, file)
            imitate_process(launched.launcher_pid)
            return _warn_of_limits(_warn_of_writers(read_files()), launched.launcher_pid)
    return None


def _warn_of_writers(reading: ConfigurationReadResult) -> ConfigurationReadResult:
    """A file that a process still has open for writing may be incomplete, so a launcher would not apply it yet."""
    from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
    from quaestor_actors.core.changes.unfinished_files import describe_open_file

    open_files = filter(FileWriteDetector().is_open_for_writing, reading.configuration.contents_with_env_files)
    return replace(reading, warnings=(*reading.warnings, *map(describe_open_file, open_files)))


def _warn_of_limits(reading: ConfigurationReadResult, launcher: int | None) -> ConfigurationReadResult:
    """Warn of each limit that the launcher with this pid may not set. Without one, this command's rights count."""
    if not any(agent.has_limits for agent in reading.spec.agents):
        return reading
    from quaestor_actors.adapters.members.limit_rights import detect_rights, find_unenforceable_limits
    from quaestor_actors.adapters.records.runtime_directory import find_runtime_base_directory

    # The command is the parent of this process.
    rights = detect_rights(
        launcher or os.getppid(), find_runtime_base_directory(os.environ) / reading.spec.name / "agents"
    )
    warnings = map(str, find_unenforceable_limits(reading.spec, rights, is_running=launcher is not None))
    return replace(reading, warnings=(*reading.warnings, *warnings))


def _has_configuration(directory: Path) -> bool:
    from quaestor_actors.config import find_main_config_file

    try:
        return find_main_config_file(None, cwd=directory)[0] == directory
    except ConfigError:
        # There is a configuration with an error, which the reader reports.
        return True


def read_cluster_config(
    directory: Path | None,
    *,
    host: str | None = None,
    environ: Mapping[str, str] | None = None,
    is_tolerant: bool = False,
    previous: Configuration | None = None,
    find_running_host: Callable[[Path, str | None], str | None] | None = None,
) -> ConfigurationReadResult:
    """Read a cluster's configuration files from a directory or the default locations.

    Args:
        directory: the configuration directory, or None for the default locations.
        host: the name of this machine among the cluster's hosts, or None for the host whose address this machine has.
        environ: the environment, or None for that of this process.
        is_tolerant: warn if this machine lacks something for a part of the cluster, and continue.
        previous: read this configuration, whatever the files are now. If it has no files, read those on the disk as if
            its links had these targets.
        find_running_host: as for `load_cluster`.
    """
    # Only the child process needs the memory for this.
    from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, list_files_to_watch, load_cluster

    found = _find_directory(directory, CLUSTER_FILE, previous)
    environ = os.environ if environ is None else environ
    load = partial(
        load_cluster,
        found,
        environ=environ,
        host=host,
        is_tolerant=is_tolerant,
        find_in_force=_find_in_force,
        find_running_host=find_running_host,
    )
    loaded = load(previous=previous) if previous and previous.files else load_from_disk(load, _find_logs, previous)
    return ConfigurationReadResult(
        spec=loaded.spec,
        watched_files=list_files_to_watch(loaded.files, CLUSTER_FILE, LOAD_BALANCER_FILE),
        loaded_file_paths=_name_on_disk((*loaded.files, *loaded.included_files), previous),
        warnings=loaded.warnings,
        configuration=loaded.configuration,
    )


def load_from_disk(
    load: Callable[..., LoadedClusterConfig], find_logs: Callable[[str], Path], links: Configuration | None = None
) -> LoadedClusterConfig:
    """Load the files on the disk. Those of a release get the hosts that commands have added and removed.

    `find_logs` returns the log directory of a cluster, which has the record of these commands.
    """
    try:
        loaded = load(previous=links)
    except ConfigError as error:
        # The release may not even list this host.
        if not error.cluster or (edited := _edit_host_list(error.read, error.cluster, find_logs)) is None:
            raise
    else:
        if (edited := _edit_host_list(loaded.configuration, loaded.spec.name, find_logs)) is None:
            return loaded
    loaded = load(previous=replace(edited, digest=""))
    hosts = ", ".join(each.name for each in loaded.spec.hosts)
    warning = f"{loaded.files[0]}: the hosts are {hosts}, as `quaestor hosts admit` and `hosts remove` have left them"
    return replace(loaded, warnings=(*loaded.warnings, warning))


def _find_logs(cluster: str) -> Path:
    from quaestor_actors.adapters.records.runtime_directory import find_log_directory, find_runtime_base_directory

    return find_log_directory(os.environ, find_runtime_base_directory(os.environ) / cluster)


def _edit_host_list(read: Configuration, cluster: str, find_logs: Callable[[str], Path]) -> Configuration | None:
    if not read.release_link:
        return None
    from quaestor_actors.adapters.records.host_versions_file import HOST_VERSIONS_FILE_NAME, load_host_versions
    from quaestor_actors.config.host_edits import keep_host_list
    from quaestor_actors.core.hosts.list_versions import collect_commands

    try:
        versions = load_host_versions(find_logs(cluster) / HOST_VERSIONS_FILE_NAME)
    except OSError, ValueError:
        # The launcher reports that, and takes the list from the other hosts.
        return None
    try:
        edited = keep_host_list(read, collect_commands(versions or {}))
    except OperationError as error:
        fault = ConfigFault(file=next(iter(read.files)), line=0, column=0, path="hosts", message=str(error))
        raise ConfigError((fault,), configuration=read) from error
    return None if edited is read else edited


def _name_on_disk(files: Sequence[Path], previous: Configuration | None) -> tuple[Path, ...]:
    links = {} if previous is None or previous.files else previous.links
    return tuple(Path(follow_links(str(file), links)) for file in files)


def _find_in_force(cluster: str) -> Configuration | None:
    """Load from a cluster's history the configuration that it runs or last ran, with its saved secrets."""
    from quaestor_actors.adapters.records import history, kept_secrets, runtime_directory

    directory = runtime_directory.find_runtime_base_directory(os.environ) / cluster
    entry = (
        history.ConfigurationHistoryStore(
            runtime_directory.find_log_directory(os.environ, directory) / history.HISTORY_DIRECTORY_NAME
        )
        .read()
        .entry_in_force
    )
    return None if entry is None else kept_secrets.fill_in_saved_secrets(entry.configuration, directory)


def _find_directory(directory: Path | None, file_name: str, previous: Configuration | None) -> Path:
    from quaestor_actors.config import find_config_directory

    return (
        find_config_directory(directory, file_name, cwd=find_current_directory())
        if previous is None
        else Path(previous.folder)
    )


def read_any_config(
    directory: Path | None, *, host: str | None = None, previous: Configuration | None = None
) -> ConfigurationReadResult:
    """Read a cluster's configuration files, or else those of a standalone balancer.

    The arguments are those of `read_cluster_config`. If several hosts are this machine and none is named, the one that
    the cluster runs as counts.
    """
    from quaestor_actors.adapters.records.launchers import find_running_host
    from quaestor_actors.config import CLUSTER_FILE, find_main_config_file

    found_directory, leading = find_main_config_file(directory, cwd=find_current_directory())
    return (
        read_cluster_config(
            found_directory, host=host, previous=previous, find_running_host=partial(find_running_host, os.environ)
        )
        if leading == CLUSTER_FILE
        else read_load_balancer_config(found_directory, previous=previous)
    )


def read_load_balancer_config(
    directory: Path | None, *, is_tolerant: bool = False, previous: Configuration | None = None
) -> ConfigurationReadResult:
    """Read the file of a standalone balancer. The arguments are those of `read_cluster_config`."""
    from quaestor_actors.config import LOAD_BALANCER_FILE, list_files_to_watch, load_standalone_balancer

    found = _find_directory(directory, LOAD_BALANCER_FILE, previous)
    loaded = load_standalone_balancer(found, environ=os.environ, is_tolerant=is_tolerant, previous=previous)
    files = list_files_to_watch(loaded.files, LOAD_BALANCER_FILE)
    return ConfigurationReadResult(
        spec=loaded.spec,
        watched_files=files,
        loaded_file_paths=_name_on_disk(loaded.files, previous),
        warnings=loaded.warnings,
        configuration=loaded.configuration,
    )
