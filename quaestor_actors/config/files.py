"""Reads the files of one configuration, either from their directory or from the history."""

from __future__ import annotations

import glob
import hashlib
import os
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.config.keys.variables import expand_variables
from quaestor_actors.config.locate import select_config_file, select_main_config_file, warn_of_unread
from quaestor_actors.config.yaml.document import parse_document, read_config_bytes
from quaestor_actors.config.yaml.report import PlaceInFile, escape_unprintable
from quaestor_actors.core.configuration import (
    CLUSTER_FILE,
    LOAD_BALANCER_FILE,
    Configuration,
    matches_glob,
    normalize_file_name,
)
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import NO_ANSWER_MESSAGE, UnresponsiveError
from quaestor_actors.util.directory_names import (
    find_retargeted_links,
    follow_links,
    locate_directory,
    read_symlinks,
    update_lost_links,
)
from quaestor_actors.util.paths import build_timeout_label_for_glob, exists_or_is_unresponsive, make_absolute

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping

    import yaml

    from quaestor_actors.config.yaml.report import ConfigReport


class ConfigFiles:
    """Reads each file in a directory once, so everything derived from the files agrees."""

    find_in_force: Callable[[], Configuration | None] | None = None
    """If a file system does not answer, the copy of the file in the configuration in force is used."""

    def __init__(self, directory: Path, assumed_links: Mapping[str, str]) -> None:
        """`assumed_links` are the targets that the links in the path are taken to have. If empty, the disk decides."""
        self.assumed_links = assumed_links
        self.directory = directory
        self.folder = locate_directory(directory)
        """The absolute form of `directory`, in which relative paths start."""
        self.links: Mapping[str, str] = assumed_links or read_symlinks(self.folder)
        self.archived_secrets: Mapping[str, bytes] = {}
        """The `envFile` contents and variable values of a previous configuration. They win over the current ones."""
        self.total_bytes = 0
        self.unexpanded: dict[Path, yaml.Node | None] = {}
        """Each file's YAML before variables are expanded, or None if it is empty or invalid."""
        self._contents: dict[Path, bytes] = {}
        self._unedited_files: Mapping[str, bytes] = {}
        self._secrets: dict[str, bytes] = {}
        self._watched: dict[str, None] = {}

    def _follow_links(self, path: Path) -> Path:
        return Path(follow_links(str(path), self.assumed_links))

    def find_main(self, file_name: str) -> Path:
        """The file need not exist. Raise `ConfigError` if there are several."""
        return self.directory / select_main_config_file(self._follow_links(self.directory), file_name).name

    def find_other(self, file_name: str) -> Path:
        """As `find_main`, for a further file such as the balancer's."""
        return self.directory / select_config_file(self._follow_links(self.directory), file_name).name

    def has_file(self, file: Path) -> bool:
        return exists_or_is_unresponsive(self._follow_links(file))

    def has_read(self, file: Path) -> bool:
        return file in self._contents

    def warn_of_unread(self, file: Path, file_name: str, report: ConfigReport) -> None:
        warn_of_unread(self._follow_links(file), file_name, report)

    def list_matches(self, pattern: str) -> list[Path]:
        """Return the files that match an `include` pattern, sorted by name, and watch for new matches.

        Raises:
            UnresponsiveError: its directory does not answer.
        """
        self._watched[self._anchor(pattern)] = None
        return self._expand(pattern)

    @cached_property
    def in_force(self) -> Configuration | None:
        return None if self.find_in_force is None else self.find_in_force()

    def list_matches_in_force(self, pattern: str) -> list[Path]:
        """Match a pattern in the configuration in force, and take the contents from there instead of the disk."""
        copies = {} if self.in_force is None else self.in_force.files
        found = {
            Path(name): content
            for name, content in sorted(copies.items())
            if matches_glob(name, self._anchor(pattern)) and self._may_include(Path(name))
        }
        self._contents |= found
        self.total_bytes += sum(map(len, found.values()))
        return list(found)

    def list_unread(self, read_files: Container[Path], pattern: str) -> list[Path]:
        return [file for file in self._expand(pattern) if file not in read_files]

    def _anchor(self, pattern: str) -> str:
        return make_absolute(Path(glob.escape(str(self.folder)), pattern))

    def _expand(self, pattern: str) -> list[Path]:
        # An absolute pattern may lead through a link, and its matches are then named through it, too.
        links = {link: target for link, target in self.assumed_links.items() if Path(pattern).is_relative_to(link)}
        matches = bounded.read_with_timeout(
            build_timeout_label_for_glob(make_absolute(self.folder / pattern)),
            _glob,
            follow_links(pattern, links),
            self._follow_links(self.folder),
        )
        if not matches and pattern.startswith("../"):
            # To the kernel, `..` leads to the directory of a link's target. For all other keys it is that of the link.
            return self._expand(self._anchor(pattern))
        found = (follow_links(name, {links[link]: link for link in links}) for name in matches)
        return [self.directory / name for name in found if self._may_include(self.folder / name)]

    def _may_include(self, file: Path) -> bool:
        is_own = normalize_file_name(file.name) in {CLUSTER_FILE, LOAD_BALANCER_FILE}
        return not is_own or Path(make_absolute(file.parent)) != self.folder

    def watch(self, path: str) -> None:
        """Let a change of this file count as a change of the configuration."""
        self._watched[glob.escape(path)] = None

    def keep_secret(self, path: str, content: bytes) -> bytes:
        """Record the content of an `envFile` as a part of the configuration, and return it."""
        self._secrets[path] = content
        return content

    def load(
        self, file: Path, report: ConfigReport, *, environ: Mapping[str, str], may_be_empty: bool = False
    ) -> yaml.Node | None:
        """Return a file's YAML with its variables expanded, or None if it is empty or has an error."""

        def look_up(name: str) -> str | None:
            previous = self.archived_secrets.get(name)
            value = environ.get(name) if previous is None else os.fsdecode(previous)
            self._secrets[name] = os.fsencode(value or "")
            return value

        root = self.unexpanded[file] = self._parse(file, report, may_be_empty=may_be_empty)
        before = len(report.errors)
        root = None if root is None else expand_variables(root, look_up, report)
        # Without its variables, the file would have further errors that follow from that.
        return root if len(report.errors) == before else None

    def _parse(self, file: Path, report: ConfigReport, *, may_be_empty: bool) -> yaml.Node | None:
        if file not in self._contents:
            content = self._read(file, report)
            if content is None:
                return None
            self._contents[file] = content
            self.total_bytes += len(content)
        return parse_document(self._contents[file], report, may_be_empty=may_be_empty)

    def _read(self, file: Path, report: ConfigReport) -> bytes | None:
        try:
            return read_config_bytes(self._follow_links(file), report)
        except UnresponsiveError as error:
            content = None if self.in_force is None else self.in_force.files.get(self._to_absolute(file))
            if content is None:
                report.add_error(
                    PlaceInFile(), f"{NO_ANSWER_MESSAGE}; bring its file system back", may_be_temporary=True
                )
            else:
                report_copy_used(error, PlaceInFile(), report)
            return content

    def build_configuration(self, digest: str) -> Configuration:
        """Return all files and secrets read so far, for the history."""
        secrets = dict(sorted(self._secrets.items()))
        return Configuration(
            files={self._to_absolute(file): content for file, content in self._contents.items()},
            folder=str(self.folder),
            links=self.links,
            digest=digest,
            secrets=secrets,
            secrets_digest=hashlib.sha256(repr(secrets).encode()).hexdigest()[:32] if secrets else "",
            watched=tuple(self._watched),
            unedited_files=self._unedited_files,
        )

    def _to_absolute(self, file: Path) -> str:
        """Spell the path of a file as one below `folder`."""
        is_inside = file.is_relative_to(self.directory)
        return make_absolute(self.folder / file.relative_to(self.directory) if is_inside else file)


def _glob(pattern: str, directory: Path) -> list[str]:
    parents = str(Path(pattern).parent)
    for parent in glob.glob(parents, root_dir=directory) or [parents]:  # noqa: PTH207 - as below
        bounded.await_answer(make_absolute(directory / parent))
    return sorted(glob.glob(pattern, root_dir=directory))  # noqa: PTH207 - Path.glob takes hidden files, too


def report_copy_used(error: UnresponsiveError, place: PlaceInFile, report: ConfigReport) -> None:
    """Report that a file that does not answer is taken from the configuration in force. That blocks nothing."""
    message = f"{error}; its content in the configuration in force is used meanwhile"
    if report.is_tolerant:
        report.warn(place, escape_unprintable(message))
    else:
        report.add_error(place, message, is_lack=True)


def open_files(directory: Path, previous: Configuration | None) -> ConfigFiles:
    """Return the files of `previous`, or of a directory. A `previous` without files only says where the links lead."""
    if previous is None:
        return ConfigFiles(directory, {})
    return _ArchivedFiles(previous) if previous.files else ConfigFiles(Path(previous.folder), previous.links)


class _ArchivedFiles(ConfigFiles):
    """Provides the files of a previous configuration from the history, instead of from the disk."""

    def __init__(self, configuration: Configuration) -> None:
        self.directory = self.folder = Path(configuration.folder)
        self.links = update_lost_links(configuration.links)
        self.assumed_links = {} if configuration.digest else find_retargeted_links(configuration.links.items())
        self._unedited_files = configuration.unedited_files
        self.archived_secrets = configuration.secrets
        self._contents = {Path(name): content for name, content in configuration.files.items()}
        self.total_bytes = sum(map(len, self._contents.values()))
        self.unexpanded, self._secrets, self._watched = {}, {}, {}
        self._is_from_other_host = not configuration.digest
        """Whether the files were received from another host and are not yet written to this host's disk.

        If so, `include` patterns are also matched against this host's disk, which may hold further files.
        """

    def find_main(self, file_name: str) -> Path:  # noqa: ARG002 - overrides
        return next(iter(self._contents))

    def find_other(self, file_name: str) -> Path:
        found = (
            file
            for file in self._contents
            if file.parent == self.folder and normalize_file_name(file.name) == file_name
        )
        return next(found, self.folder / file_name)

    def _expand(self, pattern: str) -> list[Path]:
        whole = self._anchor(pattern)
        found = {file for file in self._contents if matches_glob(str(file), whole) and self._may_include(file)}
        return sorted(found.union(super()._expand(pattern) if self._is_from_other_host else ()), key=str)

    def has_file(self, file: Path) -> bool:
        return file in self._contents

    def warn_of_unread(self, file: Path, file_name: str, report: ConfigReport) -> None:
        """Warn of nothing, because the files now on the disk do not matter for a stored configuration."""
