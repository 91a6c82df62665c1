"""Calls of a balanced channel, which chooses or has a queue: none is lost, whatever happens to members and balancer."""

from __future__ import annotations

import json
import os
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc
import pytest
from e2e.clusters.steady_calls import SERVICE, configure
from testbed.cluster import Cluster
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers, balanced_channel, choice

THREADS = 4
TIMEOUT_S = 30.0


@contextmanager
def short_calls(cluster: Cluster, monkeypatch: pytest.MonkeyPatch, **keys: Any) -> Iterator[list[grpc.RpcError]]:
    """Call without pause until the block ends, and yield the failures."""
    # A busy machine makes few calls a second.
    monkeypatch.setattr(choice, "MAX_ASKING_CALLS_PER_S", 5)
    failures: list[grpc.RpcError] = []
    is_over = threading.Event()
    with (
        Balancers([f"127.0.0.1:{cluster.balancer_port}"], timeout_s=TIMEOUT_S) as balancers,
        balanced_channel(SERVICE, balancers, **keys) as channel,
        ThreadPoolExecutor(THREADS) as threads,
    ):
        method: Any = channel.unary_unary(f"/{SERVICE}/Call")

        def call_without_pause() -> None:
            while not is_over.is_set():
                try:
                    method(b"", timeout=TIMEOUT_S)
                except grpc.RpcError as error:
                    failures.append(error)

        calling = [threads.submit(call_without_pause) for _ in range(THREADS)]
        picker = balancers.watches.get_or_create(SERVICE).picker
        try:
            wait_until(
                lambda: picker.members and not picker.needs_balancer(may_skip=True, now=time.monotonic()),
                what="many calls",
            )
            yield failures
        finally:
            is_over.set()
        for each in calling:
            each.result()


@pytest.mark.long
def test__members_restart_while_no_balancer_answers__no_call_is_lost(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    configure(cluster)
    cluster.launch()
    with short_calls(cluster, monkeypatch) as failures:
        for _ in range(3):
            os.kill(cluster.actor_pid("balancer"), signal.SIGKILL)
            assert cluster.run("restart", f"{SERVICE}/1").returncode == 0
    assert failures == []


@pytest.mark.long
def test__members_are_killed_and_scaled__no_call_is_lost(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    configure(cluster)
    cluster.launch()
    with short_calls(cluster, monkeypatch, idempotent=True) as failures:
        os.kill(cluster.member(f"{SERVICE}/1")["pid"], signal.SIGKILL)
        for count in ("6", "1"):
            assert cluster.run("scale", SERVICE, count).returncode == 0
    assert failures == []


@pytest.mark.long
def test__change_and_rolling_restart__no_call_is_lost(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    configure(cluster)
    cluster.launch()
    with short_calls(cluster, monkeypatch) as failures:
        configure(cluster, version="2")
        assert cluster.run("apply", "--yes").returncode == 0
        assert cluster.run("restart", SERVICE, "--rolling").returncode == 0
    assert failures == []


@pytest.mark.long
def test__queue__loses_no_call__and_is_shown_by_status(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    configure(cluster)
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    file.write_text(file.read_text().replace("xdsRetries: 4", "queue: true"))
    cluster.launch()
    with short_calls(cluster, monkeypatch) as failures:
        os.kill(cluster.actor_pid("balancer"), signal.SIGKILL)
        configure(cluster, version="2")
        for command in (("apply", "--yes"), ("scale", SERVICE, "1"), ("stop", SERVICE)):
            assert cluster.run(*command).returncode == 0
        wait_until(lambda: f"in use, {THREADS} waiting, the oldest for " in cluster.run("status").stdout)
        (found,) = json.loads(cluster.run("status", "-o", "json").stdout)["queues"]
        assert (found["waiting"], found["longest_wait_s"] > 0) == (THREADS, True)
        assert cluster.run("start", SERVICE).returncode == 0
    assert failures == []
