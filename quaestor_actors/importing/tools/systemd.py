"""Translates systemd's service and timer units to agents."""

from __future__ import annotations

import math
import os
import signal
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.config.keys.value_rules import RLIMIT_NAMES
from quaestor_actors.core.spec import UNLIMITED
from quaestor_actors.importing import quantities
from quaestor_actors.importing.agents import LONGEST_SECONDS, ImportedAgent, ImportedDependency, ImportResult
from quaestor_actors.importing.limits import set_rlimit
from quaestor_actors.importing.references import UntranslatableError
from quaestor_actors.importing.schedules import convert_calendar, convert_interval
from quaestor_actors.importing.settings import OUTPUT_REASON, SourceSettings
from quaestor_actors.importing.source import SourceLine
from quaestor_actors.importing.tools.systemd_commands import ServiceCommands
from quaestor_actors.importing.tools.systemd_units import (
    DIRECTORY_SETTINGS,
    SystemdUnit,
    find_timer_service,
    read_units,
)

_RESTART_TYPES: Final = {
    "no": "temporary",
    "always": "permanent",
    "on-success": "permanent",
    **dict.fromkeys(("on-failure", "on-abnormal", "on-abort", "on-watchdog"), "transient"),
}
_DEPENDENCY_SETTINGS: Final = ("After", "Before", "Requires", "Wants")
_DEFAULT_TIMEOUT_S: Final = 90
_NOTIFY_TYPES: Final = frozenset({"notify", "notify-reload"})
_SIGNAL_TARGETS: Final = {"control-group": "group", "mixed": "main", "process": "main", "none": "main"}
_NOTIFY_ACCESS: Final = {"none": "main", "main": "main", "exec": "main", "all": "all"}
"""With Type=notify, systemd takes `none` for `main`."""
_NAMED_EXIT_CODES: Final = {
    **{name: code for code, name in enumerate(("SUCCESS", "FAILURE", "INVALIDARGUMENT", "NOTIMPLEMENTED"))},
    **{name: code for code, name in enumerate(("NOPERMISSION", "NOTINSTALLED", "NOTCONFIGURED", "NOTRUNNING"), 4)},
    **{name.removeprefix("EX_"): getattr(os, name) for name in dir(os) if name.startswith("EX_")},
    **{name: 128 + each.value for each in signal.Signals for name in (each.name, each.name.removeprefix("SIG"))},
}
"""The exit codes that have a name in systemd. The death by a signal counts as 128 and the signal's number."""

_ONLY_AGENTS: Final = "agents wait only for agents; give the cluster's own unit this setting"
_NO_JOINT_STOP: Final = "an agent does not stop when another one does"
_TYPE_REASONS: Final = {
    "forking": "a member must stay in the foreground; take away the option with which the program detaches",
    "dbus": "quaestor does not watch D-Bus, so the member serves at once; give it a `probe`",
}
_REASONS: Final = {
    "Documentation": "agents have names only",
    "StandardInput*": "a member reads nothing: its input is /dev/null",
    "StandardOutput StandardError Syslog* Log[LRNEF]*": OUTPUT_REASON,
    "ExecReload ReloadSignal": "nothing reloads a member; send its signal with `quaestor signal`, or run the command "
    "with `quaestor exec`",
    "ExecStartPost ExecStopPost ExecCondition": "this command does not run; chain it to the member's own",
    "ExecStop": "does not run, because the member has ended before anybody stops it",
    "Protect* Private* Restrict* NoNew* SystemCall* Capab* Ambient* ReadOnly* ReadWrite* Inaccessible* Lock* "
    "MemoryDeny* Device* IPAddress* BindPaths BindReadOnlyPaths Root* RemoveIPC ProcSubset SecureBits "
    "NoExec* ExecPaths Temporary* SocketBind* AppArmor* SELinux* *NamespacePath": "members run WITHOUT "
    "this sandbox and these capabilities; the cluster's own unit can have them for all",
    "Group SupplementaryGroups": "a member gets the groups of its user, and may lack access to this group's files",
    " ".join(f"{name}*" for name in DIRECTORY_SETTINGS): "quaestor creates no directories; create this one",
    "SetCred* LoadCred* ImportCred*": "the program gets no credential; put it into `envFile`, or a file of its own",
    "PassEnvironment UnsetEnvironment": "members inherit all variables of the launcher",
    "PermissionsStartOnly": "ExecStartPre runs as the agent's user too, and fails if it needs root",
    "ExecSearchPath": "the program is looked for in the launcher's PATH; write its full path",
    "PIDFile": "quaestor needs no pid file",
    "SendSIGKILL FinalKillSignal": "a member that outlasts maxShutdownTimeSeconds gets SIGKILL; give it enough time",
    "SendSIGHUP RestartKillSignal WatchdogSignal": "the program does not get this signal; every stop sends stopSignal",
    "WatchdogSec": "needs Type=notify here, so a member that hangs is not found; give it a `probe`",
    "RestartPreventExitStatus": "the member restarts after these ends too; `normalExitCodes` can call them normal",
    "Nice IOSched* CPUSched* OOMScoreAdjust CPUAffinity": "put nice, ionice, chrt, choom or taskset before the command",
    "Condition* Assert*": "an agent starts without conditions",
    "BindsTo PartOf": _NO_JOINT_STOP,
    "Conflicts Requisite RequiresMountsFor": _ONLY_AGENTS,
    "OnFailure": "`notify` of clusterConfig tells of failures",
    "TimeoutStartSec": "a member without a `probe` serves as soon as it runs",
    "Randomized* Accuracy*": "a job runs at the minute of its schedule",
    "On*Sec": "a job runs by the clock only, not after a boot or a start",
}


def translate(files: Sequence[Path], result: ImportResult) -> None:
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
    agents = {name: _add_service(unit, timers.get(name), result) for name, unit in services.items()}
    oneshots = {name for name, unit in services.items() if any(unit.iter_values("Service", "Type", "oneshot"))}
    for name, unit in services.items():
        _add_dependencies(agents[name], unit, agents, oneshots)
    result.differences += [
        "Members inherit the variables and limits of the launcher; systemd gives a service only a few of its own.",
        "SIGPIPE ends a member that does not handle it; systemd has a service ignore it.",
    ]


def _add_service(unit: SystemdUnit, timer: SystemdUnit | None, result: ImportResult) -> ImportedAgent:
    first = min(
        (section.origin for section in unit.sections.values() if section.origin.file == unit.file), default=None
    )
    agent = result.add_agent(unit.stem.replace("@", "-"), first or SourceLine(unit.file), program=unit.name)
    unit_settings, service = (
        SourceSettings(unit.get_section(name), agent, expand=unit.expand) for name in ("Unit", "Service")
    )
    if "ExecStart" not in service:
        agent.add_warning(
            service.node.origin, "ExecStart", "the unit has none; add executablePath, or remove the agent"
        )
    kind = service.take_value("Type", str, "simple")
    if kind in _TYPE_REASONS:
        service.add_warning("Type", _TYPE_REASONS[kind])
    _add_user(agent, service, unit)
    commands = ServiceCommands(agent, service, unit)
    commands.add_variables(result)
    commands.add_start()
    _add_limits(agent, service)
    _add_restarts(agent, service, unit_settings)
    _add_exit_codes(agent, service)
    kill_mode = _add_stop_signal(service)
    if kind != "oneshot":
        commands.add_stop(sends_signal=kill_mode != "none")
    if kind in _NOTIFY_TYPES:
        _add_notify(agent, service)
    if timer:
        _add_timer(agent, service, timer, is_oneshot=kind == "oneshot")
    elif kind == "oneshot" and "Install" not in unit.sections and agent.get_key("restart") == "temporary":
        agent.add_warning(
            service.locate("Type"),
            "Type",
            "runs once at each start of the cluster; to run it only by hand, set schedule: manual",
        )
    _keep_description(agent, unit_settings, result)
    unit_settings.mark_used(*_DEPENDENCY_SETTINGS)
    service.mark_used("RemainAfterExit")
    if service.take_value("IgnoreSIGPIPE", quantities.parse_boolean, default=False):
        service.add_warning("IgnoreSIGPIPE", "SIGPIPE ends a member that does not handle it")
    for settings in (unit_settings, service):
        settings.warn_of_unused(_REASONS)
    _warn_of_sections(agent, unit, ("Unit", "Service"))
    return agent


def _keep_description(agent: ImportedAgent, unit_settings: SourceSettings, result: ImportResult) -> None:
    if node := unit_settings.take_node("Description"):
        comments = result.sources.files[agent.origin.file].comments.setdefault(agent.origin.line, [])
        if node.value not in comments:
            comments.append(str(node.value))


def _warn_of_sections(agent: ImportedAgent, unit: SystemdUnit, known_sections: Sequence[str]) -> None:
    for name, section in unit.sections.items():
        if name == "Install":
            agent.add_warning(
                section.origin, "[Install]", "agents start with the cluster; see `quaestor install-service`"
            )
        elif name not in known_sections:
            agent.add_warning(section.origin, f"[{name}]", "systemd ignores such a section")


def _add_user(agent: ImportedAgent, service: SourceSettings, unit: SystemdUnit) -> None:
    """Also set the working directory and the umask, which depend on the user."""
    if unit.is_guessed:
        agent.add_warning(
            unit.get_section("Install").origin,
            "WantedBy",
            "counts as a unit of `systemd --user`, with its directories; if it is the system's, import it from a "
            "directory named system",
        )
    user = service.take_text("User")
    if service.take_value("DynamicUser", quantities.parse_boolean, default=False):
        reason = "quaestor creates no user, and members run WITHOUT the sandbox"
        service.add_warning("DynamicUser", reason if user else f"{reason}; it got `user: nobody`, so give it its own")
        agent.set_key("user", "nobody", service.find_origin("DynamicUser"))
    if user:
        agent.set_key("user", user, service.find_origin("User"))
    text = service.take_text("WorkingDirectory") or ("~" if unit.is_user_unit else "/")
    home = os.path.expanduser(f"~{user or ('' if unit.is_user_unit else 'root')}")  # noqa: PTH111 - never raises
    directory = home if text.removeprefix("-") == "~" else text.removeprefix("-")
    if text.startswith("-") and not os.path.isdir(directory):  # noqa: PTH112 - Path's raises in a closed directory
        directory = "/"
        service.add_warning("WorkingDirectory", "is optional, and missing on this machine, so it became /")
    agent.set_key("workingDirectory", directory, service.find_origin("WorkingDirectory"))
    service.translate("UMask", "umask", quantities.parse_umask, None if unit.is_user_unit else "022")


def _parse_memory_limit(text: str) -> int:
    if text.endswith("%"):
        raise UntranslatableError("memoryLimitMegabytes takes no share of the machine; write the megabytes")
    return 0 if text == "infinity" else quantities.parse_megabytes(text)


def _add_limits(agent: ImportedAgent, service: SourceSettings) -> None:
    for limit in RLIMIT_NAMES:
        name = f"Limit{limit.upper()}"
        if values := service.take_value(name, partial(_parse_rlimits, limit), None):
            set_rlimit(agent, limit, values[0], values[-1], name, service.locate(name))
    for name in ("MemoryLimit", "MemoryMax"):
        if megabytes := service.take_value(name, _parse_memory_limit, 0):
            agent.set_key("memoryLimitMegabytes", megabytes, service.find_origin(name))
    service.translate("CPUQuota", "cpuLimit", lambda text: quantities.parse_number(text.removesuffix("%")) / 100)


def _parse_rlimits(limit: str, text: str) -> list[int]:
    """Parse `soft:hard`, or one value for both."""
    return [_parse_rlimit(limit, each) for each in text.split(":", 1)]


def _parse_rlimit(limit: str, text: str) -> int:
    if text == "infinity":
        return UNLIMITED
    if limit == "nice" and text.startswith(("+", "-")):
        return 20 - quantities.parse_integer(text)
    if text.isdecimal():
        return quantities.parse_integer(text)
    if limit == "cpu":
        return math.ceil(quantities.parse_duration_s(text))
    return round(quantities.parse_duration_s(text) * 1_000_000) if limit == "rttime" else quantities.parse_size(text)


def _parse_timeout(text: str) -> float:
    """0 and `infinity` both mean no timeout."""
    return (0 if text == "infinity" else quantities.parse_duration_s(text)) or LONGEST_SECONDS


def _add_restarts(agent: ImportedAgent, service: SourceSettings, unit_settings: SourceSettings) -> None:
    service.translate("Restart", "restart", partial(quantities.parse_choice, _RESTART_TYPES), "temporary")
    if service.take_value("Restart", str, "") in {"on-success", "on-abnormal", "on-abort", "on-watchdog"}:
        service.add_warning(
            "Restart", f"became {agent.get_key('restart')}, which also restarts after an exit code other than 0"
        )
    # systemd's default of five starts would give a service up in an outage of a second.
    has_limit = any(name.startswith(("StartLimitBurst", "StartLimitInterval")) for name in (*service, *unit_settings))
    delay, burst, period = service.take_value("RestartSec", quantities.parse_duration_s, 0.1), 5, 10.0
    for settings in (service, unit_settings):
        burst = settings.take_value("StartLimitBurst", quantities.parse_integer, burst)
        for name in ("StartLimitInterval", "StartLimitIntervalSec"):
            period = settings.take_value(
                name,
                lambda text: _parse_timeout(text) if text == "infinity" else quantities.parse_duration_s(text),
                period,
            )
    if agent.get_key("restart") != "temporary":
        agent.set_backoff(delay, service.find_origin("RestartSec"))
        # With longer delays systemd never reaches its limit, either.
        if has_limit and burst and burst * delay < period:
            agent.set_key("intensity", burst, unit_settings.find_origin("StartLimitBurst"))
            agent.set_key("periodSeconds", period, unit_settings.find_origin("StartLimitIntervalSec"))


def _parse_exit_codes(text: str) -> list[int]:
    return [
        _NAMED_EXIT_CODES[word] if word in _NAMED_EXIT_CODES else quantities.parse_exit_code(word)
        for word in text.split()
    ]


def _add_exit_codes(agent: ImportedAgent, service: SourceSettings) -> None:
    normal, forced = (
        set[int]().union(*service.take_values(name, _parse_exit_codes))
        for name in ("SuccessExitStatus", "RestartForceExitStatus")
    )
    restart = agent.get_key("restart")
    # Only an abnormal end restarts a transient member.
    agent.set_normal_codes(
        normal - forced if restart == "transient" else normal, service.find_origin("SuccessExitStatus")
    )
    if (forced and restart == "temporary") or (0 in forced and restart == "transient"):
        service.add_warning("RestartForceExitStatus", "the member does not restart after these ends; change `restart`")


def _add_stop_signal(service: SourceSettings) -> str:
    """Set the signal that stops a member, its target, and the time until SIGKILL. Return the unit's KillMode=."""
    service.translate("KillSignal", "stopSignal", quantities.parse_signal)
    service.translate("KillMode", "stopSignalTarget", partial(quantities.parse_choice, _SIGNAL_TARGETS))
    service.translate("TimeoutSec", "maxShutdownTimeSeconds", _parse_timeout, _DEFAULT_TIMEOUT_S)
    service.translate("TimeoutStopSec", "maxShutdownTimeSeconds", _parse_timeout)
    mode = service.take_value("KillMode", str, "")
    if mode in {"process", "none"}:
        service.add_warning(
            "KillMode", "no process outlives a member here: a stop also kills its children, such as sessions and jobs"
        )
    return mode


def _add_notify(agent: ImportedAgent, service: SourceSettings) -> None:
    agent.set_key("probe", "notify", service.find_origin("Type"))
    # As in systemd, the old process stops first: the program's own port or lock would make a successor fail.
    agent.set_key("maxSurge", 0)
    service.translate("TimeoutSec", "startupWaitSeconds", _parse_timeout, _DEFAULT_TIMEOUT_S)
    service.translate("TimeoutStartSec", "startupWaitSeconds", _parse_timeout)
    if (seconds := service.take_value("WatchdogSec", _parse_timeout, LONGEST_SECONDS)) != LONGEST_SECONDS:
        agent.set_key("watchdogSeconds", seconds, service.find_origin("WatchdogSec"))
    service.translate("NotifyAccess", "notifyAccess", partial(quantities.parse_choice, _NOTIFY_ACCESS), "main")
    if "notify-reload" in service.take_value("Type", str, ""):
        service.add_warning("Type", "nothing reloads a member; send its signal with `quaestor signal`")


def _add_timer(agent: ImportedAgent, service: SourceSettings, timer: SystemdUnit, *, is_oneshot: bool) -> None:
    settings = SourceSettings(timer.get_section("Timer"), agent)
    schedules: list[tuple[str, str, SourceLine]] = []
    for name in ("OnCalendar", "OnUnitActiveSec", "OnUnitInactiveSec"):
        for item in settings.take_list(name):
            with settings.catch_errors(name, item.origin):
                if schedules:
                    raise UntranslatableError("a job has one schedule; copy the agent for another")
                if name == "OnCalendar":
                    schedules.append((*convert_calendar(str(item.value)), item.origin))
                else:
                    schedules.append((convert_interval(quantities.parse_duration_s(str(item.value))), "", item.origin))
                    agent.add_warning(item.origin, name, "became times on the clock that are as far apart")
    schedule, zone, origin = schedules[0] if schedules else ("manual", "", settings.node.origin)
    agent.make_job(schedule, origin)
    if zone:
        agent.set_key("timeZone", zone)
    if settings.take_value("Persistent", quantities.parse_boolean, default=False) and schedules:
        agent.set_key("missedRuns", "catch_up", settings.find_origin("Persistent"))
    for name in ("TimeoutSec", "TimeoutStartSec") if is_oneshot else ("RuntimeMaxSec",):
        if (seconds := service.take_value(name, _parse_timeout, LONGEST_SECONDS)) != LONGEST_SECONDS:
            agent.set_key("maxRunSeconds", seconds, service.find_origin(name))
    unit_settings = SourceSettings(timer.get_section("Unit"), agent)
    unit_settings.mark_used("Description")
    settings.mark_used("Unit")
    for each in (settings, unit_settings):
        each.warn_of_unused(_REASONS)
    _warn_of_sections(agent, timer, ("Unit", "Timer"))


def _add_dependencies(
    agent: ImportedAgent, unit: SystemdUnit, agents: dict[str, ImportedAgent], oneshots: set[str]
) -> None:
    """Only After= and Before= add dependencies. Requires= and Wants= just start a unit, and all agents start anyway."""
    unit_settings = SourceSettings(unit.get_section("Unit"), agent, expand=unit.expand)
    for name in _DEPENDENCY_SETTINGS:
        for item in unit_settings.take_list(name):
            with unit_settings.catch_errors(name, item.origin):
                for other in unit_settings.expand(item).split():
                    if other not in agents:
                        agent.add_warning(item.origin, f"{name}={other}", _ONLY_AGENTS)
                    elif name in {"After", "Before"}:
                        first, then = (agents[other], agent) if name == "After" else (agent, agents[other])
                        condition = "serving" if first.get_key("probe") == "notify" else "started"
                        condition = "completed" if first.program in oneshots else condition
                        then.dependencies.append(ImportedDependency(first.program, condition, name, item.origin))
                    elif name == "Requires":
                        agent.add_warning(item.origin, name, _NO_JOINT_STOP)
