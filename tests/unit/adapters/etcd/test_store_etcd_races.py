"""Calls to etcd that begin while another one loses the connection: each raises that error, and no other."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator

import grpc
import pytest
from support.stores import on_loop, open_etcd
from testbed.etcd import EtcdCluster, run_etcd

from quaestor_actors.adapters.etcd.connection import EtcdConnection
from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.core.store import StoreUnavailableError, WatchBatch

TURNS = 12
"""The turns of the loop after which every call is under way, and some have been answered."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with run_etcd(tmp_path_factory.mktemp("etcd")) as running:
        yield running


async def first_batch(store: EtcdStore, _lease: int) -> WatchBatch:
    return await anext(store.watch("key", from_revision=1))


Call = Callable[[EtcdStore, int], Awaitable[object]]

CALLS: dict[str, Call] = {
    "keep alive": lambda store, lease: store.keep_alive(lease),
    "watch": first_batch,
    "range": lambda store, _: store.range("key"),
    "grant": lambda store, _: store.grant(5.0),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize("turns", range(TURNS))
def test__connection__lost_while_a_call_begins__is_reported_as_lost(
    cluster: EtcdCluster, call: Call, turns: int
) -> None:
    @on_loop
    async def story() -> None:
        async with open_etcd(cluster.spec()) as store:
            lease = (await store.grant(5.0)).lease
            beginning = asyncio.ensure_future(call(store, lease))
            for _ in range(turns):
                await asyncio.sleep(0)
            await store.close()
            (outcome,) = await asyncio.gather(beginning, return_exceptions=True)
            if isinstance(outcome, BaseException):
                assert (type(outcome), "closed" in str(outcome)) == (StoreUnavailableError, True)
            else:
                assert turns, "it was answered before it began"

    story()


async def answer_that_fails_when_it_is_cancelled(*_: object, **__: object) -> None:
    try:
        await asyncio.get_running_loop().create_future()
    finally:
        raise ConnectionError("ping timeout")


def test__call_fails__while_its_caller_is_cancelled__is_not_reported_as_unhandled() -> None:
    """Such a report ends the process of an actor."""

    @on_loop
    async def story() -> None:
        log = logging.getLogger(__name__)
        channel = grpc.aio.insecure_channel("127.0.0.1:1")
        connection = EtcdConnection(address="etcd", channel=channel, login=None, timeout_s=1, log=log)
        asking = asyncio.ensure_future(connection.call_unary(answer_that_fails_when_it_is_cancelled, None))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        asking.cancel()
        await asyncio.wait([asking])
        assert asking.cancelled()
        await connection.close("closed")

    story()
