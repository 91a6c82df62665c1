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
from quaestor_actors.importing.commands import convert_shell_command_to_argv, set_agent_command_keys
from quaestor_actors.importing.directories import StartDirectory, find_start_directory, list_program_paths
from quaestor_actors.importing.formats.yaml_file import add_override_file, merge_setting_trees, read_yaml
from quaestor_actors.importing.members import add_numbered_program
from quaestor_actors.importing.references import UntranslatableSettingError, has_placeholders, resolve_path_in_directory
from quaestor_actors.importing.schedules import convert_cron_to_schedule, convert_interval_to_cron
from quaestor_actors.importing.settings import (
    LOG_SETTING_IGNORED_REASON,
    SettingNode,
    SourceSettings,
    format_setting_as_text,
)
from quaestor_actors.importing.source import SourceLine, make_absolute_keeping_symlinks
from quaestor_actors.importing.variables import (
    Dotenv,
    consume_environment_variables,
    interpolate_variables,
    read_variable_file,
    warn_about_variables_of_environment,
)

_MERGED_LIST_KEYS: Final = frozenset({"environment"})
_RESTART_TYPES: Final = {
    "no": "temporary",
    "exit_on_failure": "temporary",
    "on_failure": "transient",
    "always": "permanent",
}
_DEPENDENCY_CONDITIONS: Final = {
    "process_started": "started",
    "process_healthy": "serving",
    "process_log_ready": "serving",
    "process_completed": "completed",
    "process_completed_successfully": "completed",
}
_UNSUPPORTED_SETTING_REASONS: Final = {
    "log_* *.log_* disable_ansi_colors truncate_log": LOG_SETTING_IGNORED_REASON,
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
class _ProjectSettings:
    """The top-level settings of process-compose.yaml, which apply to all of its processes."""

    start: StartDirectory
    dotenv: Dotenv
    expands_variables: bool
    shell_command: tuple[str, str] = ("bash", "-c")
    template_variables: Mapping[str, str]
    environment_variables: Mapping[str, ImportedValue]

    def expand_text(self, names: Mapping[str, str] | None, text: str, origin: SourceLine) -> str:
        """Expand the environment variables and the `{{.NAME}}` templates in a setting's text.

        The parameter `names` holds the value for each template name. If it is None, templates are not expanded.
        """
        text = interpolate_variables(self.dotenv, text, origin) if self.expands_variables else text
        return text if names is None else _render_template(text, names)


def translate(files: Sequence[Path], result: ImportResult) -> None:
    """Translate the processes in process-compose files to agents, and add them to `result`.

    Each file overrides the files before it.
    """
    root = None
    for file in add_override_file(files):
        root = merge_setting_trees(root, _read_file_with_extends(file, result, ()), concatenated_keys=_MERGED_LIST_KEYS)
    assert root is not None  # noqa: S101 - for the type checker
    plain = SourceSettings(root, result)
    expands_variables = not plain.consume_resolved_value(
        "disable_env_expansion", quantities.parse_boolean, default=False
    )
    listed = plain.consume_section("processes").node.value
    programs = list(listed.values()) if isinstance(listed, dict) else []
    start = find_start_directory(files[0], partial(list_program_paths, programs, "working_dir", "command"))
    dotenv_file = Path(start.path, ".env")
    dotenv_values = read_variable_file(result.sources, dotenv_file, EnvFileFormat.COMPOSE)
    warn_about_variables_of_environment(result, dotenv_file, dotenv_values)
    base = _ProjectSettings(
        start=start,
        dotenv=Dotenv(dotenv_values, result),
        expands_variables=expands_variables,
        template_variables={},
        environment_variables={},
    )
    top = SourceSettings(root, result, expand=partial(base.expand_text, None))
    shell = top.consume_section("shell")
    project = replace(
        base,
        shell_command=(
            shell.consume_setting_text("shell_command") or "bash",
            shell.consume_setting_text("shell_argument") or "-c",
        ),
        template_variables=_read_template_vars(top),
        environment_variables=consume_environment_variables(top),
    )
    result.name = top.consume_resolved_value("name", str, "")
    processes = top.consume_section("processes")
    nodes = {
        name: processes.consume_setting_node(name) or SettingNode(None, processes.locate_setting(name))
        for name in processes
    }
    result.program_count = len(nodes)
    for name in nodes:
        _translate_process(name, _resolve_inheritance(name, nodes, ()), project, result)
    # Agents always stop in the reverse order.
    top.mark_settings_as_used("disable_env_expansion", "extends", "ordered_shutdown", "x-*")
    top.warn_about_unused(_UNSUPPORTED_SETTING_REASONS)
    result.behaviour_differences.append(
        "Without shutdown.timeout_seconds, a program is killed 10 s after its stop signal; process-compose waits."
    )


def _read_file_with_extends(file: Path, result: ImportResult, visited_chain: tuple[Path, ...]) -> SettingNode:
    """Return the YAML tree of a file, merged over the tree of the file that it extends."""
    root = read_yaml(result.sources.read(file))
    settings = SourceSettings(root, result)
    if not (name := settings.consume_setting_text("extends")):
        return root
    other = make_absolute_keeping_symlinks(file.parent / name)
    if other in visited_chain:
        raise settings.locate_setting("extends").build_error("the files extend each other in a circle; remove this")
    result.sources.read(other, settings.locate_setting("extends"))
    if other.parent != file.parent:
        settings.add_warning(
            "extends", "relative paths of the other file start at this directory now; check workingDirectory"
        )
    return merge_setting_trees(
        _read_file_with_extends(other, result, (*visited_chain, file)), root, concatenated_keys=_MERGED_LIST_KEYS
    )


def _resolve_inheritance(name: str, nodes: Mapping[str, SettingNode], visited_chain: tuple[str, ...]) -> SettingNode:
    """Return the settings of a process, merged over those of the process that its `extends` names."""
    node = nodes[name]
    if not isinstance(node.value, dict) or (link := node.value.get("extends")) is None:
        return node
    if not isinstance(link.value, str) or link.value not in nodes or link.value in visited_chain:
        raise link.origin.build_error("extends: expected another process, which does not extend this one")
    base = _resolve_inheritance(link.value, nodes, (*visited_chain, name))
    inherited = base.value if isinstance(base.value, dict) else {}
    kept = {key: each for key, each in inherited.items() if key != "disabled"}
    return merge_setting_trees(SettingNode(kept, node.origin), node, concatenated_keys=_MERGED_LIST_KEYS)


def _read_template_vars(settings: SourceSettings) -> dict[str, str]:
    part = settings.consume_section("vars")
    single = [name for name in part if (node := part.consume_setting_node(name)) and isinstance(node.value, str)]
    return {name: text for name in single if (text := part.consume_setting_text(name)) is not None}


def _render_template(text: str, names: Mapping[str, str]) -> str:
    def replace_placeholder(match: re.Match[str]) -> str:
        plain = re.fullmatch(r'\s*(?:\.(\w+)|"([^"\\]*)")\s*', match[1])
        if plain and (plain[1] is None or plain[1] in names):
            return plain[2] if plain[1] is None else names[plain[1]]
        raise UntranslatableSettingError("a template with more than {{.NAME}} of a known name; write its result")

    return re.sub(r'\{\{((?:"[^"]*"|[^"])*?)\}\}', replace_placeholder, text)


def _translate_process(name: str, node: SettingNode, project: _ProjectSettings, result: ImportResult) -> None:
    template = ImportedAgent(name, node.origin, name)
    first = SourceSettings(
        node, template, expand=partial(project.expand_text, None), path="" if isinstance(node.value, dict) else name
    )
    if count := first.consume_resolved_value("replicas", quantities.parse_process_count, 0):
        template.set_key("processCount", count, first.find_origin("replicas"))
    own = _read_template_vars(first)
    has_templates = not first.consume_resolved_value("is_template_disabled", quantities.parse_boolean, default=False)

    def translate_replica(agent: ImportedAgent, number: int) -> None:
        automatic = {"PC_PROC_NAME": name, "PC_REPLICA_NUM": str(number)}
        names = {**project.template_variables, **own, **automatic} if has_templates else None
        settings = SourceSettings(node, agent, expand=partial(project.expand_text, names))
        project.start.set_working_directory(agent, settings, "working_dir")
        agent.environment_variables = {key: ImportedValue(value) for key, value in automatic.items()}
        _translate_variables(agent, settings, project, result)
        _translate_startup_settings(agent, settings, project, names)
        _translate_probe(agent, settings, project, names)
        if words := _read_command(shutdown := settings.consume_section("shutdown"), project, names):
            agent.set_key("stopCommand", words, shutdown.find_origin("command"))
        _translate_lifecycle(agent, settings, shutdown)
        settings.mark_settings_as_used("replicas", "vars", "is_template_disabled", "extends", "x-*")
        settings.warn_about_unused(_UNSUPPORTED_SETTING_REASONS)

    add_numbered_program(result, template, "replicas", translate_replica)


def _translate_variables(
    agent: ImportedAgent, settings: SourceSettings, project: _ProjectSettings, result: ImportResult
) -> None:
    """Set an agent's variables, from the weakest source: .env, the project's, `env_file`, and the process's own."""
    has_dotenv = not settings.consume_resolved_value("is_dotenv_disabled", quantities.parse_boolean, default=False)
    files = [str(Path(project.start.path, ".env"))] if has_dotenv and project.dotenv.values else []
    inherited = project.dotenv.values.keys() - project.environment_variables.keys() if files else set()
    agent.environment_variables |= project.environment_variables
    if own := settings.consume_setting_text("env_file"):
        files.append(file := resolve_path_in_directory(str(agent.get_key_value("workingDirectory")), own))
        if not has_placeholders(file) and os.access(file, os.R_OK):
            for name in read_variable_file(result.sources, Path(file), EnvFileFormat.COMPOSE):
                agent.environment_variables.pop(name, None)
                inherited.discard(name)
    if files:
        items = tuple(EnvFileItem(file, EnvFileFormat.COMPOSE) for file in files)
        agent.set_key("envFile", items, settings.find_origin("env_file"))
    agent.environment_variables |= consume_environment_variables(
        settings, inherited=inherited if project.expands_variables else ()
    )


def _read_command(settings: SourceSettings, project: _ProjectSettings, names: Mapping[str, str] | None) -> list[str]:
    """Return the `command` setting as a list of arguments.

    The shell expands the command's variables, since it also gets those of .env.
    """
    if (node := settings.consume_setting_node("command")) and node.value:
        with settings.catch_translation_errors("command", node.origin):
            text = format_setting_as_text(node)
            if project.expands_variables:
                # Within single quotes the shell would replace nothing.
                is_quoted = re.search(r"'[^']*(?<!\$)\$\{[^']*'", text) and "'" not in re.sub("'[^']*'", "", text)
                text = (
                    interpolate_variables(project.dotenv, text, node.origin, only_braces=True)
                    if is_quoted
                    else text.replace("$$", "$")
                )
            return convert_shell_command_to_argv(
                text if names is None else _render_template(text, names), project.shell_command
            )
    return []


def _translate_startup_settings(
    agent: ImportedAgent, settings: SourceSettings, project: _ProjectSettings, names: Mapping[str, str] | None
) -> None:
    if not any((node := settings.consume_setting_node(name)) and node.value for name in ("command", "entrypoint")):
        raise agent.origin.build_error(
            f"{agent.program} has no command; add one, or name the file that this one overrides"
        )
    if words := _read_command(settings, project, names):
        set_agent_command_keys(agent, words, settings.find_origin("command"))
        settings.add_warning("entrypoint", "process-compose ignores it beside command")
    elif items := settings.consume_list("entrypoint"):
        with settings.catch_translation_errors("entrypoint", settings.locate_setting("entrypoint")):
            set_agent_command_keys(
                agent, [settings.expand_node_to_text(item) for item in items], settings.find_origin("entrypoint")
            )
    others = settings.consume_section("depends_on")
    for other in others:
        link = others.consume_section(other)
        condition = link.consume_resolved_value(
            "condition", partial(quantities.parse_choice, _DEPENDENCY_CONDITIONS), "started"
        )
        agent.dependencies.append(ImportedDependency(other, condition, "depends_on", others.locate_setting(other)))
        if link.consume_setting_text("condition") == "process_completed":
            link.add_warning("condition", "became completed, which holds only after the exit code 0")


def _translate_probe(
    agent: ImportedAgent, settings: SourceSettings, project: _ProjectSettings, names: Mapping[str, str] | None
) -> None:
    name = "readiness_probe" if "readiness_probe" in settings else "liveness_probe"
    probe = settings.consume_section(name)
    if words := _read_command(probe.consume_section("exec"), project, names) if "exec" in probe else []:
        agent.set_key("probe", "exec", settings.find_origin(name))
        agent.set_key("probeCommand", words, probe.find_origin("exec"))
    elif "http_get" in probe:
        with settings.catch_translation_errors(name, settings.locate_setting(name)):
            _translate_http_probe(agent, probe.consume_section("http_get"))
    if agent.get_key_value("probe") != "none":
        period = probe.consume_resolved_value("period_seconds", quantities.parse_integer, 0) or 10
        failures = probe.consume_resolved_value("failure_threshold", quantities.parse_integer, 0) or 3
        timeout = probe.consume_resolved_value("timeout_seconds", quantities.parse_integer, 0) or 1
        delay = probe.consume_resolved_value("initial_delay_seconds", quantities.parse_integer, 0)
        agent.set_key("probeIntervalSeconds", period, probe.find_origin("period_seconds"))
        agent.set_key("probeTimeoutSeconds", timeout, probe.find_origin("timeout_seconds"))
        agent.set_key("failureThreshold", failures, probe.find_origin("failure_threshold"))
        agent.set_key("startupWaitSeconds", delay + period * failures, probe.find_origin("initial_delay_seconds"))
        if probe.consume_resolved_value("success_threshold", quantities.parse_integer, 1) > 1:
            probe.add_warning("success_threshold", "one good check is enough here")


def _translate_http_probe(agent: ImportedAgent, request: SourceSettings) -> None:
    is_secure = request.consume_resolved_value("scheme", str.lower, "http") == "https"
    port = request.consume_resolved_value(
        "port", quantities.parse_integer, None if "port" in request else 443 if is_secure else 80
    )
    host, path = request.consume_setting_text("host") or "127.0.0.1", request.consume_setting_text("path") or "/"
    is_shared = agent.get_key_value("processCount") not in {None, 1} and "PC_REPLICA_NUM" not in repr(
        request.consume_setting_node("port")
    )
    if port is None or is_shared:
        raise UntranslatableSettingError("a probe by HTTP needs a known port for each member; add `probe` and `ports`")
    agent.set_key("probe", "http", request.node.origin)
    agent.set_key("probePath", path if path.startswith("/") else f"/{path}", request.find_origin("path"))
    agent.set_key("hostName", host, request.find_origin("host"))
    agent.set_key("ports", port, request.find_origin("port"))
    if is_secure:
        agent.set_key("useTLS", value=True)


def _translate_lifecycle(agent: ImportedAgent, settings: SourceSettings, shutdown: SourceSettings) -> None:
    availability = settings.consume_section("availability")
    availability.translate_setting_to_agent_key(
        "restart", "restart", partial(quantities.parse_choice, _RESTART_TYPES), "temporary"
    )
    delay = availability.consume_resolved_value("backoff_seconds", quantities.parse_number, 1.0)
    if agent.get_key_value("restart") != "temporary":
        agent.set_backoff(max(delay, 1), availability.find_origin("backoff_seconds"))
    if availability.consume_setting_text("restart") == "exit_on_failure":
        availability.add_warning("restart", "a failure of this program does not stop the cluster")
    shutdown.translate_setting_to_agent_key("signal", "stopSignal", quantities.parse_signal_name)
    shutdown.translate_setting_to_agent_key(
        "timeout_seconds", "maxShutdownTimeSeconds", lambda text: quantities.parse_integer(text) or 10, 10
    )
    if shutdown.consume_resolved_value("parent_only", quantities.parse_boolean, default=False):
        agent.set_key("stopSignalTarget", "main", shutdown.find_origin("parent_only"))
    agent.set_normal_exit_codes(
        settings.consume_parsed_list("success_exit_codes", quantities.parse_exit_code),
        settings.find_origin("success_exit_codes"),
    )
    timing = settings.consume_section("schedule")
    if "schedule" in settings:
        by_clock = timing.consume_resolved_value("cron", convert_cron_to_schedule, "")
        by_interval = timing.consume_resolved_value(
            "interval", lambda text: convert_interval_to_cron(quantities.parse_duration_s(text)), ""
        )
        agent.convert_to_scheduled_job(by_clock or by_interval or "manual", settings.locate_setting("schedule"))
        timing.translate_setting_to_agent_key("timezone", "timeZone", str)
    for name in ("disabled", "is_disabled", "is_foreground"):
        if settings.consume_resolved_value(name, quantities.parse_boolean, default=False):
            agent.disable_autostart(settings.locate_setting(name), name)
