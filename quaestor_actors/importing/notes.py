"""Lists the notes of an import."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from quaestor_actors.config.yaml.report import one_line
from quaestor_actors.importing.agents import Import, Note
from quaestor_actors.importing.source import Origin


def listed(file: str, notes: Sequence[Note]) -> str:
    """Return the lines and the settings of the notes of one file: `web.conf:3,9 stdout_logfile`."""
    lines = ",".join(dict.fromkeys(str(note.origin.line) for note in notes if note.origin.line))
    settings = ", ".join(dict.fromkeys(note.setting for note in notes))
    return one_line(f"{file}:{lines} {settings}" if lines else f"{file} {settings}".rstrip())


def report(found: Import) -> Iterator[str]:
    """Yield the lines for a terminal: each reason once, and below it the settings that it concerns."""
    reasons: dict[str, dict[Path, list[Note]]] = {}
    for note in sorted({*found.notes, *(note for agent in found.agents for note in agent.notes)}):
        reasons.setdefault(note.reason, {}).setdefault(note.origin.file, []).append(note)
    for reason, files in reasons.items():
        yield f"- {one_line(reason)}"
        yield from (f"    {listed(Origin(file).name, notes)}" for file, notes in files.items())
    yield from (f"- {difference}" for difference in found.differences)
