"""Keeps etcd's member list in line with the configured hosts, and repairs this host's etcd member.

The checks run periodically while this host's etcd is running.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import TYPE_CHECKING, Final

from quaestor_actors.adapters.keeper.hosts import LocalEtcd, OtherHostsClient, fetch_host_reports, is_host_serving
from quaestor_actors.adapters.keeper.peer_port import fetch_data_digest, list_known_members
from quaestor_actors.core.etcd.damage import DataComparisonVerdict, check_data_consistency
from quaestor_actors.core.etcd.founding import (
    EtcdDataStatus,
    EtcdHostReport,
    EtcdMemberHost,
    MissingReportReason,
    StartupAction,
    decide_startup,
    explain_no_majority,
)
from quaestor_actors.core.etcd.membership import (
    ListedEtcdMember,
    find_member_of_unconfigured_host,
    is_next_to_enable_peer_tls,
    is_ready_to_vote,
    may_advise_alone,
    should_keep_peer_port_without_tls,
    should_remove_member,
)
from quaestor_actors.core.etcd.upkeep import EtcdStatus

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdAdminClient

MEMBER_CHECK_INTERVAL_S: Final = 30.0
"""The seconds between two checks of the members while they need no correction."""
UNSTARTED_MEMBER_GRACE_S: Final = 600.0
"""The seconds for which an etcd member that has never run is kept in the member list.

An operator may add the member before its host.
"""
ETCD_RESTART_RETRY_DELAY_S: Final = 60.0
"""The seconds after which a restart of etcd is requested again if it has not happened."""


class MembershipMaintainer:
    """Repairs this host's etcd member, promotes learners, and removes the members of hosts that have left.

    Its methods raise `StoreError` and `OSError`.
    """

    def __init__(
        self,
        local_etcd: LocalEtcd,
        store: EtcdAdminClient,
        other_hosts: OtherHostsClient,
        *,
        restart: Callable[[str], None],
        report: Callable[[str], None],
    ) -> None:
        """Store the dependencies, without checking anything yet.

        Args:
            local_etcd: this host's member.
            store: a client for it.
            other_hosts: the client for the other hosts.
            restart: restarts it, given a reason.
            report: gets each new reason for which it does not serve; empty: it does, or the reason is unknown.
        """
        self.local_etcd, self.other_hosts = local_etcd, other_hosts
        self._report_outage_reason = report
        self._last_outage_reason: str | None = None
        self.other_host_reports: Mapping[str, EtcdHostReport | MissingReportReason] = {}
        """The reports of the other hosts by address, while etcd runs but does not serve."""
        self._etcd_client, self._request_etcd_restart = store, restart
        self._member_id = ""
        self._unstarted_member_first_seen_at: dict[str, float] = {}
        """The time at which each etcd member that has never run was first seen, by member id."""
        self._etcd_start_id = ""
        """The id of the latest start of this host's etcd. A new id shows that etcd has restarted.

        The data is then compared again, and the delays before the next member check and restart are dropped.
        """
        self._has_compared_data_with_other_hosts = False
        self._next_member_check_at = self._next_restart_at = -inf
        self._log = logging.getLogger("etcd")

    def update_hosts(self, local_etcd: LocalEtcd, other_hosts: OtherHostsClient) -> None:
        """Replace the list of etcd's hosts and the client for the other hosts."""
        if local_etcd.hosts != self.local_etcd.hosts:
            self.check_members_soon()
        self.local_etcd, self.other_hosts = local_etcd, other_hosts

    def check_members_soon(self) -> None:
        """Check the members with etcd's next status."""
        self._next_member_check_at = -inf

    def is_status_from_local_etcd(self, status: EtcdStatus) -> bool:
        """Return whether a status comes from this host's own etcd, and not from another etcd at its port.

        The member id in the status must be the one in this host's data directory.
        """
        if status.member_id != self._member_id:
            self._member_id = self.local_etcd.files.read_disk_state().member_id
        return status.member_id == self._member_id

    async def is_etcd_running_on_host(self, host: EtcdMemberHost) -> bool:
        """Return whether another host's etcd runs. An etcd lists its members even while it defragments."""
        return bool(await list_known_members(host.url, self.local_etcd.tls))

    async def check_membership_and_data(self, status: EtcdStatus | None) -> None:
        """Run the checks of etcd's membership and data that are due.

        `status` is that of this host's etcd, or None if it does not answer.
        """
        if (start := self.local_etcd.files.last_etcd_start_id) != self._etcd_start_id:
            self._etcd_start_id, self._has_compared_data_with_other_hosts = start, False
            self._next_member_check_at = self._next_restart_at = -inf
        if status is None or not status.has_leader or status.is_learner:
            await self._diagnose_etcd_outage()
            return
        self._update_outage_reason("", {})
        if time.monotonic() >= self._next_member_check_at:
            self.local_etcd.files.record_etcd_is_serving()
            # The time is set first, so that a call of `check_members_soon` during the check counts.
            self._next_member_check_at, is_settled = time.monotonic() + MEMBER_CHECK_INTERVAL_S, False
            try:
                is_settled = await self._reconcile_members(status)
            finally:
                if not is_settled:
                    self.check_members_soon()
        if status.is_damaged or not self._has_compared_data_with_other_hosts:
            await self._compare_data_with_other_hosts(status)

    def _update_outage_reason(self, problem: str, reports: Mapping[str, EtcdHostReport | MissingReportReason]) -> None:
        self.other_host_reports = reports
        if problem != self._last_outage_reason:
            self._last_outage_reason = problem
            self._report_outage_reason(problem)

    def _request_restart(self, reason: str) -> None:
        if time.monotonic() >= self._next_restart_at:
            self._next_restart_at = time.monotonic() + ETCD_RESTART_RETRY_DELAY_S
            self._log.warning("etcd restarts: %s", reason)
            self._request_etcd_restart(reason)

    async def _diagnose_etcd_outage(self) -> None:
        """Find out why etcd does not serve, and restart it if it cannot use its data as it is."""
        local_etcd, own = self.local_etcd, self.local_etcd.files.read_disk_state()
        if (waits := local_etcd.files.start_delay_reason) or own.status is EtcdDataStatus.EMPTY:
            self._update_outage_reason(waits, {})
            return
        members = await list_known_members(local_etcd.this_host.url, local_etcd.tls)
        if is_ready_to_vote(members, own.member_id):
            await self.other_hosts.ask_for_vote(own.member_id, members)
        # etcd counts its majority by its own members, which may still include those of removed hosts.
        voters = [
            local_etcd.find_host(each) for each in members if each.member_id != own.member_id and not each.is_learner
        ]
        reports = await fetch_host_reports(self.other_hosts, (*local_etcd.other_hosts, *voters))
        of_voters = {each.address: reports[each.address] for each in (voters if members else local_etcd.other_hosts)}
        may_advise = may_advise_alone(members, own.member_id, local_etcd.hosts)
        alone_file = str(local_etcd.files.other_hosts_lost_flag_file.absolute()) if may_advise else ""
        step = decide_startup(local_etcd.this_host.address, own, local_etcd.addresses, reports).action
        if step is StartupAction.MOVE_ASIDE:
            self._request_restart("its data belongs to no member of the others")
        elif step is StartupAction.CONTINUE_ALONE:
            if not local_etcd.files.has_started_without_other_hosts:
                self._request_restart("an operator has declared the data of the other hosts lost")
        elif not self._switch_to_plaintext_if_needed(
            next((each for each in members if each.has_peer_url(local_etcd.this_host.url)), None), members
        ):
            problem = explain_no_majority(of_voters, configured_hosts=local_etcd.addresses, alone_file=alone_file)
            # Hosts that are not secured yet do not answer by TLS.
            self._update_outage_reason("" if local_etcd.files.has_plaintext_peer_port else problem, reports)

    def _switch_to_plaintext_if_needed(self, own: ListedEtcdMember | None, members: Sequence[ListedEtcdMember]) -> bool:
        """Restart etcd without peer TLS if the other hosts list it without TLS.

        Return whether that was needed.
        """
        if (
            own is None
            or self.local_etcd.files.has_plaintext_peer_port
            or not should_keep_peer_port_without_tls(own, members, self.local_etcd.this_host.url)
        ):
            return False
        self.local_etcd.files.record_plaintext_peer_port(is_ending=False)
        self._request_restart("the others know it without TLS, until all hosts are secured")
        return True

    async def _reconcile_members(self, status: EtcdStatus) -> bool:
        """Make the next change that aligns etcd's member list with the configured hosts.

        Return whether no change is needed.
        """
        local_etcd, members = self.local_etcd, await self._etcd_client.list_members()
        own = next((each for each in members if each.member_id == status.member_id), None)
        if own is None or self._switch_to_plaintext_if_needed(own, members):
            return False
        if local_etcd.is_member_on_other_host(own):
            local_etcd.files.record_damage()
            self._request_restart(f"its data is a copy of that of {own.peer_urls[0]}")
            return False
        if local_etcd.files.has_plaintext_peer_port:
            await self._switch_to_tls(own, members)
            return False
        if local_etcd.this_host.url not in own.peer_urls:
            await self._etcd_client.update_peer_url(own.member_id, local_etcd.this_host.url)
            self._log.info("the others now reach this host's etcd at %s", local_etcd.this_host.url)
        urls = [host.url for host in local_etcd.hosts]
        learners = [each for each in members if each.is_learner and each.has_peer_url(*urls)]
        now = time.monotonic()
        self._unstarted_member_first_seen_at = {
            each.member_id: self._unstarted_member_first_seen_at.get(each.member_id, now)
            for each in members
            if not each.name
        }
        recent = (
            each
            for each, since in self._unstarted_member_first_seen_at.items()
            if now < since + UNSTARTED_MEMBER_GRACE_S
        )
        # The list of such a member may be newer than that of this host.
        stay = {own.member_id, *recent, *await self.other_hosts.publish_host_list(own, members)}
        for each in learners:
            if is_ready_to_vote(await list_known_members(each.host.url, local_etcd.tls), each.member_id):
                await self._etcd_client.promote_learner(each.member_id)
        if unnamed := find_member_of_unconfigured_host(members, urls, stay):
            await self._remove_member_if_unneeded(unnamed)
        return unnamed is None and not learners

    async def _switch_to_tls(self, own: ListedEtcdMember, members: Sequence[ListedEtcdMember]) -> None:
        local_etcd = self.local_etcd
        if local_etcd.this_host.url not in own.peer_urls:
            reports = await fetch_host_reports(
                self.other_hosts, (each.host for each in members if each != own and each.name)
            )
            serving = [
                each.member_id for each in members if is_host_serving(reports.get(each.name, MissingReportReason.LOST))
            ]
            if not is_next_to_enable_peer_tls(own, members, serving):
                return
            await self._etcd_client.update_peer_url(own.member_id, local_etcd.this_host.url)
        local_etcd.files.record_plaintext_peer_port(is_ending=True)
        self._request_restart("it changes to TLS between the hosts")

    async def _remove_member_if_unneeded(self, member: ListedEtcdMember) -> None:
        """Remove a member whose host is no longer configured, so that it does not count for the majority."""
        asked = (*self.local_etcd.other_hosts, member.host) if member.name else self.local_etcd.other_hosts
        if should_remove_member(member, self.local_etcd.addresses, await fetch_host_reports(self.other_hosts, asked)):
            await self._etcd_client.remove_member(member.member_id)
            self._log.warning(
                "%s is not among the hosts any more: its member of etcd was removed", member.name or member.peer_urls[0]
            )

    async def _compare_data_with_other_hosts(self, status: EtcdStatus) -> None:
        """Compare this host's etcd data with that of the other hosts, and discard it if it is damaged.

        This runs after each start, and when etcd has found that the data differ.
        """
        members = [each for each in await self._etcd_client.list_members(is_linearizable=False) if not each.is_learner]
        if len(members) == 1 and not status.is_damaged:
            self._has_compared_data_with_other_hosts = True
            return
        asked = await asyncio.gather(
            *(fetch_data_digest(each.host.url, self.local_etcd.tls, status.revision) for each in members)
        )
        found = dict(zip((each.member_id for each in members), asked, strict=True))
        match check_data_consistency(found.pop(status.member_id, None), [*found.values()]):
            case DataComparisonVerdict.DISCARD_DATA:
                self.local_etcd.files.record_damage()
                self._request_restart("the data of this host is damaged, so it takes that of the others")
            case DataComparisonVerdict.CONTINUE:
                self._has_compared_data_with_other_hosts = True
                if status.is_damaged:
                    self._log.warning("all hosts that answer have the same data again")
                    await self._etcd_client.clear_corruption_alarm()
            case DataComparisonVerdict.WAIT if status.is_damaged:
                self._log.error("the data of the hosts differ, and etcd refuses all changes")
