"""Translates docker-compose services into agents that run on this machine without containers."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path, PurePath
from typing import Final

from quaestor_actors.config.keys.value_rules import RLIMIT_NAMES
from quaestor_actors.core.keys.value_types import EnvFileFormat, EnvFileItem
from quaestor_actors.core.spec import UNLIMITED
from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import ImportedAgent, ImportedDependency, ImportedValue, ImportResult
from quaestor_actors.importing.commands import set_command, take_words, to_argv
from quaestor_actors.importing.formats.dockerfile import DockerImage, read_dockerfile
from quaestor_actors.importing.formats.yaml_file import add_override, merge_trees, read_yaml
from quaestor_actors.importing.limits import set_rlimit
from quaestor_actors.importing.references import UntranslatableError, has_placeholders, resolve_path
from quaestor_actors.importing.settings import OUTPUT_REASON, SettingNode, SourceSettings
from quaestor_actors.importing.source import SourceLine, to_absolute
from quaestor_actors.importing.variables import Dotenv, interpolate, read_variables, take_environment
from quaestor_actors.util.paths import is_file

_JOINED_KEYS: Final = frozenset({"environment", "env_file", "depends_on", "ports", "volumes"})
_RESTART_TYPES: Final = {
    **dict.fromkeys(("no", "none", "false"), "temporary"),
    **dict.fromkeys(("always", "unless-stopped", "any"), "permanent"),
    "on-failure": "transient",
}
_CONDITIONS: Final = {
    "service_started": "started",
    "service_healthy": "serving",
    "service_completed_successfully": "completed",
}
_NO_TOTAL_LIMIT: Final = "restarts have no total limit; `intensity` limits them within a period"
_NO_IMAGES: Final = "there are no images; install the program and what it needs on this machine"
_UNKNOWN_PROGRAM: Final = "only its image knows the program; add executablePath, or remove the agent"
_REASONS: Final = {
    "build* pull_policy platform": _NO_IMAGES,
    "ports expose": "no ports are mapped: the program listens at its own port, on this machine",
    "volumes* tmpfs configs secrets": "nothing is mounted: the program sees the files of this machine",
    "network* links external_links hostname domainname extra_hosts dns*": "all programs share the network of this "
    "machine; write localhost for the names of services",
    "user group_add": "names a user of the image; set `user` to one of this machine",
    "logging*": OUTPUT_REASON,
    "container_name labels annotations deploy.labels": "agents have names only",
    "tty stdin_open": "members have no terminal",
    "develop": "quaestor does not watch the files of a program; use `quaestor restart` after a change",
    "deploy.restart_policy.*": _NO_TOTAL_LIMIT,
    "deploy.resources.reservations mem_reservation cpu_shares": "quaestor limits resources, and reserves none",
    "pre_stop post_start": "this command does not run; `stopCommand` can replace the stop signal",
    "version": "concerns docker-compose itself",
}
_CONTAINERS_ONLY: Final = "concerns containers, and the program runs without one"


def translate(files: Sequence[Path], result: ImportResult) -> None:
    """Each file overrides those before it."""
    dotenv = Dotenv(read_variables(result.sources, files[0].with_name(".env"), EnvFileFormat.COMPOSE), result)
    services: dict[str, SettingNode] = {}
    for file in add_override(files):
        for name, node in _read_services(file, result, dotenv, ()).items():
            services[name] = merge_trees(services.get(name), node, joined=_JOINED_KEYS)
    services = {name: node for name, node in services.items() if node.value is not None}
    result.program_count = len(services)
    for name, node in services.items():
        agent = result.add_agent(name, node.origin)
        settings = SourceSettings(node, agent, expand=partial(interpolate, dotenv))
        # The launcher's variables reach a member by themselves, unless a file of variables overrides them.
        passed_on = {*dotenv.values, *(os.environ if "env_file" in settings else ())}
        agent.variables = take_environment(settings, passed_on=passed_on)
        mounts = _add_command(agent, settings, files[0].parent, result)
        _add_dependencies(agent, settings)
        _add_probe(agent, settings, mounts)
        _add_lifecycle(agent, settings)
        settings.mark_used("extends", "x-*")
        settings.warn_of_unused(_REASONS, _CONTAINERS_ONLY)
    result.differences.append("The programs run on this machine, without containers; check the paths and host names.")


def _read_services(
    file: Path, result: ImportResult, dotenv: Dotenv, before: tuple[Path, ...]
) -> dict[str, SettingNode]:
    """Read the services of a compose file, with `include` and `extends` resolved."""
    top = SourceSettings(read_yaml(result.sources.read(file)), result, expand=partial(interpolate, dotenv))
    result.name = result.name or top.take_value("name", str, "")
    services: dict[str, SettingNode] = {}
    for item in top.take_list("include"):
        for path in SourceSettings(item, result).take_list("path") if isinstance(item.value, dict) else [item]:
            other = _read_referenced(path, top, result, (*before, file))
            services |= _read_services(other, result, dotenv, (*before, file))
    # Files of the first version have their services at the top.
    is_old = not {"services", "include", "version"} & set(top)
    part = top if is_old else top.take_section("services")
    for name in [name for name in part if not name.startswith("x-")]:
        node = part.take_node(name) or SettingNode(None, part.locate(name))
        if not isinstance(node.value, dict | None):
            raise node.origin.build_error(f"{name}: expected a service, a mapping with image, build or command")
        services[name] = _resolve_extends(node, top, result, ())
    top.mark_used("name", "x-*")
    top.warn_of_unused(_REASONS, _CONTAINERS_ONLY)
    return services


def _read_referenced(name: SettingNode, top: SourceSettings, result: ImportResult, before: Sequence[Path]) -> Path:
    """Read the file that an `include` or `extends` setting refers to, and return its path."""
    text = SourceSettings(SettingNode({"file": name}, name.origin), result).take_text("file") or ""
    file = to_absolute(name.origin.file.parent / text)
    if file in before:
        raise name.origin.build_error("the files include each other in a circle; remove this")
    result.sources.read(file, name.origin)
    if file.parent != top.node.origin.file.parent:
        result.add_warning(
            name.origin, "another file", "its relative paths start at the first file's directory now; check them"
        )
    return file


def _resolve_extends(
    node: SettingNode, top: SourceSettings, result: ImportResult, before: tuple[SourceLine, ...]
) -> SettingNode:
    """Return a service's settings merged over those of the service that it `extends`."""
    if not isinstance(node.value, dict) or (link := node.value.get("extends")) is None:
        return node
    fields = link.value if isinstance(link.value, dict) else {"service": link}
    file = _read_referenced(fields["file"], top, result, ()) if "file" in fields else link.origin.file
    root = SourceSettings(read_yaml(result.sources.read(file)), result)
    name = str(fields["service"].value) if "service" in fields else ""
    base = (root.take_section("services") if "services" in root else root).take_node(name)
    if base is None or link.origin in before:
        raise link.origin.build_error("extends: expected another service, which does not extend this one")
    whole = merge_trees(_resolve_extends(base, top, result, (*before, link.origin)), node, joined=_JOINED_KEYS)
    return SettingNode(whole.value, node.origin)


def _read_image(
    agent: ImportedAgent, settings: SourceSettings, directory: Path, result: ImportResult
) -> tuple[DockerImage, str]:
    """Return the settings from a service's Dockerfile, and the directory of its build context."""
    node = settings.take_node("build")
    if node is None:
        return DockerImage(), str(directory)
    is_long = isinstance(node.value, dict)
    build = settings.take_section("build") if is_long else None
    context = resolve_path(
        str(directory), (build.take_text("context") if build else settings.take_text("build")) or "."
    )
    name, target = (build.take_text("dockerfile"), build.take_text("target")) if build else (None, None)
    settings.add_warning("build", _NO_IMAGES)
    file = resolve_path(context, name or "Dockerfile")
    if has_placeholders(file) or not is_file(file):
        return DockerImage(), context
    image = read_dockerfile(result.sources.read(Path(file), node.origin), target or "")
    for key, (value, origin) in image.variables.items():
        # The variables of env_file would win over it, and do not here.
        if value is None or key in {"PATH", "HOME"} or "env_file" in settings:
            agent.add_warning(origin, f"ENV {key}", "concerns the image; add it if the program needs it")
        elif key not in agent.variables:
            agent.variables[key] = ImportedValue(value, origin)
    return image, context


def _take_image_name(settings: SourceSettings) -> str:
    """Variables in the name are replaced by their defaults."""
    node = settings.take_node("image")
    settings.add_warning("image", _NO_IMAGES)
    return re.sub(r"\$\{\w+:?-([^}]*)\}", r"\1", node.value) if node and isinstance(node.value, str) else ""


def _take_mounts(settings: SourceSettings, directory: Path) -> dict[str, str]:
    """Return the host directory of each of a service's bind mounts, by its path in the container."""
    mounts = {}
    for item in settings.take_list("volumes"):
        if isinstance(item.value, dict):
            host_path, container_path = (
                str(item.value[key].value) if key in item.value else "" for key in ("source", "target")
            )
        else:
            host_path, container_path, *_ = f"{item.value}:".split(":")
        if container_path and host_path.startswith((".", "/")) and "$" not in host_path:
            mounts[container_path] = resolve_path(str(directory), host_path)
    settings.add_warning("volumes", _REASONS["volumes* tmpfs configs secrets"])
    return mounts


def _find_host_path(path: str, mounts: Mapping[str, str]) -> str | None:
    """Translate a path in the container into a path on this machine, or return None if it is not mounted."""
    around = [each for each in mounts if each.strip("/") and PurePath(path).is_relative_to(each)]
    container_path = max(around, key=len, default=None)
    return (
        None
        if container_path is None
        else resolve_path(mounts[container_path], str(PurePath(path).relative_to(container_path)))
    )


def _map_paths(words: Sequence[str], mounts: Mapping[str, str]) -> list[str]:
    """Replace the container paths in a command with host paths, as in `/app/x` and `--config=/app/x`."""
    return [
        re.sub(r"(?:^|(?<==))/[\w./-]+$", lambda path: _find_host_path(path[0], mounts) or path[0], word)
        for word in words
    ]


def _add_command(
    agent: ImportedAgent, settings: SourceSettings, working_directory: Path, result: ImportResult
) -> dict[str, str]:
    """Set the command and the working directory. Return the local directory for each directory in the container."""
    image, context = _read_image(agent, settings, working_directory, result)
    agent.image = image.base_image or _take_image_name(settings)
    if image.stop_signal and "stop_signal" not in settings:
        with settings.catch_errors("build", settings.locate("build")):
            agent.set_key("stopSignal", _parse_stop_signal(image.stop_signal))
    # A Dockerfile usually copies the directory from which it is built to its WORKDIR.
    mounts = {image.directory: context} | _take_mounts(settings, working_directory)
    directory = _find_host_path(settings.take_text("working_dir") or image.directory, mounts)
    agent.set_key("workingDirectory", directory or context, settings.find_origin("working_dir"))
    if directory is None:
        settings.add_warning("working_dir", "is a directory of the image; the program runs in the project's directory")
    if files := [
        file
        for item in settings.take_list("env_file")
        if (file := _resolve_env_file(item, settings, working_directory))
    ]:
        agent.set_key("envFile", tuple(files), settings.find_origin("env_file"))
    entrypoint, command = (take_words(agent, settings, name) for name in ("entrypoint", "command"))
    for name, given in (("entrypoint", entrypoint), ("command", command)):
        if given is None and settings.take_node(name):
            settings.add_warning(name, "was left out, so the agent has no program; write its command by hand")
            return mounts
    if entrypoint is None:
        entrypoint, command = image.entrypoint, image.command if command is None else command
    words = _map_paths([*entrypoint, *(command or [])], mounts)
    origin = settings.find_origin("command") or settings.find_origin("entrypoint")
    if words and not words[0].startswith("-"):
        set_command(agent, words, origin)
    else:
        agent.add_warning(agent.origin, agent.program, _UNKNOWN_PROGRAM)
        if words:
            agent.set_key("commandLineArguments", words, origin)
    return mounts


def _parse_stop_signal(text: str) -> str:
    if "$" in text:
        raise UntranslatableError("only the build knows its STOPSIGNAL, so the member gets SIGTERM")
    return quantities.parse_signal(text)


def _resolve_env_file(item: SettingNode, settings: SourceSettings, directory: Path) -> EnvFileItem | None:
    fields = item.value if isinstance(item.value, dict) else {"path": item}
    with settings.catch_errors("env_file", item.origin):
        file = resolve_path(str(directory), settings.expand(fields.get("path", item)))
        if (
            "required" not in fields
            or quantities.parse_boolean(str(fields["required"].value))
            or (not has_placeholders(file) and is_file(file))
        ):
            is_raw = "format" in fields and fields["format"].value == "raw"
            return EnvFileItem(file, EnvFileFormat.RAW if is_raw else EnvFileFormat.COMPOSE)
        settings.owner.add_warning(item.origin, "env_file", "is optional, and missing on this machine")
    return None


def _add_dependencies(agent: ImportedAgent, settings: SourceSettings) -> None:
    links: dict[str, SettingNode] = {}
    for item in settings.take_list("depends_on"):
        links |= item.value if isinstance(item.value, dict) else {str(item.value): SettingNode(None, item.origin)}
    for name, node in links.items():
        link = SourceSettings(node, agent, path=f"depends_on.{name}.")
        condition = link.take_value("condition", partial(quantities.parse_choice, _CONDITIONS), "started")
        agent.dependencies.append(ImportedDependency(name, condition, "depends_on", node.origin))
        link.warn_of_unused({}, "an agent always waits for the others at its start, and does not restart with them")


def _take_test(agent: ImportedAgent, check: SourceSettings) -> list[str]:
    """Return the `test` of a service's health check as a list of words that begins with CMD or NONE."""
    node = check.take_node("test")
    if node is not None and isinstance(node.value, list):
        words = take_words(agent, check, "test") or []
    else:
        words = ["CMD-SHELL", check.take_text("test") or ""]
    script = " ".join(words[1:]) if words[:1] == ["CMD-SHELL"] else None
    return words if script is None else ["CMD", *to_argv(script)] if script.strip() else []


def _add_probe(agent: ImportedAgent, settings: SourceSettings, mounts: Mapping[str, str]) -> None:
    check = settings.take_section("healthcheck")
    words = _take_test(agent, check)
    interval, timeout = (
        check.take_value(name, quantities.parse_duration_s, 0.0) or 30 for name in ("interval", "timeout")
    )
    retries = check.take_value("retries", quantities.parse_integer, 0) or 3
    grace = check.take_value("start_period", quantities.parse_duration_s, 0.0)
    if check.take_value("disable", quantities.parse_boolean, default=False) or words == ["NONE"]:
        return
    if not words[1:]:
        settings.add_warning("healthcheck", "has no test that can be imported; add a `probe`")
        return
    agent.set_key("probe", "exec", settings.find_origin("healthcheck"))
    agent.set_key("probeCommand", _map_paths(words[1:], mounts), check.find_origin("test"))
    agent.set_key("probeIntervalSeconds", interval, check.find_origin("interval"))
    agent.set_key("probeTimeoutSeconds", timeout, check.find_origin("timeout"))
    agent.set_key("failureThreshold", retries, check.find_origin("retries"))
    agent.set_key("startupWaitSeconds", grace + interval * retries, check.find_origin("start_period"))
    settings.add_warning("healthcheck", "an unhealthy member is ended here; Docker only marks it")


def _parse_restart(text: str) -> str:
    return quantities.parse_choice(_RESTART_TYPES, text.partition(":")[0])


def _add_lifecycle(agent: ImportedAgent, settings: SourceSettings) -> None:
    deploy = settings.take_section("deploy")
    policy, limits = deploy.take_section("restart_policy"), deploy.take_section("resources").take_section("limits")
    settings.translate("restart", "restart", _parse_restart, "temporary")
    if ":" in settings.take_value("restart", str, ""):
        settings.add_warning("restart", _NO_TOTAL_LIMIT)
    if "restart_policy" in deploy:
        policy.translate("condition", "restart", _parse_restart, "permanent")
    if delay := policy.take_value("delay", quantities.parse_duration_s, 0.0):
        agent.set_backoff(delay, policy.find_origin("delay"))
    # Docker signals the first process of a container. The others are killed when it ends.
    agent.set_key("stopSignalTarget", "main")
    settings.translate("stop_signal", "stopSignal", quantities.parse_signal)
    settings.translate("stop_grace_period", "maxShutdownTimeSeconds", quantities.parse_duration_s, 10)
    settings.translate("scale", "processCount", quantities.parse_count)
    deploy.translate("replicas", "processCount", quantities.parse_count)
    for part, memory in ((settings, "mem_limit"), (limits, "memory")):
        # 0 and -1 mean no limit.
        if megabytes := part.take_value(
            memory, lambda text: 0 if text == "-1" else quantities.parse_megabytes(text), 0
        ):
            agent.set_key("memoryLimitMegabytes", megabytes, part.find_origin(memory))
        if cpus := part.take_value("cpus", quantities.parse_number, 0.0):
            agent.set_key("cpuLimit", cpus, part.find_origin("cpus"))
    _add_ulimits(agent, settings.take_section("ulimits"))
    if settings.take_list("profiles"):
        agent.disable_autostart(settings.locate("profiles"), "profiles")


def _add_ulimits(agent: ImportedAgent, limits: SourceSettings) -> None:
    for name in (name for name in limits if name in RLIMIT_NAMES):
        node = limits.take_node(name)
        if node and isinstance(node.value, dict):
            both = limits.take_section(name)
            soft = both.take_value("soft", quantities.parse_integer, UNLIMITED)
            hard = both.take_value("hard", quantities.parse_integer, soft)
        else:
            soft = hard = limits.take_value(name, quantities.parse_integer, UNLIMITED)
        set_rlimit(agent, name, soft, hard, f"ulimits.{name}", limits.locate(name))
