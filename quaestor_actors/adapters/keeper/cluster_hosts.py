"""Lets the keeper query the other hosts of a cluster's etcd.

The hosts listen only on etcd's client port and peer port, so the keeper asks their etcd servers directly. While a
host's etcd has not started, the module `waiting_port` answers at its peer port. An etcd server cannot tell which hosts
are in its host's configuration, so each keeper publishes that list in an etcd key.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Final

from quaestor_actors.adapters.keeper.admission import admit_host, describe_joining, explain_refusal
from quaestor_actors.adapters.keeper.hosts import EtcdJoinParameters, LocalEtcd
from quaestor_actors.adapters.keeper.peer_port import EtcdClusterView, fetch_members
from quaestor_actors.core.etcd.exposure import parse_url
from quaestor_actors.core.etcd.founding import (
    EtcdDataStatus,
    EtcdDiskState,
    EtcdHostReport,
    EtcdMemberHost,
    MissingReportReason,
    build_cluster_token,
    compute_member_id,
)
from quaestor_actors.core.etcd.membership import CannotJoinError, ListedEtcdMember, is_awaited_voter
from quaestor_actors.core.etcd.upkeep import UpkeepRules
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import Delete, KeyValue, Put, StoreDeniedError, StoreError, StoreUnavailableError

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdAdminClient

HOSTS_KEY_PREFIX: Final = "quaestor/etcd/hosts/"
"""Under this prefix and its id, each member publishes the URLs of its configured hosts."""
RESPONSE_TIMEOUT_S: Final = 1.0


class ClusterEtcdHostsClient:
    """The `OtherHostsClient` of a cluster."""

    def __init__(
        self,
        local_etcd: LocalEtcd,
        spec: StoreSpec,
        rules: UpkeepRules,
        *,
        environ: Mapping[str, str],
        has_cookie: bool,
    ) -> None:
        """`spec` has the certificates and the user for etcd's clients. With `has_cookie`, they come from the cookie."""
        self._local = local_etcd
        self._spec = spec
        self._rules = rules
        self._environ = environ
        self._has_cookie = has_cookie
        self._clients: dict[tuple[str, int], EtcdAdminClient] = {}

    async def fetch_report(self, host: EtcdMemberHost) -> EtcdHostReport | MissingReportReason:
        known = await fetch_members(host.url, self._local.tls)
        if not isinstance(known, EtcdClusterView):
            return MissingReportReason.LOST if known is MissingReportReason.FOREIGN and not self._has_cookie else known
        own, files = self._local.files.read_state(), self._local.files
        url = self._local.this_host.url
        if own.random_bootstrap_id and (listed := known.find_member(url)) and (listed.name or not listed.is_learner):
            # An operator may have added this host with etcdctl. It may then join although the others do not name it.
            # Its own failed join gives it no such right.
            files.record_listed()
        certain, named = await self._fetch_lists(known, host)

        def is_original(member: ListedEtcdMember) -> bool:
            """Return whether this host's data is a copy of the member's."""
            return member.member_id == own.member_id and self._local.is_elsewhere(member)

        has_served = any(each.client_urls for each in known.members)
        founder = compute_member_id(url, build_cluster_token(own.bootstrap_id_by_founding_host))
        return EtcdHostReport(
            disk=EtcdDiskState(
                status=EtcdDataStatus.MEMBER if has_served else EtcdDataStatus.FOUNDING,
                bootstrap_id_by_founding_host=own.bootstrap_id_by_founding_host
                if any(each.member_id == founder for each in known.members)
                else {},
                cluster_id=known.cluster_id,
            ),
            hosts=frozenset(named),
            members=None if certain is None else frozenset(each.member_id for each in certain if not is_original(each)),
            bootstrap_ids_of_admitted_hosts=frozenset(
                [own.random_bootstrap_id] if is_awaited_voter(known.members, url) else []
            ),
            is_requesting_host_an_etcd_member=files.was_listed,
        )

    async def _fetch_lists(
        self, known: EtcdClusterView, host: EtcdMemberHost
    ) -> tuple[Sequence[ListedEtcdMember] | None, Mapping[str, str]]:
        """Fetch the member list of another host's etcd, and the hosts in that host's configuration.

        The member list is None if that etcd has no majority.
        """
        addresses = {each.url: each.address for each in self._local.hosts}
        # Without a key, such as that of an earlier version, the members stand for the list.
        named = {addresses.get(each.host.url, each.name): each.host.url for each in known.members}
        server = known.find_member(host.url)
        if server is None or (store := self._get_client(server)) is None:
            return None, named
        try:
            entries = (await store.get(HOSTS_KEY_PREFIX + server.member_id)).entries
            return await store.list_members(is_linearizable=False), _decode_urls(entries[0]) if entries else named
        except StoreDeniedError:
            # etcd checks the user only when a majority has confirmed the read.
            return known.members, named
        except StoreError:
            return None, named

    async def admit(self, host: EtcdMemberHost) -> EtcdJoinParameters | None:
        this, known = self._local.this_host, await fetch_members(host.url, self._local.tls)
        server = known.find_member(host.url) if isinstance(known, EtcdClusterView) else None
        if not isinstance(known, EtcdClusterView) or server is None or (store := self._get_client(server)) is None:
            return None
        if is_awaited_voter(known.members, this.url):
            return describe_joining(known.members, this)
        urls = list((await self._fetch_lists(known, host))[1].values())
        if this.url not in urls and self._local.files.was_listed:
            urls = [this.url, *(each.host.url for each in known.members)]
        try:
            return await admit_host(this, urls, store, self._local, self)
        except StoreDeniedError as error:
            own = known.find_member(this.url)
            if own is not None and not own.name:
                return describe_joining(known.members, this)
            remove = "" if own is None else f"etcdctl member remove {own.member_id}, then "
            remedy = f"as etcd's user root, run: {remove}etcdctl member add {this.address} --peer-urls={this.url}"
            raise CannotJoinError(f"{explain_refusal(host, error)}; {remedy}") from error
        except (StoreError, CannotJoinError) as error:
            raise CannotJoinError(explain_refusal(host, error)) from error

    async def ask_for_vote(self, member_id: str, members: Sequence[ListedEtcdMember]) -> None:
        """Have etcd's leader promote this host's learner. Another server would forward that without the user."""
        for store in filter(None, map(self._get_client, members)):
            with suppress(StoreUnavailableError):
                if (await store.read_status()).is_leader:
                    await store.promote_learner(member_id)

    async def defragment(self, host: EtcdMemberHost, *, is_quiet: bool) -> bool | None:
        from quaestor_actors.adapters.keeper.maintenance import defragment  # noqa: PLC0415 - as in `_get_client`

        known = await fetch_members(host.url, self._local.tls)
        server = known.find_member(host.url) if isinstance(known, EtcdClusterView) else None
        if server is None or (store := self._get_client(server)) is None:
            return None
        try:
            return await defragment(store, self._rules, is_quiet=is_quiet)
        except StoreError as error:
            logging.getLogger("etcd").info("cannot defragment the etcd of %s: %s", host.address, error)
            return None

    async def publish_hosts(self, own: ListedEtcdMember, members: Sequence[ListedEtcdMember]) -> Collection[str]:
        """It also deletes the keys of members that have left."""
        if (store := self._get_client(own)) is None:
            return ()
        found = {
            entry.key.removeprefix(HOSTS_KEY_PREFIX): entry for entry in (await store.range(HOSTS_KEY_PREFIX)).entries
        }
        gone = found.keys() - {each.member_id for each in members}
        changes: list[Put | Delete] = [Delete(key=HOSTS_KEY_PREFIX + each) for each in gone]
        value, known = json.dumps(dict(self._local.hosts), sort_keys=True), found.get(own.member_id)
        is_current = known is not None and known.value == value
        # A member that has never had others needs no key.
        if not is_current and (found or len(members) > 1 or self._local.other_hosts):
            changes.append(Put(key=HOSTS_KEY_PREFIX + own.member_id, value=value))
        if changes:
            await store.transact(changes)
        revision = known.mod_revision if known is not None and is_current else inf
        return [member_id for member_id, entry in found.items() if entry.mod_revision > revision]

    async def close(self) -> None:
        for store in self._clients.values():
            await store.close()

    def _get_client(self, member: ListedEtcdMember) -> EtcdAdminClient | None:
        """Return None if the member has never served."""
        url = next(filter(None, map(parse_url, member.client_urls)), None)
        if url is None:
            return None
        # Imported only where it is needed, because gRPC would delay the start of a single etcd.
        from quaestor_actors.adapters.etcd.members import EtcdAdminClient  # noqa: PLC0415

        endpoint = url.host, url.port
        if endpoint not in self._clients:
            spec = replace(self._spec, endpoints=(endpoint,))
            log = logging.getLogger("keeper.etcd")
            self._clients[endpoint] = EtcdAdminClient(
                spec, environ=self._environ, log=log, response_timeout_s=RESPONSE_TIMEOUT_S
            )
        return self._clients[endpoint]


def _decode_urls(entry: KeyValue) -> dict[str, str]:
    try:
        return {str(address): str(url) for address, url in json.loads(entry.value).items()}
    except ValueError, AttributeError:
        # Another program has written the key. Its keeper corrects that.
        return {}
