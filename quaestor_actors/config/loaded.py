"""What the loader returns."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from pathlib import Path

    from quaestor_actors.core.configuration import Configuration
    from quaestor_actors.core.spec import ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadedClusterConfig:
    """A configuration that was loaded without errors."""

    spec: ClusterSpec
    files: tuple[Path, ...]
    """The main file comes first."""
    configuration: Configuration
    """The contents of the files, as the history stores them."""
    warnings: tuple[str, ...] = ()
    """In file order. Each starts with `file:line:column: path: `."""
    included_files: tuple[Path, ...] = ()
