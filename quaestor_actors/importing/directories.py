"""Finds the directory in which the other tool was started, where its relative paths begin.

supervisord, pm2 and process-compose keep their current directory, wherever their file is. No file names it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from quaestor_actors.importing.agents import ImportedAgent
from quaestor_actors.importing.references import has_placeholders, resolve_path
from quaestor_actors.importing.settings import SettingNode, SourceSettings
from quaestor_actors.util.directory_names import find_current_directory


@dataclass(frozen=True, slots=True)
class StartDirectory:
    path: str
    is_guess: bool = False

    def set_directory(self, agent: ImportedAgent, settings: SourceSettings, name: str) -> str:
        """Set and return an agent's working directory from the setting `name`. Warn if it rests on a guess."""
        text = settings.take_text(name) or "."
        directory = resolve_path(self.path, text)
        agent.set_key("workingDirectory", directory, settings.find_origin(name))
        if self.is_guess and not text.startswith(("/", "\0")):
            agent.add_warning(
                settings.locate(name),
                name,
                f"depends on where the tool was started, which no file tells; the import took {self.path}. If that is "
                "wrong, relative paths lead to other files; correct workingDirectory",
            )
        return directory


def find_start(file: Path, list_paths: Callable[[Path], Iterable[str]], *, usual: Path | None = None) -> StartDirectory:
    """Return the directory from which most of a file's paths exist: the current one, the file's, or the one above.

    `list_paths` returns the programs and directories that the file names, if the tool starts in a given directory.
    Without such evidence, `usual` is taken, or else the file's directory.
    """
    here, usual = find_current_directory(), usual or file.parent
    counts = {
        directory: sum(not has_placeholders(path) and os.path.exists(path) for path in list_paths(directory))  # noqa: PTH110 - Path's raises in a closed directory
        for directory in dict.fromkeys((here, usual, file.parent, file.parent.parent))
    }
    best = [directory for directory, count in counts.items() if count == max(counts.values())]
    chosen = usual if len(best) == len(counts) else best[0]
    return StartDirectory(str(chosen), is_guess=len(best) > 1 and chosen != here)


def list_program_paths(
    programs: Iterable[SettingNode], directory_setting: str, command_setting: str, start: Path
) -> Iterator[str]:
    """Yield the path of each program's working directory, and of its command's files, for a start in `start`."""
    for program in programs:
        nodes = program.value if isinstance(program.value, dict) else {}
        directory, command = (
            str(nodes[name].value) if name in nodes else "." for name in (directory_setting, command_setting)
        )
        yield (directory := resolve_path(str(start), directory))
        # The script of an interpreter counts too, as in `python app.py`.
        yield from (resolve_path(directory, word) for word in command.split()[:2] if re.search("[./]", word))
