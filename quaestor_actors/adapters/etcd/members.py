"""The admin requests with which a keeper manages an etcd: membership, compaction, defragmentation, alarms."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Final

import grpc

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.stubs import etcdrpc, is_learner, parse_status
from quaestor_actors.core.etcd.membership import ListedEtcdMember
from quaestor_actors.core.etcd.upkeep import EtcdStatus

CHANGE_TIMEOUT_S: Final = 5.0
"""etcd refuses to change its members until all have been connected for 5 s."""
DEFRAGMENT_TIMEOUT_S: Final = 300.0
PADDING_WRITERS: Final = 20
"""This many empty log entries are written concurrently, so that they share one disk sync."""

_MISSING_KEY: Final = b"quaestor/etcd/none"
_NO_SPACE_ALARM: Final = 1
_CORRUPT_ALARM: Final = 2


class EtcdAdminClient(EtcdStore):
    """It raises the errors of a store."""

    async def list_members(self, *, is_linearizable: bool = True) -> tuple[ListedEtcdMember, ...]:
        """Return the members of the etcd cluster, as a majority of its servers knows them.

        Without `is_linearizable`, return them as this server alone knows them.
        """
        async with self._connected() as connection:
            if is_linearizable:
                # The list itself is that of one server, which may be behind. It is up to date after this read.
                first = etcdrpc.RangeRequest(key=self._readable_key, keys_only=True)
                await connection.call_unary(connection.kv.Range, first)
            found = await connection.call_unary(connection.cluster.MemberList, etcdrpc.MemberListRequest())
        return tuple(map(_parse_member, found.members))

    async def remove_member(self, member_id: str) -> None:
        request = etcdrpc.MemberRemoveRequest(ID=int(member_id, 16))
        await self._call(lambda each: each.cluster.MemberRemove, request, CHANGE_TIMEOUT_S)

    async def add_learner(self, url: str) -> tuple[ListedEtcdMember, ...]:
        """Add a member without a vote, and return all members."""
        request = etcdrpc.MemberAddRequest(peerURLs=[url])
        request.MergeFromString(b"\x10\x01")  # Sets the field 2, `isLearner`, which the stubs lack.
        found = await self._call(lambda each: each.cluster.MemberAdd, request, CHANGE_TIMEOUT_S)
        return tuple(map(_parse_member, found.members))

    async def promote_learner(self, member_id: str) -> None:
        """Give a learner its vote. etcd refuses if the learner is far behind, but not if it has ended."""
        # The stubs lack this request. It has the same field as that of a removal.
        request = etcdrpc.MemberRemoveRequest(ID=int(member_id, 16)).SerializeToString()
        await self._call(lambda each: each.promote_member, request, CHANGE_TIMEOUT_S)

    async def update_peer_url(self, member_id: str, url: str) -> None:
        request = etcdrpc.MemberUpdateRequest(ID=int(member_id, 16), peerURLs=[url])
        await self._call(lambda each: each.cluster.MemberUpdate, request, CHANGE_TIMEOUT_S)

    async def move_leader(self, member_id: str) -> None:
        """Only the leader accepts this request."""
        request = etcdrpc.MoveLeaderRequest(targetID=int(member_id, 16))
        await self._call(lambda each: each.maintenance.MoveLeader, request, CHANGE_TIMEOUT_S)

    async def read_status(self) -> EtcdStatus:
        return parse_status(await self._call(lambda each: each.maintenance.Status, etcdrpc.StatusRequest()))

    async def read_compacted_revision(self) -> int:
        """The server reads its whole database for this."""
        answer = await self._call(lambda each: each.maintenance.HashKV, etcdrpc.HashKVRequest(), DEFRAGMENT_TIMEOUT_S)
        return max(0, int(answer.compact_revision))

    async def compact(self, revision: int) -> None:
        """Ask etcd to discard its history before a revision, unless it has already done so.

        etcd does that soon, and all current values stay.
        """
        # If it is to wait for the end of that, 3.5.1 saves its database at a moment at which it must not:
        # https://github.com/etcd-io/etcd/blob/v3.5.1/server/etcdserver/v3_server.go#L240
        async with self._connected(CHANGE_TIMEOUT_S) as connection:
            try:
                request = etcdrpc.CompactionRequest(revision=revision)
                await connection.call_unary(connection.kv.Compact, request, timeout_s=CHANGE_TIMEOUT_S)
            except grpc.aio.AioRpcError as error:
                if "has been compacted" not in (error.details() or ""):
                    raise

    async def await_defragmentation(self) -> None:
        """A server that defragments answers this read only afterwards."""
        request = etcdrpc.RangeRequest(key=_MISSING_KEY, serializable=True)
        await self._call(lambda each: each.kv.Range, request, DEFRAGMENT_TIMEOUT_S)

    async def defragment(self) -> None:
        """Have the etcd server rewrite its database file without the free pages.

        It answers no read or write meanwhile.
        """
        await self._call(lambda each: each.maintenance.Defragment, etcdrpc.DefragmentRequest(), DEFRAGMENT_TIMEOUT_S)

    async def pad_log(self, count: int) -> None:
        """Lengthen etcd's Raft log by `count` entries that change no data, by deleting a key that does not exist."""
        request, left = etcdrpc.DeleteRangeRequest(key=_MISSING_KEY), iter(range(count))

        async def write() -> None:
            for _ in left:
                await self._call(lambda each: each.kv.DeleteRange, request, CHANGE_TIMEOUT_S)

        for result in await asyncio.gather(*(write() for _ in range(PADDING_WRITERS)), return_exceptions=True):
            if result is not None:
                raise result

    async def clear_space_alarm(self) -> None:
        await self._clear_alarm(_NO_SPACE_ALARM)

    async def clear_corruption_alarm(self) -> None:
        await self._clear_alarm(_CORRUPT_ALARM)

    async def _clear_alarm(self, kind: int) -> None:
        async with self._connected() as connection:
            ask = partial(connection.call_unary, connection.maintenance.Alarm)
            for alarm in (await ask(etcdrpc.AlarmRequest(alarm=kind))).alarms:
                action = etcdrpc.AlarmRequest.DEACTIVATE
                await ask(etcdrpc.AlarmRequest(action=action, memberID=alarm.memberID, alarm=alarm.alarm))


def _parse_member(member: Any) -> ListedEtcdMember:
    return ListedEtcdMember(
        member_id=f"{member.ID:x}",
        name=member.name,
        peer_urls=tuple(member.peerURLs),
        client_urls=tuple(member.clientURLs),
        is_learner=is_learner(member),
    )
