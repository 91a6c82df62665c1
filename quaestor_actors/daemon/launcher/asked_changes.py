"""Changes of the configuration that an operator asks for from any host: each is read first, and then put on trial."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from quaestor_actors.actors.messages.configuration import ConfigurationWanted
from quaestor_actors.adapters.records import configuration_files
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE, Configuration, matches, usual_name
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.changes import Wish
from quaestor_actors.daemon.launcher.configuration_source import Source, SourceWatch
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded
from quaestor_actors.util.directory_names import links_in


@dataclass(frozen=True, slots=True, kw_only=True)
class Asked:
    """A request whose configuration has been read."""

    wanted: ConfigurationWanted
    wish: Wish
    spec: ClusterSpec | None = None
    """None: it cannot be used."""
    refusal: str = ""
    """The reason, for people."""
    files: Mapping[Path, bytes] = field(default_factory=dict)
    """Those that have come from another host."""

    def write_files(self) -> str:
        """Write the files that have come along; return why that has failed, or nothing."""
        try:
            if self.files:
                bounded.write(next(iter(self.files)).parent, configuration_files.write, self.files)
        except OperationError as error:
            return str(error)
        return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Reading:
    wanted: ConfigurationWanted
    wish: Wish
    watch: SourceWatch
    files: Mapping[Path, bytes] = field(default_factory=dict)
    """To be written, if the configuration can be used."""


class AskedChanges:
    """The requests whose configurations are being read. Each has a reading of its own, so none disturbs another."""

    def __init__(self, source: Source | None, say: Callable[[str], None]) -> None:
        """Have no request yet.

        Args:
            source: the cluster's files; None: there are none.
            say: gets a line for the user.
        """
        self._source = source
        self._say = say
        self._readings: list[_Reading] = []

    @property
    def fds(self) -> tuple[int, ...]:
        """Descriptors that are readable as soon as `ended` has a request."""
        return tuple(fd for reading in self._readings for fd in reading.watch.fds)

    def begin(self, wanted: ConfigurationWanted, wish: Wish, former: Configuration | None) -> None:
        """Begin to read the configuration of a request.

        Args:
            wanted: the request.
            wish: what the history says about it.
            former: the configuration of the history that it names; None: it wants the present or new files.

        Raises:
            OperationError: it cannot be read.
        """
        if self._source is None:
            raise OperationError("this cluster was started from Python, and has no configuration files")
        request = wanted.request
        own = self._source.files
        files = bounded.read(own[0], _placed, request.files, own) if request.files else {}
        if files:
            folder = self._source.files[0].parent
            contents = {str(file): content for file, content in files.items()}
            former = Configuration(files=contents, folder=str(folder), links=links_in(folder))
        watch = SourceWatch(self._source, _ignore if request.only_plans else self._say)
        if not watch.begin(f"{wish.how} by {wish.by}", former):
            raise OperationError(watch.refusal)
        self._readings.append(_Reading(wanted=wanted, wish=wish, watch=watch, files=files))

    def ended(self, running: Callable[[], ClusterSpec]) -> Iterator[Asked]:
        """Yield the requests whose configurations have been read.

        Args:
            running: returns the current specification, which each request may change.
        """
        for reading in [each for each in self._readings if each.watch.is_read()]:
            self._readings.remove(reading)
            spec = reading.watch.finish(running())
            refusal = reading.watch.refusal if spec is None else ""
            if reading.files and spec is not None and spec.origin is not None:
                refusal = _misfit(reading.files, spec.origin)
            spec = None if refusal else spec
            yield Asked(wanted=reading.wanted, wish=reading.wish, spec=spec, refusal=refusal, files=reading.files)

    def cancel(self) -> None:
        """Give up all readings."""
        for reading in self._readings:
            reading.watch.cancel()
        self._readings.clear()


def _placed(carried: tuple[tuple[str, bytes], ...], own: tuple[Path, ...]) -> dict[Path, bytes]:
    """Return the contents of this host's files after the carried ones have been written, the leading file first.

    Args:
        carried: the files from another host, by name; none: the result is empty.
        own: the files of this host, the leading one first; some may not exist.

    Raises:
        OperationError: a name is not that of a configuration file.
    """
    if not carried:
        return {}
    contents = {usual_name(name): content for name, content in carried if usual_name(name) in _CARRIED}
    included = {name: content for name, content in carried if usual_name(name) not in _CARRIED}
    there = {usual_name(file.name): file for file in reversed(own) if file.exists()}
    strange = [name for name in included if name.startswith("/") or {"", ".", ".."} & {*name.split("/")}]
    if strange or usual_name(own[0].name) not in _CARRIED:
        raise OperationError(_only_carried((*strange, own[0].name)[0]))
    places = {name: there.get(name, own[0].parent / name) for name in _CARRIED if name in contents or name in there}
    try:
        placed = {file: contents[name] if name in contents else file.read_bytes() for name, file in places.items()}
    except OSError as error:
        raise OperationError(f"{error.filename} cannot be read: {error.strerror}") from error
    return placed | {own[0].parent / name: content for name, content in included.items()}


def _misfit(placed: Mapping[Path, bytes], read: Configuration) -> str:
    """Return why this host would not have the configuration of the other one with these files; empty: it would."""
    for name, path in read.by_name.items():
        if name != path and Path(path) not in placed:
            # It may have the agents that somebody needs here, so only a person removes it.
            return f"it includes {path}, which the carried files lack; remove it there, or add it to them"
        if usual_name(name) not in _CARRIED and not any(matches(path, pattern) for pattern in read.watched):
            return _only_carried(name)
    return ""


def _only_carried(name: str) -> str:
    return f"only {', '.join(_CARRIED)} and the files that they include come from another host, not {name}"


_CARRIED = (CLUSTER_FILE, LOAD_BALANCER_FILE)


def _ignore(_line: str) -> None:
    """Keep quiet: a plan changes nothing."""
