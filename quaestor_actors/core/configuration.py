"""The files from which a specification was read."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

CLUSTER_FILE = "quaestor.cluster.config.yml"
LOAD_BALANCER_FILE = "quaestor.loadbalancer.config.yml"


def normalize_file_name(file_name: str) -> str:
    """Return the usual spelling of a file's name, which may be in any case, and end in `.yaml`."""
    return re.sub(r"\.yaml$", ".yml", file_name.lower())


def matches_glob(path: str, pattern: str) -> bool:
    """Return whether a pattern of glob(7) names a path. Both are absolute."""
    names, parts = path.split("/"), pattern.split("/")
    return len(names) == len(parts) and all(map(fnmatchcase, names, parts))


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """Everything that is needed to read a configuration again, even if its files have changed or gone."""

    files: Mapping[str, bytes] = field(repr=False)
    """The content of each file that was read, by its absolute path, the main file first."""
    folder: str
    """The absolute path of the configuration's directory, with its symbolic links unresolved."""
    links: Mapping[str, str]
    """The symbolic links in the directory's path, the last one first, each with its target: the release."""
    digest: str = ""
    """The digest of the resulting `ClusterSpec`; empty if these files have not been loaded yet."""
    secrets: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    """The content of each `envFile` by its absolute path, and the value of each `{env:NAME}` by its name.

    The history does not store them.
    """
    secrets_digest: str = ""
    """A digest of the secrets, which may differ from host to host; empty: there are none."""
    watched: tuple[str, ...] = ()
    """Patterns of further files whose change or creation is a change of the configuration."""

    @property
    def paths_by_name(self) -> dict[str, str]:
        """The absolute path of each file, by its path within the directory."""
        return {path.removeprefix(f"{self.folder.rstrip('/')}/"): path for path in self.files}

    @property
    def contents(self) -> dict[str, bytes]:
        """The content of each file by its absolute path, with the `envFile`s."""
        return {**self.files, **{name: content for name, content in self.secrets.items() if name.startswith("/")}}

    def is_equivalent_to(self, other: Configuration) -> bool:
        """Return whether two configurations give the same cluster. Comments and spaces do not count."""
        is_same_place = (self.folder, self.links) == (other.folder, other.links)
        return is_same_place and (self.digest, self.secrets_digest) == (other.digest, other.secrets_digest)

    def adds_missing_env_file_to(self, other: Configuration) -> bool:
        """Return whether this configuration equals another one, except that it has an `envFile` that was missing."""
        is_same = (self.folder, self.links, self.digest) == (other.folder, other.links, other.digest)
        return is_same and self.secrets.items() > other.secrets.items()
