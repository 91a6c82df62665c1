"""The clusters that run on this machine: find one, its address and its cookie."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from quaestor_actors.adapters.records import cluster_marks, runtime_directory
from quaestor_actors.adapters.records.cluster_marks import Role
from quaestor_actors.adapters.records.launchers import BALANCER_ALONE, possible_clusters
from quaestor_actors.adapters.records.runtime_directory import SystemRecord
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport import cookie

RETURN_S = 3.0
"""A launcher restores its folder within this time; it checks every second."""
LOOK_S = 0.05


def running_in(base: Path) -> list[Path]:
    """Return the runtime directories of all running clusters to which this user has access.

    Raises:
        OperationError: this user has no access to `base`.
    """
    try:
        directories = sorted(directory for directory in (base.iterdir() if base.is_dir() else ()) if directory.is_dir())
    except PermissionError as error:
        raise OperationError(
            f"cannot read {base}: {error.strerror}; ask as {owner_of(base)}, who runs clusters there, or name another "
            "directory in QUAESTOR_RUNTIME_DIR"
        ) from error
    return [directory for directory in directories if is_open(directory) and runtime_directory.is_running(directory)]


def is_open(directory: Path) -> bool:
    """Return whether this user can read a cluster's folder, and the important files in it."""
    files = (directory / runtime_directory.SYSTEM_NAME, directory / "agents")
    return os.access(directory, os.R_OK | os.X_OK) and all(
        os.access(each, os.R_OK) or not each.exists() for each in files
    )


def owner_of(path: Path) -> str:
    """Return the name of a folder's owner."""
    import pwd  # noqa: PLC0415 - only error messages need it

    try:
        return pwd.getpwuid(path.stat().st_uid).pw_name
    except (OSError, KeyError):
        return "the user"


def _clusters_of_others(base: Path, name: str | None) -> str:
    """Return the part of a message about clusters that this user cannot read; they may run or not."""
    closed = (
        [each for each in _named(base.iterdir(), name) if each.is_dir() and not is_open(each)] if base.is_dir() else []
    )
    return "".join(f"; {each.name} is {owner_of(each)}'s: ask as that user" for each in sorted(closed))


def find_cluster(base: Path, name: str | None) -> Path:
    """Return the runtime directory of the running cluster that is meant.

    Raises:
        NotRunningError: no cluster of this name runs, or its directory was removed, and cannot be restored.
        OperationError: several clusters run, and `name` is None.
    """
    running = _named(running_in(base), name)
    if not running:
        if lost := unreachable_clusters(base, name):
            raise NotRunningError("; ".join(f"{each.what}; {each.remedy}" for each in lost))
        # The folder may have come back between the two checks.
        running = _named(running_in(base), name)
    if not running:
        left = {each: members for each, members in members_without_cluster(base).items() if name in {None, each}}
        raise NotRunningError(_none_runs(base, name, left, remedy="; start one with: quaestor cluster"))
    meant = possible_clusters([directory.name for directory in running])
    if len(meant) > 1:
        raise OperationError(f"several clusters run here: {', '.join(meant)}; name one with --cluster")
    return base / meant[0]


def _none_runs(base: Path, name: str | None, left: Mapping[str, Mapping[int, str]], *, remedy: str = "") -> str:
    """Return the message that no cluster runs here, with the members that clusters have left."""
    from quaestor_actors.core.diagnosis.problems import run_on  # noqa: PLC0415 - only this error message needs it

    what = "no cluster is running" if name is None else f"no cluster {name!r} is running"
    others = "".join(f"; of {cluster} {run_on(members, cluster)}" for cluster, members in left.items())
    return f"{what} here (looked in {base}){remedy}{others}{_clusters_of_others(base, name)}"


def command_for(verb: str, base: Path, name: str) -> str:
    """Return the command with this verb for a cluster, with its name if other clusters run, too."""
    try:
        running = {directory.name for directory in running_in(base)}
    except OperationError:
        running = set()
    is_meant = possible_clusters(sorted({*running, name})) == [name]
    return f"quaestor {verb}" if is_meant else shlex.join(("quaestor", verb, "--cluster", name))


def launch_command(directory: Path) -> str:
    """Return the command that launches a cluster again, as far as its record has the details."""
    record = runtime_directory.read_system_record(directory)
    if record is None or record.configuration is None:
        return "quaestor cluster"
    verb = "load-balancer" if BALANCER_ALONE.fullmatch(directory.name) else "cluster"
    host = ("--host", record.configured_as) if record.configured_as else ()
    return shlex.join(("quaestor", verb, "-c", str(Path(record.configuration).parent), *host))


def balancer_beside(directory: Path) -> Path | None:
    """Return the runtime directory of the only balancer that runs alone beside a cluster; None if there is not one."""
    found = [each for each in running_in(directory.parent) if BALANCER_ALONE.fullmatch(each.name)]
    return found[0] if len(found) == 1 else None


def is_alive(directory: Path) -> bool:
    """Return whether the launcher or the actor system of a cluster lives, even if it does not answer."""
    has_actors = runtime_directory.running_admin(directory) is not None
    return has_actors or runtime_directory.launcher_of(directory) is not None


def members_left_by(environ: Mapping[str, str], name: str) -> dict[int, str] | None:
    """Return the members that run on after the end of their cluster, by pid; None: the cluster has not ended."""
    if any(is_alive(place / name) for place in _places(environ)):
        return None
    return left_members(environ, name).get(name, {})


def left_members(environ: Mapping[str, str], name: str | None) -> dict[str, dict[int, str]]:
    """Return the members that run without their cluster, by its name and their pids.

    Args:
        environ: the environment of a command, which names the folder of the running clusters.
        name: of the cluster; None: all clusters of this user.
    """
    found: dict[str, dict[int, str]] = {}
    for directory, members in left_in_folders(environ, name).items():
        found[directory.name] = found.get(directory.name, {}) | members
    return found


def left_in_folders(environ: Mapping[str, str], name: str | None) -> dict[Path, dict[int, str]]:
    """Return the same members by the runtime folder of their cluster."""
    return {
        place / cluster: members
        for place in _places(environ)
        for cluster, members in members_without_cluster(place).items()
        if name in {None, cluster}
    }


def left_beside(environ: Mapping[str, str]) -> dict[str, dict[int, str]]:
    """Return the members that clusters have left here, as `left_members`; quick where every cluster runs."""
    # A cluster may have a file for each of hundreds of agents.
    folders = {file.parents[1] for place in _places(environ) for file in place.glob("*/agents/*.json")}
    has_ended = any(is_open(folder) and not is_alive(folder) for folder in folders)
    return left_members(environ, None) if has_ended else {}


def _places(environ: Mapping[str, str]) -> tuple[Path, ...]:
    return (runtime_directory.base_directory(environ), *runtime_directory.other_base_directories(environ))


def members_without_cluster(base: Path) -> dict[str, dict[int, str]]:
    """Return the members that run without their cluster, by its name and their pids, in the order of their names."""
    # Not needed to find a running cluster.
    from quaestor_actors.adapters.members import marks as member_marks  # noqa: PLC0415 - see above
    from quaestor_actors.core.hosts.selector import by_number  # noqa: PLC0415 - see above
    from quaestor_actors.core.member.marks import agent_and_member  # noqa: PLC0415 - see above

    found: dict[str, dict[int, str]] = {}
    for process, mark in member_marks.find_tagged(f"{base}/").items():
        cluster, _, of_member = mark.partition("/agents/")
        found.setdefault(cluster, {})[process.pid] = agent_and_member(of_member)[1]
    return {
        cluster: dict(sorted(found[cluster].items(), key=lambda one: by_number(one[1])))
        for cluster in sorted(found)
        if not is_alive(base / cluster)
    }


def find_own_cluster(environ: Mapping[str, str], name: str | None) -> Path:
    """Return the runtime directory of the running cluster that is meant, in any place of this user's clusters.

    Raises:
        NotRunningError: no cluster of this name runs.
        OperationError: several clusters run, and `name` is None.
    """
    usual = runtime_directory.base_directory(environ)
    others = [each for each in runtime_directory.other_base_directories(environ) if is_open(each) or not each.exists()]
    places = (usual, *others)
    running = (each for each in places if _named(running_in(each), name))
    lost = (each for each in places if _without_files(each, name))
    left = (each for each in places if any(name in {None, cluster} for cluster in members_without_cluster(each)))
    return find_cluster(next(chain(running, lost, left), usual), name)


def find_living(environ: Mapping[str, str], name: str | None) -> Path:
    """Return the runtime directory of the cluster that is meant, also if it starts, hangs, or has lost its folder.

    Raises:
        NotRunningError: neither its launcher nor its actor system lives.
        OperationError: several clusters live, and `name` is None.
    """
    try:
        return find_own_cluster(environ, name)
    except NotRunningError:
        living = _living(environ, name)
        if not living:
            base = runtime_directory.base_directory(environ)
            raise NotRunningError(_none_runs(base, name, left_members(environ, name))) from None
    meant = possible_clusters(sorted({directory.name for directory in living}))
    if len(meant) > 1:
        raise OperationError(f"several clusters run here: {', '.join(meant)}; name one with --cluster")
    return next(directory for directory in living if directory.name == meant[0])


def _living(environ: Mapping[str, str], name: str | None) -> list[Path]:
    places = [place.absolute() for place in _places(environ) if os.access(place, os.R_OK | os.X_OK)]
    marked = {directory for role in (Role.LAUNCHER, Role.ACTOR_SYSTEM) for directory in cluster_marks.marked(role)}
    marked |= {directory for place in places for directory in cluster_marks.unmarked_launchers(place)}
    there = {directory for place in places for directory in place.iterdir() if directory.is_dir()}
    found = (each for each in marked | there if each.parent in places)
    return [directory for directory in _named(found, name) if is_alive(directory)]


def _named(directories: Iterable[Path], name: str | None) -> list[Path]:
    return [directory for directory in directories if name is None or directory.name == name]


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreachableCluster:
    """A cluster that runs, but that commands cannot reach."""

    directory: Path
    what: str
    remedy: str


def unreachable_clusters(base: Path, name: str | None = None) -> list[UnreachableCluster]:
    """Return the clusters, or the named one, whose folder was removed or cannot be written, and is not restored."""
    give_up_at = time.monotonic() + RETURN_S
    while (lost := _without_files(base, name)) and time.monotonic() < give_up_at:
        time.sleep(LOOK_S)
    earlier = cluster_marks.unmarked_launchers(base)
    of_earlier = [_of_earlier_version(directory, earlier[directory]) for directory in _named(earlier, name)]
    return [_unreachable(directory, actors) for directory, actors in lost.items()] + of_earlier


def _without_files(base: Path, name: str | None) -> dict[Path, ProcessId]:
    """Return the running actor systems whose runtime directory has no record of them."""
    marked = cluster_marks.marked(Role.ACTOR_SYSTEM)
    return {
        directory: marked[directory]
        for directory in _named(marked, name)
        if directory.parent == base.absolute() and runtime_directory.read_admin(directory) is None
    }


def _unreachable(directory: Path, actors: ProcessId) -> UnreachableCluster:
    name, launcher = directory.name, runtime_directory.launcher_of(directory)
    if launcher is None:
        what = f"{name} runs without its launcher (actor system pid {actors.pid}), and {directory} was removed"
        remedy = f"start it again: {launch_command(directory)}"
    elif directory.is_dir():
        what = f"{name} runs (launcher pid {launcher}), but cannot write {directory}"
        remedy = "free space there, and give the directory back to its user; commands find the cluster a second later"
    else:
        what = f"{name} runs (launcher pid {launcher}), but {directory} was removed, and it cannot restore it"
        missing = next(each for each in reversed((directory, *directory.parents)) if not each.exists())
        remedy = f"create {missing} for its user, as a login session does; commands find the cluster a second later"
    return UnreachableCluster(directory=directory, what=what, remedy=remedy)


def _of_earlier_version(directory: Path, launcher: int) -> UnreachableCluster:
    end = shlex.join(("quaestor", "down", "--cluster", directory.name))
    what = f"{directory.name} runs (launcher pid {launcher}, of an earlier version), but {directory} was removed"
    return UnreachableCluster(directory=directory, what=what, remedy=f"stop it, and start it again: {end}")


def record_of(directory: Path) -> SystemRecord:
    """Return the record by which commands reach a running cluster.

    Raises:
        NotRunningError: the cluster has ended.
    """
    record = runtime_directory.read_system_record(directory)
    if record is None:
        raise NotRunningError(f"the cluster {directory.name!r} has just stopped")
    return record


def cookie_of(directory: Path, record: SystemRecord) -> bytes:
    """Return a running cluster's cookie.

    Raises:
        OperationError: the cookie cannot be used.
    """
    # `load_cookie` removes the variable, which may be needed again.
    digits = os.environ.get(COOKIE_VARIABLE)
    try:
        return cookie.load_cookie(_find_cookie(directory, record))
    finally:
        if digits is not None:
            os.environ[COOKIE_VARIABLE] = digits


def _find_cookie(directory: Path, record: SystemRecord) -> Path:
    if not record.cookie_file:
        return directory / "cookie"
    # The user's file may have been replaced or removed since the start, and its disk may hang.
    copy = directory / runtime_directory.COOKIE_COPY_NAME
    return copy if copy.exists() else Path(record.cookie_file)
