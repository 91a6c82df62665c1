"""Starts the etcd of this host: finds the other hosts, and then replaces this process by etcd."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from quaestor_actors.adapters.etcd.first_start import LOST_LOG_REASON
from quaestor_actors.adapters.joining.etcd_flag import REMOVAL_FLAG_FILE_NAME
from quaestor_actors.adapters.keeper.hosts import LocalEtcd, OtherHostsClient, fetch_reports
from quaestor_actors.adapters.keeper.peer_port import fetch_cluster_version
from quaestor_actors.adapters.output.log_parts import LogLineQuery, TimedLines, read_lines_in_order
from quaestor_actors.core.etcd.choice import NoSuitableEtcdError
from quaestor_actors.core.etcd.damage import parse_last_run
from quaestor_actors.core.etcd.founding import EtcdHostReport, StartupAction, build_cluster_token, decide_startup
from quaestor_actors.core.etcd.known_bugs import Version
from quaestor_actors.core.etcd.membership import CannotJoinError
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded

RETRY_DELAY_S: Final = 0.2
ALONE_ARGUMENTS: Final = ("--force-new-cluster",)
START_LINE: Final = "starts etcd"
OUTPUT_TAIL_BYTES: Final = 500_000

VersionCheck = Callable[[Version], object]
"""It raises `NoSuitableEtcdError` if no etcd program of this machine may join a cluster of that version."""


class EtcdStartPlan(NamedTuple):
    arguments: tuple[str, ...]
    """Those that depend on the other hosts."""
    cluster_version: Version = ()
    """The version of the etcd cluster to join, or an empty tuple if etcd joins none."""
    checks_corruption: bool = True
    """Whether etcd compares its data with that of the other members, and exits if they differ at its start."""


async def prepare_start(
    local: LocalEtcd, others: OtherHostsClient, *, log: Path, check_version: VersionCheck
) -> EtcdStartPlan:
    """Wait until etcd can start.

    `log` gets this process's output, and tells how etcd's previous run ended. `check_version` is called before this
    host becomes a member.

    Raises:
        OperationError: the data cannot be used, and no other host has it.
        OSError: the data directory cannot be written.
    """
    last = parse_last_run(_read_last_output(log))
    is_damaged = last.has_damaged_data(local.files.count_crashes(has_crashed=last.has_crashed))
    # The data is moved aside only while the others serve without it.
    is_void = is_damaged or local.files.is_damaged or last.differs_from_majority(len(local.hosts))
    if local.files.has_lost_log:
        if not local.other_hosts:
            raise OperationError(f"{LOST_LOG_REASON}; {_advise_restore(local)}")
        _say(f"starts as a new member, because its log is gone; its previous data is in {local.files.move_aside()}")
        is_void = False
    start = await _found_or_join(local, others, check_version, is_void=is_void)
    local.files.record_start(is_alone=start.arguments == ALONE_ARGUMENTS)
    if is_damaged and not local.other_hosts:
        advice = _advise_restore(local)
        local.files.wait_reason = f"etcd crashes at its start, probably because its data is damaged; {advice}"
    _say(START_LINE)
    # If it is another member's data that differs, the check would make this etcd exit again.
    return start._replace(checks_corruption=bool(local.other_hosts) and not last.differing_members)


def _advise_restore(local: LocalEtcd) -> str:
    member = local.files.etcd_data_dir.absolute() / "member"
    return f"move {member} away, start etcd, and run `quaestor restore` with a backup"


async def _found_or_join(
    local: LocalEtcd, others: OtherHostsClient, check_version: VersionCheck, *, is_void: bool
) -> EtcdStartPlan:
    files = local.files
    while True:
        # An operator may remove the data meanwhile.
        files.create()
        reports = await fetch_reports(others, local.other_hosts)
        own = replace(files.read_state(), is_data_rejected=is_void)
        step = decide_startup(local.this_host.address, own, local.addresses, reports)
        match step.action:
            case StartupAction.CONTINUE_ALONE:
                _say("continues without the other members, because an operator has declared their data lost")
                return EtcdStartPlan(ALONE_ARGUMENTS)
            case StartupAction.CONTINUE | StartupAction.FOUND:
                if step.founders:
                    files.record_founders(step.founders)
                everybody = ",".join(f"{each.address}={each.url}" for each in local.hosts)
                token = f"--initial-cluster-token={build_cluster_token(step.founders)}"
                return EtcdStartPlan((f"--initial-cluster={everybody}", "--initial-cluster-state=new", token))
            case StartupAction.RECORD_FOUNDERS:
                files.record_founders(step.founders)
                await _wait(local, "founds etcd together with the other hosts")
            case StartupAction.MOVE_ASIDE:
                _say(f"starts again as a new member; its previous data is in {files.move_aside()}")
                is_void = False
            case StartupAction.WAIT:
                await _wait(local, step.wait_reason)
            case StartupAction.ASK_TO_JOIN:
                try:
                    return await _join(local, others, step.hosts_to_ask, check_version)
                except (CannotJoinError, NoSuitableEtcdError) as error:
                    await _wait(local, str(error))


async def _join(
    local: LocalEtcd, others: OtherHostsClient, addresses: Iterable[str], check_version: VersionCheck
) -> EtcdStartPlan:
    """Ask one of the other hosts to admit this host as a member.

    Raises:
        CannotJoinError: no host has admitted it.
        NoSuitableEtcdError: no etcd of this machine may join them.
    """
    _refuse_if_removed(local)
    for host in (each for each in local.other_hosts if each.address in addresses):
        if version := await fetch_cluster_version(host.url, local.tls):
            check_version(version)
        if (admitted := await others.admit(host)) is not None:
            # A removal that has begun meanwhile may have missed the new member, which must not get a vote.
            _refuse_if_removed(local)
            await _require_known(local, others, admitted.member_id)
            local.files.record_founders({})
            arguments = f"--initial-cluster={admitted.initial_cluster}", "--initial-cluster-state=existing"
            return EtcdStartPlan(arguments, cluster_version=version or await fetch_cluster_version(host.url, local.tls))
    raise CannotJoinError("no host answers")


def _refuse_if_removed(local: LocalEtcd) -> None:
    if (flag := local.files.directory / REMOVAL_FLAG_FILE_NAME).exists():
        raise CannotJoinError(f"`quaestor hosts remove` has taken this host out of etcd; to undo that, remove {flag}")


async def _require_known(local: LocalEtcd, others: OtherHostsClient, member_id: str) -> None:
    """Raise `CannotJoinError` unless all serving hosts already list the newly added etcd member.

    Otherwise the starting etcd could ask a host with an outdated list, and get the id of the member that it replaces.
    """
    for report in (await fetch_reports(others, local.other_hosts)).values():
        if isinstance(report, EtcdHostReport) and report.members is not None and member_id not in report.members:
            raise CannotJoinError("not all hosts know this one yet")


async def _wait(local: LocalEtcd, reason: str) -> None:
    if local.files.wait_reason != reason:
        _say(reason)
        local.files.wait_reason = reason
    await asyncio.sleep(RETRY_DELAY_S)


def _read_last_output(log: Path) -> str:
    """Return the end of what etcd has written since its previous start, or nothing if its log cannot be read."""
    try:
        blocks: list[TimedLines] = bounded.read_with_timeout(
            log, list, read_lines_in_order(log, LogLineQuery(max_bytes=OUTPUT_TAIL_BYTES))
        )
    except OSError, OperationError:
        return ""
    text = b"\n".join(line for _, lines in blocks for line in lines).decode(errors="replace")
    return text.rpartition(f"quaestor: {START_LINE}")[2]


def _say(text: str) -> None:
    sys.stderr.write(f"quaestor: {text}\n")
