"""Checks against this machine how an agent's processes start: the program, folder, user and resource limits."""

from __future__ import annotations

import os
import platform
import pwd
import re
import resource
import shlex
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.windows import name_on_linux, paths_in
from quaestor_actors.config.yaml.values import shown
from quaestor_actors.core.etcd.advice import advise_installation
from quaestor_actors.core.member.limits import Controller
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, UNLIMITED
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.directory_names import current_folder, followed
from quaestor_actors.util.etcd_program import find_any_etcd
from quaestor_actors.util.paths import absolute, is_file, is_folder, require_answer

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import Place, Report


_ROOT: Final = 0


class ExecutableNotUsableError(Exception):
    """No program can be started under that name; the text is the message for the user."""


class ExecutableNotFoundError(ExecutableNotUsableError):
    """There is no file of that name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """The program of an agent's members."""

    path: str
    """The absolute path."""
    places: tuple[str, ...] = ()
    """The paths at which a missing program may appear later, the best one first; empty: the program exists."""


def check_executable(
    agent: AgentSection, *, folder: Path, links: Mapping[str, str], environ: Mapping[str, str], report: Report
) -> Program | None:
    """Return the program of an agent's members; None: there is none to start. Report a missing one.

    Args:
        agent: the agent as the file gives it.
        folder: relative paths start here, else in the current directory.
        links: those in the path of the folder.
        environ: the environment of this process.
        report: takes the faults.
    """
    section = agent.section
    name, search_path = section.keys.executable_path, environ.get("PATH", os.defpath)
    if name is None:
        # An agent whose type has a fault may not need an executable.
        if not agent.agent_type or "executablePath" in section.broken:
            return None
        is_needed = agent.agent_type != KEY_VALUE_STORE or section.keys.process_count > 0
        if not is_needed:
            return None
        place = section.place.named(section.path_of("executablePath"))
        if agent.agent_type != KEY_VALUE_STORE:
            report.fault(place, _missing_message(agent.agent_type))
            return None
        if etcd := find_any_etcd(search_path=search_path):
            return Program(path=etcd)
        report.lack(place, _missing_message(agent.agent_type))
        return _missing_program([], "etcd", search_path)
    folders, place = [folder, current_folder()], section.place_of("executablePath")
    try:
        return Program(path=find_executable(name, folders=folders, links=links, search_path=search_path))
    except ExecutableNotUsableError as error:
        if name_on_linux(name) != name:
            return _program_on_linux(name, folders, links, search_path, place, report)
        report.lack(place, str(error))
        return _missing_program(_candidates(name, folders), name, search_path)


def _program_on_linux(
    name: str, folders: list[Path], links: Mapping[str, str], search_path: str, place: Place, report: Report
) -> Program | None:
    """Return the program of this machine that has the name of a Windows program; report that there is none."""
    here = name_on_linux(name)
    try:
        found = find_executable(here, folders=folders, links=links, search_path=search_path)
    except ExecutableNotFoundError:
        report.fault(
            place, f"a Windows program, and there is no {here} on this machine; name a program of this machine"
        )
        return None
    except ExecutableNotUsableError as error:
        report.fault(place, str(error))
        return None
    report.warn(place, f"a Windows program; {found} is started instead")
    return Program(path=found)


def _missing_program(candidates: list[str], name: str, search_path: str) -> Program | None:
    """Return a program that is missing so far, with the paths at which it may appear; None: there are no such paths."""
    places = tuple(dict.fromkeys((*candidates, *_places_in(search_path, name))))
    return Program(path=places[0], places=places) if places else None


def _missing_message(agent_type: str) -> str:
    if agent_type == KEY_VALUE_STORE:
        remedy = advise_installation(platform.machine())
        return f"this machine has no etcd: {remedy}; for an external etcd, set processCount: 0"
    without = {name.lower(): name for name in (LOAD_BALANCER, KEY_VALUE_STORE)}
    close = get_close_matches(agent_type.lower(), without, n=1)
    return f"missing (did you mean the agent type {without[close[0]]}?)" if close else "missing; name the program"


def find_executable(name: str, *, folders: Iterable[Path], links: Mapping[str, str], search_path: str) -> str:
    """Return the absolute path of the program; symbolic links in it are kept.

    Args:
        name: an absolute path, or one relative to the folders. A bare name is also looked up in the search path, after
            the folders.
        folders: the folders in which relative paths start, in order of precedence.
        links: links that are taken as they are here, each with the folder behind it.
        search_path: has the form of the variable PATH.

    Raises:
        ExecutableNotUsableError: there is no such file, or it is not executable and does not end in `.py`.
    """
    candidates = _candidates(name, folders)
    bare = os.sep not in name
    unusable = unanswered = ""
    for candidate in (*candidates, *_places_in(search_path, name)):
        real = followed(candidate, links) if candidate in candidates else candidate
        try:
            is_there, is_executable = bounded.read(real, _check_program, real)
        except UnresponsiveError as error:
            # One such directory in PATH must not hide the programs in the others.
            unanswered = unanswered or str(error)
            continue
        if is_executable or (is_there and candidate in candidates and candidate.endswith(".py")):
            return candidate
        unusable = unusable or (candidate if is_there and candidate in candidates else "")
    if unanswered:
        raise ExecutableNotUsableError(unanswered)
    if unusable:
        raise ExecutableNotUsableError(f"{unusable} is not executable; run: chmod +x {shlex.quote(unusable)}")
    places = ", ".join(candidates)
    searched = f"{places} and in PATH ({search_path})" if bare else places
    raise ExecutableNotFoundError(f"no such program; looked for {searched}")


def _check_program(path: str) -> tuple[bool, bool]:
    """Return whether there is a file, and whether it is executable."""
    is_there = is_file(path)
    return is_there, is_there and os.access(path, os.X_OK)


def _places_in(search_path: str, name: str) -> list[str]:
    """Return the paths that a bare name may have in a search path; none for another name."""
    directories = [] if os.sep in name or not search_path else search_path.split(os.pathsep)
    return [absolute(Path(directory, name)) for directory in directories]


def _candidates(name: str, folders: Iterable[Path]) -> list[str]:
    found = [name] if name.startswith(os.sep) else [str(folder / name) for folder in folders]
    return list(dict.fromkeys(absolute(candidate) for candidate in found))


def warn_of_windows_paths(agent: AgentSection, report: Report) -> None:
    """Warn of Windows paths in an agent's arguments and variables."""
    keys = agent.section.keys
    texts = {"commandLineArguments": [keys.command_line_arguments]}
    texts["environmentVariables"] = [*keys.environment_variables.values()]
    for key, values in texts.items():
        for path in paths_in(values):
            report.warn(agent.section.place_of(key), f"{shown(path)} is a Windows path; write the path on this machine")


def check_working_directory(
    agent: AgentSection, *, folder: Path, links: Mapping[str, str], report: Report
) -> str | None:
    """Return the absolute path of an agent's working directory; None: it has none. Report an unusable one.

    Args:
        agent: the agent as the file gives it.
        folder: the folder in which relative paths start.
        links: those in its path.
        report: takes the faults.
    """
    section = agent.section
    if section.keys.working_directory is None:
        return None
    place = section.place_of("workingDirectory")
    path = absolute(folder / section.keys.working_directory)
    real = followed(path, links)
    try:
        require_answer(real)
    except UnresponsiveError as error:
        report.lack(place, str(error))
        return path
    if not os.path.lexists(real):
        report.lack(place, f"there is no directory {path}; create it or name another")
    elif not is_folder(real):
        report.fault(place, f"expected a directory, found the file {path}")
    elif not os.access(real, os.X_OK):
        report.lack(place, f"this user cannot enter {path}; change its permissions")
    return path


def check_user(agent: AgentSection, report: Report) -> None:
    """Report an unknown user, and one that this user may not start processes as."""
    section = agent.section
    if section.keys.user is None:
        return
    place = section.place_of("user")
    try:
        found = bounded.read(f"the name service for the user '{section.keys.user}'", _uid_of, section.keys.user)
    except UnresponsiveError as error:
        report.lack(place, str(error))
        return
    if found is None:
        message = f"there is no user '{shown(section.keys.user)}' on this machine; name one that `getent passwd` lists"
        report.lack(place, message)
    elif os.geteuid() not in {_ROOT, found}:
        report.fault(
            place,
            f"only root can start members as {section.keys.user}; run the cluster as root, or remove user",
        )


def _uid_of(user: str) -> int | None:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError:
        pass
    if not re.fullmatch(r"[0-9]{1,10}", user, re.ASCII):
        return None
    try:
        return pwd.getpwuid(int(user)).pw_uid
    # A number that is too large for a user id overflows.
    except (KeyError, OverflowError):
        return None


def check_limits(agent: AgentSection, report: Report) -> None:
    """Report resource limits that this process may not set."""
    section = agent.section
    if os.geteuid() == _ROOT or "rlimits" not in section.entries:
        return
    for name, value in section.keys.rlimits.items():
        _, highest = resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))
        if highest != resource.RLIM_INFINITY and (value == UNLIMITED or value > highest):
            message = f"only root can exceed {highest} on this machine; lower the value, or run the cluster as root"
            report.fault(section.entries["rlimits"].part(name).value, message)


def places_of_limits(agent: AgentSection, report: Report) -> tuple[tuple[str, str], ...]:
    """Return the keys that need a control group, each with its place. Whether there is one depends on the launcher."""
    keys = (each.key for each in Controller if each.key in agent.section.entries)
    return tuple((key, report.where(agent.section.place_of(key))) for key in keys)
