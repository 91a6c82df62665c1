"""Unusual answers of etcd: bytes that are no text, and refusals of all kinds."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc
import pytest
from support.stores import collect_watch_events, on_loop, open_etcd, open_watch
from testbed.etcd import EtcdCluster, run_etcd

from quaestor_actors.adapters.etcd.connection import is_token_refused, should_fail_over, to_store_error
from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.stubs import etcdrpc
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import (
    Deleted,
    KeyValue,
    LeaseNotFoundError,
    Put,
    StoreDeniedError,
    StoreError,
    StoreFullError,
    StoreUnavailableError,
    WatchBatch,
)

Code = grpc.StatusCode


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with run_etcd(tmp_path_factory.mktemp("etcd")) as running:
        yield running


@on_loop
async def test__foreign_bytes__are_listed_and_watched_with_escapes(cluster: EtcdCluster) -> None:
    async with open_etcd(cluster.spec()) as store:
        revision = await store.put("foreign/ours", "1")
        # Python passes arguments that are not UTF-8 as lone surrogates.
        cluster.ctl("put", "foreign/\udcff", "\udcfe")
        cluster.ctl("del", "foreign/\udcff")
        cluster.ctl("put", "foreign/\udcff", "\udcfe")
        listing = await store.range("foreign/")
        assert [(entry.key, entry.value) for entry in listing.entries] == [
            ("foreign/\\xff", "\\xfe"),
            ("foreign/ours", "1"),
        ]
        async with open_watch(store, "foreign/", from_revision=revision + 1) as (watch, _):
            events = await collect_watch_events(watch, 3)
        assert [(type(event), event.key) for event in events] == [
            (KeyValue, "foreign/\\xff"),
            (Deleted, "foreign/\\xff"),
            (KeyValue, "foreign/\\xff"),
        ]


@pytest.mark.parametrize("size", [1_700_000, 3_000_000])
def test__too_large_value__is_denied_with_the_remedy(cluster: EtcdCluster, size: int) -> None:
    @on_loop
    async def story() -> None:
        async with open_etcd(cluster.spec()) as store:
            with pytest.raises(StoreDeniedError, match=f"{store.address} refuses: request is too large: write less"):
                await store.transact([Put(key="key", value="x" * size)])

    story()


class OddEtcd(etcdrpc.KVServicer, etcdrpc.WatchServicer):  # type: ignore[misc] # pyetcd has no types
    """Answers the calls before a watch, and then answers the watch wrongly."""

    def __init__(self, *answers: Any, stays: bool) -> None:
        """Take the answers for the stream of a watch, and whether it stays open after them."""
        self._answers = answers
        self._stays = stays

    def Range(self, _request: Any, _context: Any) -> Any:
        return etcdrpc.RangeResponse()

    def Watch(self, requests: Any, context: Any) -> Iterator[Any]:
        next(requests)
        ended = threading.Event()
        context.add_callback(ended.set)
        yield from self._answers
        if self._stays:
            ended.wait()


@contextmanager
def run_server(odd: OddEtcd) -> Iterator[StoreSpec]:
    # Not from grpc.aio: its objects must not outlive their loop, and this one would be collected later.
    server = grpc.server(ThreadPoolExecutor(max_workers=4))
    etcdrpc.add_KVServicer_to_server(odd, server)
    etcdrpc.add_WatchServicer_to_server(odd, server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield StoreSpec(endpoints=(("127.0.0.1", port),))
    finally:
        server.stop(None).wait()


async def batches_of(store: EtcdStore) -> list[WatchBatch]:
    return [batch async for batch in store.watch("key", from_revision=1)]


CREATED = etcdrpc.WatchResponse(created=True)


@pytest.mark.parametrize(
    ("odd", "message"),
    [
        (OddEtcd(stays=True), "no answer from .* within 0.2 s"),
        (OddEtcd(stays=False), "has ended a stream"),
        (OddEtcd(CREATED, stays=False), "has ended a stream"),
        (OddEtcd(CREATED, etcdrpc.WatchResponse(canceled=True), stays=True), "ended a watch: no reason given"),
        (OddEtcd(etcdrpc.WatchResponse(canceled=True, cancel_reason="why"), stays=True), "ended a watch: why"),
    ],
    ids=["is silent", "ends", "ends later", "is cancelled later", "is cancelled"],
)
def test__answer_that_is_no_watch__is_an_error(odd: OddEtcd, message: str) -> None:
    @on_loop
    async def story() -> None:
        with run_server(odd) as spec:
            async with open_etcd(spec, timeout_s=0.2) as store:
                with pytest.raises(StoreUnavailableError, match=message):
                    await batches_of(store)

    story()


class Learner(OddEtcd):
    """Refuses reads, like a learner of etcd 3.6."""

    def Range(self, _request: Any, context: Any) -> Any:
        context.abort(Code.FAILED_PRECONDITION, "etcdserver: rpc not supported for learner")


@on_loop
async def test__learner__is_left_for_the_next_endpoint(cluster: EtcdCluster) -> None:
    with run_server(Learner(stays=True)) as learner:
        spec = cluster.spec(endpoints=(*learner.endpoints, cluster.nodes[0].endpoint))
        async with open_etcd(spec) as store:
            with pytest.raises(StoreUnavailableError, match="cannot decide: rpc not supported for learner"):
                await store.range("key")
            await store.range("key")
            assert store.address == cluster.nodes[0].address


def failure(code: grpc.StatusCode, details: str) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details)


@pytest.mark.parametrize(
    ("code", "details", "kind", "message", "leaves"),
    [
        (Code.DEADLINE_EXCEEDED, "Deadline Exceeded", StoreUnavailableError, "no answer from a:1 within 2 s", True),
        (Code.UNAVAILABLE, "all: last: ipv4:1: reset", StoreUnavailableError, "no connection to a:1: reset", True),
        (Code.UNAVAILABLE, "etcdserver: no leader", StoreUnavailableError, "a:1 cannot decide: no leader", True),
        (
            Code.UNAVAILABLE,
            "etcdserver: request timed out",
            StoreUnavailableError,
            "a:1 cannot decide: request timed out",
            True,
        ),
        (
            Code.UNAVAILABLE,
            "etcdserver: leader changed",
            StoreUnavailableError,
            "a:1 cannot decide: leader changed",
            False,
        ),
        (
            Code.RESOURCE_EXHAUSTED,
            "etcdserver: mvcc: database space exceeded",
            StoreFullError,
            "a:1 refuses all changes, because its database is full: delete data, or raise its --quota-backend-bytes",
            False,
        ),
        *(
            (code, f"etcdserver: {details}", StoreUnavailableError, f"a:1 cannot decide: {details}", True)
            for code, details in (
                # Before 3.6, and since 3.6.
                (Code.UNAVAILABLE, "rpc not supported for learner"),
                (Code.FAILED_PRECONDITION, "rpc not supported for learner"),
                (Code.FAILED_PRECONDITION, "not capable"),
                (Code.FAILED_PRECONDITION, "not leader"),
                # The code in etcd's source, and the one that it sends.
                (Code.RESOURCE_EXHAUSTED, "too many requests"),
                (Code.UNKNOWN, "too many requests"),
                (Code.CANCELLED, "request canceled"),
            )
        ),
        (
            Code.DATA_LOSS,
            "etcdserver: corrupt cluster",
            StoreUnavailableError,
            "a:1 refuses all changes, as the data of its servers differ: replace the one whose hash is alone",
            False,
        ),
        (
            Code.OUT_OF_RANGE,
            "etcdserver: mvcc: required revision has been compacted",
            StoreUnavailableError,
            "a:1 fails: OUT_OF_RANGE: mvcc: required revision has been compacted",
            False,
        ),
        (Code.NOT_FOUND, "etcdserver: requested lease not found", LeaseNotFoundError, "a:1 has no such lease", False),
        (Code.UNAUTHENTICATED, "etcdserver: invalid auth token", StoreDeniedError, "a:1 refuses: invalid", False),
        (Code.PERMISSION_DENIED, "etcdserver: permission denied", StoreDeniedError, "a:1 refuses: perm", False),
        (Code.UNIMPLEMENTED, "unknown\x1b[31m", StoreUnavailableError, "a:1 fails: UNIMPLEMENTED: unknown [31m", True),
    ],
)
def test__failures__become_the_errors_of_the_store(
    code: grpc.StatusCode, details: str, kind: type[StoreError], message: str, *, leaves: bool
) -> None:
    error = failure(code, details)
    said = to_store_error(error, address="a:1", timeout_s=2)
    assert type(said) is kind
    assert str(said).startswith(message)
    assert should_fail_over(error) is leaves


@pytest.mark.parametrize(
    ("code", "details", "refused"),
    [
        (Code.UNAUTHENTICATED, "etcdserver: invalid auth token", True),
        (Code.INVALID_ARGUMENT, "etcdserver: user name is empty", True),
        (Code.INVALID_ARGUMENT, "etcdserver: revision of auth store is old", True),
        (Code.PERMISSION_DENIED, "etcdserver: permission denied", False),
        (Code.INVALID_ARGUMENT, "etcdserver: request is too large", False),
    ],
)
def test__refused_token__is_replaced(code: grpc.StatusCode, details: str, *, refused: bool) -> None:
    assert is_token_refused(failure(code, details)) is refused
