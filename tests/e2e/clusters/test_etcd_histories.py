"""The etcd of a cluster loses no acknowledged write, in whatever order its hosts return from a power cut."""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from itertools import count, permutations, product
from pathlib import Path

import pytest
from e2e.clusters.etcd_hosts import PATIENCE_S, EtcdHosts
from testbed.waiting import wait_until

HOSTS = ("a1", "a2", "a3")
BEHIND = "a3"
"""It is down during the last writes."""
IS_COMPLETE = "QUAESTOR_HISTORY_ROUNDS" in os.environ
CASES = list(product(("a2", BEHIND, None), permutations(HOSTS))) if IS_COMPLETE else [("a2", ("a2", "a3", "a1"))]
"""The host that loses its disk, and the order of return. In the single case, two hosts that lack writes come first."""
CHANCE_S = 4.0
"""Two hosts have this time to elect a leader before the third returns."""


@contextmanager
def writing(hosts: EtcdHosts, acknowledged: set[str], numbers: Iterator[int]) -> Iterator[None]:
    """Write new keys at each host all the time."""
    is_over = threading.Event()

    def write(host: str) -> None:
        while not is_over.is_set():
            if hosts.ctl(host, "put", key := f"key/{next(numbers)}", "value"):
                acknowledged.add(key)

    threads = [threading.Thread(target=write, args=(host,)) for host in HOSTS]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


def await_writes(acknowledged: set[str], timeout_s: float = PATIENCE_S) -> None:
    wanted = len(acknowledged) + 5
    wait_until(lambda: len(acknowledged) >= wanted, timeout_s, "further writes")


@pytest.mark.long
@pytest.mark.timeout(200 * len(CASES))
@pytest.mark.parametrize("is_secured", [True, False] if IS_COMPLETE else [False])
@pytest.mark.before_release
def test__power_cut_and_lost_disk__lose_no_acknowledged_write(
    tmp_path: Path, record_property: pytest.RecordProperty, *, is_secured: bool
) -> None:
    acknowledged: set[str] = set()
    numbers = count()
    with closing(EtcdHosts(tmp_path)) as hosts:
        hosts.launch_all(HOSTS, is_secured=is_secured)
        for lost, order in CASES:
            with writing(hosts, acknowledged, numbers):
                hosts.cut_power(BEHIND)
                await_writes(acknowledged)
                hosts.cut_power(*hosts.running)
                if lost is not None:
                    shutil.rmtree(hosts.data(lost))
                for host in order[:2]:
                    hosts.launch(host, HOSTS, is_secured=is_secured)
                    wait_until(hosts.running[host].status_or_none, what=f"the start of {host}")
                with suppress(TimeoutError):
                    await_writes(acknowledged, CHANCE_S)
                hosts.launch(order[2], HOSTS, is_secured=is_secured)
                hosts.expect_serving(HOSTS)
            for host in HOSTS:
                found = wait_until(lambda host=host: hosts.ctl(host, "get", "--prefix", "--keys-only", "key/"))
                assert not acknowledged - set(found.split()), f"{host} lacks them; {lost} lost its disk; order {order}"
    record_property("figures", f"{len(acknowledged)} acknowledged writes in {len(CASES)} power cuts")
