"""Translates an ecosystem file of pm2, in JavaScript, JSON or YAML."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path, PurePath
from typing import Final

from quaestor_actors.errors import OperationError
from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import ImportedAgent, ImportedValue, ImportResult
from quaestor_actors.importing.commands import convert_shell_command_to_argv, set_agent_command_keys
from quaestor_actors.importing.formats.yaml_file import read_yaml
from quaestor_actors.importing.references import (
    find_sole_variable,
    has_placeholders,
    make_variable_placeholder,
    replace_placeholders,
    resolve_path_in_directory,
)
from quaestor_actors.importing.schedules import convert_cron_to_schedule
from quaestor_actors.importing.settings import LOG_SETTING_IGNORED_REASON, SettingNode, SourceSettings, UnknownValue
from quaestor_actors.importing.source import SourceFile, SourceLine, make_absolute_keeping_symlinks
from quaestor_actors.importing.variables import read_dotenv_file

_INTERPRETERS_BY_SUFFIX: Final = {
    **dict.fromkeys((".js", ".cjs", ".mjs"), "node"),
    **dict.fromkeys((".ts", ".tsx"), "bun"),
    ".sh": "bash",
    ".py": "python",
    ".rb": "ruby",
    ".php": "php",
    ".pl": "perl",
    ".coffee": "coffee",
}
_SETTING_ALIASES: Final = {
    **dict.fromkeys(("exec", "cmd", "command"), "script"),
    **dict.fromkeys(("interpreter_args", "interpreterArgs"), "node_args"),
    "exec_interpreter": "interpreter",
    "cron": "cron_restart",
    "uid": "user",
}
_ARGUMENT_PATTERN: Final = re.compile(r"""[^\s"'=]+=(?:"[^"]*"|'[^']*')|"([^"]*)"|'([^']*)'|\S+""")
"""The regular expression for one command-line argument in a pm2 setting.

pm2 strips the quotes only from a whole argument.
"""

_DYNAMIC_VALUE_WARNING: Final = (
    "only running the JavaScript could tell it; if you trust the file, import the output of "
    "`node -p 'JSON.stringify(require(\"./FILE\"), null, 2)'`"
)
_UNSUPPORTED_SETTING_REASONS: Final = {
    "out* err* log* merge_logs combine_logs time disable_logs": LOG_SETTING_IGNORED_REASON,
    "watch* ignore_watch": "quaestor does not watch the files of a program; use `quaestor restart` after a change",
    "env_*": "another set of variables; choose it with --env",
    "max_restarts": "a program that fails at its start is tried again; `intensity` sets a limit",
    "wait_ready listen_timeout shutdown_with_message": "there is no channel for process.send(); a `probe` tells when "
    "a member is ready",
    "pid pid_file": "quaestor writes no pid files; `quaestor status` shows the pids",
    "gid": "a member gets the groups of its user",
    "stop_exit_codes": "only 0 can be a normal end here, with restart: transient",
    "cron_restart": "quaestor restarts no running program by the clock; `recyclingIntervalHours` does it by age",
    "deploy": "quaestor copies no code to hosts",
}


def translate(files: Sequence[Path], result: ImportResult) -> None:
    """Translate the apps in pm2's ecosystem files to agents, and add them to `result`."""
    has_profile = False
    for file in files:
        root, env_file = _read_ecosystem_file(result.sources.read(file), result)
        expand = partial(_apply_dotenv_defaults, read_dotenv_file(result.sources, env_file) if env_file else {})
        for node in _list_apps(root, result):
            result.program_count += 1
            if isinstance(node.value, dict):
                has_profile |= f"env_{result.pm2_environment_name}" in node.value
                for agent in _translate_app(node, expand, result):
                    if env_file and env_file.is_file():
                        agent.set_key("envFile", str(env_file))
            elif isinstance(node.value, UnknownValue):
                result.add_warning(node.origin, "an app", _DYNAMIC_VALUE_WARNING)
            else:
                raise node.origin.build_error("expected an app, a mapping with name and script")
    if result.pm2_environment_name and not has_profile:
        raise SourceLine(files[0]).build_error(
            f"no app has env_{result.pm2_environment_name}; correct --env, or leave it out"
        )
    result.behaviour_differences.append(
        "A program that keeps failing is not given up: it is tried again after a backoff."
    )


def _read_ecosystem_file(source: SourceFile, result: ImportResult) -> tuple[SettingNode, Path | None]:
    """Return the parsed settings of an ecosystem file, and the path of the dotenv file that it loads."""
    is_expression = re.match(r"(?:\s|//.*|/\*(?s:.*?)\*/)*+[\[{]", source.text) is not None
    is_script = source.file.suffix.lower() in {".js", ".cjs", ".mjs"} or re.search(r"\bexports?\b.*[={]", source.text)
    if source.file.suffix.lower() in {".yml", ".yaml"} or _is_json(source.text) or not (is_expression or is_script):
        return read_yaml(source), None
    try:
        from quaestor_actors.importing.formats.javascript import read_javascript  # noqa: PLC0415 - of an extra
    except ImportError:
        remedy = "run: pip install 'quaestor-actors[import]'"
        raise OperationError(f"{SourceLine(source.file)} is JavaScript, and needs a parser; {remedy}") from None
    module = read_javascript(source, is_expression=is_expression)
    for origin in module.skipped_statements:
        result.add_warning(
            origin, "a statement", "only running the JavaScript could tell what it does; check the agents"
        )
    return module.exported_value, make_absolute_keeping_symlinks(
        source.file.parent / module.dotenv_file
    ) if module.dotenv_file else None


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return False
    return True


def _apply_dotenv_defaults(dotenv_values: dict[str, str], text: str, _: SourceLine) -> str:
    """Return `text` with the values from the dotenv file as the defaults of its variable placeholders."""
    return replace_placeholders(
        text, lambda name, default: make_variable_placeholder(name, dotenv_values.get(name) or default)
    )


def _list_apps(root: SettingNode, result: ImportResult) -> list[SettingNode]:
    if isinstance(root.value, dict) and (name := next((key for key in ("apps", "pm2") if key in root.value), None)):
        if isinstance(root.value[name].value, UnknownValue):
            return [root.value[name]]
        settings = SourceSettings(root, result)
        apps = settings.consume_list(name)
        settings.warn_about_unused(_UNSUPPORTED_SETTING_REASONS)
        return apps
    return root.value if isinstance(root.value, list) else [root] if root.value else []


def _translate_app(
    node: SettingNode, expand: Callable[[str, SourceLine], str], result: ImportResult
) -> list[ImportedAgent]:
    """Translate a pm2 app to one agent per instance, and add the agents to `result`.

    Each instance needs its own agent, because it gets its number in an environment variable.
    """
    assert isinstance(node.value, dict)  # noqa: S101 - for the type checker
    node = SettingNode({_SETTING_ALIASES.get(name, name): each for name, each in node.value.items()}, node.origin)
    scratch = ImportedAgent("", node.origin)
    first = SourceSettings(node, scratch, expand=expand)
    if "script" not in first and not any(name.startswith("... (") for name in first):
        raise node.origin.build_error("an app has no script; add script, or leave the app out")
    script = first.consume_setting_text("script") or ""
    name = first.consume_resolved_value("name", str, PurePath(script).stem)
    count = _count_instances(
        first,
        is_node=(first.consume_setting_text("interpreter") or _choose_interpreter(script)).endswith(("node", "bun")),
    )
    agents = []
    for number in range(count):
        agent = result.add_agent(f"{name}-{number}" if count > 1 else name, node.origin)
        agent.warnings += scratch.warnings
        settings = SourceSettings(node, agent, expand=expand)
        settings.mark_settings_as_used("name", "instances", "exec_mode")
        _translate_variables(agent, settings, number, result.pm2_environment_name)
        _translate_command(agent, settings)
        _translate_restarts(agent, settings)
        settings.warn_about_unused(_UNSUPPORTED_SETTING_REASONS)
        agents.append(agent)
    return agents


def _count_instances(settings: SourceSettings, *, is_node: bool) -> int:
    given = settings.consume_resolved_value(
        "instances", lambda text: 0 if text.lower() == "max" else quantities.parse_integer(text), 1
    )
    mode = settings.consume_resolved_value("exec_mode", str, "cluster" if is_node else "fork")
    if given != 1 and mode.startswith("cluster"):
        reason = "became one process: in cluster mode all share a port. For more, set processCount and PORT: '{Port}'"
        settings.add_warning("instances", reason)
        return 1
    return given if given > 0 else max(1, len(os.sched_getaffinity(0)) + given)


def _translate_variables(agent: ImportedAgent, settings: SourceSettings, number: int, profile: str) -> None:
    for name in ("env", f"env_{profile}") if profile else ("env",):
        part = settings.consume_section(name)
        for key in part:
            if (text := _consume_env_variable_value(part, key)) is not None:
                agent.environment_variables[key] = ImportedValue(text, part.find_origin(key))
    if port := settings.consume_setting_text("port"):
        agent.environment_variables["PORT"] = ImportedValue(port, settings.find_origin("port"))
    counted = settings.consume_resolved_value("increment_var", str, "")
    if counted in agent.environment_variables and number:
        entry = agent.environment_variables[counted]
        if str(entry.value).isdecimal():
            agent.environment_variables[counted] = ImportedValue(str(int(str(entry.value)) + number), entry.origin)
        else:
            settings.add_warning("increment_var", f"{counted} is no fixed number; give each agent its own value")
    instance = settings.consume_resolved_value("instance_var", str, "NODE_APP_INSTANCE")
    agent.environment_variables[instance] = ImportedValue(str(number), settings.find_origin("instance_var"))


def _consume_env_variable_value(settings: SourceSettings, name: str) -> str | None:
    node = settings.consume_setting_node(name)
    if node is not None and isinstance(node.value, list | dict):
        settings.add_warning(name, "a variable is a text here; write the list or the mapping as the program reads it")
        return None
    # For `NAME: process.env.NAME` the member inherits the variable.
    return None if node is None or find_sole_variable(str(node.value)) == name else settings.consume_setting_text(name)


def _choose_interpreter(script: str) -> str:
    """Return the interpreter for a script, or "none" if the script is run directly."""
    interpreter = "none" if " " in script else _INTERPRETERS_BY_SUFFIX.get(PurePath(script).suffix, "none")
    return "python3" if interpreter == "python" and not shutil.which("python") else interpreter


def _consume_argument_list_setting(settings: SourceSettings, name: str) -> list[str]:
    node = settings.consume_setting_node(name)
    if node is not None:
        with settings.catch_translation_errors(name, node.origin):
            if isinstance(node.value, list):
                return [settings.expand_node_to_text(item) for item in node.value]
            words = (
                found[found.lastindex or 0] for found in _ARGUMENT_PATTERN.finditer(settings.expand_node_to_text(node))
            )
            return [word for word in words if word.strip()]
    return []


def _translate_command(agent: ImportedAgent, settings: SourceSettings) -> None:
    directory = resolve_path_in_directory(str(agent.origin.file.parent), settings.consume_setting_text("cwd") or ".")
    agent.set_key("workingDirectory", directory, settings.find_origin("cwd"))
    script = settings.consume_setting_text("script") or ""
    interpreter = settings.consume_setting_text("interpreter") or _choose_interpreter(script)
    if interpreter.startswith("node@"):
        settings.add_warning("interpreter", "became the node in PATH; write the path of another version")
        interpreter = "node"
    if "python" in interpreter:
        agent.environment_variables["PYTHONUNBUFFERED"] = ImportedValue("1")
    if " " in script:
        settings.add_warning("args", "pm2 ignores it, because the script has a space and is a command of the shell")
        set_agent_command_keys(
            agent, convert_shell_command_to_argv(script, ("bash", "-c")), settings.find_origin("script")
        )
    elif script:
        words = [
            *_build_script_command(settings, script, interpreter, directory),
            *_consume_argument_list_setting(settings, "args"),
        ]
        set_agent_command_keys(agent, words, settings.find_origin("script"))
    if user := settings.consume_setting_text("user"):
        agent.set_key("user", user, settings.find_origin("user"))
    if (watch := settings.consume_setting_node("watch")) and watch.value not in (False, "false"):
        settings.add_warning("watch", _UNSUPPORTED_SETTING_REASONS["watch* ignore_watch"])


def _build_script_command(settings: SourceSettings, script: str, interpreter: str, directory: str) -> list[str]:
    """Return the command line that runs an app's script.

    pm2 looks for the script in the working directory, then in PATH.
    """
    is_here = not has_placeholders(directory + script) and Path(directory, script).is_file()
    options = _consume_argument_list_setting(settings, "node_args")
    if interpreter == "none" and ("node_modules/" in script or (is_here and _is_node_script(Path(directory, script)))):
        # pm2 runs any text file with node, whatever its shebang line says.
        interpreter = "none" if "interpreter" in settings or ".bin/" in script else "node"
    if interpreter != "none":
        in_path = None if is_here or PurePath(script).suffix or has_placeholders(script) else shutil.which(script)
        return [interpreter, *options, in_path or script]
    if options:
        settings.add_warning(
            "node_args", "the script runs without an interpreter; put options of node into NODE_OPTIONS"
        )
    return [f"./{script}" if is_here and "/" not in script else script]


def _is_node_script(script: Path) -> bool:
    """Return whether a script without a known suffix is JavaScript, such as Express's `bin/www`."""
    try:
        with script.open("rb") as file:
            start = file.read(200)
    except OSError:
        return False
    return b"\0" not in start and (not start.startswith(b"#!") or b"node" in start.partition(b"\n")[0])


def _parse_milliseconds(text: str) -> float:
    return quantities.parse_duration_s(text if text[-1].isalpha() else f"{text}ms")


def _translate_restarts(agent: ImportedAgent, settings: SourceSettings) -> None:
    restarts = settings.consume_resolved_value("autorestart", quantities.parse_boolean, default=True)
    agent.set_key("restart", "permanent" if restarts else "temporary", settings.find_origin("autorestart"))
    codes = [str(item.value).removesuffix(".0") for item in settings.consume_list("stop_exit_codes")]
    if restarts and "0" in codes:
        agent.set_key("restart", "transient", settings.find_origin("stop_exit_codes"))
    if set(codes) - {"0"}:
        settings.add_warning("stop_exit_codes", _UNSUPPORTED_SETTING_REASONS["stop_exit_codes"])
    settings.translate_setting_to_agent_key("min_uptime", "stableSeconds", _parse_milliseconds, 1)
    growing, fixed = (
        settings.consume_resolved_value(name, _parse_milliseconds, 0.0)
        for name in ("exp_backoff_restart_delay", "restart_delay")
    )
    if growing:
        agent.set_backoff(growing, settings.find_origin("exp_backoff_restart_delay"), factor=1.5, longest=15)
    elif fixed:
        agent.set_backoff(fixed, settings.find_origin("restart_delay"))
    settings.translate_setting_to_agent_key(
        "max_memory_restart", "recyclingMemoryMegabytes", quantities.parse_megabytes
    )
    agent.set_key("stopSignal", "SIGINT")
    settings.translate_setting_to_agent_key("kill_timeout", "maxShutdownTimeSeconds", _parse_milliseconds, 1.6)
    if not restarts and (schedule := settings.consume_resolved_value("cron_restart", _parse_cron_restart, "")):
        agent.convert_to_scheduled_job(schedule, settings.locate_setting("cron_restart"))
        agent.set_key("overlappingRuns", "replace")
        settings.add_warning("cron_restart", "became a job, which runs by its schedule only, and not at the start, too")
    if not settings.consume_resolved_value("autostart", quantities.parse_boolean, default=True):
        agent.disable_autostart(settings.locate_setting("autostart"), "autostart")


def _parse_cron_restart(text: str) -> str:
    return "" if text in {"0", "false"} else convert_cron_to_schedule(text)
