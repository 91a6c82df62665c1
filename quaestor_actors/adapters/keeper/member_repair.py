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

from quaestor_actors.adapters.keeper.hosts import LocalEtcd, OtherHostsClient, fetch_reports, is_serving
from quaestor_actors.adapters.keeper.peer_port import fetch_digest, list_known_members
from quaestor_actors.core.etcd.damage import DataVerdict, compare_data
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
    find_unconfigured,
    is_next_for_tls,
    is_ready_to_vote,
    may_advise_alone,
    may_remove,
    needs_plain_port,
)
from quaestor_actors.core.etcd.upkeep import EtcdStatus

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdAdminClient

MEMBER_CHECK_INTERVAL_S: Final = 30.0
"""It holds while the members need no correction."""
UNSTARTED_MEMBER_GRACE_S: Final = 600.0
"""How long a member that has never run stays in the list. An operator may add it before its host."""
RESTART_RETRY_S: Final = 60.0
"""After this time, a restart that has not happened is requested again."""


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
        """`store` is a client for this host's member, and `restart` restarts that member, given a reason.

        `report` gets each new reason for which it does not serve, or "" if it does or the reason is unknown.
        """
        self.local_etcd, self.other_hosts = local_etcd, other_hosts
        self._report = report
        self._outage: str | None = None
        self.reports: Mapping[str, EtcdHostReport | MissingReportReason] = {}
        """The reports of the other hosts by address, while etcd runs but does not serve."""
        self._client, self._restart = store, restart
        self._member_id = ""
        self._unstarted_since: dict[str, float] = {}
        """The time at which each etcd member that has never run was first seen, by member id."""
        self._start_id = ""
        """After a new start of etcd, the data is compared again, and the next check and restart need not wait."""
        self._has_compared = False
        self._check_at = self._restart_at = -inf
        self._log = logging.getLogger("etcd")

    def update_hosts(self, local_etcd: LocalEtcd, other_hosts: OtherHostsClient) -> None:
        if local_etcd.hosts != self.local_etcd.hosts:
            self.check_soon()
        self.local_etcd, self.other_hosts = local_etcd, other_hosts

    def check_soon(self) -> None:
        """Check the members with etcd's next status."""
        self._check_at = -inf

    def is_own(self, status: EtcdStatus) -> bool:
        """Return whether a status comes from the member in this host's data, and not from another etcd at its port."""
        if status.member_id != self._member_id:
            self._member_id = self.local_etcd.files.read_state().member_id
        return status.member_id == self._member_id

    async def is_running(self, host: EtcdMemberHost) -> bool:
        """An etcd lists its members even while it defragments."""
        return bool(await list_known_members(host.url, self.local_etcd.tls))

    async def check(self, status: EtcdStatus | None) -> None:
        """Run the checks that are due. `status` is None if this host's etcd does not answer."""
        if (start := self.local_etcd.files.start_id) != self._start_id:
            self._start_id, self._has_compared = start, False
            self._check_at = self._restart_at = -inf
        if status is None or not status.has_leader or status.is_learner:
            await self._diagnose()
            return
        self._set_outage("", {})
        if time.monotonic() >= self._check_at:
            self.local_etcd.files.record_serving()
            # The time is set first, so that a call of `check_soon` during the check counts.
            self._check_at, is_settled = time.monotonic() + MEMBER_CHECK_INTERVAL_S, False
            try:
                is_settled = await self._reconcile(status)
            finally:
                if not is_settled:
                    self.check_soon()
        if status.is_damaged or not self._has_compared:
            await self._compare_data(status)

    def _set_outage(self, problem: str, reports: Mapping[str, EtcdHostReport | MissingReportReason]) -> None:
        self.reports = reports
        if problem != self._outage:
            self._outage = problem
            self._report(problem)

    def _request_restart(self, reason: str) -> None:
        if time.monotonic() >= self._restart_at:
            self._restart_at = time.monotonic() + RESTART_RETRY_S
            self._log.warning("etcd restarts: %s", reason)
            self._restart(reason)

    async def _diagnose(self) -> None:
        """Find out why etcd does not serve, and restart it if it cannot use its data as it is."""
        local_etcd, own = self.local_etcd, self.local_etcd.files.read_state()
        if (waits := local_etcd.files.wait_reason) or own.status is EtcdDataStatus.EMPTY:
            self._set_outage(waits, {})
            return
        members = await list_known_members(local_etcd.this_host.url, local_etcd.tls)
        if is_ready_to_vote(members, own.member_id):
            await self.other_hosts.ask_for_vote(own.member_id, members)
        # etcd counts its majority by its own members, which may still include those of removed hosts.
        voters = [
            local_etcd.find_host(each) for each in members if each.member_id != own.member_id and not each.is_learner
        ]
        reports = await fetch_reports(self.other_hosts, (*local_etcd.other_hosts, *voters))
        of_voters = {each.address: reports[each.address] for each in (voters if members else local_etcd.other_hosts)}
        may_advise = may_advise_alone(members, own.member_id, local_etcd.hosts)
        alone_file = str(local_etcd.files.alone_file.absolute()) if may_advise else ""
        step = decide_startup(local_etcd.this_host.address, own, local_etcd.addresses, reports).action
        listed = next((each for each in members if each.has_peer_url(local_etcd.this_host.url)), None)
        if step is StartupAction.MOVE_ASIDE:
            self._request_restart("its data belongs to no member of the others")
        elif step is StartupAction.CONTINUE_ALONE:
            if not local_etcd.files.has_started_alone:
                self._request_restart("an operator has declared the data of the other hosts lost")
        elif not self._drop_tls_if_needed(listed, members):
            problem = explain_no_majority(of_voters, configured_hosts=local_etcd.addresses, alone_file=alone_file)
            # Hosts that are not secured yet do not answer by TLS.
            self._set_outage("" if local_etcd.files.has_plain_port else problem, reports)

    def _drop_tls_if_needed(self, own: ListedEtcdMember | None, members: Sequence[ListedEtcdMember]) -> bool:
        """Restart etcd without TLS between the hosts if the others list it so, and return whether that was needed."""
        if (
            own is None
            or self.local_etcd.files.has_plain_port
            or not needs_plain_port(own, members, self.local_etcd.this_host.url)
        ):
            return False
        self.local_etcd.files.record_plain_port(is_ending=False)
        self._request_restart("the others know it without TLS, until all hosts are secured")
        return True

    async def _reconcile(self, status: EtcdStatus) -> bool:
        """Make the next change that aligns etcd's members with the configured hosts. Return whether none is needed."""
        local_etcd, members = self.local_etcd, await self._client.list_members()
        own = next((each for each in members if each.member_id == status.member_id), None)
        if own is None or self._drop_tls_if_needed(own, members):
            return False
        if local_etcd.is_elsewhere(own):
            local_etcd.files.record_damage()
            self._request_restart(f"its data is a copy of that of {own.peer_urls[0]}")
            return False
        if local_etcd.files.has_plain_port:
            await self._switch_to_tls(own, members)
            return False
        if local_etcd.this_host.url not in own.peer_urls:
            await self._client.update_peer_url(own.member_id, local_etcd.this_host.url)
            self._log.info("the others now reach this host's etcd at %s", local_etcd.this_host.url)
        urls = [host.url for host in local_etcd.hosts]
        learners = [each for each in members if each.is_learner and each.has_peer_url(*urls)]
        now = time.monotonic()
        self._unstarted_since = {
            each.member_id: self._unstarted_since.get(each.member_id, now) for each in members if not each.name
        }
        recent = (each for each, since in self._unstarted_since.items() if now < since + UNSTARTED_MEMBER_GRACE_S)
        # The list of such a member may be newer than that of this host.
        stay = {own.member_id, *recent, *await self.other_hosts.publish_hosts(own, members)}
        for each in learners:
            if is_ready_to_vote(await list_known_members(each.host.url, local_etcd.tls), each.member_id):
                await self._client.promote_learner(each.member_id)
        if unnamed := find_unconfigured(members, urls, stay):
            await self._remove_if_agreed(unnamed)
        return unnamed is None and not learners

    async def _switch_to_tls(self, own: ListedEtcdMember, members: Sequence[ListedEtcdMember]) -> None:
        local_etcd = self.local_etcd
        if local_etcd.this_host.url not in own.peer_urls:
            reports = await fetch_reports(
                self.other_hosts, (each.host for each in members if each != own and each.name)
            )
            serving = [
                each.member_id for each in members if is_serving(reports.get(each.name, MissingReportReason.LOST))
            ]
            if not is_next_for_tls(own, members, serving):
                return
            await self._client.update_peer_url(own.member_id, local_etcd.this_host.url)
        local_etcd.files.record_plain_port(is_ending=True)
        self._request_restart("it changes to TLS between the hosts")

    async def _remove_if_agreed(self, member: ListedEtcdMember) -> None:
        """Remove a member whose host is no longer configured, so that it does not count for the majority."""
        asked = (*self.local_etcd.other_hosts, member.host) if member.name else self.local_etcd.other_hosts
        if may_remove(member, self.local_etcd.addresses, await fetch_reports(self.other_hosts, asked)):
            await self._client.remove_member(member.member_id)
            self._log.warning(
                "%s is not among the hosts any more: its member of etcd was removed", member.name or member.peer_urls[0]
            )

    async def _compare_data(self, status: EtcdStatus) -> None:
        """Discard this host's data if it is damaged. This runs after each start, and when etcd finds a difference."""
        members = [each for each in await self._client.list_members(is_linearizable=False) if not each.is_learner]
        if len(members) == 1 and not status.is_damaged:
            self._has_compared = True
            return
        asked = await asyncio.gather(
            *(fetch_digest(each.host.url, self.local_etcd.tls, status.revision) for each in members)
        )
        found = dict(zip((each.member_id for each in members), asked, strict=True))
        match compare_data(found.pop(status.member_id, None), [*found.values()]):
            case DataVerdict.DISCARD_DATA:
                self.local_etcd.files.record_damage()
                self._request_restart("the data of this host is damaged, so it takes that of the others")
            case DataVerdict.CONTINUE:
                self._has_compared = True
                if status.is_damaged:
                    self._log.warning("all hosts that answer have the same data again")
                    await self._client.clear_corruption_alarm()
            case DataVerdict.WAIT if status.is_damaged:
                self._log.error("the data of the hosts differ, and etcd refuses all changes")
