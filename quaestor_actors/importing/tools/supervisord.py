"""Translates supervisord.conf and the files that it includes."""

from __future__ import annotations

import glob
import platform
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import ImportedAgent, ImportedDependency, ImportedValue, ImportResult
from quaestor_actors.importing.commands import set_command, split_expanded
from quaestor_actors.importing.directories import StartDirectory, find_start, list_program_paths
from quaestor_actors.importing.formats.ini_file import read_ini
from quaestor_actors.importing.members import add_program
from quaestor_actors.importing.references import make_placeholder, resolve_path
from quaestor_actors.importing.settings import OUTPUT_REASON, SettingNode, SourceSettings
from quaestor_actors.importing.source import SourceLine

_DEFAULT_PRIORITY: Final = 999
_NAME_VARIABLE: Final = "SUPERVISOR_PROCESS_NAME"
_MAX_DEPENDENCIES: Final = 2500
"""Each program depends on each one of the previous priority, so large tiers would make the file unreadable."""

_PROGRAM_REASONS: Final = {
    "stdout_logfile* stderr_logfile* redirect_stderr": OUTPUT_REASON,
    "stdout_syslog stderr_syslog": "quaestor sends no output to syslog; `quaestor logs` shows it",
    "*_capture_maxbytes *_events_enabled serverurl": "programs cannot talk to supervisord here; see `notify` and `api`",
    "startretries": "a program that fails at its start is tried again with a growing backoff; `intensity` sets a limit",
}
_DAEMON_ONLY: Final = "concerns supervisord itself; `quaestor cluster --detach` runs in the background"
_DAEMON_REASONS: Final = {
    "nodaemon silent pidfile identifier": _DAEMON_ONLY,
    "log* childlogdir nocleanup strip_ansi": "quaestor keeps its own logs; QUAESTOR_LOG_DIR names the log directory",
    "user": "start the cluster as this user, or the programs run as another one",
    "minfds minprocs": "the programs get the limit of the launcher, which may be lower; give an agent `rlimits`",
}
_UNKNOWN: Final = "supervisord has no such setting, and ignores it"
_SECTION_REASONS: Final = {
    "unix_http_server": "the commands of quaestor need no setting",
    "supervisorctl": "the commands of quaestor need no setting",
    "rpcinterface": "the commands of quaestor need no setting",
    "ctlplugin": "the commands of quaestor need no setting",
    "inet_http_server": "`api` of clusterConfig serves a web page and an API, with tokens instead of a password",
    "eventlistener": "not imported: it needs the events of supervisord; `notify` of clusterConfig tells of incidents",
    "fcgi-program": "not imported: quaestor opens no socket for a program; start it with spawn-fcgi -n",
}
_DIFFERENCES: Final = (
    "When the main process of a program has ended, the rest of it is killed; supervisord may leave it running.",
    "A program that keeps failing is never FATAL: it is tried again, with a backoff of up to 30 s.",
    "Programs get no SUPERVISOR_ENABLED and SUPERVISOR_SERVER_URL, because there is no supervisord to talk to.",
)


@dataclass(slots=True)
class _Daemon:
    """The settings of [supervisord] that apply to all programs."""

    directory: StartDirectory
    umask: ImportedValue | None = None
    variables: dict[str, ImportedValue] = field(default_factory=dict)


def translate(files: Sequence[Path], result: ImportResult) -> None:
    sections = _read_sections(files, result)
    shared = sections.pop("DEFAULT", None)
    # A distribution's service starts supervisord in /.
    usual = Path("/") if files[0].is_relative_to("/etc") else None
    start = find_start(files[0], partial(list_program_paths, sections.values(), "directory", "command"), usual=usual)
    daemon = _read_daemon(sections.pop("supervisord", SettingNode(None, SourceLine(files[0]))), start, result)
    groups = _read_groups(sections, result)
    tiers: dict[tuple[int, int], list[tuple[ImportedAgent, SourceLine]]] = {}
    for title, section in sections.items():
        kind, _, name = title.partition(":")
        result.program_count += kind in {"program", "fcgi-program", "eventlistener"}
        if kind == "program":
            node = _merge_sections(shared, section)
            group, group_priority = groups.get(name.strip(), (name.strip(), None))
            for agent, priority, origin in _add_section(name.strip(), group, node, daemon, result):
                tier = (priority, _DEFAULT_PRIORITY) if group_priority is None else (group_priority, priority)
                tiers.setdefault(tier, []).append((agent, origin))
        elif kind != "group":
            result.add_warning(
                section.origin, f"[{title}]", _SECTION_REASONS.get(kind, "supervisord ignores such a section")
            )
    _order_tiers([tiers[tier] for tier in sorted(tiers)])
    result.differences += _DIFFERENCES
    if any(agent.dependencies for agent in result.agents):
        result.differences.append(
            "`priority` became `dependsOn`: a program that cannot start holds back the later ones."
        )


def _merge_sections(below: SettingNode | None, above: SettingNode) -> SettingNode:
    if below is not None and isinstance(below.value, dict) and isinstance(above.value, dict):
        return SettingNode(below.value | above.value, above.origin)
    return above


def _read_sections(files: Sequence[Path], result: ImportResult) -> dict[str, SettingNode]:
    """Return the INI sections of the given files and of the files that they include, by title."""
    sections: dict[str, SettingNode] = {}
    for file in files:
        parts = [read_ini(result.sources.read(file))]
        if include := parts[0].pop("include", None):
            settings = SourceSettings(include, result, expand=partial(_expand, {}))
            for pattern in settings.take_value("files", str, "").split():
                names = sorted(glob.glob(resolve_path(glob.escape(str(file.parent)), pattern)))  # noqa: PTH207 - absolute
                if not names:
                    settings.add_warning("files", f"no file matches {pattern} on this machine")
                others = [Path(name) for name in names if Path(name) != file and not Path(name).is_dir()]
                parts += [read_ini(result.sources.read(other, settings.locate("files"))) for other in others]
            settings.warn_of_unused({}, _UNKNOWN)
        for title, section in (item for part in parts for item in part.items()):
            if title == "include":
                result.add_warning(section.origin, "[include]", "supervisord ignores it in an included file")
            else:
                sections[title] = _merge_sections(sections.get(title), section)
    return sections


def _expand(names: Mapping[str, object], text: str, origin: SourceLine) -> str:
    """Replace each `%(name)s`."""

    def fill(match: re.Match[str]) -> str:
        if match[0] == "%%":
            return "%"
        if match[1] is None:
            raise ValueError("a % begins no %(name)s; write %% for the sign itself")
        known = {"here": origin.file.parent, "host_node_name": platform.node(), **names}
        if match[1] in known:
            try:
                return f"%{match[2]}" % (known[match[1]],)
            except TypeError:
                raise ValueError(f"{match[0]} is no number; write %({match[1]})s") from None
        if match[1].startswith("ENV_"):
            return make_placeholder(match[1].removeprefix("ENV_"))
        raise ValueError(f"supervisord does not know {match[0]}; write %(ENV_{match[1]})s for a variable")

    return re.sub(r"%(?:%|\(([^)]*)\)([-#0 +]*[0-9]{0,2}[sdixX]))?", fill, text)


def _parse_environment(text: str) -> dict[str, str]:
    """Such as `A=1,B="2,3"`."""
    lexer = shlex.shlex(text)
    lexer.wordchars += "/.+-():\0"
    remedy = 'expected NAME="value",OTHER="value"; put each value in quotes, and commas between them'
    try:
        tokens = list(lexer)
    except ValueError:
        raise ValueError(remedy) from None
    names, signs, values = tokens[::4], tokens[1::4], tokens[2::4]
    if len(names) != len(values) or set(signs) - {"="}:
        raise ValueError(remedy)
    return {name: value.strip("'\"") for name, value in zip(names, values, strict=True)}


def _parse_shared(origin: SourceLine, text: str) -> dict[str, str]:
    """Parse the expanded `environment` of [supervisord], which supervisord expands a second time."""
    if re.search(r"%(?!\()", text.replace("%%", "")):
        raise ValueError("supervisord expands this setting twice; write %%%% for the sign %")
    return _parse_environment(_expand({}, text, origin))


def _read_variables(
    settings: SourceSettings, parse: Callable[[str], dict[str, str]] = _parse_environment
) -> dict[str, ImportedValue]:
    pairs = settings.take_parsed("environment", parse) or {}
    return {name: ImportedValue(value, settings.find_origin("environment")) for name, value in pairs.items()}


def _to_env_names(variables: Mapping[str, ImportedValue]) -> dict[str, object]:
    return {f"ENV_{name}": entry.value for name, entry in variables.items()}


def _read_daemon(node: SettingNode, start: StartDirectory, result: ImportResult) -> _Daemon:
    settings = SourceSettings(node, result, expand=partial(_expand, {}))
    parse = partial(_parse_shared, settings.locate("environment"))
    daemon = _Daemon(start, variables=_read_variables(settings, parse))
    if settings.take_value("nodaemon", quantities.parse_boolean, default=False):
        for name in ("directory", "umask"):
            settings.add_warning(name, "supervisord ignores it with nodaemon=true")
    else:
        if directory := settings.take_text("directory"):
            is_guess = start.is_guess and not directory.startswith(("/", "\0"))
            daemon.directory = StartDirectory(resolve_path(start.path, directory), is_guess)
        if mask := settings.take_value("umask", quantities.parse_umask, ""):
            daemon.umask = ImportedValue(mask, settings.find_origin("umask"))
    settings.add_warning("nodaemon", _DAEMON_ONLY)
    settings.warn_of_unused(_DAEMON_REASONS, _UNKNOWN)
    return daemon


def _read_groups(sections: Mapping[str, SettingNode], result: ImportResult) -> dict[str, tuple[str, int | None]]:
    """Return the name and priority of each program's supervisord group, by program name."""
    groups: dict[str, tuple[str, int | None]] = {}
    for title, section in sections.items():
        if title.startswith("group:"):
            settings = SourceSettings(section, result, expand=partial(_expand, {}))
            priority = settings.take_value("priority", quantities.parse_integer, _DEFAULT_PRIORITY)
            group = title.partition(":")[2].strip(), priority
            groups |= {name.strip(): group for name in settings.take_value("programs", str, "").split(",")}
            result.add_warning(
                section.origin, f"[{title}]", "there are no groups; commands take several agents by their names"
            )
            settings.warn_of_unused({}, _UNKNOWN)
    return groups


def _add_section(
    name: str, group: str, node: SettingNode, daemon: _Daemon, result: ImportResult
) -> list[tuple[ImportedAgent, int, SourceLine]]:
    """Add the agents of a `[program:x]`. Return each with its priority, and the line that sets that."""
    names = {"program_name": name, "group_name": group, **_to_env_names(daemon.variables)}
    template = ImportedAgent(name, node.origin, name)
    first = SourceSettings(node, template, expand=partial(_expand, names))
    count = first.take_value("numprocs", quantities.parse_count, 1)
    start = first.take_value("numprocs_start", quantities.parse_integer, 0)
    priority = first.take_value("priority", quantities.parse_integer, _DEFAULT_PRIORITY)
    if "command" not in first:
        raise node.origin.build_error(f"[program:{name}] has no command; add command=")
    if "numprocs" in first:
        template.set_key("processCount", count, first.find_origin("numprocs"))

    def translate_process(agent: ImportedAgent, index: int) -> None:
        own = {**names, "process_num": start + index, "numprocs": count}
        settings = SourceSettings(node, agent, expand=partial(_expand, own))
        variables = daemon.variables | _read_variables(settings)
        own.update(_to_env_names(variables))
        agent.variables = {
            _NAME_VARIABLE: ImportedValue(settings.take_text("process_name") or name),
            "SUPERVISOR_GROUP_NAME": ImportedValue(group),
            **variables,
        }
        _add_start(agent, settings, daemon)
        _add_lifecycle(agent, settings)
        _add_logs(settings)
        settings.mark_used("numprocs", "numprocs_start", "priority")
        settings.warn_of_unused(_PROGRAM_REASONS, _UNKNOWN)

    agents = add_program(result, template, "numprocs", translate_process, label_variable=_NAME_VARIABLE)
    return [(agent, priority, first.locate("priority")) for agent in agents]


def _add_start(agent: ImportedAgent, settings: SourceSettings, daemon: _Daemon) -> None:
    daemon.directory.set_directory(agent, settings, "directory")
    words = split_expanded(agent, settings, "command")
    if words == []:
        raise settings.locate("command").build_error("command is empty; name the program")
    if words:
        set_command(agent, words, settings.find_origin("command"))
    if user := settings.take_text("user"):
        agent.set_key("user", user, settings.find_origin("user"))
        if changed := [name for name in ("HOME", "USER", "LOGNAME") if name not in agent.variables]:
            settings.add_warning(
                "user",
                f"the program gets this user's {', '.join(changed)}, where supervisord passes on its own; set "
                "environmentVariables if the program's files are in the other home",
            )
    if daemon.umask:
        agent.config_keys["umask"] = daemon.umask
    settings.translate("umask", "umask", quantities.parse_umask)
    if not settings.take_value("autostart", quantities.parse_boolean, default=True):
        agent.disable_autostart(settings.locate("autostart"), "autostart")


def _parse_autorestart(text: str) -> str:
    if text.lower() == "unexpected":
        return "transient"
    try:
        return "permanent" if quantities.parse_boolean(text) else "temporary"
    except ValueError:
        raise quantities.expected("true, false or unexpected", text) from None


def _add_lifecycle(agent: ImportedAgent, settings: SourceSettings) -> None:
    settings.translate("autorestart", "restart", _parse_autorestart, "transient")
    settings.translate("startsecs", "stableSeconds", quantities.parse_integer, 1)
    settings.translate("stopsignal", "stopSignal", quantities.parse_signal)
    # With 0, quaestor would send only SIGKILL. supervisord sends the stop signal, and kills within a second.
    settings.translate("stopwaitsecs", "maxShutdownTimeSeconds", lambda text: quantities.parse_integer(text) or 1, 10)
    codes = settings.take_value(
        "exitcodes", lambda text: [quantities.parse_exit_code(code.strip()) for code in text.split(",")], [0]
    )
    agent.set_normal_codes(codes, settings.find_origin("exitcodes"))
    if 0 not in codes and agent.get_key("restart") == "transient":
        settings.add_warning("exitcodes", "0 is always a normal end here, so the program does not restart after it")
    is_group = settings.take_value("stopasgroup", quantities.parse_boolean, default=False)
    agent.set_key("stopSignalTarget", "group" if is_group else "main", settings.find_origin("stopasgroup"))
    if not settings.take_value("killasgroup", quantities.parse_boolean, default=True):
        settings.add_warning("killasgroup", "no process outlives a member here: SIGKILL also ends its children")


def _add_logs(settings: SourceSettings) -> None:
    if settings.take_value("redirect_stderr", quantities.parse_boolean, default=True) is False:
        settings.add_warning("redirect_stderr", OUTPUT_REASON)
    target = settings.take_node("stdout_logfile")
    settings.add_warning("stdout_logfile", OUTPUT_REASON)
    # For a device supervisord demands a size of 0, with which a file would fill the disk.
    if target is None or not re.match(r"/dev/|/proc/|none$|syslog$", str(target.value), re.IGNORECASE):
        settings.translate(
            "stdout_logfile_maxbytes", "logMaxMegabytes", quantities.parse_megabytes, quantities.parse_megabytes("50MB")
        )
        settings.translate("stdout_logfile_backups", "logFiles", quantities.parse_integer, 10)


def _order_tiers(tiers: list[list[tuple[ImportedAgent, SourceLine]]]) -> None:
    """Make the programs of each priority start after those of the previous priority, and stop before them."""
    before: list[ImportedAgent] = []
    for tier in tiers:
        for agent, origin in tier:
            if len(before) * len(tier) > _MAX_DEPENDENCIES:
                agent.add_warning(
                    origin, "priority", "too many programs would wait for each other; add `dependsOn` by hand"
                )
            else:
                agent.dependencies += [
                    ImportedDependency(other.program, "started", "priority", origin) for other in before
                ]
            if tier is not tiers[-1] and _may_end_at_once(agent):
                reason = "the program may end at once, so no agent waits for it; add `dependsOn` if one must"
                agent.add_warning(origin, "priority", reason)
        lasting = [agent for agent, _ in tier if agent.get_key("processCount") != 0 and not _may_end_at_once(agent)]
        before = lasting or before


def _may_end_at_once(agent: ImportedAgent) -> bool:
    """No program may depend on a short task, because the condition `started` holds only while it has a process."""
    restart = agent.get_key("restart")
    return restart == "temporary" or (restart == "transient" and agent.get_key("stableSeconds") == 0)
