"""What the readers of a configuration's sections share."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.config.yaml.report import ConfigReport
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadContext:
    """The surroundings in which one file is read, and the report that collects its errors and warnings."""

    directory: Path
    """The directory of the configuration, in which relative paths start."""
    links: Mapping[str, str]
    """The target of each symbolic link in the path of that directory."""
    environ: Mapping[str, str]
    report: ConfigReport

    @property
    def search_path(self) -> str:
        return self.environ.get("PATH", os.defpath)
