"""Translates an ecosystem file of pm2, in JavaScript, JSON or YAML."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePath
from typing import Final

from quaestor_actors.config.keys.value_rules import MAX_PORT
from quaestor_actors.core.spec import MAX_MEMBERS
from quaestor_actors.errors import OperationError
from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import ImportedAgent, ImportedValue, ImportResult
from quaestor_actors.importing.commands import set_command, take_words, to_argv
from quaestor_actors.importing.directories import StartDirectory, find_start, list_program_paths
from quaestor_actors.importing.formats.yaml_file import read_yaml
from quaestor_actors.importing.members import add_program
from quaestor_actors.importing.references import (
    PORT_PLACEHOLDER,
    find_sole_variable,
    has_placeholders,
    list_variables,
    make_placeholder,
    replace_placeholders,
)
from quaestor_actors.importing.schedules import convert_cron
from quaestor_actors.importing.settings import OUTPUT_REASON, SettingNode, SourceSettings, UnknownValue
from quaestor_actors.importing.source import SourceFile, SourceFiles, SourceLine, to_absolute
from quaestor_actors.importing.variables import Dotenv, read_dotenv, warn_of_overridden
from quaestor_actors.util.installation import advise_missing_extra

_INTERPRETERS: Final = {
    **dict.fromkeys((".js", ".cjs", ".mjs"), "node"),
    **dict.fromkeys((".ts", ".tsx"), "bun"),
    ".sh": "bash",
    ".py": "python",
    ".rb": "ruby",
    ".php": "php",
    ".pl": "perl",
    ".coffee": "coffee",
}
_STAND_INS: Final = {"python": "python3", "bun": "node"}
"""The interpreters that pm2 takes where the usual one is not installed."""
_ALIASES: Final = {
    **dict.fromkeys(("exec", "cmd", "command"), "script"),
    **dict.fromkeys(("interpreter_args", "interpreterArgs"), "node_args"),
    "exec_interpreter": "interpreter",
    "cron": "cron_restart",
    "uid": "user",
}
_REPLACED_BY_VARIABLES: Final = frozenset(
    {"args", "node_args", "exec_interpreter", "exec_mode", "instances", "autorestart", "autostart", "cron_restart"}
    | {"kill_timeout", "treekill", "restart_delay", "min_uptime", "max_memory_restart", "stop_exit_codes", "uid"}
)
"""pm2 keeps an app's settings and variables in one mapping, in which the variables win."""
_KILL_TIMEOUT_S: Final = 1.6
_ARGUMENT: Final = re.compile(r"""[^\s"'=]+=(?:"[^"]*"|'[^']*')|"([^"]*)"|'([^']*)'|\S+""")
"""pm2 strips the quotes only from a whole argument."""

_COMPUTED: Final = (
    "only running the JavaScript could tell it; if you trust the file, import the output of "
    "`node -p 'JSON.stringify(require(\"./FILE\"), null, 2)'`"
)
_REASONS: Final = {
    "out* err* log* merge_logs combine_logs time disable_logs": OUTPUT_REASON,
    "watch* ignore_watch": "quaestor does not watch the files of a program; use `quaestor restart` after a change",
    "env_*": "another set of variables; choose it with --env",
    "max_restarts": "a program that fails at its start is tried again; `intensity` sets a limit",
    "wait_ready listen_timeout shutdown_with_message": "there is no channel for process.send(); a `probe` tells when "
    "a member is ready",
    "pid pid_file": "quaestor writes no pid files; `quaestor status` shows the pids",
    "gid": "a member gets the groups of its user",
    "filter_env": "members inherit all variables of the launcher, these too",
    "cron_restart": "quaestor restarts no running program by the clock; `recyclingIntervalHours` does it by age",
    "deploy": "quaestor copies no code to hosts",
}


@dataclass(frozen=True, slots=True)
class _Ecosystem:
    root: SettingNode
    dotenv_file: Path | None = None
    skipped: Sequence[SourceLine] = ()


@dataclass(frozen=True, slots=True)
class _Context:
    """What all apps of one file share."""

    start: StartDirectory
    dotenv: Dotenv
    deploy_variables: SettingNode | None
    """The `env` in the part of `deploy` that `--env` names."""

    def expand(self, text: str, origin: SourceLine) -> str:
        """Return `text` with what the dotenv file gives for its variable placeholders."""
        return replace_placeholders(
            text,
            lambda name, default: (
                self.dotenv.refer_to(name, origin)
                if name in self.dotenv.values and (self.dotenv.values[name] or default is None)
                else make_placeholder(name, default)
            ),
        )


def translate(files: Sequence[Path], result: ImportResult) -> None:
    has_profile, profile = False, result.profile
    for file in files:
        source = result.sources.read(file)
        start = find_start(file, partial(_list_paths, source))
        ecosystem = _read_ecosystem(source, Path(start.path))
        for origin in ecosystem.skipped:
            result.add_warning(
                origin, "a statement", "only running the JavaScript could tell what it does; check the agents"
            )
        env_file = ecosystem.dotenv_file
        dotenv_values = read_dotenv(result, env_file) if env_file else {}
        if env_file:
            warn_of_overridden(result, env_file, dotenv_values)
        context = _Context(start, Dotenv(dotenv_values, result), _find_node(ecosystem.root, "deploy", profile, "env"))
        has_profile |= context.deploy_variables is not None
        for node in _list_apps(ecosystem.root, result):
            result.program_count += 1
            if isinstance(node.value, dict):
                has_profile |= f"env_{profile}" in node.value
                for agent in _add_app(node, context, result):
                    if env_file and env_file.is_file():
                        agent.set_key("envFile", str(env_file))
            elif isinstance(node.value, UnknownValue):
                result.add_warning(node.origin, "an app", _COMPUTED)
            else:
                raise node.origin.build_error("expected an app, a mapping with name and script")
    if profile and not has_profile:
        raise SourceLine(files[0]).build_error(f"no app has env_{profile}; correct --env, or leave it out")
    result.differences += [
        "A program that keeps failing is not given up: it is tried again after a backoff.",
        "Programs get none of pm2's own variables, such as pm_id and name, and no channel for process.send().",
    ]


def _find_node(node: SettingNode, *names: str) -> SettingNode | None:
    for name in names:
        if not isinstance(node.value, dict) or name not in node.value:
            return None
        node = node.value[name]
    return node


def _list_paths(source: SourceFile, start: Path) -> Iterator[str]:
    """Return the directories and scripts of a file's apps, if pm2 starts in `start`."""
    apps = _list_apps(_read_ecosystem(source, start).root, ImportResult(SourceFiles()))
    return list_program_paths(apps, "cwd", "script", start)


def _read_ecosystem(source: SourceFile, start: Path) -> _Ecosystem:
    is_expression = re.match(r"(?:\s|//.*|/\*(?s:.*?)\*/)*+[\[{]", source.text) is not None
    is_script = source.file.suffix.lower() in {".js", ".cjs", ".mjs"} or re.search(r"\bexports?\b.*[={]", source.text)
    if source.file.suffix.lower() in {".yml", ".yaml"} or _is_json(source.text) or not (is_expression or is_script):
        return _Ecosystem(read_yaml(source))
    try:
        from quaestor_actors.importing.formats.javascript import read_javascript  # noqa: PLC0415 - of an extra
    except ImportError:
        remedy = advise_missing_extra("import", "tree-sitter-javascript")
        raise OperationError(f"{SourceLine(source.file)} is JavaScript, and needs a parser; {remedy}") from None
    module = read_javascript(source, start, is_expression=is_expression)
    dotenv_file = to_absolute(start / module.dotenv_file) if module.dotenv_file else None
    return _Ecosystem(module.exports, dotenv_file, module.skipped)


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return False
    return True


def _list_apps(root: SettingNode, result: ImportResult) -> list[SettingNode]:
    if isinstance(root.value, dict) and (name := next((key for key in ("apps", "pm2") if key in root.value), None)):
        if isinstance(root.value[name].value, UnknownValue):
            return [root.value[name]]
        settings = SourceSettings(root, result)
        apps = settings.take_list(name)
        settings.warn_of_unused(_REASONS)
        return apps
    return root.value if isinstance(root.value, list) else [root] if root.value else []


def _add_app(node: SettingNode, context: _Context, result: ImportResult) -> list[ImportedAgent]:
    assert isinstance(node.value, dict)  # noqa: S101 - for the type checker
    node = SettingNode({_ALIASES.get(name, name): each for name, each in node.value.items()}, node.origin)
    template = ImportedAgent("", node.origin)
    first = SourceSettings(node, template, expand=context.expand)
    if "script" not in first and not any(name.startswith("... (") for name in first):
        raise node.origin.build_error("an app has no script; add script, or leave the app out")
    script = first.take_text("script") or ""
    template.name = template.program = first.take_value("name", str, PurePath(script).stem)
    interpreter = first.take_text("interpreter") or _choose_interpreter(script)
    if count := _count_instances(first, is_node=interpreter.endswith(("node", "bun"))):
        template.set_key("processCount", count, first.find_origin("instances"))

    def translate_instance(agent: ImportedAgent, number: int) -> None:
        settings = SourceSettings(node, agent, expand=context.expand)
        settings.mark_used("name", "instances", "exec_mode")
        _add_environment(agent, settings, number, result.profile, context)
        _add_command(agent, settings, context.start)
        _add_lifecycle(agent, settings)
        settings.warn_of_unused(_REASONS)

    return add_program(result, template, "instances", translate_instance)


def _count_instances(settings: SourceSettings, *, is_node: bool) -> int | None:
    """Return the number of an app's instances in fork mode, or None for an app that has a single process here."""
    given = settings.take_value(
        "instances", lambda text: 0 if text.lower() == "max" else min(quantities.parse_integer(text), MAX_MEMBERS), 1
    )
    mode = settings.take_value("exec_mode", str, "cluster" if is_node else "fork")
    if given != 1 and mode.startswith("cluster"):
        reason = "became one process: in cluster mode all share a port. For more, set processCount and PORT: '{Port}'"
        settings.add_warning("instances", reason)
    if mode.startswith("cluster") or "instances" not in settings:
        return None
    return given if given > 0 else max(1, len(os.sched_getaffinity(0)) + given)


def _add_variables(agent: ImportedAgent, part: SourceSettings, dotenv: Dotenv) -> None:
    for key in part:
        if key in _REPLACED_BY_VARIABLES:
            part.add_warning(key, "pm2 also takes it for the app's setting of that name; here it is only a variable")
        if (text := _take_variable(part, key, dotenv)) is not None:
            agent.variables[key] = ImportedValue(text, part.find_origin(key))
        else:
            agent.variables.pop(key, None)


def _add_environment(
    agent: ImportedAgent, settings: SourceSettings, number: int, profile: str, context: _Context
) -> None:
    _add_variables(agent, settings.take_section("env"), context.dotenv)
    if port := settings.take_text("port"):
        agent.variables["PORT"] = ImportedValue(port, settings.find_origin("port"))
    if context.deploy_variables:
        deploy = SourceSettings(context.deploy_variables, agent, expand=context.expand, path="deploy.")
        _add_variables(agent, deploy, context.dotenv)
    if profile:
        _add_variables(agent, settings.take_section(f"env_{profile}"), context.dotenv)
    if counted := settings.take_value("increment_var", str, ""):
        _add_increment(agent, settings, counted, number)
    instance = settings.take_value("instance_var", str, "NODE_APP_INSTANCE")
    agent.variables.setdefault(instance, ImportedValue(str(number), settings.find_origin("instance_var")))


def _add_increment(agent: ImportedAgent, settings: SourceSettings, name: str, number: int) -> None:
    """Add an instance's number to the variable that `increment_var` names. A port becomes the member's port."""
    entry = agent.variables.get(name, ImportedValue("0"))
    has_several = "processCount" in agent.config_keys
    if not re.fullmatch("[0-9]{1,15}", str(entry.value)):
        if has_several:
            settings.add_warning("increment_var", f"{name} is no fixed number, so all members get the same value")
        return
    first = int(str(entry.value))
    is_port = has_several and name.upper().endswith("PORT") and first > 0 and first + number <= MAX_PORT
    if is_port:
        agent.set_key("ports", first + number, entry.origin)
    agent.variables[name] = ImportedValue(PORT_PLACEHOLDER if is_port else str(first + number), entry.origin)


def _take_variable(settings: SourceSettings, name: str, dotenv: Dotenv) -> str | None:
    """Return the value of one of an app's variables, or None if the agent does not set it."""
    node = settings.take_node(name)
    if node is None:
        if (given := _find_node(settings.node, name)) and given.value is None:
            settings.add_warning(name, "was left out; where pm2 passes the text null, write that")
        return None
    if isinstance(node.value, list | dict):
        settings.add_warning(name, "a variable is a text here; write the list or the mapping as the program reads it")
        return None
    text = str(node.value)
    source = find_sole_variable(text)
    # For `NAME: process.env.NAME` the member inherits the variable, or gets it from envFile.
    if source == name or (dotenv.values.get(name) and list_variables(text).get(text, ("",))[0] == name):
        return None
    if source and source not in {*os.environ, *dotenv.values}:
        settings.add_warning(name, f"was left out, as by pm2, because {source} is not set; set it, and import again")
        return None
    return settings.take_text(name)


def _choose_interpreter(script: str) -> str:
    """Return the interpreter for a script, or "none" if the script is run directly."""
    interpreter = "none" if " " in script else _INTERPRETERS.get(PurePath(script).suffix, "none")
    stand_in = _STAND_INS.get(interpreter)
    return stand_in if stand_in and not shutil.which(interpreter) else interpreter


def _split_arguments(text: str) -> list[str]:
    words = (found[found.lastindex or 0] for found in _ARGUMENT.finditer(text))
    return [word for word in words if word.strip()]


def _add_command(agent: ImportedAgent, settings: SourceSettings, start: StartDirectory) -> None:
    directory = start.set_directory(agent, settings, "cwd")
    script = settings.take_text("script") or ""
    interpreter = settings.take_text("interpreter") or _choose_interpreter(script)
    if interpreter.startswith("node@"):
        settings.add_warning("interpreter", "became the node in PATH; write the path of another version")
        interpreter = "node"
    if "python" in interpreter:
        agent.variables["PYTHONUNBUFFERED"] = ImportedValue("1")
    if " " in script:
        settings.add_warning("args", "pm2 ignores it, because the script has a space and is a command of the shell")
        set_command(agent, to_argv(script, ("bash", "-c")), settings.find_origin("script"))
    elif script:
        words = [
            *_build_command(agent, settings, script, interpreter, directory),
            *(take_words(agent, settings, "args", _split_arguments) or []),
        ]
        set_command(agent, words, settings.find_origin("script"), settings.find_origin("args"))
    if user := settings.take_text("user"):
        agent.set_key("user", user, settings.find_origin("user"))
    if (watch := settings.take_node("watch")) and watch.value not in (False, "false"):
        settings.add_warning("watch", _REASONS["watch* ignore_watch"])


def _build_command(
    agent: ImportedAgent, settings: SourceSettings, script: str, interpreter: str, directory: str
) -> list[str]:
    """pm2 looks for the script in the working directory, then in PATH."""
    is_here = not has_placeholders(directory + script) and Path(directory, script).is_file()
    options = take_words(agent, settings, "node_args", _split_arguments) or []
    if interpreter == "none" and ("node_modules/" in script or (is_here and _is_node_script(Path(directory, script)))):
        # pm2 runs any text file with node, whatever its shebang line says.
        interpreter = "none" if "interpreter" in settings or ".bin/" in script else "node"
    if interpreter != "none":
        in_path = None if is_here or "/" in script or has_placeholders(script) else shutil.which(script)
        if not (is_here or in_path or has_placeholders(directory + script)):
            settings.add_warning(
                "script",
                f"is not in {directory}, so the member fails until it is; build it, or correct workingDirectory",
            )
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


def _add_lifecycle(agent: ImportedAgent, settings: SourceSettings) -> None:
    restarts = settings.take_value("autorestart", quantities.parse_boolean, default=True)
    agent.set_key("restart", "permanent" if restarts else "temporary", settings.find_origin("autorestart"))
    codes = settings.take_values("stop_exit_codes", quantities.parse_exit_code)
    if restarts and 0 in codes:
        agent.set_key("restart", "transient", settings.find_origin("stop_exit_codes"))
        agent.set_normal_codes(codes, settings.find_origin("stop_exit_codes"))
    elif restarts and codes:
        settings.add_warning(
            "stop_exit_codes", "these codes count like exit code 0, so the member restarts after them too"
        )
    settings.translate("min_uptime", "stableSeconds", _parse_milliseconds, 1)
    growing, fixed = (
        settings.take_value(name, _parse_milliseconds, 0.0) for name in ("exp_backoff_restart_delay", "restart_delay")
    )
    if growing:
        agent.set_backoff(growing, settings.find_origin("exp_backoff_restart_delay"), factor=1.5, longest=15)
    elif fixed:
        agent.set_backoff(fixed, settings.find_origin("restart_delay"))
    settings.translate("max_memory_restart", "recyclingMemoryMegabytes", quantities.parse_megabytes)
    agent.set_key("stopSignal", "SIGINT")
    if not settings.take_value("treekill", quantities.parse_boolean, default=True):
        agent.set_key("stopSignalTarget", "main", settings.find_origin("treekill"))
    settings.translate(
        "kill_timeout",
        "maxShutdownTimeSeconds",
        lambda text: _parse_milliseconds(text) or _KILL_TIMEOUT_S,
        _KILL_TIMEOUT_S,
    )
    if not restarts and (schedule := settings.take_value("cron_restart", _parse_cron, "")):
        agent.make_job(schedule, settings.locate("cron_restart"))
        agent.set_key("overlappingRuns", "replace")
        settings.add_warning("cron_restart", "became a job, which runs by its schedule only, and not at the start, too")
    if not settings.take_value("autostart", quantities.parse_boolean, default=True):
        agent.disable_autostart(settings.locate("autostart"), "autostart")


def _parse_cron(text: str) -> str:
    return "" if text in {"0", "false"} else convert_cron(text)
