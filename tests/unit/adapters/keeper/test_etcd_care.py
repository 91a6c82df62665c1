"""The keeper keeps real servers of etcd small, has a full one take changes again, and lets hosts join."""

from __future__ import annotations

import asyncio
import json
import logging
import re
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from support.stores import EVENT_TIMEOUT_S, on_loop
from testbed.etcd import EtcdCluster, EtcdNode, NodePlan, run_etcd
from testbed.ports import free_port

from quaestor_actors.adapters.etcd.members import EtcdAdminClient
from quaestor_actors.adapters.keeper import admission, member_repair
from quaestor_actors.adapters.keeper.cluster_etcd import parse_local_etcd, parse_upkeep_rules
from quaestor_actors.adapters.keeper.cluster_hosts import ClusterEtcdHostsClient
from quaestor_actors.adapters.keeper.maintenance import EtcdMaintainer
from quaestor_actors.adapters.keeper.member_repair import MembershipMaintainer
from quaestor_actors.core.etcd import upkeep
from quaestor_actors.core.etcd.flags import parse_flags
from quaestor_actors.core.etcd.founding import EtcdDataStatus, EtcdDiskState, EtcdHostReport
from quaestor_actors.core.etcd.membership import CannotJoinError
from quaestor_actors.core.store import StoreError, StoreFullError

QUOTA = 4_000_000
SMALL = (f"--quota-backend-bytes={QUOTA}", "--backend-batch-limit=1", *upkeep.list_auto_compaction_arguments(()))
VALUE = "x" * 100_000
ASKED = re.compile(r"cannot defragment the etcd of (\S+)")


@pytest.fixture(autouse=True)
def _haste(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upkeep, "UPKEEP_CHECK_INTERVAL_S", 0.05)
    monkeypatch.setattr(upkeep, "BUSY_CHECK_INTERVAL_S", 0.05)


@asynccontextmanager
async def connected(cluster: EtcdCluster, number: int = 0) -> AsyncIterator[EtcdAdminClient]:
    spec = cluster.spec(endpoints=(cluster.nodes[number].endpoint,))
    store = EtcdAdminClient(spec, environ={}, log=logging.getLogger("test"))
    try:
        yield store
    finally:
        await store.close()


async def keep(cluster: EtcdCluster, number: int, *arguments: str, reaches_others: bool = True) -> None:
    """Do what the keeper actor of a host does."""
    flags = parse_flags([*cluster.nodes[number].plan.command, *arguments])
    kept, rules = parse_local_etcd(flags, directory=Path(), owner=None), parse_upkeep_rules(flags)
    others = ClusterEtcdHostsClient(kept, cluster.spec(use_tls=not reaches_others), rules, environ={}, has_cookie=False)
    async with connected(cluster, number) as store:
        care = EtcdMaintainer(store, rules)
        care.membership_maintainer = MembershipMaintainer(
            kept, store, others, restart=pytest.fail, report=lambda _: None
        )
        try:
            await care.run()
        finally:
            await others.close()


@asynccontextmanager
async def kept(cluster: EtcdCluster, *arguments: str, **options: bool) -> AsyncIterator[None]:
    async with asyncio.timeout(EVENT_TIMEOUT_S), asyncio.TaskGroup() as tasks:
        keepers = [
            tasks.create_task(keep(cluster, number, *arguments, **options)) for number in range(len(cluster.nodes))
        ]
        yield
        for each in keepers:
            each.cancel()


async def is_taken(store: EtcdAdminClient, key: str, value: str) -> bool:
    with suppress(StoreError):
        return await store.put(key, value) > 0
    await asyncio.sleep(0.05)
    return False


async def fill(store: EtcdAdminClient) -> None:
    with suppress(StoreFullError):
        while await store.put("large", VALUE):
            pass


@on_loop
async def test__full_etcd__is_defragmented_one_member_at_a_time_and_takes_changes_again(tmp_path: Path) -> None:
    with run_etcd(tmp_path, *SMALL, "--logger=zap", "--log-level=info", size=3) as cluster:
        async with connected(cluster) as store:
            await store.put("first", "value")
            await fill(store)
            async with kept(cluster):
                while not await is_taken(store, "large", VALUE):
                    pass
            assert [each.value for each in (await store.get("first")).entries] == ["value"]
        lines = re.findall(
            r'.*"msg":"(?:finished )?defragment.*"path".*', "".join(each.log() for each in cluster.nodes)
        )
        times = sorted((datetime.fromisoformat(each["ts"]), each["path"]) for each in map(json.loads, lines))
        assert len({path for _, path in times}) == 3
        # Each line about a start is followed by that about the end, of the same member.
        assert all(first[1] == second[1] for first, second in list(pairwise(times))[::2])


@on_loop
async def test__member_that_runs_and_does_not_answer__ends_the_round(tmp_path: Path, caplog) -> None:
    caplog.set_level(logging.INFO, "etcd")
    with run_etcd(tmp_path, *SMALL, size=3) as cluster:
        async with connected(cluster) as store:
            await fill(store)
            async with kept(cluster, reaches_others=False):
                while len(asked := ASKED.findall(caplog.text)) < upkeep.MAX_TRIES_WHEN_FULL:  # noqa: ASYNC110 - no event
                    await asyncio.sleep(0.02)
    assert len(set(asked)) == 1
    assert "was defragmented" not in caplog.text


@on_loop
async def test__full_etcd_with_a_lost_member__takes_changes_again(tmp_path: Path) -> None:
    with run_etcd(tmp_path, *SMALL, size=3) as cluster:
        async with connected(cluster) as store:
            await fill(store)
            cluster.nodes[1].kill()
            async with kept(cluster):
                while not await is_taken(store, "large", VALUE):
                    pass
            assert not (await store.read_status()).is_full


@on_loop
async def test__member_without_a_host_that_never_starts__is_removed_after_a_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(member_repair, "MEMBER_CHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr(member_repair, "UNSTARTED_MEMBER_GRACE_S", 1.0)
    with run_etcd(tmp_path, "--strict-reconfig-check=false", size=2) as cluster:
        async with connected(cluster) as store:
            await store.add_learner("http://127.0.0.9:1")
            began = time.monotonic()
            async with kept(cluster):
                while len(await store.list_members()) == 3:  # noqa: ASYNC110 - no event
                    await asyncio.sleep(0.05)
            assert time.monotonic() - began >= member_repair.UNSTARTED_MEMBER_GRACE_S
            assert all(each.name for each in await store.list_members())


@on_loop
async def test__another_etcd_at_the_port__is_left_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    checks, check = asyncio.Queue[None](), EtcdMaintainer._check_server

    async def check_and_tell(maintainer: EtcdMaintainer) -> float:
        await check(maintainer)
        checks.put_nowait(None)
        return 0.0

    monkeypatch.setattr(EtcdMaintainer, "_check_server", check_and_tell)
    with run_etcd(tmp_path, *SMALL) as cluster:
        before = cluster.ctl("member", "list")
        async with connected(cluster) as store:
            await fill(store)
            own = f"--data-dir={tmp_path}/own", "--initial-advertise-peer-urls=http://127.0.0.1:1"
            async with kept(cluster, *own):
                for _ in range(5):
                    await checks.get()
            assert (await store.read_status()).is_full
        assert cluster.ctl("member", "list") == before


@pytest.mark.long
@on_loop
async def test__key_that_is_rewritten__never_fills_etcd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upkeep, "LOG_FLUSH_BYTES", QUOTA)
    monkeypatch.setattr(upkeep, "IN_MEMORY_LOG_ENTRIES", 300)
    checked, decide_upkeep = asyncio.Event(), upkeep.decide_upkeep
    monkeypatch.setattr(upkeep, "decide_upkeep", lambda *arguments: checked.set() or decide_upkeep(*arguments))
    with run_etcd(tmp_path, *SMALL) as cluster:
        async with connected(cluster) as store, kept(cluster):
            for _ in range(3 * QUOTA // (2 * len(VALUE))):
                # Two values for each check of the keeper, however fast or busy this machine is.
                await store.put("large", VALUE)
                await store.put("large", VALUE)
                checked.clear()
                await checked.wait()
            while (status := await store.read_status()).log_index < status.revision + upkeep.IN_MEMORY_LOG_ENTRIES:  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.02)
            assert status.size_bytes < QUOTA


async def admit(cluster: EtcdCluster, name: str) -> NodePlan:
    """Add a host through the first node, and return how its etcd starts."""
    first = cluster.nodes[0].plan
    ports = {each: free_port() for each in ("client_port", "peer_port", "health_port")}
    plan = replace(first, name=name, folder=first.folder.with_name(name), **ports)
    new = parse_local_etcd(parse_flags(plan.command), directory=Path(), owner=None)
    others = ClusterEtcdHostsClient(new, cluster.spec(), parse_upkeep_rules({}), environ={}, has_cookie=False)
    async with connected(cluster) as store:
        urls = [new.this_host.url, *(each.host.url for each in await store.list_members())]
        found = await admission.admit_host(new.this_host, urls, store, new, others)
    return replace(plan, initial_cluster=found.initial_cluster, flags=("--initial-cluster-state=existing",))


@pytest.mark.parametrize("keeper", [0, 1], ids=["by the voter", "by the learner"])
@on_loop
async def test__learner__gives_way_unless_it_runs_and_is_promoted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, keeper: int
) -> None:
    monkeypatch.setattr(admission, "MEMBER_CHANGE_TIMEOUT_S", 0.4)
    with run_etcd(tmp_path) as cluster, ExitStack() as stack:
        async with connected(cluster) as store, asyncio.timeout(EVENT_TIMEOUT_S), asyncio.TaskGroup() as tasks:
            await admit(cluster, "failed")
            assert await store.put("key", "value")
            assert await store._read_term_if_alone()
            node = EtcdNode(await admit(cluster, "second"))
            stack.callback(node.kill)
            while not all(each.name for each in await store.list_members()):  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.05)
            with pytest.raises(CannotJoinError, match="second joins first"):
                await admit(cluster, "third")
            both = EtcdCluster([*cluster.nodes, node])
            hosts = ",".join(f"{each.plan.name}=http://127.0.0.1:{each.plan.peer_port}" for each in both.nodes)
            task = tasks.create_task(keep(both, keeper, f"--initial-cluster={hosts}"))
            async with connected(both, 1) as second:
                while not await is_taken(second, "key", "other"):
                    pass
            task.cancel()


@on_loop
async def test__learner_that_has_caught_up_and_ended__gets_no_vote(tmp_path: Path) -> None:
    with run_etcd(tmp_path) as cluster, ExitStack() as stack:
        async with connected(cluster) as store, asyncio.timeout(EVENT_TIMEOUT_S):
            # etcd itself would promote a learner that has nine tenths of the log.
            await store.pad_log(100)
            node = EtcdNode(await admit(cluster, "second"))
            stack.callback(node.kill)
            while not all(each.name for each in await store.list_members()):  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.05)
            node.kill()
            hosts = f"--initial-cluster=second=http://127.0.0.1:{node.plan.peer_port}"
            flags = parse_flags([*cluster.nodes[0].plan.command, hosts])
            own = parse_local_etcd(flags, directory=Path(), owner=None)
            others = ClusterEtcdHostsClient(own, cluster.spec(), parse_upkeep_rules({}), environ={}, has_cookie=False)
            care = MembershipMaintainer(own, store, others, restart=pytest.fail, report=lambda _: None)
            await care.check(await store.read_status())
            await others.close()
            assert [each.name for each in await store.list_members() if each.is_learner] == ["second"]


@on_loop
async def test__etcd_that_restarts_for_a_second_host__gets_no_advice_to_continue_alone(tmp_path: Path) -> None:
    with run_etcd(tmp_path) as cluster:
        flags = parse_flags([*cluster.nodes[0].plan.command, "--initial-cluster=second=http://127.0.0.9:1"])
    own, others, reasons = parse_local_etcd(flags, directory=Path(), owner=None), AsyncMock(), list[str]()
    others.fetch_report.return_value = EtcdHostReport(
        disk=EtcdDiskState(status=EtcdDataStatus.EMPTY), hosts=own.addresses
    )
    care = MembershipMaintainer(own, AsyncMock(), others, restart=pytest.fail, report=reasons.append)
    await care.check(None)
    assert reasons == ["no majority: second has no data"]
