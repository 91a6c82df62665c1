"""Formats the report that tells the user which imported settings were left out or work differently."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from quaestor_actors.config.yaml.report import escape_unprintable
from quaestor_actors.importing.agents import Caveat, ImportResult
from quaestor_actors.importing.source import SourceLine


def format_places(file: str, warnings: Sequence[Caveat]) -> str:
    """Format the lines and settings that one file's warnings refer to: `web.conf:3,9 stdout_logfile`."""
    lines = ",".join(dict.fromkeys(str(warning.origin.line) for warning in warnings if warning.origin.line))
    settings = ", ".join(dict.fromkeys(warning.setting for warning in warnings))
    return escape_unprintable(f"{file}:{lines} {settings}" if lines else f"{file} {settings}".rstrip())


def format_warning_report(result: ImportResult) -> Iterator[str]:
    """Yield the import's warnings as terminal lines, grouped by reason with the affected settings below."""
    reasons: dict[str, dict[Path, list[Caveat]]] = {}
    for warning in sorted({*result.warnings, *(warning for agent in result.agents for warning in agent.warnings)}):
        reasons.setdefault(warning.reason, {}).setdefault(warning.origin.file, []).append(warning)
    for reason, files in reasons.items():
        yield f"- {escape_unprintable(reason)}"
        yield from (f"    {format_places(SourceLine(file).name, warnings)}" for file, warnings in files.items())
    yield from (f"- {difference}" for difference in result.differences)
