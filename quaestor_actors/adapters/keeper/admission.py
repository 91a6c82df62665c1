"""Adds a host that has no etcd data yet to etcd as a learner, through one of its servers."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from quaestor_actors.adapters.keeper.hosts import (
    EtcdJoinParameters,
    LocalEtcd,
    OtherHostsClient,
    fetch_reports,
    is_serving,
)
from quaestor_actors.adapters.keeper.peer_port import list_known_members
from quaestor_actors.core.etcd.founding import EtcdMemberHost
from quaestor_actors.core.etcd.membership import (
    CannotJoinError,
    ListedEtcdMember,
    find_replaced,
    format_initial_cluster,
)
from quaestor_actors.core.store import StoreError, StoreUnavailableError

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdAdminClient

RETRY_DELAY_S = 0.5
MEMBER_CHANGE_TIMEOUT_S = 6.0
"""etcd may refuse to change its members for this long after a change. Another host's learner has as long to start."""


async def admit_host(
    newcomer: EtcdMemberHost, urls: Collection[str], store: EtcdAdminClient, local: LocalEtcd, others: OtherHostsClient
) -> EtcdJoinParameters:
    """Add a host as a learner. This runs either on that host, or on the host of the server behind `store`.

    `urls` are the peer URLs of all hosts, as the host of the server names them.

    Raises:
        CannotJoinError: it may not join.
        StoreError: etcd refuses the change, or does not answer.
    """
    end = time.monotonic() + MEMBER_CHANGE_TIMEOUT_S
    members = await store.list_members()
    # A host that fails again and again has a new id each time, so its URL counts.
    earlier = [each.host.url for each in members]
    while True:
        is_late = time.monotonic() > end
        unnamed = [each for each in members if each.name and not each.has_peer_url(*urls)]
        reports = await fetch_reports(others, (each.host for each in unnamed))
        active = [each.member_id for each in unnamed if is_serving(reports[each.name])]
        learners = [each for each in members if each.is_learner]
        active += [
            each.member_id
            for each in learners
            if not (is_late and each.has_peer_url(*earlier)) or await list_known_members(each.host.url, local.tls)
        ]
        try:
            if replaced := find_replaced(members, newcomer.url, urls, active_ids=active):
                await store.remove_member(replaced.member_id)
                text = "%s takes the place of the member %s of etcd"
                logging.getLogger("etcd").warning(text, newcomer.address, replaced.member_id)
            elif not learners:
                return describe_joining(await store.add_learner(newcomer.url), newcomer)
            elif is_late:
                raise CannotJoinError(f"{local.find_host(learners[0]).address} joins first")
            else:
                await asyncio.sleep(RETRY_DELAY_S)
        except StoreUnavailableError:
            if is_late:
                raise
            await asyncio.sleep(RETRY_DELAY_S)
        members = await store.list_members()


def describe_joining(members: Sequence[ListedEtcdMember], newcomer: EtcdMemberHost) -> EtcdJoinParameters:
    (own,) = (each for each in members if each.has_peer_url(newcomer.url))
    return EtcdJoinParameters(format_initial_cluster(members, newcomer.url, newcomer.address), own.member_id)


def explain_refusal(server: EtcdMemberHost, error: StoreError | CannotJoinError) -> str:
    remedy = (
        "; etcd adds a member only when all others have been connected for 5 s, so start or remove a lost host first"
        if "unhealthy cluster" in str(error)
        else ""
    )
    return f"{server.address} cannot take this host in: {error}{remedy}"
