"""Translates process-compose.yaml and the files that override it."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.core.keys.value_types import EnvFileFormat, EnvFileItem
from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import ImportedAgent, ImportedDependency, ImportedValue, ImportResult
from quaestor_actors.importing.commands import set_command, to_argv
from quaestor_actors.importing.directories import StartDirectory, find_start, list_program_paths
from quaestor_actors.importing.formats.yaml_file import add_override, merge_trees, read_yaml
from quaestor_actors.importing.members import add_program
from quaestor_actors.importing.references import UntranslatableError, has_placeholders, resolve_path
from quaestor_actors.importing.schedules import convert_cron, convert_interval
from quaestor_actors.importing.settings import OUTPUT_REASON, SettingNode, SourceSettings, format_node
from quaestor_actors.importing.source import SourceLine, to_absolute
from quaestor_actors.importing.variables import (
    Dotenv,
    interpolate,
    read_variables,
    take_environment,
    warn_of_overridden,
)

_JOINED_KEYS: Final = frozenset({"environment"})
_RESTART_TYPES: Final = {
    "no": "temporary",
    "exit_on_failure": "temporary",
    "on_failure": "transient",
    "always": "permanent",
}
_CONDITIONS: Final = {
    "process_started": "started",
    "process_healthy": "serving",
    "process_log_ready": "serving",
    "process_completed": "completed",
    "process_completed_successfully": "completed",
}
_REASONS: Final = {
    "log_* *.log_* disable_ansi_colors truncate_log": OUTPUT_REASON,
    "version is_strict is_tui_disabled mcp* monitor_*": "concerns process-compose itself",
    "description namespace": "agents have names only",
    "is_daemon": "a member must stay in the foreground; take away the option with which the program detaches",
    "is_tty is_interactive": "members have no terminal",
    "is_elevated": "run the cluster as root, and give the other agents a `user`",
    "ready_log_line": "quaestor reads no output for readiness, so the member serves at once; give it a `probe`",
    "shutdown.send_keys": "members have no terminal, so the program gets the stop signal",
    "availability.max_restarts": "restarts have no total limit; `intensity` limits them within a period",
    "availability.exit_on_*": "`essential`, or `significant` with `autoShutdown`, lets an agent stop the cluster",
    "liveness_probe": "an agent has one health check; readiness_probe became that",
    "env_cmds": "an import runs no commands; write the values",
    "watch": "quaestor does not watch the files of a program; use `quaestor restart` after a change",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Project:
    """The top-level settings of process-compose.yaml, which apply to all of its processes."""

    start: StartDirectory
    dotenv: Dotenv
    expands_variables: bool
    shell_command: tuple[str, str] = ("bash", "-c")
    template_variables: Mapping[str, str]
    variables: Mapping[str, ImportedValue]

    def expand(self, names: Mapping[str, str] | None, text: str, origin: SourceLine) -> str:
        """Expand the variables, and the `{{.NAME}}` templates unless `names` is None."""
        text = interpolate(self.dotenv, text, origin) if self.expands_variables else text
        return text if names is None else _render(text, names)


def translate(files: Sequence[Path], result: ImportResult) -> None:
    """Each file overrides those before it."""
    root = None
    for file in add_override(files):
        root = merge_trees(root, _read_extended(file, result, ()), joined=_JOINED_KEYS)
    assert root is not None  # noqa: S101 - for the type checker
    plain = SourceSettings(root, result)
    expands_variables = not plain.take_value("disable_env_expansion", quantities.parse_boolean, default=False)
    listed = plain.take_section("processes").node.value
    programs = list(listed.values()) if isinstance(listed, dict) else []
    start = find_start(files[0], partial(list_program_paths, programs, "working_dir", "command"))
    dotenv_file = Path(start.path, ".env")
    dotenv_values = read_variables(result.sources, dotenv_file, EnvFileFormat.COMPOSE)
    warn_of_overridden(result, dotenv_file, dotenv_values)
    base = _Project(
        start=start,
        dotenv=Dotenv(dotenv_values, result),
        expands_variables=expands_variables,
        template_variables={},
        variables={},
    )
    top = SourceSettings(root, result, expand=partial(base.expand, None))
    shell = top.take_section("shell")
    project = replace(
        base,
        shell_command=(shell.take_text("shell_command") or "bash", shell.take_text("shell_argument") or "-c"),
        template_variables=_read_vars(top),
        variables=take_environment(top),
    )
    result.name = top.take_value("name", str, "")
    processes = top.take_section("processes")
    nodes = {name: processes.take_node(name) or SettingNode(None, processes.locate(name)) for name in processes}
    result.program_count = len(nodes)
    for name in nodes:
        _add_process(name, _inherit(name, nodes, ()), project, result)
    # Agents always stop in the reverse order.
    top.mark_used("disable_env_expansion", "extends", "ordered_shutdown", "x-*")
    top.warn_of_unused(_REASONS)
    result.differences.append(
        "Without shutdown.timeout_seconds, a program is killed 10 s after its stop signal; process-compose waits."
    )


def _read_extended(file: Path, result: ImportResult, visited: tuple[Path, ...]) -> SettingNode:
    """Return the YAML tree of a file, merged over the tree of the file that it extends."""
    root = read_yaml(result.sources.read(file))
    settings = SourceSettings(root, result)
    if not (name := settings.take_text("extends")):
        return root
    other = to_absolute(file.parent / name)
    if other in visited:
        raise settings.locate("extends").build_error("the files extend each other in a circle; remove this")
    result.sources.read(other, settings.locate("extends"))
    if other.parent != file.parent:
        settings.add_warning(
            "extends", "relative paths of the other file start at this directory now; check workingDirectory"
        )
    return merge_trees(_read_extended(other, result, (*visited, file)), root, joined=_JOINED_KEYS)


def _inherit(name: str, nodes: Mapping[str, SettingNode], visited: tuple[str, ...]) -> SettingNode:
    """Return the settings of a process, merged over those of the process that its `extends` names."""
    node = nodes[name]
    if not isinstance(node.value, dict) or (link := node.value.get("extends")) is None:
        return node
    if not isinstance(link.value, str) or link.value not in nodes or link.value in visited:
        raise link.origin.build_error("extends: expected another process, which does not extend this one")
    base = _inherit(link.value, nodes, (*visited, name))
    inherited = base.value if isinstance(base.value, dict) else {}
    kept = {key: each for key, each in inherited.items() if key != "disabled"}
    return merge_trees(SettingNode(kept, node.origin), node, joined=_JOINED_KEYS)


def _read_vars(settings: SourceSettings) -> dict[str, str]:
    part = settings.take_section("vars")
    single = [name for name in part if (node := part.take_node(name)) and isinstance(node.value, str)]
    return {name: text for name in single if (text := part.take_text(name)) is not None}


def _render(text: str, names: Mapping[str, str]) -> str:
    def fill(match: re.Match[str]) -> str:
        plain = re.fullmatch(r'\s*(?:\.(\w+)|"([^"\\]*)")\s*', match[1])
        if plain and (plain[1] is None or plain[1] in names):
            return plain[2] if plain[1] is None else names[plain[1]]
        raise UntranslatableError("a template with more than {{.NAME}} of a known name; write its result")

    return re.sub(r'\{\{((?:"[^"]*"|[^"])*?)\}\}', fill, text)


def _add_process(name: str, node: SettingNode, project: _Project, result: ImportResult) -> None:
    template = ImportedAgent(name, node.origin, name)
    first = SourceSettings(
        node, template, expand=partial(project.expand, None), path="" if isinstance(node.value, dict) else name
    )
    if count := first.take_value("replicas", quantities.parse_count, 0):
        template.set_key("processCount", count, first.find_origin("replicas"))
    own = _read_vars(first)
    has_templates = not first.take_value("is_template_disabled", quantities.parse_boolean, default=False)

    def translate_replica(agent: ImportedAgent, number: int) -> None:
        automatic = {"PC_PROC_NAME": name, "PC_REPLICA_NUM": str(number)}
        names = {**project.template_variables, **own, **automatic} if has_templates else None
        settings = SourceSettings(node, agent, expand=partial(project.expand, names))
        project.start.set_directory(agent, settings, "working_dir")
        agent.variables = {key: ImportedValue(value) for key, value in automatic.items()}
        _add_variables(agent, settings, project, result)
        _add_start(agent, settings, project, names)
        _add_probe(agent, settings, project, names)
        if words := _read_command(shutdown := settings.take_section("shutdown"), project, names):
            agent.set_key("stopCommand", words, shutdown.find_origin("command"))
        _add_lifecycle(agent, settings, shutdown)
        settings.mark_used("replicas", "vars", "is_template_disabled", "extends", "x-*")
        settings.warn_of_unused(_REASONS)

    add_program(result, template, "replicas", translate_replica)


def _add_variables(agent: ImportedAgent, settings: SourceSettings, project: _Project, result: ImportResult) -> None:
    """Set an agent's variables, from the weakest source: .env, the project's, `env_file`, and the process's own."""
    has_dotenv = not settings.take_value("is_dotenv_disabled", quantities.parse_boolean, default=False)
    files = [str(Path(project.start.path, ".env"))] if has_dotenv and project.dotenv.values else []
    inherited = project.dotenv.values.keys() - project.variables.keys() if files else set()
    agent.variables |= project.variables
    if own := settings.take_text("env_file"):
        files.append(file := resolve_path(str(agent.get_key("workingDirectory")), own))
        if not has_placeholders(file) and os.access(file, os.R_OK):
            for name in read_variables(result.sources, Path(file), EnvFileFormat.COMPOSE):
                agent.variables.pop(name, None)
                inherited.discard(name)
    if files:
        items = tuple(EnvFileItem(file, EnvFileFormat.COMPOSE) for file in files)
        agent.set_key("envFile", items, settings.find_origin("env_file"))
    agent.variables |= take_environment(settings, inherited=inherited if project.expands_variables else ())


def _read_command(settings: SourceSettings, project: _Project, names: Mapping[str, str] | None) -> list[str]:
    """The shell expands the command's variables, since it also gets those of .env."""
    if (node := settings.take_node("command")) and node.value:
        with settings.catch_errors("command", node.origin):
            text = format_node(node)
            if project.expands_variables:
                # Within single quotes the shell would replace nothing.
                is_quoted = re.search(r"'[^']*(?<!\$)\$\{[^']*'", text) and "'" not in re.sub("'[^']*'", "", text)
                text = (
                    interpolate(project.dotenv, text, node.origin, only_braces=True)
                    if is_quoted
                    else text.replace("$$", "$")
                )
            return to_argv(text if names is None else _render(text, names), project.shell_command)
    return []


def _add_start(
    agent: ImportedAgent, settings: SourceSettings, project: _Project, names: Mapping[str, str] | None
) -> None:
    if not any((node := settings.take_node(name)) and node.value for name in ("command", "entrypoint")):
        raise agent.origin.build_error(
            f"{agent.program} has no command; add one, or name the file that this one overrides"
        )
    if words := _read_command(settings, project, names):
        set_command(agent, words, settings.find_origin("command"))
        settings.add_warning("entrypoint", "process-compose ignores it beside command")
    elif items := settings.take_list("entrypoint"):
        with settings.catch_errors("entrypoint", settings.locate("entrypoint")):
            set_command(agent, [settings.expand(item) for item in items], settings.find_origin("entrypoint"))
    others = settings.take_section("depends_on")
    for other in others:
        link = others.take_section(other)
        condition = link.take_value("condition", partial(quantities.parse_choice, _CONDITIONS), "started")
        agent.dependencies.append(ImportedDependency(other, condition, "depends_on", others.locate(other)))
        if link.take_text("condition") == "process_completed":
            link.add_warning("condition", "became completed, which holds only after the exit code 0")


def _add_probe(
    agent: ImportedAgent, settings: SourceSettings, project: _Project, names: Mapping[str, str] | None
) -> None:
    name = "readiness_probe" if "readiness_probe" in settings else "liveness_probe"
    probe = settings.take_section(name)
    if words := _read_command(probe.take_section("exec"), project, names) if "exec" in probe else []:
        agent.set_key("probe", "exec", settings.find_origin(name))
        agent.set_key("probeCommand", words, probe.find_origin("exec"))
    elif "http_get" in probe:
        with settings.catch_errors(name, settings.locate(name)):
            _add_http_probe(agent, probe.take_section("http_get"))
    if agent.get_key("probe") != "none":
        period = probe.take_value("period_seconds", quantities.parse_integer, 0) or 10
        failures = probe.take_value("failure_threshold", quantities.parse_integer, 0) or 3
        timeout = probe.take_value("timeout_seconds", quantities.parse_integer, 0) or 1
        delay = probe.take_value("initial_delay_seconds", quantities.parse_integer, 0)
        agent.set_key("probeIntervalSeconds", period, probe.find_origin("period_seconds"))
        agent.set_key("probeTimeoutSeconds", timeout, probe.find_origin("timeout_seconds"))
        agent.set_key("failureThreshold", failures, probe.find_origin("failure_threshold"))
        agent.set_key("startupWaitSeconds", delay + period * failures, probe.find_origin("initial_delay_seconds"))
        if probe.take_value("success_threshold", quantities.parse_integer, 1) > 1:
            probe.add_warning("success_threshold", "one good check is enough here")


def _add_http_probe(agent: ImportedAgent, request: SourceSettings) -> None:
    is_secure = request.take_value("scheme", str.lower, "http") == "https"
    port = request.take_value("port", quantities.parse_integer, None if "port" in request else 443 if is_secure else 80)
    host, path = request.take_text("host") or "127.0.0.1", request.take_text("path") or "/"
    is_shared = agent.get_key("processCount") not in {None, 1} and "PC_REPLICA_NUM" not in repr(
        request.take_node("port")
    )
    if port is None or is_shared:
        raise UntranslatableError("a probe by HTTP needs a known port for each member; add `probe` and `ports`")
    agent.set_key("probe", "http", request.node.origin)
    agent.set_key("probePath", path if path.startswith("/") else f"/{path}", request.find_origin("path"))
    agent.set_key("hostName", host, request.find_origin("host"))
    agent.set_key("ports", port, request.find_origin("port"))
    if is_secure:
        agent.set_key("useTLS", value=True)


def _add_lifecycle(agent: ImportedAgent, settings: SourceSettings, shutdown: SourceSettings) -> None:
    availability = settings.take_section("availability")
    availability.translate("restart", "restart", partial(quantities.parse_choice, _RESTART_TYPES), "temporary")
    delay = availability.take_value("backoff_seconds", quantities.parse_number, 1.0)
    if agent.get_key("restart") != "temporary":
        agent.set_backoff(max(delay, 1), availability.find_origin("backoff_seconds"))
    if availability.take_text("restart") == "exit_on_failure":
        availability.add_warning("restart", "a failure of this program does not stop the cluster")
    shutdown.translate("signal", "stopSignal", quantities.parse_signal)
    shutdown.translate(
        "timeout_seconds", "maxShutdownTimeSeconds", lambda text: quantities.parse_integer(text) or 10, 10
    )
    if shutdown.take_value("parent_only", quantities.parse_boolean, default=False):
        agent.set_key("stopSignalTarget", "main", shutdown.find_origin("parent_only"))
    codes = settings.take_values("success_exit_codes", quantities.parse_exit_code)
    agent.set_normal_codes(codes, settings.find_origin("success_exit_codes"))
    timing = settings.take_section("schedule")
    if "schedule" in settings:
        by_clock = timing.take_value("cron", convert_cron, "")
        by_interval = timing.take_value(
            "interval", lambda text: convert_interval(quantities.parse_duration_s(text)), ""
        )
        agent.make_job(by_clock or by_interval or "manual", settings.locate("schedule"))
        timing.translate("timezone", "timeZone", str)
    for name in ("disabled", "is_disabled", "is_foreground"):
        if settings.take_value(name, quantities.parse_boolean, default=False):
            agent.disable_autostart(settings.locate(name), name)
