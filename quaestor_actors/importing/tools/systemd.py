"""Translates systemd's services, and their timers."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.config.keys.value_rules import LIMITS
from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import Agent, Entry, Import, Wait
from quaestor_actors.importing.commands import run
from quaestor_actors.importing.formats.unit_file import raw_words, unquoted
from quaestor_actors.importing.references import NoCounterpartError
from quaestor_actors.importing.schedules import from_calendar, from_interval
from quaestor_actors.importing.settings import LOGS, Node, Settings
from quaestor_actors.importing.source import Origin
from quaestor_actors.importing.tools.systemd_units import Unit, service_of, units_of
from quaestor_actors.importing.variables import dotenv

_RESTARTS: Final = {
    "no": "temporary",
    "always": "permanent",
    "on-success": "permanent",
    **dict.fromkeys(("on-failure", "on-abnormal", "on-abort", "on-watchdog"), "transient"),
}
_ORDER: Final = ("After", "Before", "Requires", "Wants")
_LONGEST_SECONDS: Final = 2_000_000.0
"""Stands for `infinity`: our keys take no more."""
_VARIABLE: Final = re.compile(r"(\$\$|\$\{[A-Za-z_]\w*\})", re.ASCII)

_OF_OTHER_UNITS: Final = "agents wait only for agents; give the cluster's own unit this setting"
_OF_TYPES: Final = {
    "forking": "a member must stay in the foreground; take away the option with which the program detaches",
    "notify": "quaestor does not hear sd_notify, so the member serves at once; give it a `probe`",
    "notify-reload": "quaestor does not hear sd_notify, so the member serves at once; give it a `probe`",
    "dbus": "quaestor does not watch D-Bus, so the member serves at once; give it a `probe`",
}
_REASONS: Final = {
    "Documentation": "agents have names only",
    "Standard* Syslog* Log[LRNEF]*": LOGS,
    "ExecReload": "members are not reloaded; `quaestor restart` replaces them",
    "ExecStop* ExecStartPost ExecCondition": "no command runs after the start or at the stop; the member gets a signal",
    "Protect* Private* Restrict* NoNew* System[C]* Capab* Ambient* Read[OW]* Inaccessible* Lock* MemoryDeny* Device* "
    "IPAddress* Bind* Root* Dynamic* RemoveIPC Proc* SecureBits NoExec* ExecPaths Temporary*": "members run WITHOUT "
    "this sandbox and these capabilities; the cluster's own unit can have them for all",
    "Group SupplementaryGroups": "a member gets the groups of its user",
    "*Directory *DirectoryMode *DirectoryPreserve": "quaestor creates no directories for a member; create this one",
    "PIDFile": "quaestor needs no pid file",
    "Kill* SendSIG*": "signals always go to the whole process group",
    "Watchdog* Notify*": "quaestor does not hear sd_notify; a `probe` finds a member that hangs",
    "*ExitStatus": "only 0 is a normal end here",
    "Nice IOSched* CPUSched* OOM* CPUAffinity": "put nice, ionice, chrt, choom or taskset before the command",
    "Condition* Assert*": "an agent starts without conditions",
    "BindsTo PartOf Conflicts Requisite RequiresMountsFor": _OF_OTHER_UNITS,
    "OnFailure": "`notify` of clusterConfig tells of failures",
    "TimeoutStartSec": "a member without a `probe` serves as soon as it runs",
    "Randomized* Accuracy*": "a job runs at the minute of its schedule",
    "On*Sec": "a job runs by the clock only, not after a boot or a start",
}


def translate(files: Sequence[Path], found: Import) -> None:
    """Add the services of these files and folders."""
    units = units_of(files, found)
    services = {unit.name: unit for unit in units if unit.name.endswith(".service")}
    timers: dict[str, Unit] = {}
    for unit in units:
        if unit.name.endswith(".timer") and service_of(unit) in services.keys() - timers.keys():
            timers[service_of(unit)] = unit
        elif unit.name not in services:
            reasons = {
                "socket": "not imported: quaestor opens no socket for a program, which must listen by itself",
                "timer": "not imported: its service is missing, or has another timer",
            }
            reason = reasons.get(unit.name.rpartition(".")[2], "not imported: only services and timers become agents")
            found.note(Origin(unit.file), "", reason)
    found.programs = len(services)
    agents = {name: _service(unit, timers.get(name), found) for name, unit in services.items()}
    oneshots = {name for name, unit in services.items() if any(unit.values("Service", "Type", "oneshot"))}
    for name, unit in services.items():
        _order(agents[name], unit, agents, oneshots)
    found.differences.append("Members inherit the variables of the launcher; systemd gives a service only a few.")


def _service(unit: Unit, timer: Unit | None, found: Import) -> Agent:
    first = min(
        (section.origin for section in unit.sections.values() if section.origin.file == unit.file), default=None
    )
    agent = found.add(unit.stem.replace("@", "-"), first or Origin(unit.file), program=unit.name)
    head, service = (Settings(unit.section(name), agent, expand=unit.expanded) for name in ("Unit", "Service"))
    if "ExecStart" not in service:
        agent.note(service.node.origin, "ExecStart", "the unit has none; add executablePath, or remove the agent")
    kind = service.value("Type", str, "simple")
    if kind in _OF_TYPES:
        service.note("Type", _OF_TYPES[kind])
    _environment(agent, service, unit, found)
    _command(agent, service, unit)
    _limits(agent, service)
    _restarts(agent, service, head)
    if timer:
        _job(agent, service, timer, is_oneshot=kind == "oneshot")
    elif kind == "oneshot" and "Install" not in unit.sections and agent.get("restart") == "temporary":
        agent.note(
            service.place("Type"), "Type", "runs once at each start of the cluster; with schedule: manual by hand"
        )
    _describe(agent, head, found)
    head.accept(*_ORDER)
    service.accept("RemainAfterExit")
    for settings in (head, service):
        settings.finish(_REASONS)
    _other_sections(agent, unit, ("Unit", "Service"))
    return agent


def _describe(agent: Agent, head: Settings, found: Import) -> None:
    """Keep the description as a comment."""
    if node := head.take("Description"):
        comments = found.sources.files[agent.origin.file].comments.setdefault(agent.origin.line, [])
        if node.value not in comments:
            comments.append(str(node.value))


def _other_sections(agent: Agent, unit: Unit, known: Sequence[str]) -> None:
    for name, section in unit.sections.items():
        if name == "Install":
            agent.note(section.origin, "[Install]", "agents start with the cluster; see `quaestor install-service`")
        elif name not in known:
            agent.note(section.origin, f"[{name}]", "systemd ignores such a section")


def _environment(agent: Agent, service: Settings, unit: Unit, found: Import) -> None:
    user = service.text("User")
    if user:
        agent.set("user", user, service.origin("User"))
    directory = (service.text("WorkingDirectory") or ("~" if unit.is_of_user else "/")).removeprefix("-")
    if directory == "~":
        directory = os.path.expanduser(f"~{user or ('' if unit.is_of_user else 'root')}")  # noqa: PTH111 - never raises
    agent.set("workingDirectory", directory, service.origin("WorkingDirectory"))
    service.move("UMask", "umask", quantities.umask)
    for item in service.items("Environment"):
        with service.reading("Environment", item.origin):
            for word in raw_words(str(item.value)):
                name, is_assignment, value = unit.expanded(unquoted(word)).partition("=")
                if is_assignment:
                    agent.variables[name] = Entry(value, item.origin)
                else:
                    agent.note(item.origin, "Environment", "systemd ignores a word without =; quote the whole pair")
    files = [file for item in service.items("EnvironmentFile") if (file := _env_file(agent, service, item, found))]
    if files:
        agent.set("envFile", files, service.origin("EnvironmentFile"))


def _env_file(agent: Agent, service: Settings, item: Node, found: Import) -> str | None:
    """Return the path of a file with variables. For systemd it wins over Environment=, so its names leave that."""
    with service.reading("EnvironmentFile", item.origin):
        text = service.text_of(item)
        file = text.removeprefix("-")
        if text != file and not os.path.exists(file):  # noqa: PTH110 - Path's raises in a closed folder
            raise NoCounterpartError("is optional, and missing on this machine; add `envFile` when it exists")
        if agent.variables and not os.access(file, os.R_OK):
            agent.note(
                item.origin, "EnvironmentFile", "environmentVariables wins over it here; remove names that both have"
            )
        elif agent.variables:
            for name in dotenv(found.sources, Path(file)).keys() & agent.variables.keys():
                del agent.variables[name]
        return file
    return None


def _command(agent: Agent, service: Settings, unit: Unit) -> None:
    """Let the agent run ExecStartPre= and ExecStart=, through a shell if they are several or need `envFile`."""
    commands: list[tuple[str, list[str]]] = []
    for name in ("ExecStartPre", "ExecStart"):
        before = len(commands)
        for item in service.items(name):
            with service.reading(name, item.origin):
                for words in _split(raw_words(str(item.value))):
                    commands.append(_prefixed([unit.expanded(unquoted(word)) for word in words]))
                    if set(commands[-1][0]) & set("+!") and agent.get("user"):
                        agent.note(item.origin, name, "runs as the agent's user, not as root")
    if len(commands) == before:
        return
    origin = service.origin("ExecStart")
    if "-" in commands[-1][0]:
        service.note("ExecStart", "an exit code other than 0 is a failure here, in spite of the -")
    known = {name: str(entry.value) for name, entry in agent.variables.items()}
    lines = [_filled(words, known, is_plain=":" in prefixes) for prefixes, words in commands]
    if len(lines) == 1 and not any(is_open for _, is_open in lines[0]):
        run(agent, [word for word, _ in lines[0]], origin)
        return
    texts = [" ".join(word if is_open else shlex.quote(word) for word, is_open in line) for line in lines]
    steps = [
        f"{{ {text} || true; }}" if "-" in prefixes else text
        for text, (prefixes, _) in zip(texts, commands, strict=True)
    ]
    run(agent, ["sh", "-c", " && ".join([*steps[:-1], f"exec {texts[-1]}"])], origin)


def _split(words: list[str]) -> list[list[str]]:
    """Return the commands of a line, which a lone semicolon separates."""
    commands: list[list[str]] = [[]]
    for word in words:
        if word == ";":
            commands.append([])
        else:
            commands[-1].append(word)
    return [command for command in commands if command]


def _prefixed(words: list[str]) -> tuple[str, list[str]]:
    """Return the special characters before a program, and the command without them."""
    program = words[0].lstrip("@-:+!")
    prefixes = words[0].removesuffix(program)
    # With @ the second word is only the name that the process shows.
    return prefixes, [program, *words[2 if "@" in prefixes else 1 :]]


def _filled(words: list[str], known: dict[str, str], *, is_plain: bool) -> list[tuple[str, bool]]:
    """Return words with the values of their variables. Each says whether it is text for a shell to complete."""
    filled = [(words[0], False)]
    for word in words[1:]:
        if is_plain:
            filled.append((word, False))
        elif not re.fullmatch(r"\$[A-Za-z_]\w*", word, re.ASCII):
            filled.append(_within_word(word, known))
        elif word[1:] in known:
            filled += [(unquoted(each), False) for each in raw_words(known[word[1:]])]
        else:
            filled.append((word, True))
    return filled


def _within_word(word: str, known: dict[str, str]) -> tuple[str, bool]:
    values = {"$$": "$", **{f"${{{name}}}": value for name, value in known.items()}}
    pieces = [
        (values.get(piece, piece), bool(at % 2) and piece not in values)
        for at, piece in enumerate(_VARIABLE.split(word))
    ]
    if not any(is_open for _, is_open in pieces):
        return "".join(piece for piece, _ in pieces), False
    return "".join(f'"{piece}"' if is_open else shlex.quote(piece) for piece, is_open in pieces if piece), True


def _memory(text: str) -> int:
    if text.endswith("%"):
        raise NoCounterpartError("memoryLimitMegabytes takes no share of the machine; write the megabytes")
    return 0 if text == "infinity" else quantities.megabytes(text)


def _limits(agent: Agent, service: Settings) -> None:
    rlimits = {}
    for limit in LIMITS:
        name = f"Limit{limit.upper()}"
        soft, _, hard = service.value(name, str, "").partition(":")
        if soft:
            with service.reading(name, service.place(name)):
                rlimits[limit] = _rlimit(limit, soft)
        if hard not in {"", soft}:
            service.note(name, "the soft and the hard limit are the same here; both are the soft one")
    if rlimits:
        agent.set("rlimits", rlimits, service.origin(f"Limit{next(iter(rlimits)).upper()}"))
    for name in ("MemoryLimit", "MemoryMax"):
        if megabytes := service.value(name, _memory, 0):
            agent.set("memoryLimitMegabytes", megabytes, service.origin(name))
    service.move("CPUQuota", "cpuLimit", lambda text: quantities.number(text.removesuffix("%")) / 100)


def _rlimit(limit: str, text: str) -> str:
    if text == "infinity":
        return "unlimited"
    if limit in {"cpu", "rttime", "nice"} and not text.isdecimal():
        raise NoCounterpartError("`rlimits` takes the plain number of getrlimit(2); write that")
    return str(quantities.size(text))


def _timeout(text: str) -> float:
    """Return a deadline. For systemd 0 means none."""
    return (0 if text == "infinity" else quantities.seconds(text)) or _LONGEST_SECONDS


def _restarts(agent: Agent, service: Settings, head: Settings) -> None:
    service.move("Restart", "restart", partial(quantities.one_of, _RESTARTS), "temporary")
    if service.value("Restart", str, "") in {"on-success", "on-abnormal", "on-abort", "on-watchdog"}:
        service.note("Restart", f"became {agent.get('restart')}, which also restarts after an exit code other than 0")
    pause, burst, period = service.value("RestartSec", quantities.seconds, 0.1), 5, 10.0
    for settings in (service, head):
        burst = settings.value("StartLimitBurst", quantities.whole, burst)
        for name in ("StartLimitInterval", "StartLimitIntervalSec"):
            period = settings.value(
                name, lambda text: _timeout(text) if text == "infinity" else quantities.seconds(text), period
            )
    if agent.get("restart") != "temporary":
        agent.pause_restarts(pause, service.origin("RestartSec"))
        # With longer pauses systemd never reaches its limit, either.
        if burst and burst * pause < period:
            agent.set("intensity", burst, head.origin("StartLimitBurst"))
            agent.set("periodSeconds", period, head.origin("StartLimitIntervalSec"))
    service.move("KillSignal", "stopSignal", quantities.signal_name)
    service.move("TimeoutSec", "maxShutdownTimeSeconds", _timeout, 90)
    service.move("TimeoutStopSec", "maxShutdownTimeSeconds", _timeout)


def _job(agent: Agent, service: Settings, timer: Unit, *, is_oneshot: bool) -> None:
    settings = Settings(timer.section("Timer"), agent)
    schedules: list[tuple[str, str, Origin]] = []
    for name in ("OnCalendar", "OnUnitActiveSec", "OnUnitInactiveSec"):
        for item in settings.items(name):
            with settings.reading(name, item.origin):
                if schedules:
                    raise NoCounterpartError("a job has one schedule; copy the agent for another")
                if name == "OnCalendar":
                    schedules.append((*from_calendar(str(item.value)), item.origin))
                else:
                    schedules.append((from_interval(quantities.seconds(str(item.value))), "", item.origin))
                    agent.note(item.origin, name, "became times on the clock that are as far apart")
    schedule, zone, origin = schedules[0] if schedules else ("manual", "", settings.node.origin)
    agent.make_job(schedule, origin)
    if zone:
        agent.set("timeZone", zone)
    if settings.value("Persistent", quantities.truth, default=False) and schedules:
        agent.set("missedRuns", "catch_up", settings.origin("Persistent"))
    for name in ("TimeoutSec", "TimeoutStartSec") if is_oneshot else ("RuntimeMaxSec",):
        if (seconds := service.value(name, _timeout, _LONGEST_SECONDS)) < _LONGEST_SECONDS:
            agent.set("maxRunSeconds", seconds, service.origin(name))
    head = Settings(timer.section("Unit"), agent)
    head.accept("Description")
    settings.accept("Unit")
    for each in (settings, head):
        each.finish(_REASONS)
    _other_sections(agent, timer, ("Unit", "Timer"))


def _order(agent: Agent, unit: Unit, agents: dict[str, Agent], oneshots: set[str]) -> None:
    """Let agents wait as After= and Before= say. Requires= and Wants= only start a unit, and all agents start."""
    head = Settings(unit.section("Unit"), agent, expand=unit.expanded)
    for name in _ORDER:
        for item in head.items(name):
            with head.reading(name, item.origin):
                for other in head.text_of(item).split():
                    if other not in agents:
                        agent.note(item.origin, f"{name}={other}", _OF_OTHER_UNITS)
                    elif name in {"After", "Before"}:
                        first, then = (agents[other], agent) if name == "After" else (agent, agents[other])
                        condition = "completed" if first.program in oneshots else "started"
                        then.waits.append(Wait(first.program, condition, name, item.origin))
                    elif name == "Requires":
                        agent.note(item.origin, name, "an agent does not stop when another one does")
