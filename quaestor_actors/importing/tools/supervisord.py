"""Translates supervisord.conf and the files that it includes."""

from __future__ import annotations

import glob
import platform
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import Agent, Entry, Import, Wait
from quaestor_actors.importing.commands import run, words_of
from quaestor_actors.importing.formats.ini_file import read_ini
from quaestor_actors.importing.references import path_in, reference, sole_name
from quaestor_actors.importing.settings import LOGS, Node, Settings
from quaestor_actors.importing.source import Origin

_PRIORITY: Final = 999
_MOST_LINKS: Final = 2500
"""Each program of one priority waits for each of the one before. More such pairs would bury the configuration."""

_OF_PROGRAM: Final = {
    "stdout_logfile* stderr_logfile* redirect_stderr": LOGS,
    "stdout_syslog stderr_syslog": "quaestor sends no output to syslog; `quaestor logs` shows it",
    "*_capture_maxbytes *_events_enabled serverurl": "programs cannot talk to supervisord here; see `notify` and `api`",
    "startretries": "a program that fails at its start is tried again with a growing backoff; `intensity` sets a limit",
}
_ITSELF: Final = "concerns supervisord itself; `quaestor cluster --detach` runs in the background"
_OF_DAEMON: Final = {
    "nodaemon silent pidfile identifier": _ITSELF,
    "log* childlogdir nocleanup strip_ansi": "quaestor keeps its own logs; QUAESTOR_LOG_DIR names the log directory",
    "user": "start the cluster as this user",
    "minfds minprocs": "raise the limit for the cluster, or give an agent `rlimits`",
}
_IGNORED: Final = "supervisord has no such setting, and ignores it"
_OF_SECTION: Final = {
    "unix_http_server": "the commands of quaestor need no setting",
    "supervisorctl": "the commands of quaestor need no setting",
    "rpcinterface": "the commands of quaestor need no setting",
    "ctlplugin": "the commands of quaestor need no setting",
    "inet_http_server": "`api` of clusterConfig serves a web page and an API, with tokens instead of a password",
    "eventlistener": "not imported: it needs the events of supervisord; `notify` of clusterConfig tells of incidents",
    "fcgi-program": "not imported: quaestor opens no socket for a program; start it with spawn-fcgi -n",
}
_DIFFERENCES: Final = (
    "The stop signal goes to the whole process group of a program, as with stopasgroup=true.",
    "A program that keeps failing is never FATAL: it is tried again, with a backoff of up to 30 s.",
    "Programs get no SUPERVISOR_* variables.",
)


@dataclass(slots=True)
class _Daemon:
    """What [supervisord] gives to all programs."""

    directory: str
    umask: Entry | None = None
    variables: dict[str, Entry] = field(default_factory=dict)


def translate(files: Sequence[Path], found: Import) -> None:
    """Add the programs of these files."""
    sections = _sections(files, found)
    shared = sections.pop("DEFAULT", None)
    daemon = _daemon(sections.pop("supervisord", Node(None, Origin(files[0]))), files[0].parent, found)
    groups = _groups(sections, found)
    tiers: dict[tuple[int, int], list[tuple[Agent, Origin]]] = {}
    for title, section in sections.items():
        kind, _, name = title.partition(":")
        found.programs += kind in {"program", "fcgi-program", "eventlistener"}
        if kind == "program":
            node = _over(shared, section)
            group, group_priority = groups.get(name.strip(), (name.strip(), None))
            for agent, priority, origin in _program(name.strip(), group, node, daemon, found):
                tier = (priority, _PRIORITY) if group_priority is None else (group_priority, priority)
                tiers.setdefault(tier, []).append((agent, origin))
        elif kind != "group":
            found.note(section.origin, f"[{title}]", _OF_SECTION.get(kind, "supervisord ignores such a section"))
    _order([tiers[tier] for tier in sorted(tiers)])
    found.differences += _DIFFERENCES
    if any(agent.waits for agent in found.agents):
        found.differences.append(
            "`priority` became `dependsOn`: a program that cannot start holds back the later ones."
        )


def _over(below: Node | None, above: Node) -> Node:
    if below is not None and isinstance(below.value, dict) and isinstance(above.value, dict):
        return Node(below.value | above.value, above.origin)
    return above


def _sections(files: Sequence[Path], found: Import) -> dict[str, Node]:
    """Return the sections of the files, and of those that they include."""
    sections: dict[str, Node] = {}
    for file in files:
        parts = [read_ini(found.sources.read(file))]
        if include := parts[0].pop("include", None):
            settings = Settings(include, found, expand=partial(_expanded, {}))
            for pattern in settings.value("files", str, "").split():
                names = sorted(glob.glob(path_in(glob.escape(str(file.parent)), pattern)))  # noqa: PTH207 - absolute
                if not names:
                    settings.note("files", f"no file matches {pattern} on this machine")
                others = [Path(name) for name in names if Path(name) != file and not Path(name).is_dir()]
                parts += [read_ini(found.sources.read(other, settings.place("files"))) for other in others]
            settings.finish({}, _IGNORED)
        for title, section in (item for part in parts for item in part.items()):
            if title == "include":
                found.note(section.origin, "[include]", "supervisord ignores it in an included file")
            else:
                sections[title] = _over(sections.get(title), section)
    return sections


def _expanded(names: Mapping[str, object], text: str, origin: Origin) -> str:
    """Return a text with the values of `%(name)s`."""

    def value(found: re.Match[str]) -> str:
        if found[0] == "%%":
            return "%"
        if found[1] is None:
            raise ValueError("a % begins no %(name)s; write %% for the sign itself")
        known = {"here": origin.file.parent, "host_node_name": platform.node(), **names}
        if found[1] in known:
            try:
                return f"%{found[2]}" % (known[found[1]],)
            except TypeError:
                raise ValueError(f"{found[0]} is no number; write %({found[1]})s") from None
        if found[1].startswith("ENV_"):
            return reference(found[1].removeprefix("ENV_"))
        raise ValueError(f"supervisord does not know {found[0]}; write %(ENV_{found[1]})s for a variable")

    return re.sub(r"%(?:%|\(([^)]*)\)([-#0 +]*[0-9]{0,2}[sdixX]))?", value, text)


def _pairs(text: str) -> dict[str, str]:
    """Return the variables of `A=1,B="2,3"`."""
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


def _variables(settings: Settings) -> dict[str, Entry]:
    pairs = settings.parsed("environment", _pairs) or {}
    return {name: Entry(value, settings.origin("environment")) for name, value in pairs.items()}


def _for_expansion(variables: Mapping[str, Entry]) -> dict[str, object]:
    return {f"ENV_{name}": entry.value for name, entry in variables.items()}


def _daemon(node: Node, folder: Path, found: Import) -> _Daemon:
    settings = Settings(node, found, expand=partial(_expanded, {}))
    daemon = _Daemon(str(folder), variables=_variables(settings))
    if settings.value("nodaemon", quantities.truth, default=False):
        for name in ("directory", "umask"):
            settings.note(name, "supervisord ignores it with nodaemon=true")
    else:
        daemon.directory = path_in(str(folder), settings.text("directory") or ".")
        if mask := settings.value("umask", quantities.umask, ""):
            daemon.umask = Entry(mask, settings.origin("umask"))
    settings.note("nodaemon", _ITSELF)
    settings.finish(_OF_DAEMON, _IGNORED)
    return daemon


def _groups(sections: Mapping[str, Node], found: Import) -> dict[str, tuple[str, int | None]]:
    """Return the group of each program that has one, and the priority of that group."""
    groups: dict[str, tuple[str, int | None]] = {}
    for title, section in sections.items():
        if title.startswith("group:"):
            settings = Settings(section, found, expand=partial(_expanded, {}))
            group = title.partition(":")[2].strip(), settings.value("priority", quantities.whole, _PRIORITY)
            groups |= {name.strip(): group for name in settings.value("programs", str, "").split(",")}
            found.note(section.origin, f"[{title}]", "there are no groups; commands take several agents by their names")
            settings.finish({}, _IGNORED)
    return groups


def _program(name: str, group: str, node: Node, daemon: _Daemon, found: Import) -> list[tuple[Agent, int, Origin]]:
    """Add the agents of a program; return each with its priority and the line of that."""
    names = {"program_name": name, "group_name": group, **_for_expansion(daemon.variables)}
    scratch = Agent(name, node.origin)
    first = Settings(node, scratch, expand=partial(_expanded, names))
    count, start = first.value("numprocs", quantities.count, 1), first.value("numprocs_start", quantities.whole, 0)
    if "command" not in first:
        raise node.origin.error(f"[program:{name}] has no command; add command=")
    texts = [str(each.value) for key in ("command", "environment", "directory") if (each := first.take(key))]
    are_alike = count <= 1 or not any("%(process_num)" in text for text in texts)
    agents = []
    for number in range(start, start + (1 if are_alike else count)):
        own = {**names, "process_num": number, "numprocs": count}
        title = Settings(node, scratch, expand=partial(_expanded, own)).value("process_name", str, name)
        if are_alike:
            title = name
        elif name not in title:
            title = f"{name}-{title}"
        agent = found.add(title, node.origin, program=f"{name}:{number}")
        agent.notes += scratch.notes
        settings = Settings(node, agent, expand=partial(_expanded, own))
        agent.variables = daemon.variables | _variables(settings)
        own.update(_for_expansion(agent.variables))
        if are_alike and count != 1:
            agent.set("processCount", count, settings.origin("numprocs"))
        _process(agent, settings, daemon)
        _restarts(agent, settings)
        _output(settings)
        agents.append((agent, settings.value("priority", quantities.whole, _PRIORITY), settings.place("priority")))
        settings.accept("numprocs", "numprocs_start", "process_name")
        settings.finish(_OF_PROGRAM, _IGNORED)
    return agents


def _process(agent: Agent, settings: Settings, daemon: _Daemon) -> None:
    directory = path_in(daemon.directory, settings.text("directory") or ".")
    agent.set("workingDirectory", directory, settings.origin("directory"))
    words = settings.parsed("command", words_of)
    if words == []:
        raise settings.place("command").error("command is empty; name the program")
    if words:
        run(agent, words, settings.origin("command"))
        if any(map(sole_name, words)):
            settings.note("command", "the value of a variable stays one argument, even if it has spaces or is empty")
    if user := settings.text("user"):
        agent.set("user", user, settings.origin("user"))
    if daemon.umask:
        agent.keys["umask"] = daemon.umask
    settings.move("umask", "umask", quantities.umask)
    if not settings.value("autostart", quantities.truth, default=True):
        agent.keep_stopped(settings.place("autostart"), "autostart")


def _restart(text: str) -> str:
    if text.lower() == "unexpected":
        return "transient"
    try:
        return "permanent" if quantities.truth(text) else "temporary"
    except ValueError:
        raise quantities.expected("true, false or unexpected", text) from None


def _restarts(agent: Agent, settings: Settings) -> None:
    settings.move("autorestart", "restart", _restart, "transient")
    settings.move("startsecs", "stableSeconds", quantities.whole, 1)
    settings.move("stopsignal", "stopSignal", quantities.signal_name)
    settings.move("stopwaitsecs", "maxShutdownTimeSeconds", quantities.whole, 10)
    if settings.value("exitcodes", str, "0") != "0" and agent.get("restart") == "transient":
        settings.note("exitcodes", "only 0 is a normal end here; after any other code the program restarts")
    for name in ("stopasgroup", "killasgroup"):
        if not settings.value(name, quantities.truth, default=True):
            settings.note(name, "signals always go to the whole process group")


def _output(settings: Settings) -> None:
    if settings.value("redirect_stderr", quantities.truth, default=True) is False:
        settings.note("redirect_stderr", LOGS)
    target = settings.take("stdout_logfile")
    settings.note("stdout_logfile", LOGS)
    # For a device supervisord demands a size of 0, with which a file would fill the disk.
    if target is None or not re.match(r"/dev/|/proc/|none$|syslog$", str(target.value), re.IGNORECASE):
        settings.move("stdout_logfile_maxbytes", "logMaxMegabytes", quantities.megabytes, quantities.megabytes("50MB"))
        settings.move("stdout_logfile_backups", "logFiles", quantities.whole, 10)


def _order(tiers: list[list[tuple[Agent, Origin]]]) -> None:
    """Let the programs of each priority start after those of the one before, and stop before them."""
    before: list[Agent] = []
    for tier in tiers:
        for agent, origin in tier:
            if len(before) * len(tier) > _MOST_LINKS:
                agent.note(origin, "priority", "too many programs would wait for each other; add `dependsOn` by hand")
            else:
                agent.waits += [Wait(other.program, "started", "priority", origin) for other in before]
            if tier is not tiers[-1] and _may_end_at_once(agent):
                agent.note(origin, "priority", "the program may end at once, so none waits for it; `dependsOn` can")
        lasting = [agent for agent, _ in tier if agent.get("processCount") != 0 and not _may_end_at_once(agent)]
        before = lasting or before


def _may_end_at_once(agent: Agent) -> bool:
    """Return whether a program may be a short task. `started` holds only while it has a process."""
    return agent.get("restart") == "temporary" or (agent.get("restart"), agent.get("stableSeconds")) == ("transient", 0)
