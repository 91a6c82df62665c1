"""Finds the missing prerequisites of a start on this machine: program, directory, user, address.

Any of these may appear later: a directory is mounted late, a release is still being copied, a directory service or the
network comes up after the cluster, a file server does not answer. To check for them costs nothing; to try a start
without them would count as a failed start.
"""

from __future__ import annotations

import contextlib
import stat
from dataclasses import replace

from quaestor_actors.adapters.members.launching import look_up_account, pin_links, require_responsive_paths
from quaestor_actors.core.agent.launch import LaunchSpec, build_launch_spec
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.errors import SpawnError
from quaestor_actors.util import paths, ports
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.interpreter import describe_missing_interpreter


def locate_executable(spec: AgentSpec) -> AgentSpec:
    """Search again for a program that was missing when the configuration was read."""
    found = next((place for place in spec.places if _is_usable(place)), spec.executable)
    return spec if found == spec.executable else replace(spec, executable=found)


def _is_usable(program: str) -> bool:
    with contextlib.suppress(UnresponsiveError):
        return not _find_program_error(program)
    return False


def describe_missing_prerequisite(spec: AgentSpec) -> str:
    """Return "" if nothing is missing."""
    if not spec.members or spec.executable is None:
        return ""
    try:
        if spec.missing_env_file is not None:
            paths.require_answer(spec.missing_env_file)
            return f"there is no envFile {spec.missing_env_file}"
        launch = pin_links(build_launch_spec(spec, next(iter(spec.members.values()))))
        require_responsive_paths(launch)
        return (
            _find_program_error(launch.executable or "")
            or _find_directory_error(launch.working_directory)
            or _find_user_error(launch)
            or _find_address_error(launch)
        )
    except UnresponsiveError as error:
        return str(error)


def _find_program_error(path: str) -> str:
    try:
        if not paths.stat(path).st_mode & 0o111 and not path.endswith(".py"):
            return f"{path} is not executable"
        return describe_missing_interpreter(path)
    except UnresponsiveError:
        raise
    except PermissionError:
        # The member's user may have the permission.
        return ""
    except FileNotFoundError, NotADirectoryError:
        return f"there is no program {path}"
    except OSError as error:
        return f"the program {path} cannot be used: {error.strerror}"


def _find_directory_error(path: str | None) -> str:
    try:
        if path is None or stat.S_ISDIR(paths.stat(path).st_mode):
            return ""
    except UnresponsiveError:
        raise
    except PermissionError:
        return ""
    except FileNotFoundError, NotADirectoryError:
        pass
    except OSError as error:
        return f"the directory {path} cannot be used: {error.strerror}"
    return f"there is no directory {path}"


def _find_user_error(launch: LaunchSpec) -> str:
    try:
        look_up_account(launch)
    except SpawnError as error:
        return str(error)
    return ""


def _find_address_error(launch: LaunchSpec) -> str:
    if launch.port is not None:
        # The host name may be that of a proxy elsewhere.
        return ""
    try:
        ports.free_port(launch.host_name)
    except UnresponsiveError:
        raise
    except OSError as error:
        return f"no port is available on {launch.host_name}: {error.strerror or error}"
    return ""
