"""Finds the clusters that run on this machine, with their addresses and cookies."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from itertools import chain
from pathlib import Path

from quaestor_actors.adapters.records import process_locks, runtime_directory
from quaestor_actors.adapters.records.cookie_file import ACCEPTED_COOKIES_FILE_NAME, read_changing_cookies, read_cookie
from quaestor_actors.adapters.records.launchers import (
    BALANCER_ONLY_CLUSTER_NAME_PATTERN,
    select_defaults,
)
from quaestor_actors.adapters.records.process_locks import ProcessRole
from quaestor_actors.adapters.records.runtime_directory import ActorSystemRecord
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport import cookie
from quaestor_actors.util.data_classes import dataclass

DIRECTORY_RESTORE_TIMEOUT_S = 3.0
"""How long a launcher gets to create its runtime directory again. It checks that every second."""
POLL_INTERVAL_S = 0.05


def list_running_clusters(base: Path) -> list[Path]:
    """Return the runtime directories of all running clusters to which this user has access.

    Raises:
        OperationError: this user has no access to `base`.
    """
    try:
        directories = sorted(directory for directory in (base.iterdir() if base.is_dir() else ()) if directory.is_dir())
    except PermissionError as error:
        raise OperationError(
            f"cannot read {base}: {error.strerror}; ask as {get_owner_name(base)}, who runs clusters there, "
            "or name another directory in QUAESTOR_RUNTIME_DIR"
        ) from error
    return [
        directory
        for directory in directories
        if is_readable(directory) and runtime_directory.is_cluster_running(directory)
    ]


def is_readable(directory: Path) -> bool:
    """Return whether this user can read a cluster's directory, and the important files in it."""
    files = (directory / runtime_directory.ACTOR_SYSTEM_FILE_NAME, directory / "agents")
    return os.access(directory, os.R_OK | os.X_OK) and all(
        os.access(each, os.R_OK) or not each.exists() for each in files
    )


def get_owner_name(path: Path) -> str:
    import pwd  # noqa: PLC0415 - only error messages need it

    try:
        return pwd.getpwuid(path.stat().st_uid).pw_name
    except OSError, KeyError:
        return "the user"


def _describe_unreadable(base: Path, name: str | None) -> str:
    """Return the end of an error message. These clusters may or may not be running."""
    found = _with_name(base.iterdir(), name) if base.is_dir() else []
    closed = [each for each in found if each.is_dir() and not is_readable(each)]
    return "".join(f"; {each.name} is {get_owner_name(each)}'s: ask as that user" for each in sorted(closed))


def find_cluster(base: Path, name: str | None) -> Path:
    """Return the runtime directory of the named running cluster, or of the default one.

    Raises:
        NotRunningError: no cluster of this name runs, or its directory was removed, and cannot be restored.
        OperationError: several clusters run, and `name` is None.
    """
    running = _with_name(list_running_clusters(base), name)
    if not running:
        if lost := find_unreachable_clusters(base, name):
            raise NotRunningError("; ".join(f"{each.problem}; {each.remedy}" for each in lost))
        # The directory may have come back between the two checks.
        running = _with_name(list_running_clusters(base), name)
    if not running:
        left = {each: members for each, members in find_orphans_under(base).items() if name in {None, each}}
        raise NotRunningError(_describe_none(base, name, left, remedy="; start one with: quaestor cluster"))
    meant = select_defaults([directory.name for directory in running])
    if len(meant) > 1:
        raise OperationError(f"several clusters run here: {', '.join(meant)}; name one with --cluster")
    return base / meant[0]


def _describe_none(base: Path, name: str | None, orphans: Mapping[str, Mapping[int, str]], *, remedy: str = "") -> str:
    from quaestor_actors.core.diagnosis.problems import describe_leftover_members  # noqa: PLC0415 - only this error message needs it

    what = "no cluster is running" if name is None else f"no cluster {name!r} is running"
    others = "".join(
        f"; of {cluster} {describe_leftover_members(members, cluster)}" for cluster, members in orphans.items()
    )
    return f"{what} here (looked in {base}){remedy}{others}{_describe_unreadable(base, name)}"


def format_command(command: str, base: Path, name: str) -> str:
    """Return a `quaestor` command line for a cluster, with `--cluster` if other clusters run too."""
    try:
        running = {directory.name for directory in list_running_clusters(base)}
    except OperationError:
        running = set()
    is_meant = select_defaults(sorted({*running, name})) == [name]
    return f"quaestor {command}" if is_meant else shlex.join(("quaestor", command, "--cluster", name))


def format_launch_command(directory: Path) -> str:
    """Return the command line that starts a cluster again, with the `-c` and `--host` that it has recorded."""
    record = runtime_directory.read_system_record(directory)
    if record is None or record.configuration is None:
        return "quaestor cluster"
    command = "load-balancer" if BALANCER_ONLY_CLUSTER_NAME_PATTERN.fullmatch(directory.name) else "cluster"
    host = ("--host", record.configured_as) if record.configured_as else ()
    return shlex.join(("quaestor", command, "-c", str(Path(record.configuration).parent), *host))


def find_standalone_balancer(directory: Path) -> Path | None:
    """Return the runtime directory of the standalone balancer, or None unless exactly one runs.

    It is searched for in the base directory of the given cluster.
    """
    found = [
        each
        for each in list_running_clusters(directory.parent)
        if BALANCER_ONLY_CLUSTER_NAME_PATTERN.fullmatch(each.name)
    ]
    return found[0] if len(found) == 1 else None


def is_cluster_alive(directory: Path) -> bool:
    """Return whether the launcher or the actor system of a cluster lives, even if it does not answer."""
    has_actors = runtime_directory.find_running_actor_system(directory) is not None
    return has_actors or runtime_directory.find_launcher_pid(directory) is not None


def find_orphans_of_cluster(environ: Mapping[str, str], name: str) -> dict[int, str] | None:
    """Return a cluster's orphaned members by pid, or None if the cluster is still running."""
    if any(is_cluster_alive(place / name) for place in _list_bases(environ)):
        return None
    return find_orphans(environ, name).get(name, {})


def find_orphans(environ: Mapping[str, str], name: str | None) -> dict[str, dict[int, str]]:
    """Return the members that run without their cluster, by its name and their pid. None names all of this user."""
    found: dict[str, dict[int, str]] = {}
    for directory, members in map_orphans(environ, name).items():
        found[directory.name] = found.get(directory.name, {}) | members
    return found


def map_orphans(environ: Mapping[str, str], name: str | None) -> dict[Path, dict[int, str]]:
    """Return the members that run without their cluster, by the cluster's runtime directory and pid."""
    return {
        place / cluster: members
        for place in _list_bases(environ)
        for cluster, members in find_orphans_under(place).items()
        if name in {None, cluster}
    }


def list_stopped_clusters(environ: Mapping[str, str], name: str | None) -> list[Path]:
    """Return the runtime directories of this user's clusters that do not run, but still have state files."""
    directories = {each.parent for place in _list_bases(environ) for each in place.glob("*/agents")}
    readable = (each for each in directories if name in {None, each.name} and is_readable(each))
    # The files come last, because a running cluster may have thousands.
    return sorted(each for each in readable if not is_cluster_alive(each) and any(each.glob("agents/*.json")))


def find_all_orphans(environ: Mapping[str, str]) -> dict[str, dict[int, str]]:
    """Return the orphaned members of all clusters; skip the slow search if no cluster has stopped."""
    return find_orphans(environ, None) if list_stopped_clusters(environ, None) else {}


def _list_bases(environ: Mapping[str, str]) -> tuple[Path, ...]:
    return (
        runtime_directory.find_runtime_base_directory(environ),
        *runtime_directory.list_other_bases(environ),
    )


def find_orphans_under(base: Path) -> dict[str, dict[int, str]]:
    """Return the orphaned members of the clusters in a base directory, by cluster name and pid.

    Clusters and members are sorted by name.
    """
    # Not needed to find a running cluster.
    from quaestor_actors.adapters.members.unsupervised import find_members_below  # noqa: PLC0415 - see above
    from quaestor_actors.core.hosts.selector import build_member_sort_key  # noqa: PLC0415 - see above
    from quaestor_actors.core.member.process_tags import parse_agent_and_member  # noqa: PLC0415 - see above

    found: dict[str, dict[int, str]] = {}
    is_alive = cache(is_cluster_alive)
    for process, tag in find_members_below(
        base, "*/agents/*.json", skip=lambda file: is_alive(file.parents[1])
    ).items():
        cluster, _, of_member = tag.partition("/agents/")
        found.setdefault(cluster, {})[process.pid] = parse_agent_and_member(of_member)[1]
    return {
        cluster: dict(sorted(found[cluster].items(), key=lambda one: build_member_sort_key(one[1])))
        for cluster in sorted(found)
        if not is_alive(base / cluster)
    }


def find_cluster_of_user(environ: Mapping[str, str], name: str | None) -> Path:
    """Return the runtime directory of the named or default running cluster, in any base directory of this user.

    Raises:
        NotRunningError: no cluster of this name runs.
        OperationError: several clusters run, and `name` is None.
    """
    places = _list_readable_bases(environ)
    left = (each for each in places if any(name in {None, cluster} for cluster in find_orphans_under(each)))
    return find_cluster(next(chain(_bases_with(places, name), left), places[0]), name)


def find_cluster_if_running(environ: Mapping[str, str], name: str | None) -> Path | None:
    """Return what `find_cluster_of_user` finds, or None. Unlike its error, this needs no search of all processes.

    Raises:
        OperationError: several clusters run, and `name` is None.
    """
    base = next(_bases_with(_list_readable_bases(environ), name), None)
    try:
        return None if base is None else find_cluster(base, name)
    except NotRunningError:
        return None


def _list_readable_bases(environ: Mapping[str, str]) -> tuple[Path, ...]:
    usual, *others = _list_bases(environ)
    return usual, *(each for each in others if is_readable(each) or not each.exists())


def _bases_with(places: tuple[Path, ...], name: str | None) -> Iterator[Path]:
    yield from (each for each in places if _with_name(list_running_clusters(each), name))
    yield from (each for each in places if _find_unrecorded(each, name))


def find_live_cluster(environ: Mapping[str, str], name: str | None) -> Path:
    """Return the runtime directory of the named or default cluster, even if that cluster does not answer.

    The cluster may be starting or hanging, or may have lost its directory.

    Raises:
        NotRunningError: neither its launcher nor its actor system lives.
        OperationError: several clusters live, and `name` is None.
    """
    try:
        return find_cluster_of_user(environ, name)
    except NotRunningError:
        living = _list_live(environ, name)
        if not living:
            base = runtime_directory.find_runtime_base_directory(environ)
            raise NotRunningError(_describe_none(base, name, find_orphans(environ, name))) from None
    meant = select_defaults(sorted({directory.name for directory in living}))
    if len(meant) > 1:
        raise OperationError(f"several clusters run here: {', '.join(meant)}; name one with --cluster")
    return next(directory for directory in living if directory.name == meant[0])


def _list_live(environ: Mapping[str, str], name: str | None) -> list[Path]:
    places = [place.absolute() for place in _list_bases(environ) if os.access(place, os.R_OK | os.X_OK)]
    marked = {
        directory
        for role in (ProcessRole.LAUNCHER, ProcessRole.ACTOR_SYSTEM)
        for directory in process_locks.find_lock_holders(role)
    }
    marked |= {directory for place in places for directory in process_locks.find_launchers_without_lock(place)}
    there = {directory for place in places for directory in place.iterdir() if directory.is_dir()}
    found = (each for each in marked | there if each.parent in places)
    return [directory for directory in _with_name(found, name) if is_cluster_alive(directory)]


def _with_name(directories: Iterable[Path], name: str | None) -> list[Path]:
    return [directory for directory in directories if name is None or directory.name == name]


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreachableCluster:
    """A cluster that runs, but that commands cannot reach."""

    directory: Path
    problem: str
    remedy: str


def find_unreachable_clusters(base: Path, name: str | None = None) -> list[UnreachableCluster]:
    """Return the running clusters whose runtime directory is missing or unwritable, and is not restored.

    If `name` is given, only that cluster is considered.
    """
    give_up_at = time.monotonic() + DIRECTORY_RESTORE_TIMEOUT_S
    while (lost := _find_unrecorded(base, name)) and time.monotonic() < give_up_at:
        time.sleep(POLL_INTERVAL_S)
    earlier = process_locks.find_launchers_without_lock(base)
    of_earlier = [_explain_earlier(directory, earlier[directory]) for directory in _with_name(earlier, name)]
    return [_explain(directory, actors) for directory, actors in lost.items()] + of_earlier


def _find_unrecorded(base: Path, name: str | None) -> dict[Path, ProcessId]:
    """Return the running actor systems whose process is not recorded in their runtime directory, by directory."""
    marked = process_locks.find_lock_holders(ProcessRole.ACTOR_SYSTEM)
    return {
        directory: marked[directory]
        for directory in _with_name(marked, name)
        if directory.parent == base.absolute() and runtime_directory.read_admin(directory) is None
    }


def _explain(directory: Path, actors: ProcessId) -> UnreachableCluster:
    name, launcher = directory.name, runtime_directory.find_launcher_pid(directory)
    if launcher is None:
        problem = f"{name} runs without its launcher (actor system pid {actors.pid}), and {directory} was removed"
        remedy = f"start it again: {format_launch_command(directory)}"
    elif directory.is_dir():
        problem = f"{name} runs (launcher pid {launcher}), but cannot write {directory}"
        remedy = "free space there, and give the directory back to its user; commands find the cluster a second later"
    else:
        problem = f"{name} runs (launcher pid {launcher}), but {directory} was removed, and it cannot restore it"
        missing = next(each for each in reversed((directory, *directory.parents)) if not each.exists())
        remedy = f"create {missing} for its user, as a login session does; commands find the cluster a second later"
    return UnreachableCluster(directory=directory, problem=problem, remedy=remedy)


def _explain_earlier(directory: Path, launcher: int) -> UnreachableCluster:
    end = shlex.join(("quaestor", "down", "--cluster", directory.name))
    problem = f"{directory.name} runs (launcher pid {launcher}, of an earlier version), but {directory} was removed"
    return UnreachableCluster(directory=directory, problem=problem, remedy=f"stop it, and start it again: {end}")


def require_system_record(directory: Path) -> ActorSystemRecord:
    """Raise a NotRunningError if the cluster has stopped."""
    record = runtime_directory.read_system_record(directory)
    if record is None:
        raise NotRunningError(f"the cluster {directory.name!r} has just stopped")
    return record


def load_cluster_cookie(directory: Path, record: ActorSystemRecord) -> bytes:
    """Raise an OperationError if it cannot be used."""
    # `load_cookie` removes the variable, which may be needed again.
    digits = os.environ.get(COOKIE_VARIABLE)
    try:
        return cookie.load_cookie(_find_cookie(directory, record))
    finally:
        if digits is not None:
            os.environ[COOKIE_VARIABLE] = digits


class ClusterCookies:
    """The cookies of a running cluster for a program that connects to it, which follow a change of the cookie."""

    def __init__(self, directory: Path, record: ActorSystemRecord) -> None:
        """Raise an OperationError if they cannot be used."""
        self._directory, self._record = directory, record
        self._accepted_file = directory / ACCEPTED_COOKIES_FILE_NAME
        self._signature = self._read_signature()
        own, changing = load_cluster_cookie(directory, record), read_changing_cookies(directory)
        self._cookies = changing if own in changing else (own,)

    def __call__(self) -> tuple[bytes, ...]:
        """Return the cookies that the cluster accepts now, beginning with the one in use."""
        if (signature := self._read_signature()) != self._signature:
            # The launcher restores files that were removed. Until then, the previous cookies stay.
            with suppress(OperationError):
                self._cookies = read_changing_cookies(self._directory) or (
                    read_cookie(_find_cookie(self._directory, self._record), remedy=""),
                )
                self._signature = signature
        return self._cookies

    def _read_signature(self) -> tuple[int, ...]:
        try:
            found = self._accepted_file.stat()
        except OSError:
            return ()
        return found.st_ino, found.st_size, found.st_mtime_ns


def _find_cookie(directory: Path, record: ActorSystemRecord) -> Path:
    if not record.cookie_file:
        return directory / "cookie"
    # The user's file may have been replaced or removed since the start, and its disk may hang.
    copy = directory / runtime_directory.COOKIE_COPY_FILE_NAME
    return copy if copy.exists() else Path(record.cookie_file)
