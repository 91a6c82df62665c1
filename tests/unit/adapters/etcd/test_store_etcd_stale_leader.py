"""A leader of etcd that hangs in its disk goes on to confirm leases that the others have ended; a store does not.

That is known of etcd before 3.5.13 and 3.4.31, such as the one that is run here.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.stores import EVENT_TIMEOUT_S, collect_watch_events, on_loop, open_etcd, open_watch, retry_until_available
from testbed.etcd import EtcdCluster, EtcdNode, run_etcd
from testbed.waiting import wait_until
from unit.adapters.etcd.slow_disk import CAN_HANG, SlowDisk

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.core.store import Deleted, KeyValue, StoreError

SHORT_S, LONG_S = 1.0, 6.0
"""How long leases last: one that is to end, and one that is not to, however busy the machine is."""

TIMEOUT_S = 0.4
PAUSE_S = 0.05

pytestmark = pytest.mark.skipif(not CAN_HANG, reason="the numbers of this machine's system calls are not known")


@contextmanager
def run_on_slow_disks(folder: Path, *, size: int) -> Iterator[tuple[EtcdCluster, dict[EtcdNode, SlowDisk]]]:
    """Run some servers; what may hang is the disk that has their logs, which is often one of its own."""
    disks = {}
    with run_etcd(folder, "--unsafe-no-fsync=false", size=size) as cluster:
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            disk = disks[node] = SlowDisk(node.plan.folder / "data" / "member" / "wal")
            with (node.plan.folder / "log").open("ab") as log:
                node.process = subprocess.Popen(node.plan.command, stdout=log, stderr=log, preexec_fn=disk.attach)  # noqa: PLW1509 - it takes no lock
            disk.serve()
        try:
            cluster.expect_ready()
            yield cluster, disks
        finally:
            cluster.kill()
            for disk in disks.values():
                disk.close()


class Holder:
    """Keeps a lease alive, and knows until when it is held by all that was said."""

    def __init__(self, store: EtcdStore, key: str) -> None:
        self.store, self.key = store, key
        self.asked_at = self.held_until = 0.0

    async def begin(self, ttl_s: float) -> int:
        self.lease = (await self.store.grant(ttl_s)).lease
        return await self.store.put(self.key, "", lease=self.lease)

    async def ask(self) -> None:
        asked_at = time.monotonic()
        try:
            self.held_until = asked_at + await self.store.keep_alive(self.lease)
            self.asked_at = asked_at
        except StoreError:
            await asyncio.sleep(PAUSE_S)

    async def keep(self) -> None:
        while True:
            await self.ask()
            await asyncio.sleep(PAUSE_S)


@pytest.mark.long
@on_loop
async def test__leader_with_a_hanging_disk__keeps_no_lease_alive_and_is_left_in_time(tmp_path: Path) -> None:
    with run_on_slow_disks(tmp_path, size=3) as (cluster, disks):
        leader = cluster.leader()
        others = tuple(node.endpoint for node in cluster.nodes if node is not leader)
        async with (
            open_etcd(cluster.spec(endpoints=(leader.endpoint,)), timeout_s=TIMEOUT_S) as its_own,
            open_etcd(cluster.spec(endpoints=(leader.endpoint, *others)), timeout_s=TIMEOUT_S) as anybodys,
            open_etcd(cluster.spec(endpoints=others)) as truth,
        ):
            alone, well = Holder(its_own, "alone"), Holder(anybodys, "well")
            begun = await alone.begin(SHORT_S)
            await well.begin(LONG_S)
            disks[leader].hang()
            keeping = [asyncio.create_task(holder.keep()) for holder in (alone, well)]
            # A leader needs its disk only when there is something to write.
            with pytest.raises(StoreError):
                await its_own.put("other", "")
            async with open_watch(truth, alone.key, from_revision=begun) as (watch, _):
                assert [type(event) for event in await collect_watch_events(watch, 2)] == [KeyValue, Deleted]
            ended_at = time.monotonic()
            await alone.ask()
            assert alone.held_until <= ended_at
            await asyncio.to_thread(
                wait_until, lambda: well.asked_at > ended_at, EVENT_TIMEOUT_S, "another server's word"
            )
            assert (await retry_until_available(lambda: truth.range(well.key))).entries
            for task in keeping:
                task.cancel()
            await asyncio.wait(keeping)


@on_loop
async def test__only_server__keeps_leases_alive_and_confirms_no_change_while_its_disk_hangs(tmp_path: Path) -> None:
    with run_on_slow_disks(tmp_path, size=1) as (cluster, disks):
        (node,) = cluster.nodes
        async with open_etcd(cluster.spec(), timeout_s=TIMEOUT_S) as store:
            lease = (await store.grant(LONG_S)).lease
            disks[node].hang()
            # etcd itself has confirmed it: alone, this version answers before a change has reached the disk.
            with pytest.raises(StoreError):
                await store.put("other", "")
            with pytest.raises(StoreError):
                await store.range("other")
            assert await store.keep_alive(lease) == LONG_S
