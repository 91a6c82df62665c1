"""Implements the shared key-value store on etcd, through etcd's API v3.

It uses the generated stubs of the package `etcd-sdk-python` (imported as `pyetcd`) with `grpc.aio`. The package's own
client is not used, because it needs threads and fails in outages: it avoids an endpoint for minutes after one error,
its watches end silently or block each other, it reports success for renewing an expired lease, and it never renews an
expired auth token.

The store uses one endpoint at a time. When that endpoint fails, the store closes the connection, watches included, and
the next call goes to the next endpoint. The store retries a call only after an expired login. All other retries are
left to the caller, which knows what is safe to repeat.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, assert_never

import grpc

from quaestor_actors.adapters.connections.server_connection import to_printable_line
from quaestor_actors.adapters.etcd.connection import (
    EtcdConnection,
    StreamReader,
    build_timeout_error,
    has_leader_changed,
    is_connection_lost,
    open_connection,
    should_fail_over,
    to_store_error,
)
from quaestor_actors.adapters.etcd.stubs import etcdrpc, is_learner, kv_pb2
from quaestor_actors.core.diagnosis.versions import check_etcd_version, describe_etcd_data_loss_risk
from quaestor_actors.core.etcd import known_bugs
from quaestor_actors.core.location import join_address
from quaestor_actors.core.registry import store_keys
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import (
    MAX_OPERATIONS,
    NO_LEASE,
    CompactedError,
    Condition,
    Delete,
    Deleted,
    HasLease,
    HasRevision,
    KeyValue,
    LeaseNotFoundError,
    LeaseState,
    Listing,
    Operation,
    Outcome,
    Put,
    StoreDeniedError,
    StoreError,
    StoreUnavailableError,
    WatchBatch,
)

RESPONSE_TIMEOUT_S = 2.0

WRITE_TIMEOUT_S = 1.0
"""A write that went to a failed leader is never answered, and the election and the retry take more time after it."""
CONFIRMATIONS_PER_TTL = 3
"""A lease's TTL, divided by this, is the minimum timeout for confirming a renewal.

The confirmation is a read that most etcd servers must agree on. With less time, a slow disk could cause a failover.
"""
MAX_CONFIRMATIONS = 3
"""An attempt to renew a lease fails if etcd changes its leader between the renewal and the confirmation."""

MAX_PAGE_KEYS = 5_000
FIRST_PAGE_KEYS = 20
"""The first page is small, because the size of the values is not known yet."""

_REQUIRE_LEADER = ("hasleader", "true")
"""The gRPC metadata that makes an etcd server end a watch when it has no leader.

Without it, a server that is cut off from the others silently keeps the watch open.
"""

_FIRST_KEY = b"\0"
_OPEN_RANGE_END = b"\0"
"""The value of etcd's `range_end` that means a key range has no upper bound."""


class EtcdStore:
    """The implementation of `core.store.Store` on etcd.

    After `close`, everything raises `StoreUnavailableError`. `StoreDeniedError` also stands for refusals that do not
    concern the user, such as a value that is too large.
    """

    def __init__(
        self,
        spec: StoreSpec,
        *,
        environ: Mapping[str, str],
        log: logging.Logger,
        response_timeout_s: float = RESPONSE_TIMEOUT_S,
        keep_alive_timeout_s: float | None = None,
        readable_key: str = store_keys.LOCATION_KEY_PREFIX,
    ) -> None:
        """The first call connects.

        Args:
            environ: Has the user and the password, unless the specification names them.
            response_timeout_s: The deadline of each call to etcd; writes have `WRITE_TIMEOUT_S` at most.
            keep_alive_timeout_s: The deadline of keeping a lease alive, which writes nothing; None: the same.
            readable_key: A key that the user may read, whether it exists or not.
        """
        self._spec = spec
        self._environ = environ
        self._log = log
        self._timeout_s = response_timeout_s
        self._write_timeout_s = min(response_timeout_s, WRITE_TIMEOUT_S)
        self._keep_alive_timeout_s = keep_alive_timeout_s or response_timeout_s
        self._readable_key = readable_key.encode()
        self._addresses = tuple(join_address(host, port) for host, port in spec.endpoints)
        self._failover_count = 0
        self._known_versions: set[str] = set()
        self._connection: EtcdConnection | None = None
        self._has_answered = False
        self._has_other_members = False
        """Whether the current endpoint is known to belong to an etcd cluster with several members."""
        self._is_closed = False
        self._are_versions_safe = False

    @property
    def address(self) -> str:
        """The address of the etcd endpoint that the current or next call uses, for messages."""
        return self._addresses[self._failover_count % len(self._addresses)]

    async def range(self, prefix: str) -> Listing:
        first, end = _key_range(prefix)
        entries: list[KeyValue] = []
        revision = 0
        while True:
            page = await self._read_page(first, end, revision, MAX_PAGE_KEYS)
            revision = revision or page.header.revision
            entries.extend(map(_parse_entry, page.kvs))
            if not page.more:
                # Keys that are not UTF-8 may sort differently as bytes than as texts.
                return Listing(revision=revision, entries=tuple(sorted(entries, key=lambda entry: entry.key)))
            first = page.kvs[-1].key + b"\0"

    async def iter_pages(self, prefix: str, *, page_bytes: int, revision: int = 0) -> AsyncGenerator[Listing]:
        """Yield all keys that begin with the prefix, in pages of about `page_bytes` each.

        The keys are as of `revision`, or of the newest revision if that is 0.
        """
        first, end = _key_range(prefix)
        key_limit = FIRST_PAGE_KEYS
        while True:
            page = await self._read_page(first, end, revision, key_limit)
            revision = revision or page.header.revision
            yield Listing(revision=revision, entries=tuple(map(_parse_entry, page.kvs)))
            if not page.more:
                return
            first = page.kvs[-1].key + b"\0"
            # The next keys may have larger values.
            key_limit = max(1, min(MAX_PAGE_KEYS, 4 * key_limit, key_limit * page_bytes // page.ByteSize()))

    async def get(self, key: str) -> Listing:
        """Read one key at the newest revision (linearizable), as a listing that is empty if the key is missing."""
        answer = await self._call(lambda each: each.kv.Range, etcdrpc.RangeRequest(key=key.encode()))
        return Listing(revision=answer.header.revision, entries=tuple(map(_parse_entry, answer.kvs)))

    async def put(self, key: str, value: str, *, lease: int = NO_LEASE) -> int:
        answer = await self._write(lambda each: each.kv.Put, _build_put(Put(key=key, value=value, lease=lease)))
        return int(answer.header.revision)

    async def delete(self, key: str) -> bool:
        answer = await self._write(lambda each: each.kv.DeleteRange, _build_delete(Delete(key=key)))
        return bool(answer.deleted)

    async def transact(self, operations: Sequence[Operation], *, conditions: Sequence[Condition] = ()) -> Outcome:
        if len(operations) > MAX_OPERATIONS:
            raise StoreDeniedError(f"too many operations in a transaction: {len(operations)}, not {MAX_OPERATIONS}")
        answer = await self._write(lambda each: each.kv.Txn, _build_transaction(operations, conditions))
        return Outcome(succeeded=answer.succeeded, revision=answer.header.revision)

    async def watch(self, prefix: str, *, from_revision: int) -> AsyncGenerator[WatchBatch]:
        """A batch's revision may be less than the store's current one, because a long past comes in several batches."""
        async with self._connected() as connection:
            # This read brings a lagging server up to date, whose low revision would look like lost data. It also renews
            # an expired login, which a watch would report as missing permission.
            first, end = _key_range(prefix)
            await connection.call_unary(
                connection.kv.Range, etcdrpc.RangeRequest(key=first, range_end=end, count_only=True)
            )
            await self._warn_of_bugs(connection)
            async with AsyncExitStack() as stack:
                stream = connection.open_stream(
                    connection.watch.Watch, _build_watch(prefix, from_revision), _REQUIRE_LEADER
                )
                async with asyncio.timeout(self._timeout_s):
                    read = await stack.enter_async_context(stream)
                    created = await self._read_watch(connection, read)
                yield WatchBatch(revision=created.header.revision)
                while True:
                    answer = await self._read_watch(connection, read)
                    if answer.events:
                        events = tuple(map(_parse_event, answer.events))
                        yield WatchBatch(revision=events[-1].mod_revision, events=events)

    async def grant(self, ttl_s: float) -> LeaseState:
        """The time is in whole seconds, and at least a little more than etcd's election timeout."""
        request = etcdrpc.LeaseGrantRequest(TTL=max(1, math.ceil(ttl_s)))
        answer = await self._write(lambda each: each.lease.LeaseGrant, request)
        return LeaseState(lease=answer.ID, ttl_s=float(answer.TTL), remaining_s=float(answer.TTL))

    async def keep_alive(self, lease: int) -> float:
        """Renew a lease for its full time to live, and return that time in seconds.

        Only one server answers a renewal, and it may no longer be the leader. Before 3.5.13 and 3.4.31, a leader whose
        disk hangs keeps confirming leases that the others have ended under a new leader. So the store then asks a
        majority whether the leader is still the same. Only then does the answer count, be it yes or no.

        Raises:
            LeaseNotFoundError: the lease has ended.
        """
        for _ in range(MAX_CONFIRMATIONS):
            kept = await self._renew_lease(lease)
            timeout_s = max(self._keep_alive_timeout_s, kept.TTL / CONFIRMATIONS_PER_TTL)
            # The first answer has the term from before the lease was renewed.
            if await self._read_leader_term(timeout_s) != kept.header.raft_term:
                continue
            if kept.TTL <= 0:
                raise LeaseNotFoundError(f"{self.address} has no lease {lease:x}")
            return float(kept.TTL)
        raise StoreUnavailableError(f"{self.address} names another leader with each answer")

    async def lease_state(self, lease: int) -> LeaseState:
        async with self._connected() as connection:
            answer = await connection.call_unary(
                connection.lease.LeaseTimeToLive, etcdrpc.LeaseTimeToLiveRequest(ID=lease)
            )
            if answer.TTL < 0:
                raise LeaseNotFoundError(f"{connection.address} has no lease {lease:x}")
            return LeaseState(lease=lease, ttl_s=float(answer.grantedTTL), remaining_s=float(answer.TTL))

    async def revoke(self, lease: int) -> None:
        await self._write(lambda each: each.lease.LeaseRevoke, etcdrpc.LeaseRevokeRequest(ID=lease))

    async def close(self) -> None:
        self._is_closed = True
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.close(f"the connection to {connection.address} was closed")

    async def switch(self, spec: StoreSpec, *, keep_alive_timeout_s: float | None = None) -> None:
        """Use other endpoints or credentials. Calls under way and watches fail, as after an outage."""
        self._spec = spec
        self._addresses = tuple(join_address(host, port) for host, port in spec.endpoints)
        self._keep_alive_timeout_s = keep_alive_timeout_s or self._timeout_s
        self._failover_count, self._are_versions_safe = 0, False
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.close(f"the settings for {connection.address} have changed")

    async def explain_risk(self) -> str:
        """Return why this etcd's version may lose data, with the remedy, or an empty text if no risk is known."""
        if not self._are_versions_safe:
            for address in self._addresses:
                if reason := describe_etcd_data_loss_risk(await self._version_at(address), where=address):
                    return reason
            self._are_versions_safe = True
        # A server that did not answer then may be in use now.
        async with self._connected() as connection:
            return describe_etcd_data_loss_risk(await self._version(connection), where=connection.address)

    async def _version_at(self, address: str) -> str:
        """The version is empty if the server does not report one, or does not answer."""
        connection = self._connect(address)
        try:
            return await self._version(connection)
        except TimeoutError, grpc.aio.AioRpcError, StoreError:
            return ""
        finally:
            await connection.close("its version is known")

    async def _version(self, connection: EtcdConnection) -> str:
        if connection.version is None:
            connection.version = await self._request_version(connection)
        return connection.version

    async def _request_version(self, connection: EtcdConnection) -> str:
        try:
            return str((await connection.call_unary(connection.maintenance.Status, etcdrpc.StatusRequest())).version)
        except grpc.aio.AioRpcError as error:
            if should_fail_over(error) and error.code() is not grpc.StatusCode.UNIMPLEMENTED:
                raise
            # A proxy, or a user without the permission; everything else may work.
            self._log.debug("%s does not tell its version: %s", connection.address, to_printable_line(error.details()))
            return ""

    async def _warn_of_bugs(self, connection: EtcdConnection) -> None:
        """Log the known bugs of the etcd server's version, once for each version.

        An etcd at a Unix socket is skipped: the peers daemon runs it, and starts it so that these bugs do no harm.
        """
        if connection.is_local:
            return
        version = await self._version(connection)
        if (
            version not in self._known_versions
            and (found := check_etcd_version(version, where=connection.address)) is not None
        ):
            self._log.warning("%s: %s. Remedy: %s", found.where, found.what, found.remedy)
        self._known_versions.add(version)

    async def _renew_lease(self, lease: int) -> Any:
        timeout_s = self._keep_alive_timeout_s
        async with self._connected(timeout_s) as connection:
            request = etcdrpc.LeaseKeepAliveRequest(ID=lease)
            return await connection.read_first_from_stream(
                connection.lease.LeaseKeepAlive, request, timeout_s=timeout_s
            )

    async def _read_leader_term(self, timeout_s: float) -> int | None:
        """Return the Raft term of the leader that a majority confirms, or None during a change of leader."""
        if (term := await self._read_term_if_alone()) is not None:
            return term
        async with self._connected(timeout_s) as connection:
            # This read is linearizable: the leader answers only after a majority has confirmed it.
            request = etcdrpc.RangeRequest(key=self._readable_key, keys_only=True)
            try:
                answer = await connection.call_unary(connection.kv.Range, request, timeout_s=timeout_s)
                return int(answer.header.raft_term)
            except grpc.aio.AioRpcError as error:
                if has_leader_changed(error):
                    return None
                raise

    async def _read_term_if_alone(self) -> int | None:
        """Return etcd's Raft term if this server is the only voter in its etcd cluster, else None.

        The result is also None if the server does not list its members. A single server cannot lose the leadership,
        so its own answer is reliable. That spares the caller a confirming read, which could hang on a slow disk.
        """
        if self._has_other_members:
            return None
        timeout_s = self._keep_alive_timeout_s
        async with self._connected(timeout_s) as connection:
            try:
                found = await connection.call_unary(
                    connection.cluster.MemberList, etcdrpc.MemberListRequest(), timeout_s=timeout_s
                )
            except grpc.aio.AioRpcError as error:
                self._log.debug(
                    "%s does not tell its members: %s", connection.address, to_printable_line(error.details())
                )
                return None
        voters = [each.ID for each in found.members if not is_learner(each)]
        # A proxy lists itself, without a member's number.
        self._has_other_members = voters != [found.header.member_id or None]
        return None if self._has_other_members else int(found.header.raft_term)

    async def _call(self, rpc: Callable[[EtcdConnection], Any], request: Any, timeout_s: float | None = None) -> Any:
        async with self._connected(timeout_s) as connection:
            return await connection.call_unary(rpc(connection), request, timeout_s=timeout_s)

    async def _write(self, rpc: Callable[[EtcdConnection], Any], request: Any) -> Any:
        timeout_s = self._write_timeout_s
        async with self._connected(timeout_s) as connection:
            if connection.acks_early is None:
                version = known_bugs.parse_version(await self._version(connection))
                is_old = known_bugs.has_bug(known_bugs.EARLY_ACK_BUG, version)
                connection.acks_early = is_old and await self._read_term_if_alone() is not None
            answer = await connection.call_unary(rpc(connection), request, timeout_s=timeout_s)
            if connection.acks_early:
                # It answers this read only when the change is on its disk.
                read = etcdrpc.RangeRequest(key=self._readable_key, keys_only=True)
                await connection.call_unary(connection.kv.Range, read, timeout_s=timeout_s)
            return answer

    async def _read_page(self, first: bytes, end: bytes, revision: int, key_limit: int) -> Any:
        request = etcdrpc.RangeRequest(key=first, range_end=end, limit=key_limit, revision=revision)
        return await self._call(lambda each: each.kv.Range, request)

    async def _read_watch(self, connection: EtcdConnection, read: StreamReader) -> Any:
        answer = await read()
        if answer.compact_revision:
            raise CompactedError(f"the revision is compacted; the oldest one known is {answer.compact_revision}")
        if answer.canceled:
            raise StoreUnavailableError(
                f"{connection.address} has ended a watch: {to_printable_line(answer.cancel_reason)}"
            )
        return answer

    @asynccontextmanager
    async def _connected(self, timeout_s: float | None = None) -> AsyncIterator[EtcdConnection]:
        """Provide the current connection. A failure in the block becomes an error of `core.store`, and may end it."""
        timeout_s = timeout_s or self._timeout_s
        connection = self._ensure_connection()
        try:
            yield connection
        except TimeoutError as error:
            failure: StoreError = build_timeout_error(connection.address, timeout_s)
            if not connection.is_local:
                await self._fail_over(connection, failure)
            raise failure from error
        except grpc.aio.AioRpcError as error:
            failure = to_store_error(error, address=connection.address, timeout_s=timeout_s)
            if is_connection_lost(error) if connection.is_local else should_fail_over(error):
                await self._fail_over(connection, failure)
            raise failure from error
        if connection is self._connection and not self._has_answered:
            self._has_answered = True
            self._log.info("etcd answers at %s", connection.address)

    def _ensure_connection(self) -> EtcdConnection:
        if self._is_closed:
            raise StoreUnavailableError("the connection to etcd was closed")
        if self._connection is None:
            self._has_answered = self._has_other_members = False
            self._connection = self._connect(self.address)
        return self._connection

    def _connect(self, address: str) -> EtcdConnection:
        return open_connection(self._spec, address, self._environ, timeout_s=self._timeout_s, log=self._log)

    async def _fail_over(self, connection: EtcdConnection, failure: StoreError) -> None:
        # If several calls fail together, only the first one changes the endpoint.
        if self._connection is connection:
            self._connection = None
            self._failover_count += 1
            self._log.debug("%s; the next call goes to %s", failure, self.address)
        await connection.close(str(failure))


# The messages of etcd's API
#
# Our keys and values are UTF-8. Other clients may write any bytes: those that are not UTF-8 are shown with backslash
# escapes, so that they can be listed and logged. Such a key equals none of ours.


def _key_range(prefix: str) -> tuple[bytes, bytes]:
    """Return the start and the exclusive end of the etcd key range that covers a prefix."""
    first = prefix.encode()
    if not first:
        return _FIRST_KEY, _OPEN_RANGE_END
    # The last byte of UTF-8 is never 255.
    return first, first[:-1] + bytes([first[-1] + 1])


def _build_put(put: Put) -> Any:
    return etcdrpc.PutRequest(key=put.key.encode(), value=put.value.encode(), lease=put.lease)


def _build_delete(delete: Delete) -> Any:
    return etcdrpc.DeleteRangeRequest(key=delete.key.encode())


def _build_transaction(operations: Sequence[Operation], conditions: Sequence[Condition]) -> Any:
    return etcdrpc.TxnRequest(
        compare=[compare for condition in conditions for compare in _compare(condition)],
        success=[_build_operation(operation) for operation in operations],
    )


def _build_watch(prefix: str, from_revision: int) -> Any:
    first, end = _key_range(prefix)
    # 0 would mean: from the current revision on.
    creation = etcdrpc.WatchCreateRequest(key=first, range_end=end, start_revision=max(from_revision, 1))
    return etcdrpc.WatchRequest(create_request=creation)


def _parse_entry(message: Any) -> KeyValue:
    return KeyValue(
        key=_decode(message.key),
        value=_decode(message.value),
        create_revision=message.create_revision,
        mod_revision=message.mod_revision,
        lease=message.lease,
    )


def _parse_event(event: Any) -> KeyValue | Deleted:
    if event.type == kv_pb2.Event.DELETE:
        return Deleted(key=_decode(event.kv.key), mod_revision=event.kv.mod_revision)
    return _parse_entry(event.kv)


def _compare(condition: Condition) -> Iterator[Any]:
    key = condition.key.encode()
    match condition:
        case HasLease():
            yield etcdrpc.Compare(key=key, target=etcdrpc.Compare.LEASE, lease=condition.lease)
            if condition.lease == NO_LEASE:
                # etcd also says of a missing key that it has no lease.
                greater, version = etcdrpc.Compare.GREATER, etcdrpc.Compare.VERSION
                yield etcdrpc.Compare(key=key, result=greater, target=version, version=0)
        case HasRevision():
            yield etcdrpc.Compare(key=key, target=etcdrpc.Compare.MOD, mod_revision=condition.mod_revision)
        case _:
            assert_never(condition)


def _build_operation(operation: Operation) -> Any:
    match operation:
        case Put():
            return etcdrpc.RequestOp(request_put=_build_put(operation))
        case Delete():
            return etcdrpc.RequestOp(request_delete_range=_build_delete(operation))
        case _:
            assert_never(operation)


def _decode(raw: bytes) -> str:
    return raw.decode(errors="backslashreplace")
