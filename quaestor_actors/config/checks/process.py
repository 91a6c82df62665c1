"""Checks that an agent's program, directory, user and resource limits are usable on this machine."""

from __future__ import annotations

import os
import platform
import pwd
import re
import resource
import shlex
from contextlib import suppress
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.windows import find_windows_paths, to_linux_path
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.yaml.report import escape_unprintable
from quaestor_actors.config.yaml.values import excerpt
from quaestor_actors.core.agent.known_programs import detect_program_needs
from quaestor_actors.core.etcd.advice import format_installation_advice
from quaestor_actors.core.member.limits import CgroupController
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, UNLIMITED
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_current_directory, follow_links
from quaestor_actors.util.etcd_program import find_any_etcd
from quaestor_actors.util.interpreter import (
    describe_missing_interpreter,
    describe_missing_shebang,
    suggest_interpreter_remedy,
)
from quaestor_actors.util.paths import is_directory, is_file, make_absolute, require_answer

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
    from quaestor_actors.core.spec import AgentSpec


_ROOT_UID: Final = 0


class ProgramCannotStartError(Exception):
    """Its text is the message for the user."""


class ExecutableNotFoundError(ProgramCannotStartError):
    """No file is found for the program."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Executable:
    path: str
    places: tuple[str, ...] = ()
    """Where a missing program may appear later, best first. Empty if it exists."""


def check_executable(agent: AgentSection, directories: list[Path], context: LoadContext) -> Executable | None:
    """Find the program of an agent's members in `directories` or PATH, or return None if there is nothing to start."""
    section, report = agent.section, context.report
    name, search_path = section.keys.executable_path, context.search_path
    if name is None:
        # An agent whose type has an error may not need an executable.
        if not agent.agent_type or "executablePath" in section.invalid_keys:
            return None
        is_needed = agent.agent_type != KEY_VALUE_STORE or section.keys.process_count > 0
        if not is_needed:
            return None
        place = section.locate_missing("executablePath")
        if agent.agent_type != KEY_VALUE_STORE:
            report.add_error(place, _describe_missing(agent.agent_type))
            return None
        if etcd := find_any_etcd(search_path=search_path):
            return Executable(path=etcd)
        report.add_lack(place, _describe_missing(agent.agent_type))
        return _expect_later([], "etcd", search_path)
    place = section.locate_key("executablePath")
    try:
        found = find_executable(name, directories=directories, links=context.links, search_path=search_path)
        return Executable(path=found)
    except ProgramCannotStartError as error:
        if to_linux_path(name) != name:
            return _find_for_linux(name, directories, place, context)
        report.add_lack(place, str(error))
        return _expect_later(_list_in_directories(name, directories), name, search_path)


def _find_for_linux(name: str, directories: list[Path], place: PlaceInFile, context: LoadContext) -> Executable | None:
    """Find the Linux program that has the name of a Windows program."""
    here, report = to_linux_path(name), context.report
    try:
        found = find_executable(here, directories=directories, links=context.links, search_path=context.search_path)
    except ExecutableNotFoundError:
        message = f"a Windows program, and there is no {here} on this machine; name a program of this machine"
        report.add_error(place, message, may_be_temporary=True)
        return None
    except ProgramCannotStartError as error:
        report.add_error(place, str(error))
        return None
    report.warn(place, f"a Windows program; {found} is started instead")
    return Executable(path=found)


def _expect_later(candidates: list[str], name: str, search_path: str) -> Executable | None:
    """Describe a program that is not installed yet, by the paths at which to search for it later."""
    places = tuple(dict.fromkeys((*candidates, *_list_in_path(search_path, name))))
    return Executable(path=places[0], places=places) if places else None


def _describe_missing(agent_type: str) -> str:
    if agent_type == KEY_VALUE_STORE:
        remedy = format_installation_advice(platform.machine())
        return f"this machine has no etcd: {remedy}; for an external etcd, set processCount: 0"
    without = {name.lower(): name for name in (LOAD_BALANCER, KEY_VALUE_STORE)}
    close = get_close_matches(agent_type.lower(), without, n=1)
    return f"missing (did you mean the agent type {without[close[0]]}?)" if close else "missing; name the program"


def find_executable(name: str, *, directories: Iterable[Path], links: Mapping[str, str], search_path: str) -> str:
    """Return the absolute path of a program, without resolving symbolic links.

    A relative name is tried in each of `directories`, and a bare one then in `search_path`.
    `links` has the target that counts here for each symbolic link.

    Raises:
        ProgramCannotStartError: there is no such file, or it is not executable and does not end in `.py`.
    """
    candidates = _list_in_directories(name, directories)
    bare = os.sep not in name
    unusable = unanswered = ""
    for candidate in (*candidates, *_list_in_path(search_path, name)):
        real = follow_links(candidate, links) if candidate in candidates else candidate
        try:
            exists, is_executable = bounded.read_with_timeout(real, _stat_executable, real)
        except UnresponsiveError as error:
            # One such directory in PATH must not hide the programs in the others.
            unanswered = unanswered or str(error)
            continue
        if is_executable or (exists and candidate in candidates and candidate.endswith(".py")):
            return candidate
        unusable = unusable or (candidate if exists and candidate in candidates else "")
    if unanswered:
        raise ProgramCannotStartError(unanswered)
    if unusable:
        raise ProgramCannotStartError(f"{unusable} is not executable; run: chmod +x {shlex.quote(unusable)}")
    places = ", ".join(candidates)
    searched = f"{places} and in PATH ({search_path})" if bare else places
    raise ExecutableNotFoundError(f"no such program; looked for {searched}")


def _stat_executable(path: str) -> tuple[bool, bool]:
    """Return whether a file exists at `path`, and whether it is executable."""
    exists = is_file(path)
    return exists, exists and os.access(path, os.X_OK)


def _list_in_path(search_path: str, name: str) -> list[str]:
    directories = [] if os.sep in name or not search_path else search_path.split(os.pathsep)
    return [make_absolute(Path(directory, name)) for directory in directories]


def _list_in_directories(name: str, directories: Iterable[Path]) -> list[str]:
    found = [name] if name.startswith(os.sep) else [str(directory / name) for directory in directories]
    return list(dict.fromkeys(make_absolute(candidate) for candidate in found))


def check_interpreter(agent: AgentSection, spec: AgentSpec, context: LoadContext) -> None:
    """Warn of a script that has no `#!` line, or whose line names a program that the members would not find."""
    if spec.executable is None or spec.places:
        return
    if problem := _explain_script(spec.executable, spec, context):
        context.report.warn(agent.section.locate_key("executablePath"), escape_unprintable(problem))


def check_probe_program(agent: AgentSection, spec: AgentSpec, context: LoadContext) -> None:
    """Warn of a `probeCommand` whose program cannot be started. A member may still create it, so it is no error."""
    if spec.executable is None or not spec.probe.command:
        return
    search_path = _get_search_path(spec, context)
    # An unclosed quote is reported elsewhere, and a file system that does not answer shows nothing.
    with suppress(ValueError, OSError):
        name, *_ = shlex.split(spec.probe.command)
        if "{" in name or "{" in search_path:
            # Each member has its own value for a placeholder.
            return
        directory = Path(spec.working_directory or find_current_directory())
        places = [""] if os.sep in name else search_path.split(os.pathsep)
        candidates = (context.report.follow_links(make_absolute(directory / place / name)) for place in places)
        found = next((path for path in candidates if bounded.read_with_timeout(path, _stat_executable, path)[1]), None)
        if found is None:
            missing = make_absolute(directory / name) if os.sep in name else f"{name} in PATH"
            problem = f"there is no executable file {missing}; install that program, or correct this"
        else:
            problem = _explain_script(found, spec, context)
        if problem:
            context.report.warn(agent.section.locate_key("probeCommand"), escape_unprintable(problem))


def _get_search_path(spec: AgentSpec, context: LoadContext) -> str:
    return {**dict(spec.secrets), **dict(spec.environment)}.get("PATH", context.search_path)


def _explain_script(path: str, spec: AgentSpec, context: LoadContext) -> str:
    """Return what is wrong with the first line of an agent's program, with the remedy, or "" if nothing is known."""
    path, search_path = map(context.report.follow_links, (path, _get_search_path(spec, context)))
    directory = spec.working_directory and context.report.follow_links(spec.working_directory)
    # The member's user may be able to read the script.
    with suppress(OSError):
        if problem := describe_missing_interpreter(path, directory=directory, search_path=search_path):
            return f"{problem}; {suggest_interpreter_remedy(problem)}"
        return describe_missing_shebang(path)
    return ""


def check_stop_target(agent: AgentSection, report: ConfigReport) -> None:
    """Warn of a well-known pool of workers whose agent does not say how to stop it."""
    section = agent.section
    if section.keys.executable_path is None or section.entries.keys() & {"stopSignalTarget", "stopCommand"}:
        return
    needs = detect_program_needs([section.keys.executable_path, *shlex.split(section.keys.command_line_arguments)])
    if needs is not None and needs.loses_tasks_to_group_signal:
        report.warn(
            section.locate_key("executablePath"),
            f"the stop signal also reaches the worker processes of {needs.name}, and cuts off their tasks; "
            "add stopSignalTarget: main",
        )


def warn_of_windows_paths(agent: AgentSection, report: ConfigReport) -> None:
    keys = agent.keys
    texts = {"commandLineArguments": [keys.command_line_arguments]}
    texts["environmentVariables"] = [*keys.environment_variables.values()]
    for key, values in texts.items():
        for path in find_windows_paths(values):
            report.warn(
                agent.section.locate_key(key),
                f"{excerpt(path)} is a Windows path; write the path on this machine",
            )


def check_directory(agent: AgentSection, context: LoadContext) -> str | None:
    """Check an agent's working directory, and return its absolute path."""
    section, report = agent.section, context.report
    if section.keys.working_directory is None:
        return None
    place = section.locate_key("workingDirectory")
    path = make_absolute(context.directory / section.keys.working_directory)
    real = follow_links(path, context.links)
    try:
        require_answer(real)
    except UnresponsiveError as error:
        report.add_lack(place, str(error))
        return path
    if not os.path.exists(real):  # noqa: PTH110 - Path.exists raises if a directory may not be entered
        report.add_lack(place, f"there is no directory {path}; create it or name another")
    elif not is_directory(real):
        report.add_error(place, f"expected a directory, found the file {path}")
    elif not os.access(real, os.X_OK):
        report.add_lack(place, f"this user cannot enter {path}; change its permissions")
    return path


def check_user(agent: AgentSection, report: ConfigReport) -> None:
    section = agent.section
    if section.keys.user is None:
        return
    place = section.locate_key("user")
    try:
        found = bounded.read_with_timeout(
            f"the name service for the user '{section.keys.user}'", _look_up_uid, section.keys.user
        )
    except UnresponsiveError as error:
        report.add_lack(place, str(error))
        return
    if found is None:
        message = (
            f"there is no user '{excerpt(section.keys.user)}' on this machine; name one that `getent passwd` lists"
        )
        report.add_lack(place, message)
    elif os.geteuid() not in {_ROOT_UID, found}:
        report.add_error(
            place,
            f"only root can start members as {section.keys.user}; run the cluster as root, or remove user",
        )


def _look_up_uid(user: str) -> int | None:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError:
        pass
    if not re.fullmatch(r"[0-9]{1,10}", user, re.ASCII):
        return None
    try:
        return pwd.getpwuid(int(user)).pw_uid
    # A number that is too large for a user id overflows.
    except KeyError, OverflowError:
        return None


def check_rlimits(agent: AgentSection, report: ConfigReport) -> None:
    section = agent.section
    if os.geteuid() == _ROOT_UID or "rlimits" not in section.entries:
        return
    for name, value in section.keys.rlimits.items():
        _, highest = resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))
        if highest != resource.RLIM_INFINITY and (value == UNLIMITED or value > highest):
            message = f"only root can exceed {highest} on this machine; lower the value, or run the cluster as root"
            report.add_error(section.entries["rlimits"].find_child(name).value_place, message)


def locate_limits(agent: AgentSection, report: ConfigReport) -> tuple[tuple[str, str], ...]:
    """Return an agent's keys for memory and CPU limits, each with its place in the file.

    These limits need a cgroup. They are not checked here, because only the launcher knows whether it has one.
    """
    keys = (each.config_key for each in CgroupController if each.config_key in agent.section.entries)
    return tuple((key, report.format_place(agent.section.locate_key(key))) for key in keys)
