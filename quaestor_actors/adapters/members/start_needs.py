"""What a start needs of this machine and does not find: a program, a folder, a user, an address.

Any of these may appear later: a folder is mounted late, a release is still being copied, a directory service or the
network comes up after the cluster, a file server does not answer. To look for them costs nothing; to try a start
without them would count as a failed start.
"""

from __future__ import annotations

import contextlib
import stat
from dataclasses import replace

from quaestor_actors.adapters.members.launching import account_of, check_paths, in_its_release, missing_interpreter
from quaestor_actors.core.agent.launch import LaunchSpec, launch_spec
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.errors import SpawnError
from quaestor_actors.util import paths, ports
from quaestor_actors.util.bounded import UnresponsiveError


def located(spec: AgentSpec) -> AgentSpec:
    """Return the specification with the program's present place, if it had none when the configuration was read."""
    found = next((place for place in spec.places if _is_usable(place)), spec.executable)
    return spec if found == spec.executable else replace(spec, executable=found)


def _is_usable(program: str) -> bool:
    with contextlib.suppress(UnresponsiveError):
        return not _program_fault(program)
    return False


def lacking(spec: AgentSpec) -> str:
    """Return why no member of an agent can start at present, where that may pass; empty if nothing is missing."""
    if not spec.members or spec.executable is None:
        return ""
    try:
        if spec.missing_env_file is not None:
            paths.require_answer(spec.missing_env_file)
            return f"there is no envFile {spec.missing_env_file}"
        launch = in_its_release(launch_spec(spec, next(iter(spec.members.values()))))
        check_paths(launch)
        return (
            _program_fault(launch.executable or "")
            or _folder_fault(launch.working_directory)
            or _user_fault(launch)
            or _address_fault(launch)
        )
    except UnresponsiveError as error:
        return str(error)


def _program_fault(path: str) -> str:
    try:
        if not paths.stat(path).st_mode & 0o111 and not path.endswith(".py"):
            return f"{path} is not executable"
        return missing_interpreter(path)
    except UnresponsiveError:
        raise
    except PermissionError:
        # The member's user may have the permission.
        return ""
    except (FileNotFoundError, NotADirectoryError):
        return f"there is no program {path}"
    except OSError as error:
        return f"the program {path} cannot be used: {error.strerror}"


def _folder_fault(path: str | None) -> str:
    try:
        if path is None or stat.S_ISDIR(paths.stat(path).st_mode):
            return ""
    except UnresponsiveError:
        raise
    except PermissionError:
        return ""
    except (FileNotFoundError, NotADirectoryError):
        pass
    except OSError as error:
        return f"the directory {path} cannot be used: {error.strerror}"
    return f"there is no directory {path}"


def _user_fault(launch: LaunchSpec) -> str:
    try:
        account_of(launch)
    except SpawnError as error:
        return str(error)
    return ""


def _address_fault(launch: LaunchSpec) -> str:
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
