"""Reads the configurations that operators on any host request, before they are put on trial."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import field
from pathlib import Path

from quaestor_actors.actors.messages.configuration import ForwardConfigurationRequest
from quaestor_actors.adapters.records import configuration_files
from quaestor_actors.core.configuration import (
    CLUSTER_FILE,
    LOAD_BALANCER_FILE,
    Configuration,
    matches_glob,
    normalize_file_name,
)
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.changes import ChangeRequest
from quaestor_actors.daemon.launcher.configuration_source import ConfigurationSource, ConfigurationWatcher
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import read_symlinks


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestedConfigurationReadResult:
    """An operator's configuration request, with the specification that was read for it or the error."""

    operator_request: ForwardConfigurationRequest
    change_request: ChangeRequest
    spec: ClusterSpec | None = None
    """The specification that was read, or None if the configuration cannot be used."""
    refusal: str = ""
    """The readable reason why the configuration cannot be used."""
    received_files: Mapping[Path, bytes] = field(default_factory=dict)
    """The contents of the configuration files that were received from another host, by path."""

    def write_files(self) -> str:
        """Write the configuration files received from another host, and return any error message.

        The result is empty if there was no error.
        """
        try:
            if self.received_files:
                bounded.write_with_timeout(
                    next(iter(self.received_files)).parent,
                    configuration_files.write_configuration_files,
                    self.received_files,
                )
        except OperationError as error:
            return str(error)
        return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PendingRequestRead:
    operator_request: ForwardConfigurationRequest
    change_request: ChangeRequest
    watch: ConfigurationWatcher
    files: Mapping[Path, bytes] = field(default_factory=dict)
    """The received configuration files, which are written if the configuration turns out to be usable."""


class ConfigurationRequestReader:
    """Reads the configurations that operators have requested, in the background.

    Each is read separately, so none disturbs another.
    """

    def __init__(self, source: ConfigurationSource | None, print_line: Callable[[str], None]) -> None:
        """Create the object without any requests.

        Args:
            source: the cluster's files; None: there are none.
            print_line: gets a line for the user.
        """
        self._configuration_source = source
        self._print_line = print_line
        self._pending_reads: list[_PendingRequestRead] = []

    @property
    def fds_to_watch(self) -> tuple[int, ...]:
        """The descriptors that become readable when the read of a requested configuration has finished."""
        return tuple(fd for reading in self._pending_reads for fd in reading.watch.fds_to_watch)

    def begin_read(
        self,
        request_message: ForwardConfigurationRequest,
        change_request: ChangeRequest,
        previous: Configuration | None,
    ) -> None:
        """Start reading the configuration that an operator's request asks for.

        Args:
            request_message: the request.
            change_request: who has requested it and how, for the history.
            previous: the configuration of the history that it names; None: it wants the current or new files.

        Raises:
            OperationError: it cannot be read.
        """
        if self._configuration_source is None:
            raise OperationError("this cluster was started from Python, and has no configuration files")
        request = request_message.request
        own = self._configuration_source.files
        files = bounded.read_with_timeout(own[0], _merge_received_files, request.files, own) if request.files else {}
        if files:
            directory = self._configuration_source.files[0].parent
            contents = {str(file): content for file, content in files.items()}
            previous = Configuration(files=contents, folder=str(directory), links=read_symlinks(directory))
        watch = ConfigurationWatcher(
            self._configuration_source, _discard_log_line if request.only_plans else self._print_line
        )
        if not watch.begin_read(f"{change_request.origin_description} by {change_request.requested_by}", previous):
            raise OperationError(watch.refusal)
        self._pending_reads.append(
            _PendingRequestRead(
                operator_request=request_message, change_request=change_request, watch=watch, files=files
            )
        )

    def collect_loaded_requests(
        self, get_running_spec: Callable[[], ClusterSpec]
    ) -> Iterator[RequestedConfigurationReadResult]:
        """Yield the operators' requests whose configurations have finished being read.

        Args:
            get_running_spec: returns the current specification, which each request may change.
        """
        for reading in [each for each in self._pending_reads if each.watch.is_read_finished()]:
            self._pending_reads.remove(reading)
            spec = reading.watch.finish_read(get_running_spec())
            refusal = reading.watch.refusal if spec is None else ""
            if reading.files and spec is not None and spec.origin is not None:
                refusal = _check_received_files(reading.files, spec.origin)
            spec = None if refusal else spec
            yield RequestedConfigurationReadResult(
                operator_request=reading.operator_request,
                change_request=reading.change_request,
                spec=spec,
                refusal=refusal,
                received_files=reading.files,
            )

    def cancel_reads(self) -> None:
        """Cancel all pending reads."""
        for reading in self._pending_reads:
            reading.watch.cancel()
        self._pending_reads.clear()


def _merge_received_files(carried: tuple[tuple[str, bytes], ...], own: tuple[Path, ...]) -> dict[Path, bytes]:
    """Return the contents by path of the files received from another host, merged with this host's own.

    The main configuration file comes first. Nothing is written to disk.

    Args:
        carried: the files from another host, by name; none: the result is empty.
        own: the files of this host, the leading one first; some may not exist.

    Raises:
        OperationError: a name is not that of a configuration file.
    """
    if not carried:
        return {}
    contents = {
        normalize_file_name(name): content
        for name, content in carried
        if normalize_file_name(name) in _TRANSFERABLE_FILES
    }
    included = {name: content for name, content in carried if normalize_file_name(name) not in _TRANSFERABLE_FILES}
    there = {normalize_file_name(file.name): file for file in reversed(own) if file.exists()}
    invalid_names = [path for path in included if path.startswith("/") or {"", ".", ".."} & {*path.split("/")}]
    if invalid_names or normalize_file_name(own[0].name) not in _TRANSFERABLE_FILES:
        raise OperationError(_describe_unsupported_file((*invalid_names, own[0].name)[0]))
    places = {
        name: there.get(name, own[0].parent / name) for name in _TRANSFERABLE_FILES if name in contents or name in there
    }
    try:
        placed = {file: contents[name] if name in contents else file.read_bytes() for name, file in places.items()}
    except OSError as error:
        raise OperationError(f"{error.filename} cannot be read: {error.strerror}") from error
    return placed | {own[0].parent / name: content for name, content in included.items()}


def _check_received_files(placed: Mapping[Path, bytes], read: Configuration) -> str:
    """Return an error if the received files give this host another configuration than the sender has.

    Otherwise the result is empty.
    """
    for name, path in read.paths_by_name.items():
        if name != path and Path(path) not in placed:
            # It may have the agents that somebody needs here, so only a person removes it.
            return f"it includes {path}, which the carried files lack; remove it there, or add it to them"
        if normalize_file_name(name) not in _TRANSFERABLE_FILES and not any(
            matches_glob(path, pattern) for pattern in read.watched
        ):
            return _describe_unsupported_file(name)
    return ""


def _describe_unsupported_file(name: str) -> str:
    return f"only {', '.join(_TRANSFERABLE_FILES)} and the files that they include come from another host, not {name}"


_TRANSFERABLE_FILES = (CLUSTER_FILE, LOAD_BALANCER_FILE)


def _discard_log_line(_line: str) -> None:
    """Discard a log line, for requests that only ask for a plan and so change nothing."""
