"""Servers of etcd are killed at any moment. With the daemon's arguments they forget nothing, and stay alike."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

import pytest
from testbed.etcd import EtcdCluster, EtcdNode, program, run_etcd

from quaestor_actors.adapters.etcd.members import EtcdAdminClient
from quaestor_actors.adapters.etcd.stubs import etcdrpc
from quaestor_actors.adapters.keeper.maintenance import EtcdMaintainer
from quaestor_actors.core.etcd import upkeep
from quaestor_actors.core.etcd.known_bugs import list_workaround_arguments
from quaestor_actors.core.store import Put, StoreError
from quaestor_actors.peers.own_etcd import ETCD_MAINTENANCE_RULES
from quaestor_actors.util.etcd_program import detect_etcd_version

KILLS = 4
WRITERS = 12
CHANGES = 30
"""How many are confirmed before each kill. That takes longer than the time after which etcd saves its database."""
LOOK_S = 0.02
"""The daemon has etcd save its database much more often than usual."""
KEYS = [f"many/{number}" for number in range(3000)]
LOOKED_AT_ALL = etcdrpc.Compare(
    key=b"many/", range_end=b"many0", target=etcdrpc.Compare.CREATE, result=etcdrpc.Compare.GREATER, create_revision=0
)
"""A condition that takes etcd some milliseconds. If it saves its database meanwhile, and is killed soon, then an etcd
that was started without care has forgotten the change."""


class SlowStore(EtcdAdminClient):
    """An `EtcdStore` whose changes keep the server busy for some time."""

    async def put_slowly(self, key: str) -> None:
        put = etcdrpc.RequestOp(request_put=etcdrpc.PutRequest(key=key.encode()))
        await self._write(lambda server: server.kv.Txn, etcdrpc.TxnRequest(compare=[LOOKED_AT_ALL], success=[put]))


@asynccontextmanager
async def connected(cluster: EtcdCluster, node: EtcdNode) -> AsyncIterator[SlowStore]:
    """Open a store at one server until the block ends."""
    store = SlowStore(cluster.spec(endpoints=(node.endpoint,)), environ={}, log=logging.getLogger("test"))
    try:
        yield store
    finally:
        await store.close()


async def fill(cluster: EtcdCluster) -> None:
    """Write the keys that conditions look at."""
    async with connected(cluster, cluster.nodes[0]) as store:
        for first in range(0, len(KEYS), 100):
            await store.transact([Put(key=key, value="") for key in KEYS[first : first + 100]])


async def write_until_killed(cluster: EtcdCluster, number: int) -> set[str]:
    """Write to all servers, kill the first one under way, and return the keys that were confirmed."""
    confirmed: set[str] = set()
    is_killed = asyncio.Event()

    async def write(writer: int) -> None:
        async with connected(cluster, cluster.nodes[writer % len(cluster.nodes)]) as store:
            for change in count():
                if is_killed.is_set():
                    return
                try:
                    await store.put_slowly(key := f"key/{number}/{writer}/{change}")
                except StoreError:
                    continue
                confirmed.add(key)
                if len(confirmed) == CHANGES:
                    cluster.nodes[0].kill()
                    is_killed.set()

    async def attend(node: EtcdNode) -> None:
        """Do what the peers daemon of each host does."""
        async with connected(cluster, node) as store:
            caring = asyncio.create_task(EtcdMaintainer(store, ETCD_MAINTENANCE_RULES).run())
            await is_killed.wait()
            assert caring.cancel()

    await asyncio.gather(*map(write, range(WRITERS)), *map(attend, cluster.nodes))
    return confirmed


@pytest.mark.long
def test__a_server_is_killed_under_load__it_has_all_that_was_confirmed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upkeep, "UPKEEP_CHECK_INTERVAL_S", LOOK_S)
    arguments = list_workaround_arguments(detect_etcd_version(str(program("etcd"))), is_attended=True)
    with run_etcd(tmp_path, *arguments, size=3) as cluster:
        asyncio.run(fill(cluster))
        for number in range(KILLS):
            confirmed = asyncio.run(write_until_killed(cluster, number))
            cluster.nodes[0].start()
            cluster.expect_ready()
            known = [
                frozenset(cluster.ctl("--endpoints", node.address, "get", "--prefix", "--keys-only", "key/").split())
                for node in cluster.nodes
            ]
            assert confirmed <= known[0]
            assert len(set(known)) == 1
