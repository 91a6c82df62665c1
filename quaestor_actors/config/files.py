"""Reads the files of one configuration, either from their directory or from the history."""

from __future__ import annotations

import glob
import hashlib
import os
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.config.keys.variables import expand_variables
from quaestor_actors.config.locate import select_config_file, select_main_config_file, warn_of_unread_files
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
    make_absolute_keeping_symlinks,
    read_symlinks,
    replace_symlinks_with_targets,
    update_missing_symlink_targets,
)
from quaestor_actors.util.paths import build_timeout_label_for_glob, exists_or_is_unresponsive, make_absolute

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping

    import yaml

    from quaestor_actors.config.yaml.report import ConfigReport


class ConfigFiles:
    """Reads and caches the configuration files in a directory.

    Each file is read once, so everything derived from the files agrees.
    """

    configuration_in_force_getter: Callable[[], Configuration | None] | None = None
    """A function that returns the configuration in force.

    Its copy of a file is used if the file system does not respond.
    """

    def __init__(self, directory: Path, assumed_links: Mapping[str, str]) -> None:
        """Set up reading from a configuration directory; the files are read on demand.

        Args:
            directory: the directory as the user named it.
            assumed_links: the targets that all links in its path are taken to have. If empty, the disk decides.
        """
        self.assumed_links = assumed_links
        self.directory = directory
        self.absolute_config_directory = make_absolute_keeping_symlinks(directory)
        """The absolute configuration directory, against which relative paths are resolved."""
        self.symlink_targets: Mapping[str, str] = assumed_links or read_symlinks(self.absolute_config_directory)
        """The target of each symbolic link in the path of the configuration directory."""
        self.archived_secret_values: Mapping[str, bytes] = {}
        """The `envFile` contents and variable values of a previous configuration, by path or name.

        They take precedence over the current ones.
        """
        self.total_bytes = 0
        """The total size of all documents read so far, in bytes."""
        self.unexpanded_yaml_by_file: dict[Path, yaml.Node | None] = {}
        """The root YAML node of each file read so far, before variables are expanded.

        The value is None for a file that is empty or invalid.
        """
        self._contents_by_file: dict[Path, bytes] = {}
        self._unedited_files: Mapping[str, bytes] = {}
        self._secrets: dict[str, bytes] = {}
        self._watched_patterns: dict[str, None] = {}

    def _follow_links(self, path: Path) -> Path:
        return Path(replace_symlinks_with_targets(str(path), self.assumed_links))

    def find_main_file(self, file_name: str) -> Path:
        """Return the main configuration file, which need not exist.

        Raises:
            ConfigError: there are several.
        """
        return self.directory / select_main_config_file(self._follow_links(self.directory), file_name).name

    def find_secondary_file(self, file_name: str) -> Path:
        """Return the path of an additional configuration file, such as the balancer's. It need not exist.

        Raises:
            ConfigError: there are several.
        """
        return self.directory / select_config_file(self._follow_links(self.directory), file_name).name

    def has_file(self, file: Path) -> bool:
        """Return whether a file exists."""
        return exists_or_is_unresponsive(self._follow_links(file))

    def has_read(self, file: Path) -> bool:
        """Return whether the content of a file has been read."""
        return file in self._contents_by_file

    def warn_of_unread_files(self, file: Path, file_name: str, report: ConfigReport) -> None:
        """Warn of files that are not read, but that a user may confuse with `file`."""
        warn_of_unread_files(self._follow_links(file), file_name, report)

    def list_matching_files(self, pattern: str) -> list[Path]:
        """Return the files that match an `include` pattern, sorted by name, and watch for new matches.

        Raises:
            UnresponsiveError: its directory does not answer.
        """
        self._watched_patterns[self._to_absolute_pattern(pattern)] = None
        return self._expand_include_pattern(pattern)

    @cached_property
    def configuration_in_force(self) -> Configuration | None:
        """The configuration that the cluster currently runs, or None if it is not known."""
        return None if self.configuration_in_force_getter is None else self.configuration_in_force_getter()

    def list_matching_files_in_force(self, pattern: str) -> list[Path]:
        """Return the files that match an `include` pattern in the configuration in force.

        Their contents are then taken from that configuration instead of the disk.
        """
        copies = {} if self.configuration_in_force is None else self.configuration_in_force.files
        found = {
            Path(name): content
            for name, content in sorted(copies.items())
            if matches_glob(name, self._to_absolute_pattern(pattern)) and self._is_file_allowed_as_include(Path(name))
        }
        self._contents_by_file |= found
        self.total_bytes += sum(map(len, found.values()))
        return list(found)

    def list_unread_files(self, read_files: Container[Path], pattern: str) -> list[Path]:
        """Return the files that match `pattern` but are not among `read_files`."""
        return [file for file in self._expand_include_pattern(pattern) if file not in read_files]

    def _to_absolute_pattern(self, pattern: str) -> str:
        return make_absolute(Path(glob.escape(str(self.absolute_config_directory)), pattern))

    def _expand_include_pattern(self, pattern: str) -> list[Path]:
        # An absolute pattern may lead through a link, and its matches are then named through it, too.
        links = {link: target for link, target in self.assumed_links.items() if Path(pattern).is_relative_to(link)}
        matches = bounded.read_with_timeout(
            build_timeout_label_for_glob(make_absolute(self.absolute_config_directory / pattern)),
            _list_glob_matches,
            replace_symlinks_with_targets(pattern, links),
            self._follow_links(self.absolute_config_directory),
        )
        if not matches and pattern.startswith("../"):
            # To the kernel, `..` leads to the directory of a link's target. For all other keys it is that of the link.
            return self._expand_include_pattern(self._to_absolute_pattern(pattern))
        found = (replace_symlinks_with_targets(name, {links[link]: link for link in links}) for name in matches)
        return [
            self.directory / name
            for name in found
            if self._is_file_allowed_as_include(self.absolute_config_directory / name)
        ]

    def _is_file_allowed_as_include(self, file: Path) -> bool:
        is_own = normalize_file_name(file.name) in {CLUSTER_FILE, LOAD_BALANCER_FILE}
        return not is_own or Path(make_absolute(file.parent)) != self.absolute_config_directory

    def watch_file(self, path: str) -> None:
        """Add a file to those whose modification counts as a change of the configuration."""
        self._watched_patterns[glob.escape(path)] = None

    def record_secret_file(self, path: str, content: bytes) -> bytes:
        """Record the content of an `envFile` as a part of the configuration, and return it."""
        self._secrets[path] = content
        return content

    def load_expanded_document(
        self, file: Path, report: ConfigReport, *, environ: Mapping[str, str], may_be_empty: bool = False
    ) -> yaml.Node | None:
        """Return a file's YAML with its variables expanded, or None if it is empty or has an error."""

        def look_up_variable(name: str) -> str | None:
            previous = self.archived_secret_values.get(name)
            value = environ.get(name) if previous is None else os.fsdecode(previous)
            self._secrets[name] = os.fsencode(value or "")
            return value

        root = self.unexpanded_yaml_by_file[file] = self._load_raw_document(file, report, may_be_empty=may_be_empty)
        before = len(report.errors)
        root = None if root is None else expand_variables(root, look_up_variable, report)
        # Without its variables, the file would have further errors that follow from that.
        return root if len(report.errors) == before else None

    def _load_raw_document(self, file: Path, report: ConfigReport, *, may_be_empty: bool) -> yaml.Node | None:
        """Return a file's YAML without expanding variables, or None if it is empty or has an error."""
        if file not in self._contents_by_file:
            content = self._read_content(file, report)
            if content is None:
                return None
            self._contents_by_file[file] = content
            self.total_bytes += len(content)
        return parse_document(self._contents_by_file[file], report, may_be_empty=may_be_empty)

    def _read_content(self, file: Path, report: ConfigReport) -> bytes | None:
        try:
            return read_config_bytes(self._follow_links(file), report)
        except UnresponsiveError as error:
            content = (
                None
                if self.configuration_in_force is None
                else self.configuration_in_force.files.get(self._to_absolute_config_path(file))
            )
            if content is None:
                report.add_error(
                    PlaceInFile(), f"{NO_ANSWER_MESSAGE}; bring its file system back", may_be_temporary=True
                )
            else:
                report_cached_copy_used(error, PlaceInFile(), report)
            return content

    def build_configuration(self, digest: str) -> Configuration:
        """Return a `Configuration` with all files and secrets read so far, to be stored in the history."""
        secrets = dict(sorted(self._secrets.items()))
        return Configuration(
            files={self._to_absolute_config_path(file): content for file, content in self._contents_by_file.items()},
            folder=str(self.absolute_config_directory),
            links=self.symlink_targets,
            digest=digest,
            secrets=secrets,
            secrets_digest=hashlib.sha256(repr(secrets).encode()).hexdigest()[:32] if secrets else "",
            watched=tuple(self._watched_patterns),
            unedited_files=self._unedited_files,
        )

    def _to_absolute_config_path(self, file: Path) -> str:
        """Return the absolute path of a configuration file, spelled as a path below `absolute_config_directory`."""
        is_inside = file.is_relative_to(self.directory)
        return make_absolute(self.absolute_config_directory / file.relative_to(self.directory) if is_inside else file)


def _list_glob_matches(pattern: str, directory: Path) -> list[str]:
    parents = str(Path(pattern).parent)
    for parent in glob.glob(parents, root_dir=directory) or [parents]:  # noqa: PTH207 - as below
        bounded.wait_for_file_system_response(make_absolute(directory / parent))
    return sorted(glob.glob(pattern, root_dir=directory))  # noqa: PTH207 - Path.glob takes hidden files, too


def report_cached_copy_used(error: UnresponsiveError, place: PlaceInFile, report: ConfigReport) -> None:
    """Report that an unresponsive file is replaced by its copy from the configuration in force.

    This blocks no launch or change.
    """
    message = f"{error}; its content in the configuration in force is used meanwhile"
    if report.is_tolerant:
        report.warn(place, escape_unprintable(message))
    else:
        report.add_error(place, message, is_missing_prerequisite=True)


def open_config_files(directory: Path, previous: Configuration | None) -> ConfigFiles:
    """Return the files of `previous`, or of a directory. A `previous` without files only says where the links lead."""
    if previous is None:
        return ConfigFiles(directory, {})
    return ArchivedConfigFiles(previous) if previous.files else ConfigFiles(Path(previous.folder), previous.links)


class ArchivedConfigFiles(ConfigFiles):
    """Provides the files of a previous configuration from the history, instead of from the disk."""

    def __init__(self, configuration: Configuration) -> None:
        """Use the file contents and secrets that a stored configuration holds."""
        self.directory = self.absolute_config_directory = Path(configuration.folder)
        self.symlink_targets = update_missing_symlink_targets(configuration.links)
        self.assumed_links = {} if configuration.digest else find_retargeted_links(configuration.links.items())
        self._unedited_files = configuration.unedited_files
        self.archived_secret_values = configuration.secrets
        self._contents_by_file = {Path(name): content for name, content in configuration.files.items()}
        self.total_bytes = sum(map(len, self._contents_by_file.values()))
        self.unexpanded_yaml_by_file, self._secrets, self._watched_patterns = {}, {}, {}
        self._were_files_sent_by_other_host = not configuration.digest
        """Whether the files were received from another host and are not yet written to this host's disk.

        If so, `include` patterns are also matched against this host's disk, which may hold further files.
        """

    def find_main_file(self, file_name: str) -> Path:  # noqa: ARG002 - overrides
        """Return the main configuration file."""
        return next(iter(self._contents_by_file))

    def find_secondary_file(self, file_name: str) -> Path:
        """Return the path of an additional file of the archived configuration, such as the balancer's.

        If the archive has no such file, return the path that it would have in the configuration directory.
        """
        found = (
            file
            for file in self._contents_by_file
            if file.parent == self.absolute_config_directory and normalize_file_name(file.name) == file_name
        )
        return next(found, self.absolute_config_directory / file_name)

    def _expand_include_pattern(self, pattern: str) -> list[Path]:
        whole = self._to_absolute_pattern(pattern)
        found = {
            file
            for file in self._contents_by_file
            if matches_glob(str(file), whole) and self._is_file_allowed_as_include(file)
        }
        return sorted(
            found.union(super()._expand_include_pattern(pattern) if self._were_files_sent_by_other_host else ()),
            key=str,
        )

    def has_file(self, file: Path) -> bool:
        """Return whether the previous configuration had a file."""
        return file in self._contents_by_file

    def warn_of_unread_files(self, file: Path, file_name: str, report: ConfigReport) -> None:
        """Warn of nothing, because the files now on the disk do not matter for a stored configuration."""
