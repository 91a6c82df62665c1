"""Translates process-compose.yaml and the files that override it."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import Agent, Entry, Import, Wait
from quaestor_actors.importing.commands import run, shell_words
from quaestor_actors.importing.formats.yaml_file import merged, read_yaml, with_override
from quaestor_actors.importing.references import NoCounterpartError, path_in
from quaestor_actors.importing.schedules import from_cron, from_interval
from quaestor_actors.importing.settings import LOGS, Node, Settings, as_text
from quaestor_actors.importing.source import Origin, absolute
from quaestor_actors.importing.variables import dotenv, interpolated, variables_in

_JOINED: Final = frozenset({"environment"})
_RESTARTS: Final = {"no": "temporary", "exit_on_failure": "temporary", "on_failure": "transient", "always": "permanent"}
_CONDITIONS: Final = {
    "process_started": "started",
    "process_healthy": "serving",
    "process_log_ready": "serving",
    "process_completed": "completed",
    "process_completed_successfully": "completed",
}
_REASONS: Final = {
    "log_* *.log_* disable_ansi_colors truncate_log": LOGS,
    "version is_strict is_tui_disabled mcp* monitor_*": "concerns process-compose itself",
    "description namespace": "agents have names only",
    "is_daemon": "a member must stay in the foreground; take away the option with which the program detaches",
    "is_tty is_interactive": "members have no terminal",
    "is_elevated": "run the cluster as root, and give the other agents a `user`",
    "ready_log_line": "quaestor reads no output for readiness, so the member serves at once; give it a `probe`",
    "shutdown.command shutdown.send_keys": "a member is stopped by a signal only",
    "shutdown.parent_only": "signals always go to the whole process group",
    "availability.max_restarts": "restarts have no total limit; `intensity` limits them within a period",
    "availability.exit_on_*": "`essential`, or `significant` with `autoShutdown`, lets an agent stop the cluster",
    "liveness_probe": "an agent has one health check; readiness_probe became that",
    "env_cmds": "an import runs no commands; write the values",
    "watch": "quaestor does not watch the files of a program; use `quaestor restart` after a change",
    "success_exit_codes": "only 0 is a normal end here",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Project:
    """What the top of the file gives to all processes."""

    folder: Path
    dotenv: Mapping[str, str]
    expands: bool
    interpreter: tuple[str, str] = ("bash", "-c")
    vars: Mapping[str, str]
    variables: Mapping[str, Entry]

    def expanded(self, names: Mapping[str, str] | None, text: str, _: Origin) -> str:
        """Return a text with its variables, and with `{{.NAME}}` unless there are no names."""
        text = interpolated(text, self.dotenv) if self.expands else text
        return text if names is None else _rendered(text, names)


def translate(files: Sequence[Path], found: Import) -> None:
    """Add the processes of these files, each of which overrides those before it."""
    root = None
    for file in with_override(files):
        root = merged(root, _extended(file, found, ()), joined=_JOINED)
    assert root is not None  # noqa: S101 - for the type checker
    plain = Settings(root, found)
    expands = not plain.value("disable_env_expansion", quantities.truth, default=False)
    base = _Project(
        folder=files[0].parent,
        dotenv=dotenv(found.sources, files[0].with_name(".env")),
        expands=expands,
        vars={},
        variables={},
    )
    top = Settings(root, found, expand=partial(base.expanded, None))
    shell = top.part("shell")
    project = replace(
        base,
        interpreter=(shell.text("shell_command") or "bash", shell.text("shell_argument") or "-c"),
        vars=_vars(top),
        variables=variables_in(top, "environment", {}),
    )
    found.name = top.value("name", str, "")
    processes = top.part("processes")
    nodes = {name: processes.take(name) or Node(None, processes.place(name)) for name in processes}
    found.programs = len(nodes)
    for name in nodes:
        _process(name, _inheriting(name, nodes, ()), project, found)
    # Agents always stop in the reverse order.
    top.accept("disable_env_expansion", "extends", "ordered_shutdown", "x-*")
    top.finish(_REASONS)


def _extended(file: Path, found: Import, before: tuple[Path, ...]) -> Node:
    """Return the tree of a file, over that of the file which it extends."""
    root = read_yaml(found.sources.read(file))
    settings = Settings(root, found)
    if not (name := settings.text("extends")):
        return root
    other = absolute(file.parent / name)
    if other in before:
        raise settings.place("extends").error("the files extend each other in a circle; remove this")
    found.sources.read(other, settings.place("extends"))
    if other.parent != file.parent:
        settings.note("extends", "relative paths of the other file start at this directory now; check workingDirectory")
    return merged(_extended(other, found, (*before, file)), root, joined=_JOINED)


def _inheriting(name: str, nodes: Mapping[str, Node], before: tuple[str, ...]) -> Node:
    """Return a process with the settings of the process that it extends."""
    node = nodes[name]
    if not isinstance(node.value, dict) or (link := node.value.get("extends")) is None:
        return node
    if not isinstance(link.value, str) or link.value not in nodes or link.value in before:
        raise link.origin.error("extends: expected another process, which does not extend this one")
    base = _inheriting(link.value, nodes, (*before, name))
    inherited = base.value if isinstance(base.value, dict) else {}
    kept = {key: each for key, each in inherited.items() if key != "disabled"}
    return merged(Node(kept, node.origin), node, joined=_JOINED)


def _vars(settings: Settings) -> dict[str, str]:
    part = settings.part("vars")
    single = [name for name in part if (node := part.take(name)) and isinstance(node.value, str)]
    return {name: text for name in single if (text := part.text(name)) is not None}


def _rendered(text: str, names: Mapping[str, str]) -> str:
    def value(found: re.Match[str]) -> str:
        plain = re.fullmatch(r'\s*(?:\.(\w+)|"([^"\\]*)")\s*', found[1])
        if plain and (plain[1] is None or plain[1] in names):
            return plain[2] if plain[1] is None else names[plain[1]]
        raise NoCounterpartError("a template with more than {{.NAME}} of a known name; write its result")

    return re.sub(r'\{\{((?:"[^"]*"|[^"])*?)\}\}', value, text)


def _process(name: str, node: Node, project: _Project, found: Import) -> None:
    scratch = Agent(name, node.origin)
    first = Settings(
        node, scratch, expand=partial(project.expanded, None), path="" if isinstance(node.value, dict) else name
    )
    count, own = first.value("replicas", quantities.count, 1) or 1, _vars(first)
    has_templates = not first.value("is_template_disabled", quantities.truth, default=False)
    written = repr(node.value)
    are_alike = count == 1 or "PC_REPLICA_NUM" not in written
    for number in range(1 if are_alike else count):
        agent = found.add(name if are_alike else f"{name}-{number}", node.origin, program=name)
        agent.notes += scratch.notes
        automatic = {"PC_PROC_NAME": name, "PC_REPLICA_NUM": str(number)}
        names = {**project.vars, **own, **automatic} if has_templates else None
        settings = Settings(node, agent, expand=partial(project.expanded, names))
        agent.variables = {**project.variables, **variables_in(settings, "environment", {})}
        agent.variables |= {key: Entry(value) for key, value in automatic.items() if key in written}
        if are_alike and count > 1:
            agent.set("processCount", count, settings.origin("replicas"))
            settings.note("replicas", "the members get no PC_REPLICA_NUM")
        _start(agent, settings, project, names)
        _probe(agent, settings, project, names)
        _lifetime(agent, settings)
        settings.accept("replicas", "vars", "is_template_disabled", "extends", "x-*")
        settings.finish(_REASONS)


def _command(settings: Settings, project: _Project, names: Mapping[str, str] | None) -> list[str]:
    """Return the words of `command`. The shell replaces its variables, as it gets those of .env, too."""
    if (node := settings.take("command")) and node.value:
        with settings.reading("command", node.origin):
            text = as_text(node)
            if project.expands:
                # Within single quotes the shell would replace nothing.
                is_quoted = re.search(r"'[^']*(?<!\$)\$\{[^']*'", text) and "'" not in re.sub("'[^']*'", "", text)
                text = interpolated(text, project.dotenv, only_braces=True) if is_quoted else text.replace("$$", "$")
            return shell_words(text if names is None else _rendered(text, names), project.interpreter)
    return []


def _start(agent: Agent, settings: Settings, project: _Project, names: Mapping[str, str] | None) -> None:
    directory = path_in(str(project.folder), settings.text("working_dir") or ".")
    agent.set("workingDirectory", directory, settings.origin("working_dir"))
    has_dotenv = not settings.value("is_dotenv_disabled", quantities.truth, default=False) and project.dotenv
    files = [str(project.folder / ".env")] if has_dotenv else []
    if own := settings.text("env_file"):
        files.append(path_in(directory, own))
    if files:
        agent.set("envFile", files, settings.origin("env_file"))
    if not any((node := settings.take(name)) and node.value for name in ("command", "entrypoint")):
        raise agent.origin.error(f"{agent.program} has no command; add one, or name the file that this one overrides")
    if words := _command(settings, project, names):
        run(agent, words, settings.origin("command"))
        settings.note("entrypoint", "process-compose ignores it beside command")
    elif items := settings.items("entrypoint"):
        with settings.reading("entrypoint", settings.place("entrypoint")):
            run(agent, [settings.text_of(item) for item in items], settings.origin("entrypoint"))
    others = settings.part("depends_on")
    for other in others:
        link = others.part(other)
        condition = link.value("condition", partial(quantities.one_of, _CONDITIONS), "started")
        agent.waits.append(Wait(other, condition, "depends_on", others.place(other)))
        if link.text("condition") == "process_completed":
            link.note("condition", "became completed, which holds only after the exit code 0")


def _probe(agent: Agent, settings: Settings, project: _Project, names: Mapping[str, str] | None) -> None:
    name = "readiness_probe" if "readiness_probe" in settings else "liveness_probe"
    probe = settings.part(name)
    if words := _command(probe.part("exec"), project, names) if "exec" in probe else []:
        agent.set("probe", "exec", settings.origin(name))
        agent.set("probeCommand", words, probe.origin("exec"))
    elif "http_get" in probe:
        with settings.reading(name, settings.place(name)):
            _http(agent, probe.part("http_get"))
    if agent.get("probe") != "none":
        period = probe.value("period_seconds", quantities.whole, 0) or 10
        failures = probe.value("failure_threshold", quantities.whole, 0) or 3
        timeout = probe.value("timeout_seconds", quantities.whole, 0) or 1
        delay = probe.value("initial_delay_seconds", quantities.whole, 0)
        agent.set("probeIntervalSeconds", period, probe.origin("period_seconds"))
        agent.set("probeTimeoutSeconds", timeout, probe.origin("timeout_seconds"))
        agent.set("failureThreshold", failures, probe.origin("failure_threshold"))
        agent.set("startupWaitSeconds", delay + period * failures, probe.origin("initial_delay_seconds"))
        if probe.value("success_threshold", quantities.whole, 1) > 1:
            probe.note("success_threshold", "one good check is enough here")


def _http(agent: Agent, request: Settings) -> None:
    is_secure = request.value("scheme", str.lower, "http") == "https"
    port = request.value("port", quantities.whole, None if "port" in request else 443 if is_secure else 80)
    host, path = request.text("host") or "127.0.0.1", request.text("path") or "/"
    if port is None or agent.get("processCount"):
        raise NoCounterpartError("a probe by HTTP needs a known port for each member; add `probe` and `ports`")
    agent.set("probe", "http", request.node.origin)
    agent.set("probePath", path if path.startswith("/") else f"/{path}", request.origin("path"))
    agent.set("hostName", host, request.origin("host"))
    agent.set("ports", port, request.origin("port"))
    if is_secure:
        agent.set("useTLS", value=True)


def _lifetime(agent: Agent, settings: Settings) -> None:
    availability, shutdown = settings.part("availability"), settings.part("shutdown")
    availability.move("restart", "restart", partial(quantities.one_of, _RESTARTS), "temporary")
    pause = availability.value("backoff_seconds", quantities.number, 1.0)
    if agent.get("restart") != "temporary":
        agent.pause_restarts(max(pause, 1), availability.origin("backoff_seconds"))
    if availability.text("restart") == "exit_on_failure":
        availability.note("restart", "a failure of this program does not stop the cluster")
    shutdown.move("signal", "stopSignal", quantities.signal_name)
    shutdown.move("timeout_seconds", "maxShutdownTimeSeconds", quantities.whole, 10)
    timing = settings.part("schedule")
    if "schedule" in settings:
        by_clock = timing.value("cron", from_cron, "")
        by_interval = timing.value("interval", lambda text: from_interval(quantities.seconds(text)), "")
        agent.make_job(by_clock or by_interval or "manual", settings.place("schedule"))
        timing.move("timezone", "timeZone", str)
    for name in ("disabled", "is_disabled", "is_foreground"):
        if settings.value(name, quantities.truth, default=False):
            agent.keep_stopped(settings.place(name), name)
