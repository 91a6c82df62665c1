"""Adds a host that has no etcd data yet to the members of etcd, through one of its servers."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from quaestor_actors.adapters.keeper.hosts import (
    EtcdJoinParameters,
    LocalEtcd,
    OtherHostsClient,
    fetch_host_reports,
    is_host_serving,
)
from quaestor_actors.adapters.keeper.peer_port import EtcdClusterView, fetch_members
from quaestor_actors.core.etcd.founding import EtcdMemberHost
from quaestor_actors.core.etcd.membership import (
    CannotJoinError,
    ListedEtcdMember,
    NextStepToAdmitHost,
    format_initial_cluster,
    plan_admission,
)
from quaestor_actors.core.store import StoreError, StoreUnavailableError

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdAdminClient

MEMBER_CHANGE_RETRY_DELAY_S = 0.5
MEMBER_CHANGE_TIMEOUT_S = 6.0
"""The seconds for which adding or removing an etcd member is retried.

etcd may refuse such a change for that long after the previous one.
"""


class EtcdMemberAdmitter:
    """Adds a new host to etcd's member list, through an etcd server that is already a member.

    This code runs either on that server's host or on the new host.
    """

    def __init__(
        self, server: EtcdMemberHost, store: EtcdAdminClient, local_etcd: LocalEtcd, others: OtherHostsClient
    ) -> None:
        """Store the admitting server, a client for it, this host's etcd, and the client for the other hosts."""
        self._admitting_server, self._etcd_client, self._local_etcd, self._other_hosts = (
            server,
            store,
            local_etcd,
            others,
        )

    async def admit(self, newcomer: EtcdMemberHost, ticket: str, urls: Collection[str]) -> EtcdJoinParameters:
        """Add a host to the members of etcd.

        Args:
            newcomer: the host.
            ticket: its ticket.
            urls: the peer URLs of all hosts, as the host of the server names them.

        Raises:
            CannotJoinError: it may not join.
            StoreError: etcd refuses the change, or does not answer.
        """
        files, key = (
            self._local_etcd.files,
            build_admission_key(newcomer, self._admitting_server, self._local_etcd.this_host),
        )
        end = asyncio.get_running_loop().time() + MEMBER_CHANGE_TIMEOUT_S
        while True:
            is_expected = files.tickets_of_admitted_hosts.get(key) == ticket
            # There may be no majority without the newcomer.
            members = await (self._fetch_members_from_peer_port() if is_expected else self._etcd_client.list_members())
            unnamed = [each for each in members if each.name and not each.has_peer_url(*urls)]
            reports = await fetch_host_reports(self._other_hosts, (each.host for each in unnamed))
            serving = [each.member_id for each in unnamed if is_host_serving(reports[each.name])]
            change = plan_admission(members, newcomer.url, urls, is_expected=is_expected, serving_ids=serving)
            if change == NextStepToAdmitHost():
                return build_new_membership(members, newcomer)
            try:
                if change.member_id_to_remove_first:
                    await self._etcd_client.remove_member(change.member_id_to_remove_first)
                    text = "%s takes the place of the member %s of etcd"
                    logging.getLogger("etcd").warning(text, newcomer.address, change.member_id_to_remove_first)
                else:
                    # The answer may be lost, and the host asks again then.
                    files.record_admitted_ticket(key, ticket)
                    await self._etcd_client.add_member(newcomer.url)
            except StoreUnavailableError:
                if asyncio.get_running_loop().time() > end:
                    raise
                await asyncio.sleep(MEMBER_CHANGE_RETRY_DELAY_S)

    async def _fetch_members_from_peer_port(self) -> Sequence[ListedEtcdMember]:
        found = await fetch_members(self._admitting_server.url, self._local_etcd.tls)
        if not isinstance(found, EtcdClusterView):
            raise StoreUnavailableError(f"its etcd does not answer at {self._admitting_server.url}")
        return found.members


def build_admission_key(newcomer: EtcdMemberHost, server: EtcdMemberHost, this: EtcdMemberHost) -> str:
    """Return the key under which a new host's join ticket is saved when one etcd server admits it.

    Each admitting server has its own key, because another server may still list the host's previous etcd member.
    """
    return newcomer.url if server == this else f"{newcomer.url} at {server.url}"


def build_new_membership(members: Sequence[ListedEtcdMember], newcomer: EtcdMemberHost) -> EtcdJoinParameters:
    """Return etcd's `--initial-cluster` value and the member id for a newly added host."""
    (own,) = (each for each in members if each.has_peer_url(newcomer.url))
    return EtcdJoinParameters(format_initial_cluster(members, newcomer.url, newcomer.address), own.member_id)


def explain_refused_admission(server: EtcdMemberHost, error: StoreError | CannotJoinError) -> str:
    """Return the message that says why an etcd server has not added this host as a member."""
    remedy = (
        "; etcd adds a member only when all others have been connected for 5 s, so start or remove a lost host first"
        if "unhealthy cluster" in str(error)
        else ""
    )
    return f"{server.address} cannot take this host in: {error}{remedy}"
