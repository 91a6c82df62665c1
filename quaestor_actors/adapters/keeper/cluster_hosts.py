"""The other hosts of a cluster's etcd. They have no port besides etcd's two, so the keeper asks the etcds themselves.

A host whose etcd has not started answers at its port for peers (`waiting_port`). An etcd does not know which hosts its
configuration names, so each keeper writes that into a key.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Final

from quaestor_actors.adapters.keeper.admission import Admitter, describe_place, explain_refusal, invitation_key
from quaestor_actors.adapters.keeper.hosts import Admitted, KeptEtcd
from quaestor_actors.adapters.keeper.peer_port import KnownCluster, ask_members
from quaestor_actors.core.etcd.exposure import parse_url
from quaestor_actors.core.etcd.founding import (
    DiskState,
    Host,
    HostReport,
    Silence,
    Standing,
    compute_member_id,
    founding_token,
)
from quaestor_actors.core.etcd.membership import CannotJoinError, ListedMember
from quaestor_actors.core.etcd.upkeep import UpkeepRules
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import Delete, KeyValue, Put, StoreDeniedError, StoreError

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdMembers

PREFIX: Final = "quaestor/etcd/hosts/"
"""The number of a member follows. The value has the URL of each host that its configuration names, by address."""
ANSWER_S: Final = 1.0
_PAIR: Final = 2


class ClusterHosts:
    """Implements `OtherHosts` for a cluster."""

    def __init__(
        self, kept: KeptEtcd, spec: StoreSpec, rules: UpkeepRules, *, environ: Mapping[str, str], has_cookie: bool
    ) -> None:
        """Connect to nothing yet.

        Args:
            kept: the member on this host.
            spec: has the certificates and the user for etcd's clients.
            rules: the limits of all members.
            environ: may have the user and the password.
            has_cookie: whether the certificates come from the cookie.
        """
        self._kept, self._spec, self._rules, self._environ, self._has_cookie = kept, spec, rules, environ, has_cookie
        self._stores: dict[tuple[str, int], EtcdMembers] = {}

    async def report(self, host: Host) -> HostReport | Silence:
        """Return what a host has, or why it does not say so."""
        known = await ask_members(host.url, self._kept.tls)
        if not isinstance(known, KnownCluster):
            return Silence.LOST if known is Silence.FOREIGN and not self._has_cookie else known
        own, files = self._kept.files.state(), self._kept.files
        if own.ticket:
            self._note_place(known, host, own.ticket)
        certain, named = await self._ask_server(known, host)

        def is_copied(member: ListedMember) -> bool:
            return member.member_id == own.member_id and self._kept.is_of_other_host(member)

        has_served = any(each.client_urls for each in known.members)
        founder = compute_member_id(self._kept.this.url, founding_token(own.founders))
        return HostReport(
            disk=DiskState(
                standing=Standing.MEMBER if has_served else Standing.FOUNDING,
                founders=own.founders if any(each.member_id == founder for each in known.members) else {},
                cluster_id=known.cluster_id,
            ),
            hosts=frozenset(named),
            members=None if certain is None else frozenset(m.member_id for m in certain if not is_copied(m)),
            invited=frozenset(filter(None, [files.invited.get(self._invitation_key(host))])),
            knows_asker=files.was_listed,
        )

    def _note_place(self, known: KnownCluster, host: Host, ticket: str) -> None:
        """Note that this host is a member, or was added with etcdctl, whatever the configurations of the others say."""
        if (own := known.find(self._kept.this.url)) is None:
            return
        self._kept.files.note_listed()
        # Two members have no majority without this one. The other one has every write, so the place is safe to take.
        if len(known.members) == _PAIR and not own.name:
            self._kept.files.invite(self._invitation_key(host), ticket)

    async def _ask_server(
        self, known: KnownCluster, host: Host
    ) -> tuple[Sequence[ListedMember] | None, Mapping[str, str]]:
        """Return the members that a majority knows, None if the server has none; and the hosts that its host names."""
        addresses = {each.url: each.address for each in self._kept.hosts}
        # Without a key, such as that of an earlier version, the members stand for the list.
        named = {addresses.get(each.host.url, each.name): each.host.url for each in known.members}
        server = known.find(host.url)
        if server is None or (store := self._store_of(server)) is None:
            return None, named
        try:
            entries = (await store.get(PREFIX + server.member_id)).entries
            return await store.members(is_certain=False), _decode(entries[0]) if entries else named
        except StoreDeniedError:
            # etcd checks the user only when a majority has confirmed the read.
            return known.members, named
        except StoreError:
            return None, named

    async def admit(self, host: Host, ticket: str) -> Admitted | None:
        """Make this host a member, through the etcd of another one; None: that does not answer.

        Raises:
            CannotJoinError: it refuses.
        """
        this, known = self._kept.this, await ask_members(host.url, self._kept.tls)
        server = known.find(host.url) if isinstance(known, KnownCluster) else None
        if not isinstance(known, KnownCluster) or server is None or (store := self._store_of(server)) is None:
            return None
        urls = list((await self._ask_server(known, host))[1].values())
        if this.url not in urls and self._kept.files.was_listed:
            urls = [this.url, *(each.host.url for each in known.members)]
        try:
            return await Admitter(host, store, self._kept, self).admit(this, ticket, urls)
        except StoreDeniedError as error:
            own = known.find(this.url)
            if own is not None and not own.name:
                return describe_place(known.members, this)
            remove = "" if own is None else f"etcdctl member remove {own.member_id}, then "
            remedy = f"as etcd's user root, run: {remove}etcdctl member add {this.address} --peer-urls={this.url}"
            raise CannotJoinError(f"{explain_refusal(host, error)}; {remedy}") from error
        except (StoreError, CannotJoinError) as error:
            raise CannotJoinError(explain_refusal(host, error)) from error

    async def defragment(self, host: Host, *, is_quiet: bool) -> bool | None:
        """Defragment the file of a host if it needs that; return whether it has room then, None if it does not say."""
        from quaestor_actors.adapters.keeper.care import defragment  # noqa: PLC0415 - as in `_store_of`

        known = await ask_members(host.url, self._kept.tls)
        server = known.find(host.url) if isinstance(known, KnownCluster) else None
        if server is None or (store := self._store_of(server)) is None:
            return None
        try:
            return await defragment(store, self._rules, is_quiet=is_quiet)
        except StoreError as error:
            logging.getLogger("etcd").info("cannot defragment the etcd of %s: %s", host.address, error)
            return None

    async def announce(self, own: ListedMember, members: Sequence[ListedMember]) -> Collection[str]:
        """Write which hosts this one names, and delete the keys of members that have left. See `OtherHosts`."""
        if (store := self._store_of(own)) is None:
            return ()
        found = {entry.key.removeprefix(PREFIX): entry for entry in (await store.range(PREFIX)).entries}
        gone = found.keys() - {each.member_id for each in members}
        changes: list[Put | Delete] = [Delete(key=PREFIX + each) for each in gone]
        value, known = json.dumps(dict(self._kept.hosts), sort_keys=True), found.get(own.member_id)
        is_current = known is not None and known.value == value
        # A member that has never had others needs no key.
        if not is_current and (found or len(members) > 1 or self._kept.others):
            changes.append(Put(key=PREFIX + own.member_id, value=value))
        if changes:
            await store.transact(changes)
        revision = known.mod_revision if known is not None and is_current else inf
        return [member_id for member_id, entry in found.items() if entry.mod_revision > revision]

    async def close(self) -> None:
        """Close all connections."""
        for store in self._stores.values():
            await store.close()

    def _invitation_key(self, server: Host) -> str:
        return invitation_key(self._kept.this, server, self._kept.this)

    def _store_of(self, member: ListedMember) -> EtcdMembers | None:
        """Return the way to a member for clients; None: it has never served."""
        url = next(filter(None, map(parse_url, member.client_urls)), None)
        if url is None:
            return None
        # Imported only where it is needed, because gRPC would delay the start of a single etcd.
        from quaestor_actors.adapters.etcd.members import EtcdMembers  # noqa: PLC0415

        endpoint = url.host, url.port
        if endpoint not in self._stores:
            spec = replace(self._spec, endpoints=(endpoint,))
            log = logging.getLogger("keeper.etcd")
            self._stores[endpoint] = EtcdMembers(spec, environ=self._environ, log=log, response_timeout_s=ANSWER_S)
        return self._stores[endpoint]


def _decode(entry: KeyValue) -> dict[str, str]:
    try:
        return {str(address): str(url) for address, url in json.loads(entry.value).items()}
    except (ValueError, AttributeError):
        # Another program has written the key. Its keeper corrects that.
        return {}
