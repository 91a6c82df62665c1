"""Detects which tool a configuration file belongs to, and calls that tool's translator."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from quaestor_actors.importing.agents import Caveat, ImportResult
from quaestor_actors.importing.commands import pin_programs
from quaestor_actors.importing.source import SourceFiles, SourceLine, to_absolute
from quaestor_actors.importing.tools import docker_compose, pm2, process_compose, procfile, supervisord, systemd
from quaestor_actors.importing.tools.systemd_units import find_unit_file
from quaestor_actors.importing.warning_report import format_places
from quaestor_actors.util.paths import is_directory


@dataclass(frozen=True, slots=True)
class _Tool:
    translate: Callable[[Sequence[Path], ImportResult], None]
    file_patterns: str
    """Globs for its usual file names, in lower case and separated by spaces."""
    content_pattern: str
    """A regular expression."""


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
_DEFAULT_NAME: Final = re.compile(
    r"supervisord\.conf|procfile|ecosystem\.config\.[cm]?js|(?:docker-|process-)?compose\.ya?ml|.*\.(?:service|timer)"
)
"""The files that the tools load by default."""


def import_configuration(
    paths: Sequence[Path], *, kind: str | None = None, profile: str = "", directory: Path = Path()
) -> ImportResult:
    """Translate one tool's configuration files or directories into agents.

    Args:
        paths: at least one.
        kind: the name of the tool; None: the files tell.
        profile: the NAME of pm2's `env_NAME`.
        directory: where the configuration will be.

    Raises:
        ConfigError: the files cannot be read, or have no program.
    """
    try:
        return _import(paths, kind, directory, ImportResult(SourceFiles(), profile))
    except OSError as error:
        file = Path(error.filename or paths[0])
        raise SourceLine(to_absolute(file)).build_error(f"{error.strerror}; import as a user who can read it") from None


def _import(paths: Sequence[Path], kind: str | None, directory: Path, result: ImportResult) -> ImportResult:
    files: list[Path] = []
    for path in dict.fromkeys(map(to_absolute, paths)):
        kinds = _find_files(path, kind) if is_directory(path) else {path: kind or _detect_tool(path, result.sources)}
        result.source_tool_name = result.source_tool_name or next(iter(kinds.values()))
        if other := next((each for each in kinds.values() if each != result.source_tool_name), None):
            raise SourceLine(path).build_error(
                f"has files of {other} beside those of {result.source_tool_name}; choose with --from, or name a file"
            )
        files += [path] if result.source_tool_name == "systemd" else kinds
    if result.profile and result.source_tool_name != "pm2":
        raise SourceLine(files[0]).build_error(
            f"is a file of {result.source_tool_name}, and --env is for pm2; leave it out"
        )
    _TOOLS[result.source_tool_name].translate(files, result)
    if not result.agents:
        raise SourceLine(files[0]).build_error(
            f"has no programs of {result.source_tool_name} to import; {_explain_empty(result.warnings)}"
        )
    result.name = result.name or (files[0] if is_directory(files[0]) else files[0].parent).name
    result.resolve_dependencies()
    for agent in result.agents:
        agent.protect_database()
        pin_programs(agent, (directory, Path()))
        agent.limit_durations()
        agent.fill_unwritable()
        agent.warn_of_placeholders()
    return result


def _explain_empty(warnings: Sequence[Caveat]) -> str:
    warning = next(
        (warning for warning in warnings if re.search("matches|template|JavaScript|not imported", warning.reason)), None
    )
    return (
        f"{format_places(warning.origin.name, [warning])}: {warning.reason}"
        if warning
        else "name the file that has them"
    )


def _detect_by_name(file: Path, sources: SourceFiles) -> str | None:
    name = file.name.lower()
    kinds = (kind for kind, tool in _TOOLS.items() if any(fnmatchcase(name, one) for one in tool.file_patterns.split()))
    kind = next(kinds, None)
    # Both tools look for compose.yaml.
    return (
        "process-compose"
        if kind == "docker-compose" and _detect_by_content(file, sources) == "process-compose"
        else kind
    )


def _detect_by_content(file: Path, sources: SourceFiles) -> str | None:
    text = sources.read(file).text
    return next((kind for kind, tool in _TOOLS.items() if re.search(tool.content_pattern, text, re.MULTILINE)), None)


def _detect_tool(file: Path, sources: SourceFiles) -> str:
    sources.read(find_unit_file(file))
    if kind := _detect_by_name(file, sources) or _detect_by_content(file, sources):
        return kind
    raise SourceLine(file).build_error(f"looks like no file of {', '.join(_TOOLS)}; name its tool with --from")


def _find_files(directory: Path, kind: str | None) -> dict[Path, str]:
    """Return the importable files in a directory, each with the name of its tool."""
    files = sorted(file for file in directory.iterdir() if file.is_file())
    found = {
        file: each
        for file in files
        if _DEFAULT_NAME.fullmatch(file.name.lower()) and (each := _detect_by_name(file, SourceFiles()))
    }
    if "supervisord" not in found.values():
        parts = [file for file in files if file.suffix in {".conf", ".ini"}]
        found |= {file: "supervisord" for file in parts if _detect_by_content(file, SourceFiles()) == "supervisord"}
    found = {file: each for file, each in found.items() if kind in {None, each}}
    if not found:
        raise SourceLine(directory).build_error(
            f"has no file of {kind or ', '.join(_TOOLS)} under its usual name; name the file"
        )
    return found
