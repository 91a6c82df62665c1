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
from quaestor_actors.adapters.keeper.hosts import LocalEtcd, OtherHostsClient, fetch_host_reports
from quaestor_actors.adapters.keeper.peer_port import fetch_cluster_version
from quaestor_actors.adapters.output.log_parts import LogLineQuery, TimedLines, read_lines_in_order
from quaestor_actors.core.etcd.choice import NoSuitableEtcdError
from quaestor_actors.core.etcd.founding import (
    EtcdHostReport,
    StartupAction,
    build_initial_cluster_token,
    decide_startup,
)
from quaestor_actors.core.etcd.known_bugs import Version
from quaestor_actors.core.etcd.last_run import parse_last_run
from quaestor_actors.core.etcd.membership import CannotJoinError
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded

STARTUP_RETRY_DELAY_S: Final = 0.2
FORCE_NEW_CLUSTER_ARGUMENTS: Final = ("--force-new-cluster",)
ETCD_START_LOG_LINE: Final = "starts etcd"
OUTPUT_TAIL_BYTES: Final = 500_000

EtcdVersionCheck = Callable[[Version], object]
"""A function that checks whether an etcd program of this machine can join a cluster's version.

It raises `NoSuitableEtcdError` if none may join.
"""


class EtcdStartPlan(NamedTuple):
    """The arguments and options with which etcd is about to start."""

    arguments: tuple[str, ...]
    """The arguments of etcd that depend on the other hosts."""
    cluster_version: Version = ()
    """The version of the etcd cluster to join, or an empty tuple if etcd joins none."""
    checks_corruption: bool = True
    """Whether etcd runs its corruption check, which compares its data with that of the other members.

    If the data differs when etcd starts, etcd exits.
    """


async def prepare_etcd_start(
    local_etcd: LocalEtcd, others: OtherHostsClient, *, log: Path, check_version: EtcdVersionCheck
) -> EtcdStartPlan:
    """Wait until etcd can start, and return the arguments and options for its start.

    Args:
        local_etcd: this host's member.
        others: the client for the other hosts.
        log: gets this process's output, and tells how etcd's previous run ended.
        check_version: is called before this host becomes a member.

    Raises:
        OperationError: the data cannot be used, and no other host has it.
        OSError: the data directory cannot be written.
    """
    last = parse_last_run(_read_previous_run_output(log))
    is_damaged = last.has_damaged_data(local_etcd.files.update_crash_count(has_crashed=last.has_crashed))
    # The data is moved aside only while the others serve without it.
    is_void = is_damaged or local_etcd.files.is_damaged or last.differs_from_majority(len(local_etcd.hosts))
    if local_etcd.files.has_database_without_wal:
        if not local_etcd.other_hosts:
            raise OperationError(f"{LOST_LOG_REASON}; {_format_restore_advice(local_etcd)}")
        log_to_etcd_output(
            "starts as a new member, because its log is gone; "
            f"its previous data is in {local_etcd.files.move_data_aside()}"
        )
        is_void = False
    start = await _create_or_join_cluster(local_etcd, others, check_version, is_void=is_void)
    local_etcd.files.record_start(is_alone=start.arguments == FORCE_NEW_CLUSTER_ARGUMENTS)
    if is_damaged and not local_etcd.other_hosts:
        local_etcd.files.start_delay_reason = (
            f"etcd crashes at its start, probably because its data is damaged; {_format_restore_advice(local_etcd)}"
        )
    log_to_etcd_output(ETCD_START_LOG_LINE)
    # If it is another member's data that differs, the check would make this etcd exit again.
    return start._replace(checks_corruption=bool(local_etcd.other_hosts) and not last.members_with_different_data)


def _format_restore_advice(local_etcd: LocalEtcd) -> str:
    return (
        f"move {local_etcd.files.etcd_data_dir.absolute() / 'member'} away, start etcd, "
        "and run `quaestor restore` with a backup"
    )


async def _create_or_join_cluster(
    local_etcd: LocalEtcd, others: OtherHostsClient, check_version: EtcdVersionCheck, *, is_void: bool
) -> EtcdStartPlan:
    files = local_etcd.files
    while True:
        # An operator may remove the data meanwhile.
        files.create_directories()
        reports = await fetch_host_reports(others, local_etcd.other_hosts)
        own = replace(files.read_disk_state(), is_data_rejected=is_void)
        next_ = decide_startup(local_etcd.this_host.address, own, local_etcd.addresses, reports)
        match next_.action:
            case StartupAction.CONTINUE_ALONE:
                log_to_etcd_output(
                    "continues without the other members, because an operator has declared their data lost"
                )
                return EtcdStartPlan(FORCE_NEW_CLUSTER_ARGUMENTS)
            case StartupAction.CONTINUE | StartupAction.FOUND:
                if next_.bootstrap_id_by_founding_host:
                    files.record_founding_hosts(next_.bootstrap_id_by_founding_host)
                everybody = ",".join(f"{each.address}={each.url}" for each in local_etcd.hosts)
                token = f"--initial-cluster-token={build_initial_cluster_token(next_.bootstrap_id_by_founding_host)}"
                return EtcdStartPlan((f"--initial-cluster={everybody}", "--initial-cluster-state=new", token))
            case StartupAction.RECORD_FOUNDERS:
                files.record_founding_hosts(next_.bootstrap_id_by_founding_host)
                await _log_wait_reason_and_sleep(local_etcd, "founds etcd together with the other hosts")
            case StartupAction.MOVE_ASIDE:
                log_to_etcd_output(f"starts again as a new member; its previous data is in {files.move_data_aside()}")
                is_void = False
            case StartupAction.WAIT:
                await _log_wait_reason_and_sleep(local_etcd, next_.wait_reason)
            case StartupAction.ASK_TO_JOIN:
                try:
                    return await _join_cluster(local_etcd, others, next_.hosts_to_ask, check_version)
                except (CannotJoinError, NoSuitableEtcdError) as error:
                    await _log_wait_reason_and_sleep(local_etcd, str(error))


async def _join_cluster(
    local_etcd: LocalEtcd, others: OtherHostsClient, addresses_to_ask: Iterable[str], check_version: EtcdVersionCheck
) -> EtcdStartPlan:
    """Ask one of the other hosts to admit this host as a member.

    Raises:
        CannotJoinError: no host has admitted it.
        NoSuitableEtcdError: no etcd of this machine may join them.
    """
    _refuse_if_removed(local_etcd)
    for host in (each for each in local_etcd.other_hosts if each.address in addresses_to_ask):
        if version := await fetch_cluster_version(host.url, local_etcd.tls):
            check_version(version)
        if (admitted := await others.admit(host)) is not None:
            # A removal that has begun meanwhile may have missed the new member, which must not get a vote.
            _refuse_if_removed(local_etcd)
            await _require_member_known_to_all_hosts(local_etcd, others, admitted.member_id)
            local_etcd.files.record_founding_hosts({})
            arguments = f"--initial-cluster={admitted.initial_cluster}", "--initial-cluster-state=existing"
            return EtcdStartPlan(
                arguments, cluster_version=version or await fetch_cluster_version(host.url, local_etcd.tls)
            )
    raise CannotJoinError("no host answers")


def _refuse_if_removed(local_etcd: LocalEtcd) -> None:
    if (flag := local_etcd.files.directory / REMOVAL_FLAG_FILE_NAME).exists():
        raise CannotJoinError(f"`quaestor hosts remove` has taken this host out of etcd; to undo that, remove {flag}")


async def _require_member_known_to_all_hosts(local_etcd: LocalEtcd, others: OtherHostsClient, member_id: str) -> None:
    """Raise `CannotJoinError` unless all serving hosts already list the newly added etcd member.

    Otherwise the starting etcd could ask a host with an outdated list, and get the id of the member that it replaces.
    """
    for report in (await fetch_host_reports(others, local_etcd.other_hosts)).values():
        if isinstance(report, EtcdHostReport) and report.members is not None and member_id not in report.members:
            raise CannotJoinError("not all hosts know this one yet")


async def _log_wait_reason_and_sleep(local_etcd: LocalEtcd, reason: str) -> None:
    if local_etcd.files.start_delay_reason != reason:
        log_to_etcd_output(reason)
        local_etcd.files.start_delay_reason = reason
    await asyncio.sleep(STARTUP_RETRY_DELAY_S)


def _read_previous_run_output(log: Path) -> str:
    """Return the end of what etcd has written since its previous start, or nothing if its log cannot be read."""
    try:
        blocks: list[TimedLines] = bounded.read_with_timeout(
            log, list, read_lines_in_order(log, LogLineQuery(max_bytes=OUTPUT_TAIL_BYTES))
        )
    except (OSError, OperationError):
        return ""
    text = b"\n".join(line for _, lines in blocks for line in lines).decode(errors="replace")
    return text.rpartition(f"quaestor: {ETCD_START_LOG_LINE}")[2]


def log_to_etcd_output(text: str) -> None:
    """Write a line to etcd's output."""
    sys.stderr.write(f"quaestor: {text}\n")
