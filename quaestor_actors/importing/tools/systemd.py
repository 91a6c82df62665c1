"""Translates systemd's service and timer units to agents."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.config.keys.value_rules import RLIMIT_NAMES
from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import ImportedAgent, ImportedDependency, ImportedValue, ImportResult
from quaestor_actors.importing.commands import set_agent_command_keys
from quaestor_actors.importing.formats.unit_file import split_raw_words, unquote_word
from quaestor_actors.importing.references import UntranslatableSettingError
from quaestor_actors.importing.schedules import convert_interval_to_cron, convert_on_calendar_to_schedule
from quaestor_actors.importing.settings import LOG_SETTING_IGNORED_REASON, SettingNode, SourceSettings
from quaestor_actors.importing.source import SourceLine
from quaestor_actors.importing.tools.systemd_units import SystemdUnit, find_timer_service, read_units
from quaestor_actors.importing.variables import read_dotenv_file

_RESTART_TYPES: Final = {
    "no": "temporary",
    "always": "permanent",
    "on-success": "permanent",
    **dict.fromkeys(("on-failure", "on-abnormal", "on-abort", "on-watchdog"), "transient"),
}
_DEPENDENCY_SETTINGS: Final = ("After", "Before", "Requires", "Wants")
_INFINITY_SECONDS: Final = 2_000_000.0
"""The number of seconds that replaces systemd's `infinity`.

Our configuration keys accept no larger value.
"""
_VARIABLE_PATTERN: Final = re.compile(r"(\$\$|\$\{[A-Za-z_]\w*\})", re.ASCII)

_EXTERNAL_DEPENDENCY_WARNING: Final = "agents wait only for agents; give the cluster's own unit this setting"
_UNSUPPORTED_SERVICE_TYPES: Final = {
    "forking": "a member must stay in the foreground; take away the option with which the program detaches",
    "notify": "quaestor does not hear sd_notify, so the member serves at once; give it a `probe`",
    "notify-reload": "quaestor does not hear sd_notify, so the member serves at once; give it a `probe`",
    "dbus": "quaestor does not watch D-Bus, so the member serves at once; give it a `probe`",
}
_UNSUPPORTED_SETTING_REASONS: Final = {
    "Documentation": "agents have names only",
    "Standard* Syslog* Log[LRNEF]*": LOG_SETTING_IGNORED_REASON,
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
    "BindsTo PartOf Conflicts Requisite RequiresMountsFor": _EXTERNAL_DEPENDENCY_WARNING,
    "OnFailure": "`notify` of clusterConfig tells of failures",
    "TimeoutStartSec": "a member without a `probe` serves as soon as it runs",
    "Randomized* Accuracy*": "a job runs at the minute of its schedule",
    "On*Sec": "a job runs by the clock only, not after a boot or a start",
}


def translate(files: Sequence[Path], result: ImportResult) -> None:
    """Translate the systemd services in files and directories to agents, and add them to `result`."""
    units = read_units(files, result)
    services = {unit.name: unit for unit in units if unit.name.endswith(".service")}
    timers: dict[str, SystemdUnit] = {}
    for unit in units:
        if unit.name.endswith(".timer") and find_timer_service(unit) in services.keys() - timers.keys():
            timers[find_timer_service(unit)] = unit
        elif unit.name not in services:
            reasons = {
                "socket": "not imported: quaestor opens no socket for a program, which must listen by itself",
                "timer": "not imported: its service is missing, or has another timer",
            }
            reason = reasons.get(unit.name.rpartition(".")[2], "not imported: only services and timers become agents")
            result.add_warning(SourceLine(unit.file), "", reason)
    result.program_count = len(services)
    agents = {name: _translate_service(unit, timers.get(name), result) for name, unit in services.items()}
    oneshots = {name for name, unit in services.items() if any(unit.iter_values("Service", "Type", "oneshot"))}
    for name, unit in services.items():
        _translate_dependencies(agents[name], unit, agents, oneshots)
    result.behaviour_differences.append(
        "Members inherit the variables of the launcher; systemd gives a service only a few."
    )


def _translate_service(unit: SystemdUnit, timer: SystemdUnit | None, result: ImportResult) -> ImportedAgent:
    first = min(
        (section.origin for section in unit.sections.values() if section.origin.file == unit.file), default=None
    )
    agent = result.add_agent(unit.stem.replace("@", "-"), first or SourceLine(unit.file), program=unit.name)
    unit_settings, service = (
        SourceSettings(unit.get_section(name), agent, expand=unit.expand_specifiers) for name in ("Unit", "Service")
    )
    if "ExecStart" not in service:
        agent.add_warning(
            service.node.origin, "ExecStart", "the unit has none; add executablePath, or remove the agent"
        )
    kind = service.consume_resolved_value("Type", str, "simple")
    if kind in _UNSUPPORTED_SERVICE_TYPES:
        service.add_warning("Type", _UNSUPPORTED_SERVICE_TYPES[kind])
    _translate_environment(agent, service, unit, result)
    _translate_command(agent, service, unit)
    _translate_limits(agent, service)
    _translate_lifecycle(agent, service, unit_settings)
    if timer:
        _translate_timer(agent, service, timer, is_oneshot=kind == "oneshot")
    elif kind == "oneshot" and "Install" not in unit.sections and agent.get_key_value("restart") == "temporary":
        agent.add_warning(
            service.locate_setting("Type"),
            "Type",
            "runs once at each start of the cluster; with schedule: manual by hand",
        )
    _keep_description_as_comment(agent, unit_settings, result)
    unit_settings.mark_settings_as_used(*_DEPENDENCY_SETTINGS)
    service.mark_settings_as_used("RemainAfterExit")
    for settings in (unit_settings, service):
        settings.warn_about_unused(_UNSUPPORTED_SETTING_REASONS)
    _warn_about_other_sections(agent, unit, ("Unit", "Service"))
    return agent


def _keep_description_as_comment(agent: ImportedAgent, unit_settings: SourceSettings, result: ImportResult) -> None:
    """Keep a unit's Description= as a comment in the generated configuration."""
    if node := unit_settings.consume_setting_node("Description"):
        comments = result.sources.files[agent.origin.file].comments.setdefault(agent.origin.line, [])
        if node.value not in comments:
            comments.append(str(node.value))


def _warn_about_other_sections(agent: ImportedAgent, unit: SystemdUnit, known_sections: Sequence[str]) -> None:
    for name, section in unit.sections.items():
        if name == "Install":
            agent.add_warning(
                section.origin, "[Install]", "agents start with the cluster; see `quaestor install-service`"
            )
        elif name not in known_sections:
            agent.add_warning(section.origin, f"[{name}]", "systemd ignores such a section")


def _translate_environment(
    agent: ImportedAgent, service: SourceSettings, unit: SystemdUnit, result: ImportResult
) -> None:
    user = service.consume_setting_text("User")
    if user:
        agent.set_key("user", user, service.find_origin("User"))
    directory = (service.consume_setting_text("WorkingDirectory") or ("~" if unit.is_user_unit else "/")).removeprefix(
        "-"
    )
    if directory == "~":
        directory = os.path.expanduser(f"~{user or ('' if unit.is_user_unit else 'root')}")  # noqa: PTH111 - never raises
    agent.set_key("workingDirectory", directory, service.find_origin("WorkingDirectory"))
    service.translate_setting_to_agent_key("UMask", "umask", quantities.parse_umask)
    for item in service.consume_list("Environment"):
        with service.catch_translation_errors("Environment", item.origin):
            for word in split_raw_words(str(item.value)):
                name, is_assignment, value = unit.expand_specifiers(unquote_word(word)).partition("=")
                if is_assignment:
                    agent.environment_variables[name] = ImportedValue(value, item.origin)
                else:
                    agent.add_warning(
                        item.origin, "Environment", "systemd ignores a word without =; quote the whole pair"
                    )
    files = [
        file
        for item in service.consume_list("EnvironmentFile")
        if (file := _translate_env_file(agent, service, item, result))
    ]
    if files:
        agent.set_key("envFile", files, service.find_origin("EnvironmentFile"))


def _translate_env_file(
    agent: ImportedAgent, service: SourceSettings, item: SettingNode, result: ImportResult
) -> str | None:
    """Translate systemd's EnvironmentFile= setting to a path for the agent's `envFile` key.

    Variables that the file sets are removed from the agent's own variables, because systemd prefers the file's values
    to those of Environment=.
    """
    with service.catch_translation_errors("EnvironmentFile", item.origin):
        text = service.expand_node_to_text(item)
        file = text.removeprefix("-")
        if text != file and not os.path.exists(file):  # noqa: PTH110 - Path's raises in a closed directory
            raise UntranslatableSettingError("is optional, and missing on this machine; add `envFile` when it exists")
        if agent.environment_variables and not os.access(file, os.R_OK):
            agent.add_warning(
                item.origin, "EnvironmentFile", "environmentVariables wins over it here; remove names that both have"
            )
        elif agent.environment_variables:
            for name in read_dotenv_file(result.sources, Path(file)).keys() & agent.environment_variables.keys():
                del agent.environment_variables[name]
        return file
    return None


def _translate_command(agent: ImportedAgent, service: SourceSettings, unit: SystemdUnit) -> None:
    """Set the agent's command from the unit's ExecStartPre= and ExecStart=.

    A shell runs the commands if there are several, or if they need variables from `envFile`.
    """
    commands: list[tuple[str, list[str]]] = []
    for name in ("ExecStartPre", "ExecStart"):
        before = len(commands)
        for item in service.consume_list(name):
            with service.catch_translation_errors(name, item.origin):
                for words in _split_commands(split_raw_words(str(item.value))):
                    commands.append(
                        _split_exec_prefixes([unit.expand_specifiers(unquote_word(word)) for word in words])
                    )
                    if set(commands[-1][0]) & set("+!") and agent.get_key_value("user"):
                        agent.add_warning(item.origin, name, "runs as the agent's user, not as root")
    if len(commands) == before:
        return
    origin = service.find_origin("ExecStart")
    if "-" in commands[-1][0]:
        service.add_warning("ExecStart", "an exit code other than 0 is a failure here, in spite of the -")
    known = {name: str(entry.value) for name, entry in agent.environment_variables.items()}
    lines = [_expand_variables(words, known, is_literal=":" in prefixes) for prefixes, words in commands]
    if len(lines) == 1 and not any(needs_shell for _, needs_shell in lines[0]):
        set_agent_command_keys(agent, [word for word, _ in lines[0]], origin)
        return
    texts = [" ".join(word if needs_shell else shlex.quote(word) for word, needs_shell in line) for line in lines]
    steps = [
        f"{{ {text} || true; }}" if "-" in prefixes else text
        for text, (prefixes, _) in zip(texts, commands, strict=True)
    ]
    set_agent_command_keys(agent, ["sh", "-c", " && ".join([*steps[:-1], f"exec {texts[-1]}"])], origin)


def _split_commands(words: list[str]) -> list[list[str]]:
    """Split the words of an Exec line into commands at each lone semicolon."""
    commands: list[list[str]] = [[]]
    for word in words:
        if word == ";":
            commands.append([])
        else:
            commands[-1].append(word)
    return [command for command in commands if command]


def _split_exec_prefixes(words: list[str]) -> tuple[str, list[str]]:
    """Split an Exec command into its prefix characters, such as `-` or `@`, and the command itself."""
    program = words[0].lstrip("@-:+!")
    prefixes = words[0].removesuffix(program)
    # With @ the second word is only the name that the process shows.
    return prefixes, [program, *words[2 if "@" in prefixes else 1 :]]


def _expand_variables(words: list[str], variables: dict[str, str], *, is_literal: bool) -> list[tuple[str, bool]]:
    """Expand the environment variables in the words of a command.

    Return each word with whether a shell must still expand it.
    """
    filled = [(words[0], False)]
    for word in words[1:]:
        if is_literal:
            filled.append((word, False))
        elif not re.fullmatch(r"\$[A-Za-z_]\w*", word, re.ASCII):
            filled.append(_expand_variables_in_word(word, variables))
        elif word[1:] in variables:
            filled += [(unquote_word(each), False) for each in split_raw_words(variables[word[1:]])]
        else:
            filled.append((word, True))
    return filled


def _expand_variables_in_word(word: str, variables: dict[str, str]) -> tuple[str, bool]:
    values = {"$$": "$", **{f"${{{name}}}": value for name, value in variables.items()}}
    pieces = [
        (values.get(piece, piece), bool(at % 2) and piece not in values)
        for at, piece in enumerate(_VARIABLE_PATTERN.split(word))
    ]
    if not any(needs_shell for _, needs_shell in pieces):
        return "".join(piece for piece, _ in pieces), False
    return "".join(f'"{piece}"' if needs_shell else shlex.quote(piece) for piece, needs_shell in pieces if piece), True


def _parse_memory_limit(text: str) -> int:
    if text.endswith("%"):
        raise UntranslatableSettingError("memoryLimitMegabytes takes no share of the machine; write the megabytes")
    return 0 if text == "infinity" else quantities.parse_megabytes(text)


def _translate_limits(agent: ImportedAgent, service: SourceSettings) -> None:
    rlimits = {}
    for limit in RLIMIT_NAMES:
        name = f"Limit{limit.upper()}"
        soft, _, hard = service.consume_resolved_value(name, str, "").partition(":")
        if soft:
            with service.catch_translation_errors(name, service.locate_setting(name)):
                rlimits[limit] = _parse_rlimit(limit, soft)
        if hard not in {"", soft}:
            service.add_warning(name, "the soft and the hard limit are the same here; both are the soft one")
    if rlimits:
        agent.set_key("rlimits", rlimits, service.find_origin(f"Limit{next(iter(rlimits)).upper()}"))
    for name in ("MemoryLimit", "MemoryMax"):
        if megabytes := service.consume_resolved_value(name, _parse_memory_limit, 0):
            agent.set_key("memoryLimitMegabytes", megabytes, service.find_origin(name))
    service.translate_setting_to_agent_key(
        "CPUQuota", "cpuLimit", lambda text: quantities.parse_number(text.removesuffix("%")) / 100
    )


def _parse_rlimit(limit: str, text: str) -> str:
    if text == "infinity":
        return "unlimited"
    if limit in {"cpu", "rttime", "nice"} and not text.isdecimal():
        raise UntranslatableSettingError("`rlimits` takes the plain number of getrlimit(2); write that")
    return str(quantities.parse_size(text))


def _parse_timeout(text: str) -> float:
    """Parse a systemd timeout to seconds, where 0 and `infinity` both mean no timeout."""
    return (0 if text == "infinity" else quantities.parse_duration_s(text)) or _INFINITY_SECONDS


def _translate_lifecycle(agent: ImportedAgent, service: SourceSettings, unit_settings: SourceSettings) -> None:
    service.translate_setting_to_agent_key(
        "Restart", "restart", partial(quantities.parse_choice, _RESTART_TYPES), "temporary"
    )
    if service.consume_resolved_value("Restart", str, "") in {"on-success", "on-abnormal", "on-abort", "on-watchdog"}:
        service.add_warning(
            "Restart", f"became {agent.get_key_value('restart')}, which also restarts after an exit code other than 0"
        )
    delay, burst, period = service.consume_resolved_value("RestartSec", quantities.parse_duration_s, 0.1), 5, 10.0
    for settings in (service, unit_settings):
        burst = settings.consume_resolved_value("StartLimitBurst", quantities.parse_integer, burst)
        for name in ("StartLimitInterval", "StartLimitIntervalSec"):
            period = settings.consume_resolved_value(
                name,
                lambda text: _parse_timeout(text) if text == "infinity" else quantities.parse_duration_s(text),
                period,
            )
    if agent.get_key_value("restart") != "temporary":
        agent.set_backoff(delay, service.find_origin("RestartSec"))
        # With longer delays systemd never reaches its limit, either.
        if burst and burst * delay < period:
            agent.set_key("intensity", burst, unit_settings.find_origin("StartLimitBurst"))
            agent.set_key("periodSeconds", period, unit_settings.find_origin("StartLimitIntervalSec"))
    service.translate_setting_to_agent_key("KillSignal", "stopSignal", quantities.parse_signal_name)
    service.translate_setting_to_agent_key("TimeoutSec", "maxShutdownTimeSeconds", _parse_timeout, 90)
    service.translate_setting_to_agent_key("TimeoutStopSec", "maxShutdownTimeSeconds", _parse_timeout)


def _translate_timer(agent: ImportedAgent, service: SourceSettings, timer: SystemdUnit, *, is_oneshot: bool) -> None:
    settings = SourceSettings(timer.get_section("Timer"), agent)
    schedules: list[tuple[str, str, SourceLine]] = []
    for name in ("OnCalendar", "OnUnitActiveSec", "OnUnitInactiveSec"):
        for item in settings.consume_list(name):
            with settings.catch_translation_errors(name, item.origin):
                if schedules:
                    raise UntranslatableSettingError("a job has one schedule; copy the agent for another")
                if name == "OnCalendar":
                    schedules.append((*convert_on_calendar_to_schedule(str(item.value)), item.origin))
                else:
                    schedules.append(
                        (convert_interval_to_cron(quantities.parse_duration_s(str(item.value))), "", item.origin)
                    )
                    agent.add_warning(item.origin, name, "became times on the clock that are as far apart")
    schedule, zone, origin = schedules[0] if schedules else ("manual", "", settings.node.origin)
    agent.convert_to_scheduled_job(schedule, origin)
    if zone:
        agent.set_key("timeZone", zone)
    if settings.consume_resolved_value("Persistent", quantities.parse_boolean, default=False) and schedules:
        agent.set_key("missedRuns", "catch_up", settings.find_origin("Persistent"))
    for name in ("TimeoutSec", "TimeoutStartSec") if is_oneshot else ("RuntimeMaxSec",):
        if (seconds := service.consume_resolved_value(name, _parse_timeout, _INFINITY_SECONDS)) < _INFINITY_SECONDS:
            agent.set_key("maxRunSeconds", seconds, service.find_origin(name))
    unit_settings = SourceSettings(timer.get_section("Unit"), agent)
    unit_settings.mark_settings_as_used("Description")
    settings.mark_settings_as_used("Unit")
    for each in (settings, unit_settings):
        each.warn_about_unused(_UNSUPPORTED_SETTING_REASONS)
    _warn_about_other_sections(agent, timer, ("Unit", "Timer"))


def _translate_dependencies(
    agent: ImportedAgent, unit: SystemdUnit, agents: dict[str, ImportedAgent], oneshots: set[str]
) -> None:
    """Translate a unit's After= and Before= to dependencies between agents.

    Requires= and Wants= add none: they only start a unit, and all agents start anyway.
    """
    unit_settings = SourceSettings(unit.get_section("Unit"), agent, expand=unit.expand_specifiers)
    for name in _DEPENDENCY_SETTINGS:
        for item in unit_settings.consume_list(name):
            with unit_settings.catch_translation_errors(name, item.origin):
                for other in unit_settings.expand_node_to_text(item).split():
                    if other not in agents:
                        agent.add_warning(item.origin, f"{name}={other}", _EXTERNAL_DEPENDENCY_WARNING)
                    elif name in {"After", "Before"}:
                        first, then = (agents[other], agent) if name == "After" else (agent, agents[other])
                        condition = "completed" if first.program in oneshots else "started"
                        then.dependencies.append(ImportedDependency(first.program, condition, name, item.origin))
                    elif name == "Requires":
                        agent.add_warning(item.origin, name, "an agent does not stop when another one does")
