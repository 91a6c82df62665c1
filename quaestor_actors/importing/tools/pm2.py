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
from quaestor_actors.importing.agents import Agent, Entry, Import
from quaestor_actors.importing.commands import run, shell_words
from quaestor_actors.importing.formats.yaml_file import read_yaml
from quaestor_actors.importing.references import has_marks, path_in, reference, replaced, sole_name
from quaestor_actors.importing.schedules import from_cron
from quaestor_actors.importing.settings import LOGS, Node, Settings, Unknown
from quaestor_actors.importing.source import Origin, Source, absolute
from quaestor_actors.importing.variables import dotenv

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
_ALIASES: Final = {
    **dict.fromkeys(("exec", "cmd", "command"), "script"),
    **dict.fromkeys(("interpreter_args", "interpreterArgs"), "node_args"),
    "exec_interpreter": "interpreter",
    "cron": "cron_restart",
    "uid": "user",
}
_WORD: Final = re.compile(r"""[^\s"'=]+=(?:"[^"]*"|'[^']*')|"([^"]*)"|'([^']*)'|\S+""")
"""pm2 takes the quotes off a whole argument only."""

_ONLY_BY_RUNNING: Final = (
    "only running the JavaScript could tell it; if you trust the file, import the output of "
    "`node -p 'JSON.stringify(require(\"./FILE\"), null, 2)'`"
)
_REASONS: Final = {
    "out* err* log* merge_logs combine_logs time disable_logs": LOGS,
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


def translate(files: Sequence[Path], found: Import) -> None:
    """Add the apps of these files."""
    has_profile = False
    for file in files:
        root, env_file = _read(found.sources.read(file), found)
        expand = partial(_with_defaults, dotenv(found.sources, env_file) if env_file else {})
        for node in _apps(root, found):
            found.programs += 1
            if isinstance(node.value, dict):
                has_profile |= f"env_{found.profile}" in node.value
                for agent in _app(node, expand, found):
                    if env_file and env_file.is_file():
                        agent.set("envFile", str(env_file))
            elif isinstance(node.value, Unknown):
                found.note(node.origin, "an app", _ONLY_BY_RUNNING)
            else:
                raise node.origin.error("expected an app, a mapping with name and script")
    if found.profile and not has_profile:
        raise Origin(files[0]).error(f"no app has env_{found.profile}; correct --env, or leave it out")
    found.differences.append("A program that keeps failing is not given up: it is tried again after a backoff.")


def _read(source: Source, found: Import) -> tuple[Node, Path | None]:
    """Return the tree of a file, and the dotenv file that it loads."""
    is_expression = re.match(r"(?:\s|//.*|/\*(?s:.*?)\*/)*+[\[{]", source.text) is not None
    is_script = source.file.suffix.lower() in {".js", ".cjs", ".mjs"} or re.search(r"\bexports?\b.*[={]", source.text)
    if source.file.suffix.lower() in {".yml", ".yaml"} or _is_json(source.text) or not (is_expression or is_script):
        return read_yaml(source), None
    try:
        from quaestor_actors.importing.formats.javascript import read_javascript  # noqa: PLC0415 - of an extra
    except ImportError:
        remedy = "run: pip install 'quaestor-actors[import]'"
        raise OperationError(f"{Origin(source.file)} is JavaScript, and needs a parser; {remedy}") from None
    module = read_javascript(source, is_expression=is_expression)
    for origin in module.skipped:
        found.note(origin, "a statement", "only running the JavaScript could tell what it does; check the agents")
    return module.exported, absolute(source.file.parent / module.dotenv) if module.dotenv else None


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return False
    return True


def _with_defaults(known: dict[str, str], text: str, _: Origin) -> str:
    """Return a text whose variables fall back on their values in the dotenv file."""
    return replaced(text, lambda name, default: reference(name, known.get(name) or default))


def _apps(root: Node, found: Import) -> list[Node]:
    if isinstance(root.value, dict) and (name := next((key for key in ("apps", "pm2") if key in root.value), None)):
        if isinstance(root.value[name].value, Unknown):
            return [root.value[name]]
        settings = Settings(root, found)
        apps = settings.items(name)
        settings.finish(_REASONS)
        return apps
    return root.value if isinstance(root.value, list) else [root] if root.value else []


def _app(node: Node, expand: Callable[[str, Origin], str], found: Import) -> list[Agent]:
    """Add the agents of an app: one for each instance, because each has its number in a variable."""
    assert isinstance(node.value, dict)  # noqa: S101 - for the type checker
    node = Node({_ALIASES.get(name, name): each for name, each in node.value.items()}, node.origin)
    scratch = Agent("", node.origin)
    first = Settings(node, scratch, expand=expand)
    if "script" not in first and not any(name.startswith("... (") for name in first):
        raise node.origin.error("an app has no script; add script, or leave the app out")
    script = first.text("script") or ""
    name = first.value("name", str, PurePath(script).stem)
    count = _instances(first, is_node=(first.text("interpreter") or _interpreter(script)).endswith(("node", "bun")))
    agents = []
    for number in range(count):
        agent = found.add(f"{name}-{number}" if count > 1 else name, node.origin)
        agent.notes += scratch.notes
        settings = Settings(node, agent, expand=expand)
        settings.accept("name", "instances", "exec_mode")
        _variables(agent, settings, number, found.profile)
        _process(agent, settings)
        _restarts(agent, settings)
        settings.finish(_REASONS)
        agents.append(agent)
    return agents


def _instances(settings: Settings, *, is_node: bool) -> int:
    given = settings.value("instances", lambda text: 0 if text.lower() == "max" else quantities.whole(text), 1)
    mode = settings.value("exec_mode", str, "cluster" if is_node else "fork")
    if given != 1 and mode.startswith("cluster"):
        reason = "became one process: in cluster mode all share a port. For more, set processCount and PORT: '{Port}'"
        settings.note("instances", reason)
        return 1
    return given if given > 0 else max(1, len(os.sched_getaffinity(0)) + given)


def _variables(agent: Agent, settings: Settings, number: int, profile: str) -> None:
    for name in ("env", f"env_{profile}") if profile else ("env",):
        part = settings.part(name)
        for key in part:
            if (text := _variable_text(part, key)) is not None:
                agent.variables[key] = Entry(text, part.origin(key))
    if port := settings.text("port"):
        agent.variables["PORT"] = Entry(port, settings.origin("port"))
    counted = settings.value("increment_var", str, "")
    if counted in agent.variables and number:
        entry = agent.variables[counted]
        if str(entry.value).isdecimal():
            agent.variables[counted] = Entry(str(int(str(entry.value)) + number), entry.origin)
        else:
            settings.note("increment_var", f"{counted} is no fixed number; give each agent its own value")
    instance = settings.value("instance_var", str, "NODE_APP_INSTANCE")
    agent.variables[instance] = Entry(str(number), settings.origin("instance_var"))


def _variable_text(settings: Settings, name: str) -> str | None:
    node = settings.take(name)
    if node is not None and isinstance(node.value, list | dict):
        settings.note(name, "a variable is a text here; write the list or the mapping as the program reads it")
        return None
    # For `NAME: process.env.NAME` the member inherits the variable.
    return None if node is None or sole_name(str(node.value)) == name else settings.text(name)


def _interpreter(script: str) -> str:
    """Return the program that runs a script; `none` for one that runs by itself."""
    interpreter = "none" if " " in script else _INTERPRETERS.get(PurePath(script).suffix, "none")
    return "python3" if interpreter == "python" and not shutil.which("python") else interpreter


def _words(settings: Settings, name: str) -> list[str]:
    node = settings.take(name)
    if node is not None:
        with settings.reading(name, node.origin):
            if isinstance(node.value, list):
                return [settings.text_of(item) for item in node.value]
            words = (found[found.lastindex or 0] for found in _WORD.finditer(settings.text_of(node)))
            return [word for word in words if word.strip()]
    return []


def _process(agent: Agent, settings: Settings) -> None:
    directory = path_in(str(agent.origin.file.parent), settings.text("cwd") or ".")
    agent.set("workingDirectory", directory, settings.origin("cwd"))
    script = settings.text("script") or ""
    interpreter = settings.text("interpreter") or _interpreter(script)
    if interpreter.startswith("node@"):
        settings.note("interpreter", "became the node in PATH; write the path of another version")
        interpreter = "node"
    if "python" in interpreter:
        agent.variables["PYTHONUNBUFFERED"] = Entry("1")
    if " " in script:
        settings.note("args", "pm2 ignores it, because the script has a space and is a command of the shell")
        run(agent, shell_words(script, ("bash", "-c")), settings.origin("script"))
    elif script:
        words = [*_script(settings, script, interpreter, directory), *_words(settings, "args")]
        run(agent, words, settings.origin("script"))
    if user := settings.text("user"):
        agent.set("user", user, settings.origin("user"))
    if (watch := settings.take("watch")) and watch.value not in (False, "false"):
        settings.note("watch", _REASONS["watch* ignore_watch"])


def _script(settings: Settings, script: str, interpreter: str, directory: str) -> list[str]:
    """Return the words that run a script. pm2 looks for it in the working directory, then in PATH."""
    is_here = not has_marks(directory + script) and Path(directory, script).is_file()
    options = _words(settings, "node_args")
    if interpreter == "none" and ("node_modules/" in script or (is_here and _is_for_node(Path(directory, script)))):
        # pm2 gives a text to node, whatever its first line says.
        interpreter = "none" if "interpreter" in settings or ".bin/" in script else "node"
    if interpreter != "none":
        in_path = None if is_here or PurePath(script).suffix or has_marks(script) else shutil.which(script)
        return [interpreter, *options, in_path or script]
    if options:
        settings.note("node_args", "the script runs without an interpreter; put options of node into NODE_OPTIONS")
    return [f"./{script}" if is_here and "/" not in script else script]


def _is_for_node(script: Path) -> bool:
    """Return whether a script without a telling name is JavaScript, such as Express's `bin/www`."""
    try:
        with script.open("rb") as file:
            start = file.read(200)
    except OSError:
        return False
    return b"\0" not in start and (not start.startswith(b"#!") or b"node" in start.partition(b"\n")[0])


def _milliseconds(text: str) -> float:
    return quantities.seconds(text if text[-1].isalpha() else f"{text}ms")


def _restarts(agent: Agent, settings: Settings) -> None:
    restarts = settings.value("autorestart", quantities.truth, default=True)
    agent.set("restart", "permanent" if restarts else "temporary", settings.origin("autorestart"))
    codes = [str(item.value).removesuffix(".0") for item in settings.items("stop_exit_codes")]
    if restarts and "0" in codes:
        agent.set("restart", "transient", settings.origin("stop_exit_codes"))
    if set(codes) - {"0"}:
        settings.note("stop_exit_codes", _REASONS["stop_exit_codes"])
    settings.move("min_uptime", "stableSeconds", _milliseconds, 1)
    growing, fixed = (
        settings.value(name, _milliseconds, 0.0) for name in ("exp_backoff_restart_delay", "restart_delay")
    )
    if growing:
        agent.pause_restarts(growing, settings.origin("exp_backoff_restart_delay"), factor=1.5, longest=15)
    elif fixed:
        agent.pause_restarts(fixed, settings.origin("restart_delay"))
    settings.move("max_memory_restart", "recyclingMemoryMegabytes", quantities.megabytes)
    agent.set("stopSignal", "SIGINT")
    settings.move("kill_timeout", "maxShutdownTimeSeconds", _milliseconds, 1.6)
    if not restarts and (schedule := settings.value("cron_restart", _schedule, "")):
        agent.make_job(schedule, settings.place("cron_restart"))
        agent.set("overlappingRuns", "replace")
        settings.note("cron_restart", "became a job, which runs by its schedule only, and not at the start, too")
    if not settings.value("autostart", quantities.truth, default=True):
        agent.keep_stopped(settings.place("autostart"), "autostart")


def _schedule(text: str) -> str:
    return "" if text in {"0", "false"} else from_cron(text)
