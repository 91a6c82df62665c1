"""Finds the data directory of a cluster's etcd, and warns if etcd would not find its existing data."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.core.etcd.flags import START_RECORD_FILE, convert_variable_to_flag, parse_flags
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_current_directory
from quaestor_actors.util.paths import is_directory, make_absolute, require_answer

if TYPE_CHECKING:
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile


@dataclass(frozen=True, slots=True, kw_only=True)
class DataLocator:
    cluster: str
    directory: Path
    environ: Mapping[str, str]

    def find(self, agent: AgentSection, port: int) -> Path | None:
        """Return `dataDirectory` or the default, or None if the default is needed and the user has no home.

        The default is not in the runtime directory, because the data must survive a reboot.
        """
        if (given := agent.keys.data_directory) is not None:
            return Path(make_absolute(self.directory / given))
        state = _find_state_directory(self.environ)
        return None if state is None else state / "quaestor" / self.cluster / f"etcd-{port}"


def needs_data_flag(agent: AgentSection, locator: DataLocator, port: int) -> bool:
    """Return whether quaestor must add `--data-dir` to the command line of a user's own etcd executable.

    An etcd agent with `executablePath` and without `hosts` is normally started exactly as configured. Without
    `--data-dir`, however, etcd would start empty in the current directory.

    So the flag is added if the agent sets `dataDirectory`, or if quaestor's default directory already holds data. It is
    not added if etcd already has data in the current directory.
    """
    section, keys = agent.section, agent.keys
    if (
        keys.process_count != 1
        or section.invalid_keys & {"commandLineArguments", "environmentVariables"}
        or keys.env_file
    ):
        return False
    variables = {
        flag: value for name, value in keys.environment_variables.items() if (flag := convert_variable_to_flag(name))
    }
    flags = variables | parse_flags(shlex.split(keys.command_line_arguments))
    if flags.keys() & {"data-dir", "config-file"} or "ETCD_DATA_DIR" in locator.environ:
        return False
    starts = (locator.directory / (keys.working_directory or ""), find_current_directory())
    if any(_has_data(start / f"{flags.get('name', 'default')}.etcd") for start in starts):
        return False
    path = locator.find(agent, port)
    return keys.data_directory is not None or (path is not None and _has_data(path))


def check_data_directory(agent: AgentSection, locator: DataLocator, port: int, report: ConfigReport) -> str:
    """Return the absolute path. Report a directory that etcd cannot use, and data that etcd would not find there."""
    section, keys = agent.section, agent.keys
    is_default = keys.data_directory is None
    if is_default and keys.user is not None and not section.invalid_keys & {"user", "dataDirectory"}:
        report.add_error(
            section.locate_key("user"), f"needs dataDirectory, a directory that the user {keys.user} can write"
        )
    place = agent.place if is_default else section.locate_key("dataDirectory")
    if (path := locator.find(agent, port)) is None:
        report.add_error(place, "needs dataDirectory, as this user has no home directory", may_be_temporary=True)
        return ""
    if keys.user is None:
        _check_writable(path, place=place, report=report)
    if keys.process_count and not _has_data(path):
        if (other := _find_other_data(locator)) is not None:
            report.warn(place, f"{path} has no data, and {other} has; if that is this etcd's, name it in dataDirectory")
        elif len(keys.hosts) <= 1 and _exists(path / START_RECORD_FILE) and not _exists(path / "member"):
            report.warn(place, f"the data in {path} is gone, so etcd starts empty; `quaestor restore` loads a backup")
    return str(path)


def _find_other_data(locator: DataLocator) -> Path | None:
    """Return a directory in which an earlier etcd of this cluster has left data, or None.

    The candidates are quaestor's default directories for any port, and `default.etcd`, which etcd uses when the user's
    own arguments name no directory.
    """
    found = [locator.directory / "default.etcd"]
    if (state := _find_state_directory(locator.environ)) is not None:
        with suppress(OSError):
            parent = state / "quaestor" / locator.cluster
            found += bounded.read_with_timeout(str(parent), lambda: sorted(parent.glob("etcd-*")))
    return next(filter(_has_data, found), None)


def _has_data(directory: Path) -> bool:
    return _exists(directory / "member" / "wal")


def _exists(path: Path) -> bool:
    try:
        return bounded.read_with_timeout(str(path), os.path.exists, str(path))
    except UnresponsiveError:
        return False


def _find_state_directory(environ: Mapping[str, str]) -> Path | None:
    """Return None if the user has no home, as in some containers."""
    if os.geteuid() == 0:
        return Path("/var/lib")
    if state := environ.get("XDG_STATE_HOME"):
        return Path(state)
    try:
        return Path(environ.get("HOME") or Path.home()) / ".local" / "state"
    except RuntimeError:
        return None


def _check_writable(path: Path, *, place: PlaceInFile, report: ConfigReport) -> None:
    try:
        require_answer(path)
    except UnresponsiveError as error:
        report.add_lack(place, str(error))
        return
    # os.path.lexists, because Path.exists raises if a directory may not be entered.
    nearest = next(each for each in (path, *path.parents) if os.path.lexists(each))
    if not is_directory(nearest):
        report.add_lack(place, f"{nearest} is not a directory, and etcd needs {path}; name another dataDirectory")
    elif not os.access(nearest, os.W_OK | os.X_OK):
        message = f"this user cannot write {nearest}, and etcd needs {path}; name another dataDirectory"
        report.add_lack(place, message)
