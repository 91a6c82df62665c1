"""Defines `Configuration`, a stored copy of the files from which a cluster can be loaded again."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field
from fnmatch import fnmatchcase
from posixpath import basename
from typing import Annotated

from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED

CLUSTER_FILE = "quaestor.cluster.config.yml"
LOAD_BALANCER_FILE = "quaestor.loadbalancer.config.yml"


def normalize_file_name(file_name: str) -> str:
    """Return a configuration file's name in lower case, and with `.yml` instead of `.yaml`."""
    return re.sub(r"\.yaml$", ".yml", file_name.lower())


def build_spelling_patterns(file_name: str) -> tuple[str, ...]:
    """Return the glob patterns of all names that `normalize_file_name` makes equal to a configuration file's."""
    usual = normalize_file_name(file_name)
    return tuple(
        re.sub("[a-z]", lambda match: f"[{match[0]}{match[0].upper()}]", name)
        for name in (usual, usual.replace(".yml", ".yaml"))
    )


def matches_glob(path: str, pattern: str) -> bool:
    """Return whether an absolute path matches an absolute glob(7) pattern."""
    names, parts = path.split("/"), pattern.split("/")
    return len(names) == len(parts) and all(map(fnmatchcase, names, parts, strict=True))


def join_release(name: str, digest: str) -> str:
    """Return the identity of a release from the name of its directory, if it has one, and its settings."""
    return f"{name}@{digest}" if name else digest


def parse_release_name(release: str) -> str:
    """Return the name of a release's directory, or an empty string if no link leads to it."""
    return release.rpartition("@")[0]


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """A cluster's configuration files and secrets, from which it can be loaded even if they have changed or gone."""

    files: Mapping[str, bytes] = field(repr=False)
    """The content of each file that was read, by its absolute path, the main file first."""
    folder: str
    """The absolute path of the configuration's directory, with its symbolic links unresolved."""
    links: Mapping[str, str]
    """The target of each symbolic link in that path, last link first. A deploy switches one to a new release."""
    digest: str = ""
    """The hash of the files' settings, as in `ClusterSpec.digest`. It is empty until they are parsed."""
    secrets: Annotated[Mapping[str, bytes], NOT_STORED] = field(default_factory=dict, repr=False)
    """The content of each `envFile` by its absolute path, and the value of each `{env:NAME}` by its name."""
    secrets_digest: str = ""
    """Empty if there are no secrets. They may differ from host to host."""
    watched: tuple[str, ...] = ()
    """The glob patterns of further files whose change or creation counts as a configuration change."""
    unedited_files: Annotated[Mapping[str, bytes], NOT_STORED] = field(default_factory=dict, repr=False)
    """What the disk has of those `files` that were given the machine's list of hosts when they were read."""

    @property
    def release_link(self) -> str:
        """The link that chooses the release, if any. One that keeps the name, as `/home -> /usr/home`, does not."""
        return next((link for link, target in self.links.items() if basename(link) != basename(target)), "")

    @property
    def release(self) -> str:
        """The identity of the release, which is the same on all hosts. etcd holds it, so it must not change."""
        return join_release(basename(self.links.get(self.release_link, "")), self.digest)

    @property
    def paths_by_name(self) -> dict[str, str]:
        """The absolute path of each configuration file, by its path relative to the directory."""
        return {path.removeprefix(f"{self.folder.rstrip('/')}/"): path for path in self.files}

    @property
    def contents_with_env_files(self) -> dict[str, bytes]:
        """The content of each configuration file and each `envFile`, by absolute path."""
        env_files = {name: content for name, content in self.secrets.items() if name.startswith("/")}
        return {**self.files, **self.unedited_files, **env_files}

    def is_equivalent_to(self, other: Configuration) -> bool:
        """Return whether two configurations give the same cluster. Comments and spaces do not count."""
        is_same_place = (self.folder, self.links) == (other.folder, other.links)
        return is_same_place and (self.digest, self.secrets_digest) == (other.digest, other.secrets_digest)

    def differs_only_by_new_env_file(self, other: Configuration) -> bool:
        """Return whether the only difference from `other` is an `envFile` that was missing and now exists."""
        is_same = (self.folder, self.links, self.digest) == (other.folder, other.links, other.digest)
        return is_same and self.secrets.items() > other.secrets.items()
