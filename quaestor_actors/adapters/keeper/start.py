"""Starts the etcd of this host: finds the other hosts, and then replaces this process by etcd."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from quaestor_actors.adapters.etcd.first_start import LOST_LOG
from quaestor_actors.adapters.keeper.hosts import Admitted, KeptEtcd, OtherHosts, ask_hosts
from quaestor_actors.adapters.keeper.peer_port import ask_version
from quaestor_actors.core.etcd.choice import NoEtcdError
from quaestor_actors.core.etcd.faults import Version
from quaestor_actors.core.etcd.founding import HostReport, Step, founding_token, next_step
from quaestor_actors.core.etcd.last_run import parse_last_run
from quaestor_actors.core.etcd.membership import CannotJoinError
from quaestor_actors.errors import OperationError

PAUSE_S: Final = 0.2
ALONE: Final = ("--force-new-cluster",)
STARTS: Final = "starts etcd"
LAST_BYTES: Final = 500_000
_OUTPUT: Final = Path("/proc/self/fd/2")

CheckVersion = Callable[[Version], object]
"""Raises `NoEtcdError` if no etcd of this machine may join a cluster of a version."""


class Start(NamedTuple):
    """How etcd starts."""

    arguments: tuple[str, ...]
    """Those that depend on the other hosts."""
    joins: Version = ()
    """The version of the cluster that it joins; empty: it joins none."""
    checks: bool = True
    """Whether it compares its data with that of the others. If they differ at its start, it ends."""


async def prepare_start(kept: KeptEtcd, others: OtherHosts, *, check_version: CheckVersion) -> Start:
    """Wait until etcd can start, and return how. The output of this process must be that of etcd's previous start.

    Args:
        kept: the member.
        others: the way to the other hosts.
        check_version: is called before this host becomes a member: one that cannot start may cost the majority.

    Raises:
        OperationError: the data cannot be used, and no other host has it.
        OSError: the data directory cannot be written.
    """
    last = parse_last_run(_read_last_output())
    is_damaged = last.is_damaged(kept.files.count_crashes(has_crashed=last.has_crashed))
    # The data is moved aside only while the others serve without it.
    is_void = is_damaged or kept.files.is_damaged or last.is_outvoted(len(kept.hosts))
    if kept.files.has_database_alone:
        if not kept.others:
            raise OperationError(f"{LOST_LOG}; {_advise_restore(kept)}")
        say(f"starts as a new member, because its log is gone; its previous data is in {kept.files.move_aside()}")
        is_void = False
    start = await _find_way_in(kept, others, check_version, is_void=is_void)
    kept.files.note_start(is_alone=start.arguments == ALONE)
    if is_damaged and not kept.others:
        kept.files.waits = f"etcd crashes at its start, probably because its data is damaged; {_advise_restore(kept)}"
    say(STARTS)
    # If the data of another member are the odd ones, a check would have this etcd end again.
    return start._replace(checks=bool(kept.others) and not last.differing)


def _advise_restore(kept: KeptEtcd) -> str:
    return f"move {kept.files.etcd.absolute() / 'member'} away, start etcd, and run `quaestor restore` with a backup"


async def _find_way_in(kept: KeptEtcd, others: OtherHosts, check_version: CheckVersion, *, is_void: bool) -> Start:
    files = kept.files
    while True:
        # An operator may remove the data meanwhile.
        files.create()
        reports = await ask_hosts(others, kept.others)
        own = replace(files.state(), is_void=is_void)
        next_ = next_step(kept.this.address, own, kept.addresses, reports)
        match next_.step:
            case Step.GO_ON_ALONE:
                say("continues without the other members, because an operator has declared their data lost")
                return Start(ALONE)
            case Step.GO_ON | Step.FOUND:
                if next_.founders:
                    files.note_founders(next_.founders)
                everybody = ",".join(f"{each.address}={each.url}" for each in kept.hosts)
                token = f"--initial-cluster-token={founding_token(next_.founders)}"
                return Start((f"--initial-cluster={everybody}", "--initial-cluster-state=new", token))
            case Step.AGREE:
                files.note_founders(next_.founders)
                await _wait(kept, "founds etcd together with the other hosts")
            case Step.MOVE_ASIDE:
                say(f"starts again as a new member; its previous data is in {files.move_aside()}")
                is_void = False
            case Step.WAIT:
                await _wait(kept, next_.why)
            case Step.ASK:
                try:
                    return await _join(kept, others, next_.asks, own.ticket, check_version)
                except (CannotJoinError, NoEtcdError) as error:
                    await _wait(kept, str(error))


async def _join(
    kept: KeptEtcd, others: OtherHosts, asks: Iterable[str], ticket: str, check_version: CheckVersion
) -> Start:
    """Have another host take this one in.

    Raises:
        CannotJoinError: none has.
        NoEtcdError: no etcd of this machine may join them.
    """
    for host in (each for each in kept.others if each.address in asks):
        if version := await ask_version(host.url, kept.tls):
            check_version(version)
        if (admitted := await others.admit(host, ticket)) is not None:
            await _check_known(kept, others, admitted)
            kept.files.note_founders({})
            arguments = f"--initial-cluster={admitted.cluster}", "--initial-cluster-state=existing"
            return Start(arguments, joins=version or await ask_version(host.url, kept.tls))
    raise CannotJoinError("no host answers")


async def _check_known(kept: KeptEtcd, others: OtherHosts, admitted: Admitted) -> None:
    """Check that all know the new member. One that is behind would give etcd the number of the previous one."""
    for report in (await ask_hosts(others, kept.others)).values():
        if isinstance(report, HostReport) and report.members is not None and admitted.member_id not in report.members:
            raise CannotJoinError("not all hosts know this one yet")


async def _wait(kept: KeptEtcd, reason: str) -> None:
    if kept.files.waits != reason:
        say(reason)
        kept.files.waits = reason
    await asyncio.sleep(PAUSE_S)


def _read_last_output() -> str:
    """Return the end of what etcd has written since its previous start."""
    if not _OUTPUT.is_file():
        return ""
    with _OUTPUT.open("rb") as stream:
        stream.seek(max(0, _OUTPUT.stat().st_size - LAST_BYTES))
        return stream.read().decode(errors="replace").rpartition(f"quaestor: {STARTS}")[2]


def say(text: str) -> None:
    """Write a line to etcd's output."""
    sys.stderr.write(f"quaestor: {text}\n")
