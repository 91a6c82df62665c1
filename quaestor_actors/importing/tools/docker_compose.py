"""Translates the services of docker-compose into programs of this machine, which run without containers."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path, PurePath
from typing import Final

from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import Agent, Entry, Import, Wait
from quaestor_actors.importing.commands import run, shell_words, words_of
from quaestor_actors.importing.formats.dockerfile import Image, read_dockerfile
from quaestor_actors.importing.formats.yaml_file import merged, read_yaml, with_override
from quaestor_actors.importing.references import has_marks, path_in
from quaestor_actors.importing.settings import LOGS, Node, Settings
from quaestor_actors.importing.source import Origin, absolute
from quaestor_actors.importing.variables import dotenv, interpolated, variables_in
from quaestor_actors.util.paths import is_file

_JOINED: Final = frozenset({"environment", "env_file", "depends_on", "ports", "volumes"})
_RESTARTS: Final = {
    **dict.fromkeys(("no", "none", "false"), "temporary"),
    **dict.fromkeys(("always", "unless-stopped", "any"), "permanent"),
    "on-failure": "transient",
}
_CONDITIONS: Final = {
    "service_started": "started",
    "service_healthy": "serving",
    "service_completed_successfully": "completed",
}
_NO_TOTAL: Final = "restarts have no total limit; `intensity` limits them within a period"
_NO_IMAGE: Final = "there are no images; install the program and what it needs on this machine"
_NO_PROGRAM: Final = "only its image knows the program; add executablePath, or remove the agent"
_REASONS: Final = {
    "build* pull_policy platform": _NO_IMAGE,
    "ports expose": "no ports are mapped: the program listens at its own port, on this machine",
    "volumes* tmpfs configs secrets": "nothing is mounted: the program sees the files of this machine",
    "network* links external_links hostname domainname extra_hosts dns*": "all programs share the network of this "
    "machine; write localhost for the names of services",
    "user group_add": "names a user of the image; set `user` to one of this machine",
    "logging*": LOGS,
    "container_name labels annotations deploy.labels": "agents have names only",
    "tty stdin_open": "members have no terminal",
    "develop": "quaestor does not watch the files of a program; use `quaestor restart` after a change",
    "deploy.restart_policy.*": _NO_TOTAL,
    "deploy.resources.reservations mem_reservation cpu_shares": "quaestor limits resources, and reserves none",
    "version": "concerns docker-compose itself",
}
_OF_CONTAINERS: Final = "concerns containers, and the program runs without one"


def translate(files: Sequence[Path], found: Import) -> None:
    """Add the services of these files, each of which overrides those before it."""
    known = dotenv(found.sources, files[0].with_name(".env"))
    services: dict[str, Node] = {}
    for file in with_override(files):
        for name, node in _services(file, found, known, ()).items():
            services[name] = merged(services.get(name), node, joined=_JOINED)
    services = {name: node for name, node in services.items() if node.value is not None}
    found.programs = len(services)
    for name, node in services.items():
        agent = found.add(name, node.origin)
        settings = Settings(node, agent, expand=lambda text, _: interpolated(text, known))
        agent.variables = variables_in(settings, "environment", known)
        mounts = _start(agent, settings, files[0].parent, found)
        _order(agent, settings)
        _health(agent, settings, mounts)
        _lifetime(agent, settings)
        settings.accept("extends", "x-*")
        settings.finish(_REASONS, _OF_CONTAINERS)
    found.differences.append("The programs run on this machine, without containers; check the paths and host names.")


def _services(file: Path, found: Import, known: Mapping[str, str], before: tuple[Path, ...]) -> dict[str, Node]:
    """Return the services of a file, with those that it includes and with the settings of those that they extend."""
    top = Settings(read_yaml(found.sources.read(file)), found, expand=lambda text, _: interpolated(text, known))
    found.name = found.name or top.value("name", str, "")
    services: dict[str, Node] = {}
    for item in top.items("include"):
        for path in Settings(item, found).items("path") if isinstance(item.value, dict) else [item]:
            other = _other_file(path, top, found, (*before, file))
            services |= _services(other, found, known, (*before, file))
    # Files of the first version have their services at the top.
    is_old = not {"services", "include", "version"} & set(top)
    part = top if is_old else top.part("services")
    for name in [name for name in part if not name.startswith("x-")]:
        node = part.take(name) or Node(None, part.place(name))
        if not isinstance(node.value, dict | None):
            raise node.origin.error(f"{name}: expected a service, a mapping with image, build or command")
        services[name] = _extending(node, top, found, ())
    top.accept("name", "x-*")
    top.finish(_REASONS, _OF_CONTAINERS)
    return services


def _other_file(name: Node, top: Settings, found: Import, before: Sequence[Path]) -> Path:
    """Read the file that a value names, and return its path."""
    text = Settings(Node({"file": name}, name.origin), found).text("file") or ""
    file = absolute(name.origin.file.parent / text)
    if file in before:
        raise name.origin.error("the files include each other in a circle; remove this")
    found.sources.read(file, name.origin)
    if file.parent != top.node.origin.file.parent:
        found.note(
            name.origin, "another file", "its relative paths start at the first file's directory now; check them"
        )
    return file


def _extending(node: Node, top: Settings, found: Import, before: tuple[Origin, ...]) -> Node:
    """Return a service with the settings of the service that it extends."""
    if not isinstance(node.value, dict) or (link := node.value.get("extends")) is None:
        return node
    fields = link.value if isinstance(link.value, dict) else {"service": link}
    file = _other_file(fields["file"], top, found, ()) if "file" in fields else link.origin.file
    root = Settings(read_yaml(found.sources.read(file)), found)
    name = str(fields["service"].value) if "service" in fields else ""
    base = (root.part("services") if "services" in root else root).take(name)
    if base is None or link.origin in before:
        raise link.origin.error("extends: expected another service, which does not extend this one")
    whole = merged(_extending(base, top, found, (*before, link.origin)), node, joined=_JOINED)
    return Node(whole.value, node.origin)


def _words(settings: Settings, name: str) -> list[str] | None:
    """Return the words of a command; None: the service has none."""
    if node := settings.take(name):
        with settings.reading(name, node.origin):
            if isinstance(node.value, list):
                return [settings.text_of(item) for item in node.value]
            return words_of(settings.text_of(node))
    return None


def _image(agent: Agent, settings: Settings, folder: Path, found: Import) -> tuple[Image, str]:
    """Return what the Dockerfile of a service says, and the folder from which its image is built."""
    node = settings.take("build")
    if node is None:
        return Image(), str(folder)
    is_long = isinstance(node.value, dict)
    build = settings.part("build") if is_long else None
    context = path_in(str(folder), (build.text("context") if build else settings.text("build")) or ".")
    name, target = (build.text("dockerfile"), build.text("target")) if build else (None, None)
    settings.note("build", _NO_IMAGE)
    file = path_in(context, name or "Dockerfile")
    if has_marks(file) or not is_file(file):
        return Image(), context
    image = read_dockerfile(found.sources.read(Path(file), node.origin), target or "")
    for key, (value, origin) in image.variables.items():
        # The variables of env_file would win over it, and do not here.
        if value is None or key in {"PATH", "HOME"} or "env_file" in settings:
            agent.note(origin, f"ENV {key}", "concerns the image; add it if the program needs it")
        elif key not in agent.variables:
            agent.variables[key] = Entry(value, origin)
    return image, context


def _image_name(settings: Settings) -> str:
    """Return the name of a service's image, with the defaults of its variables; it stays among the notes."""
    node = settings.take("image")
    settings.note("image", _NO_IMAGE)
    return re.sub(r"\$\{\w+:?-([^}]*)\}", r"\1", node.value) if node and isinstance(node.value, str) else ""


def _mounts(settings: Settings, folder: Path) -> dict[str, str]:
    """Return the folders of this machine that a service mounts, by their paths in the container."""
    mounts = {}
    for item in settings.items("volumes"):
        if isinstance(item.value, dict):
            outside, inside = (str(item.value[key].value) if key in item.value else "" for key in ("source", "target"))
        else:
            outside, inside, *_ = f"{item.value}:".split(":")
        if inside and outside.startswith((".", "/")) and "$" not in outside:
            mounts[inside] = path_in(str(folder), outside)
    settings.note("volumes", _REASONS["volumes* tmpfs configs secrets"])
    return mounts


def _outside(path: str, mounts: Mapping[str, str]) -> str | None:
    """Return the place on this machine of a path in the container; None: it has none."""
    around = [each for each in mounts if each.strip("/") and PurePath(path).is_relative_to(each)]
    inside = max(around, key=len, default=None)
    return None if inside is None else path_in(mounts[inside], str(PurePath(path).relative_to(inside)))


def _on_this_machine(words: Sequence[str], mounts: Mapping[str, str]) -> list[str]:
    """Return a command whose paths lead to the mounted folders: `/app/x` and `--config=/app/x`."""
    return [
        re.sub(r"(?:^|(?<==))/[\w./-]+$", lambda path: _outside(path[0], mounts) or path[0], word) for word in words
    ]


def _start(agent: Agent, settings: Settings, folder: Path, found: Import) -> dict[str, str]:
    """Give an agent its program and its folder; return the folders of this machine that the container sees."""
    image, context = _image(agent, settings, folder, found)
    agent.image = image.base or _image_name(settings)
    # A Dockerfile usually copies the folder from which it is built to its WORKDIR.
    mounts = {image.directory: context} | _mounts(settings, folder)
    directory = _outside(settings.text("working_dir") or image.directory, mounts)
    agent.set("workingDirectory", directory or context, settings.origin("working_dir"))
    if directory is None:
        settings.note("working_dir", "is a directory of the image; the program runs in the project's directory")
    if files := [file for item in settings.items("env_file") if (file := _env_file(item, settings, folder))]:
        agent.set("envFile", files, settings.origin("env_file"))
    entrypoint, command = _words(settings, "entrypoint"), _words(settings, "command")
    if entrypoint is None:
        entrypoint, command = image.entrypoint, image.command if command is None else command
    words = _on_this_machine([*entrypoint, *(command or [])], mounts)
    origin = settings.origin("command") or settings.origin("entrypoint")
    if words and not words[0].startswith("-"):
        run(agent, words, origin)
    else:
        agent.note(agent.origin, agent.program, _NO_PROGRAM)
        if words:
            agent.set("commandLineArguments", words, origin)
    return mounts


def _env_file(item: Node, settings: Settings, folder: Path) -> str | None:
    fields = item.value if isinstance(item.value, dict) else {"path": item}
    with settings.reading("env_file", item.origin):
        file = path_in(str(folder), settings.text_of(fields.get("path", item)))
        if (
            "required" not in fields
            or quantities.truth(str(fields["required"].value))
            or (not has_marks(file) and is_file(file))
        ):
            return file
        settings.owner.note(item.origin, "env_file", "is optional, and missing on this machine")
    return None


def _order(agent: Agent, settings: Settings) -> None:
    links: dict[str, Node] = {}
    for item in settings.items("depends_on"):
        links |= item.value if isinstance(item.value, dict) else {str(item.value): Node(None, item.origin)}
    for name, node in links.items():
        link = Settings(node, agent, path=f"depends_on.{name}.")
        condition = link.value("condition", partial(quantities.one_of, _CONDITIONS), "started")
        agent.waits.append(Wait(name, condition, "depends_on", node.origin))
        link.finish({}, "an agent always waits for the others at its start, and does not restart with them")


def _test(check: Settings) -> list[str]:
    """Return the words of a health check, which begin with CMD or NONE."""
    node = check.take("test")
    if node is not None and isinstance(node.value, list):
        words = _words(check, "test") or []
    else:
        words = ["CMD-SHELL", check.text("test") or ""]
    script = " ".join(words[1:]) if words[:1] == ["CMD-SHELL"] else None
    return words if script is None else ["CMD", *shell_words(script)] if script.strip() else []


def _health(agent: Agent, settings: Settings, mounts: Mapping[str, str]) -> None:
    check = settings.part("healthcheck")
    words = _test(check)
    interval, timeout = (check.value(name, quantities.seconds, 0.0) or 30 for name in ("interval", "timeout"))
    retries, grace = (
        check.value("retries", quantities.whole, 0) or 3,
        check.value("start_period", quantities.seconds, 0.0),
    )
    if check.value("disable", quantities.truth, default=False) or words == ["NONE"]:
        return
    if not words[1:]:
        settings.note("healthcheck", "has no test that can be imported; add a `probe`")
        return
    agent.set("probe", "exec", settings.origin("healthcheck"))
    agent.set("probeCommand", _on_this_machine(words[1:], mounts), check.origin("test"))
    agent.set("probeIntervalSeconds", interval, check.origin("interval"))
    agent.set("probeTimeoutSeconds", timeout, check.origin("timeout"))
    agent.set("failureThreshold", retries, check.origin("retries"))
    agent.set("startupWaitSeconds", grace + interval * retries, check.origin("start_period"))
    settings.note("healthcheck", "an unhealthy member is ended here; Docker only marks it")


def _restart(text: str) -> str:
    return quantities.one_of(_RESTARTS, text.partition(":")[0])


def _lifetime(agent: Agent, settings: Settings) -> None:
    deploy = settings.part("deploy")
    policy, limits = deploy.part("restart_policy"), deploy.part("resources").part("limits")
    settings.move("restart", "restart", _restart, "temporary")
    if ":" in settings.value("restart", str, ""):
        settings.note("restart", _NO_TOTAL)
    if "restart_policy" in deploy:
        policy.move("condition", "restart", _restart, "permanent")
    if pause := policy.value("delay", quantities.seconds, 0.0):
        agent.pause_restarts(pause, policy.origin("delay"))
    settings.move("stop_signal", "stopSignal", quantities.signal_name)
    settings.move("stop_grace_period", "maxShutdownTimeSeconds", quantities.seconds, 10)
    settings.move("scale", "processCount", quantities.count)
    deploy.move("replicas", "processCount", quantities.count)
    for part, memory in ((settings, "mem_limit"), (limits, "memory")):
        # 0 means no limit.
        if megabytes := part.value(memory, quantities.megabytes, 0):
            agent.set("memoryLimitMegabytes", megabytes, part.origin(memory))
        if processors := part.value("cpus", quantities.number, 0.0):
            agent.set("cpuLimit", processors, part.origin("cpus"))
    if rlimits := _rlimits(settings.part("ulimits")):
        agent.set("rlimits", rlimits, settings.origin("ulimits"))
    if settings.items("profiles"):
        agent.keep_stopped(settings.place("profiles"), "profiles")


def _rlimits(limits: Settings) -> dict[str, str]:
    found = {}
    for name in limits:
        node = limits.take(name)
        if node and isinstance(node.value, dict):
            both = limits.part(name)
            value = both.value("soft", quantities.whole, -1)
            if both.value("hard", quantities.whole, value) != value:
                both.note("hard", "the soft and the hard limit are the same here; both are the soft one")
        else:
            value = limits.value(name, quantities.whole, -1)
        found[name] = "unlimited" if value < 0 else str(value)
    return found
