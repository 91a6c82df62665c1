"""The result of loading a configuration."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

    from quaestor_actors.core.configuration import Configuration
    from quaestor_actors.core.spec import ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadedCluster:
    """A configuration that was loaded without errors."""

    spec: ClusterSpec
    files: tuple[Path, ...]
    """The files that were read, the leading one first."""
    configuration: Configuration
    """The content of the files, for the history."""
    warnings: tuple[str, ...] = ()
    """The warnings in file order; each starts with `file:line:column: path: `."""
    included_files: tuple[Path, ...] = ()
    """The files that `include` has added."""
