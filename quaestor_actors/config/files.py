"""The files of one configuration: as they are in their folder, or as they were when it was in force."""

from __future__ import annotations

import glob
import hashlib
import os
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.config.keys.variables import with_variables
from quaestor_actors.config.locate import configuration_file, leading_file, warn_of_unread
from quaestor_actors.config.yaml.document import document_of, read_bytes
from quaestor_actors.config.yaml.report import Place, one_line
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE, Configuration, matches, usual_name
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import NO_ANSWER, UnresponsiveError
from quaestor_actors.util.directory_names import links_in, stable_name, still_there
from quaestor_actors.util.paths import absolute, name_pattern, seems_to_exist

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping

    import yaml

    from quaestor_actors.config.yaml.report import Report


class ConfigFiles:
    """The files in a folder. Each is read once, so everything that is made of them agrees."""

    find_in_force: Callable[[], Configuration | None] | None = None
    """Returns the configuration in force, whose copy stands in for a file that does not answer."""

    def __init__(self, directory: Path) -> None:
        """Read nothing yet.

        Args:
            directory: the folder as the user named it.
        """
        self.directory = directory
        self.folder = stable_name(directory)
        """Relative paths start here."""
        self.links: Mapping[str, str] = links_in(self.folder)
        """The links in its path, each with the folder behind it."""
        self.secret_files: Mapping[str, bytes] = {}
        """The secrets as they were, which count before those that are there now."""
        self.size = 0
        """The bytes of all documents so far."""
        self.as_written: dict[Path, yaml.Node | None] = {}
        """The root node of each document so far, without the values of its variables; None: as for `resolved`."""
        self._contents: dict[Path, bytes] = {}
        self._secrets: dict[str, bytes] = {}
        self._watched: dict[str, None] = {}

    def leading(self, file_name: str) -> Path:
        """Return the leading file, which need not exist.

        Raises:
            ConfigError: there are several.
        """
        return leading_file(self.directory, file_name)

    def second(self, file_name: str) -> Path:
        """Return the other file, which need not exist.

        Raises:
            ConfigError: there are several.
        """
        return configuration_file(self.directory, file_name)

    def has(self, file: Path) -> bool:
        """Return whether a file exists."""
        return seems_to_exist(file)

    def warn_of_unread(self, file: Path, file_name: str, report: Report) -> None:
        """Warn of unread files that a user may take for `file`."""
        warn_of_unread(file, file_name, report)

    def matching(self, pattern: str) -> list[Path]:
        """Return the files that a pattern of `include` names, in the order of their names, and watch for others.

        Raises:
            UnresponsiveError: its directory does not answer.
        """
        self._watched[self._pattern(pattern)] = None
        return self._matches(pattern)

    @cached_property
    def in_force(self) -> Configuration | None:
        """The configuration in force; None: it is not known."""
        return None if self.find_in_force is None else self.find_in_force()

    def matching_in_force(self, pattern: str) -> list[Path]:
        """Return the files of a pattern in the configuration in force, and take their contents from there."""
        copies = {} if self.in_force is None else self.in_force.files
        found = {
            Path(name): content
            for name, content in sorted(copies.items())
            if matches(name, self._pattern(pattern)) and self._may_be_included(Path(name))
        }
        self._contents |= found
        self.size += sum(map(len, found.values()))
        return list(found)

    def unread_beside(self, read: Container[Path], pattern: str) -> list[Path]:
        """Return the files of a wider pattern that are not read."""
        return [file for file in self._matches(pattern) if file not in read]

    def _pattern(self, pattern: str) -> str:
        return absolute(Path(glob.escape(str(self.folder)), pattern))

    def _matches(self, pattern: str) -> list[Path]:
        found = bounded.read(name_pattern(absolute(self.folder / pattern)), _find_names, pattern, self.folder)
        return [self.directory / name for name in found if self._may_be_included(self.folder / name)]

    def _may_be_included(self, file: Path) -> bool:
        is_own = usual_name(file.name) in {CLUSTER_FILE, LOAD_BALANCER_FILE}
        return not is_own or Path(absolute(file.parent)) != self.folder

    def watch(self, path: str) -> None:
        """Count a change of a file as a change of the configuration."""
        self._watched[glob.escape(path)] = None

    def take_secret_file(self, path: str, content: bytes) -> bytes:
        """Note the content of an `envFile` as a part of the configuration, and return it."""
        self._secrets[path] = content
        return content

    def resolved(
        self, file: Path, report: Report, *, environ: Mapping[str, str], may_be_empty: bool = False
    ) -> yaml.Node | None:
        """Return the root node of a file with the values of its variables; None: it is empty, or has a fault."""

        def value_of(name: str) -> str | None:
            former = self.secret_files.get(name)
            value = environ.get(name) if former is None else os.fsdecode(former)
            self._secrets[name] = os.fsencode(value or "")
            return value

        root = self.as_written[file] = self._document(file, report, may_be_empty=may_be_empty)
        before = len(report.faults)
        root = None if root is None else with_variables(root, value_of, report)
        # Without its variables, the file would have further faults that follow from that.
        return root if len(report.faults) == before else None

    def _document(self, file: Path, report: Report, *, may_be_empty: bool) -> yaml.Node | None:
        """Return the root node of a file as it is written; as `document_of`."""
        if file not in self._contents:
            content = self._read(file, report)
            if content is None:
                return None
            self._contents[file] = content
            self.size += len(content)
        return document_of(self._contents[file], report, may_be_empty=may_be_empty)

    def _read(self, file: Path, report: Report) -> bytes | None:
        try:
            return read_bytes(file, report)
        except UnresponsiveError as error:
            content = None if self.in_force is None else self.in_force.files.get(self._name_of(file))
            if content is None:
                report.fault(Place(), f"{NO_ANSWER}; bring its file system back", may_pass=True)
            else:
                report_stand_in(error, Place(), report)
            return content

    def configuration(self, digest: str) -> Configuration:
        """Return what was read, for the history."""
        secrets = dict(sorted(self._secrets.items()))
        return Configuration(
            files={self._name_of(file): content for file, content in self._contents.items()},
            folder=str(self.folder),
            links=self.links,
            digest=digest,
            secrets=secrets,
            secrets_digest=hashlib.sha256(repr(secrets).encode()).hexdigest()[:32] if secrets else "",
            watched=tuple(self._watched),
        )

    def _name_of(self, file: Path) -> str:
        """Return the absolute path of a file, through the folder's stable name."""
        is_inside = file.is_relative_to(self.directory)
        return absolute(self.folder / file.relative_to(self.directory) if is_inside else file)


def _find_names(pattern: str, directory: Path) -> list[str]:
    parents = str(Path(pattern).parent)
    for parent in glob.glob(parents, root_dir=directory) or [parents]:  # noqa: PTH207 - as below
        bounded.ask_server(absolute(directory / parent))
    return sorted(glob.glob(pattern, root_dir=directory))  # noqa: PTH207 - Path.glob takes hidden files, too


def report_stand_in(error: UnresponsiveError, place: Place, report: Report) -> None:
    """Report a file of which the copy in the configuration in force is used. It prevents no launch and no change."""
    message = f"{error}; its content in the configuration in force is used meanwhile"
    if report.is_tolerant:
        report.warn(place, one_line(message))
    else:
        report.fault(place, message, is_lack=True)


class FormerFiles(ConfigFiles):
    """The files of a configuration as it was; those on the disk do not matter."""

    def __init__(self, configuration: Configuration) -> None:
        """Take the files from the history."""
        self.directory = self.folder = Path(configuration.folder)
        self.links = still_there(configuration.links)
        self.secret_files = configuration.secrets
        self._contents = {Path(name): content for name, content in configuration.files.items()}
        self.size = sum(map(len, self._contents.values()))
        self.as_written, self._secrets, self._watched = {}, {}, {}
        self._is_carried = not configuration.digest
        """The files come from another host, and are not written yet. This host may have further ones to include."""

    def leading(self, file_name: str) -> Path:  # noqa: ARG002 - overrides
        """Return the leading file."""
        return next(iter(self._contents))

    def second(self, file_name: str) -> Path:
        """Return the other file, or its usual name if there was none."""
        found = (file for file in self._contents if file.parent == self.folder and usual_name(file.name) == file_name)
        return next(found, self.folder / file_name)

    def _matches(self, pattern: str) -> list[Path]:
        whole = self._pattern(pattern)
        found = {file for file in self._contents if matches(str(file), whole) and self._may_be_included(file)}
        return sorted(found.union(super()._matches(pattern) if self._is_carried else ()), key=str)

    def has(self, file: Path) -> bool:
        """Return whether there was a file."""
        return file in self._contents

    def warn_of_unread(self, file: Path, file_name: str, report: Report) -> None:
        """Do nothing: nobody has to look at that folder now."""
