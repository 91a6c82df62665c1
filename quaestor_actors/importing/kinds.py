"""Tells which tool a file belongs to, and has that tool's module translate it."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from quaestor_actors.importing.agents import Import, Note
from quaestor_actors.importing.notes import listed
from quaestor_actors.importing.source import Origin, Sources, absolute
from quaestor_actors.importing.tools import docker_compose, pm2, process_compose, procfile, supervisord, systemd
from quaestor_actors.importing.tools.systemd_units import template_of
from quaestor_actors.util.paths import is_folder


@dataclass(frozen=True, slots=True)
class _Tool:
    translate: Callable[[Sequence[Path], Import], None]
    names: str
    """The usual names of its files, in small letters."""
    content: str
    """A pattern that its files have."""


_TOOLS: Final = {
    "systemd": _Tool(systemd.translate, "*.service *.timer *.socket *.target", r"^[ \t]*\[(?:Service|Timer)\]"),
    "supervisord": _Tool(supervisord.translate, "supervisor*.conf", r"^[ \t]*\[(?:program:|supervisord\]|include\])"),
    "process-compose": _Tool(
        process_compose.translate, "process-compose*.y*ml", r"""^(?:processes|[ \t{]*"processes") *:"""
    ),
    "docker-compose": _Tool(
        docker_compose.translate, "docker-compose*.y*ml compose*.y*ml", r"""^(?:services|[ \t{]*"services") *:"""
    ),
    "pm2": _Tool(
        pm2.translate,
        "ecosystem.* *.js *.cjs *.mjs pm2*.* process*.json",
        r"""\b(?:apps|script)["']?\s*:|module\.exports""",
    ),
    "procfile": _Tool(
        procfile.translate, "procfile procfile.* *.procfile", r"\A(?:\s*#.*\n)*\s*(?:web|worker|release): *\S"
    ),
}
_OF_A_FOLDER: Final = re.compile(
    r"supervisord\.conf|procfile|ecosystem\.config\.[cm]?js|(?:docker-|process-)?compose\.ya?ml|.*\.(?:service|timer)"
)
"""The names of the files that the tools look for by themselves."""


def imported(paths: Sequence[Path], *, kind: str | None = None, profile: str = "") -> Import:
    """Return the translation of the files and folders of one tool.

    Args:
        paths: at least one.
        kind: the name of the tool; None: the files tell.
        profile: the NAME of pm2's `env_NAME`.

    Raises:
        ConfigError: the files cannot be read, or have no program.
    """
    try:
        return _imported(paths, kind, Import(Sources(), profile))
    except OSError as error:
        file = Path(error.filename or paths[0])
        raise Origin(absolute(file)).error(f"{error.strerror}; import as a user who can read it") from None


def _imported(paths: Sequence[Path], kind: str | None, found: Import) -> Import:
    files: list[Path] = []
    for path in dict.fromkeys(map(absolute, paths)):
        kinds = _in_folder(path, kind) if is_folder(path) else {path: kind or _kind(path, found.sources)}
        found.kind = found.kind or next(iter(kinds.values()))
        if other := next((each for each in kinds.values() if each != found.kind), None):
            raise Origin(path).error(
                f"has files of {other} beside those of {found.kind}; choose with --from, or name a file"
            )
        files += [path] if found.kind == "systemd" else kinds
    if found.profile and found.kind != "pm2":
        raise Origin(files[0]).error(f"is a file of {found.kind}, and --env is for pm2; leave it out")
    _TOOLS[found.kind].translate(files, found)
    if not found.agents:
        raise Origin(files[0]).error(f"has no programs of {found.kind} to import; {_why_none(found.notes)}")
    found.name = found.name or (files[0] if is_folder(files[0]) else files[0].parent).name
    found.link()
    for agent in found.agents:
        agent.forbid_successors()
    found.note_placeholders()
    return found


def _why_none(notes: Sequence[Note]) -> str:
    """Return the note that explains an import without agents, or the remedy."""
    note = next((note for note in notes if re.search("matches|template|JavaScript|not imported", note.reason)), None)
    return f"{listed(note.origin.name, [note])}: {note.reason}" if note else "name the file that has them"


def _by_name(file: Path, sources: Sources) -> str | None:
    name = file.name.lower()
    kinds = (kind for kind, tool in _TOOLS.items() if any(fnmatchcase(name, one) for one in tool.names.split()))
    kind = next(kinds, None)
    # Both tools look for compose.yaml.
    return "process-compose" if kind == "docker-compose" and _by_content(file, sources) == "process-compose" else kind


def _by_content(file: Path, sources: Sources) -> str | None:
    text = sources.read(file).text
    return next((kind for kind, tool in _TOOLS.items() if re.search(tool.content, text, re.MULTILINE)), None)


def _kind(file: Path, sources: Sources) -> str:
    sources.read(template_of(file))
    if kind := _by_name(file, sources) or _by_content(file, sources):
        return kind
    raise Origin(file).error(f"looks like no file of {', '.join(_TOOLS)}; name its tool with --from")


def _in_folder(folder: Path, kind: str | None) -> dict[Path, str]:
    """Return the files of a folder that are to be imported, each with its tool."""
    files = sorted(file for file in folder.iterdir() if file.is_file())
    found = {
        file: each
        for file in files
        if _OF_A_FOLDER.fullmatch(file.name.lower()) and (each := _by_name(file, Sources()))
    }
    if "supervisord" not in found.values():
        parts = [file for file in files if file.suffix in {".conf", ".ini"}]
        found |= {file: "supervisord" for file in parts if _by_content(file, Sources()) == "supervisord"}
    found = {file: each for file, each in found.items() if kind in {None, each}}
    if not found:
        raise Origin(folder).error(f"has no file of {kind or ', '.join(_TOOLS)} under its usual name; name the file")
    return found
