"""Members read and write a shared state all the time while hosts fail in every way: no answer is ever wrong."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from e2e.peers.hurt_peers import HurtPeers, Writer, finish
from support.histories import History
from testbed.groups import Groups
from testbed.peer_hosts import PeerHosts
from testbed.waiting import wait_until

from quaestor_actors.adapters.etcd.store import WRITE_TIMEOUT_S

ROUNDS = int(os.environ.get("QUAESTOR_HISTORY_ROUNDS", "1"))
"""Each round has another seed and takes some two minutes."""
WORKERS = 20
"""So many operations of one member are under way together."""


@pytest.mark.long
def test__writes_whose_answers_are_lost__take_effect_once(groups: Groups, tmp_path: Path) -> None:
    with closing(Writer(tmp_path / "history.jsonl", "a", groups.folder, workers=WORKERS)) as writer:
        writer.expect()
        with etcd_paused(groups, writer):
            pass_time(WRITE_TIMEOUT_S + 0.2)
        writer.expect()
        daemon = groups.daemon()
        with etcd_paused(groups, writer):
            os.kill(daemon, signal.SIGSTOP)
        # Now etcd makes the changes, and the daemon never hears of it.
        pass_time(0.5)
        os.kill(daemon, signal.SIGKILL)
        writer.expect()
        finish([writer])
    assert not list(History([tmp_path / "history.jsonl"]).faults())


@contextmanager
def etcd_paused(groups: Groups, writer: Writer) -> Iterator[None]:
    """Pause etcd, and begin the block when all workers wait for it."""

    def all_wait() -> bool:
        writer.read()
        return len(writer.under_way) == WORKERS

    etcd = groups.etcd()
    os.kill(etcd, signal.SIGSTOP)
    try:
        wait_until(all_wait, what="all workers to wait for etcd")
        yield
    finally:
        os.kill(etcd, signal.SIGCONT)


def pass_time(duration_s: float) -> None:
    threading.Event().wait(duration_s)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(1, ROUNDS + 1))
def test__hosts_that_fail_in_every_way__lose_no_write_and_show_no_wrong_value(
    hosts: PeerHosts, tmp_path: Path, seed: int, record_property: pytest.RecordProperty
) -> None:
    with closing(HurtPeers(hosts, tmp_path / "history", seed)) as peers:
        faults = peers.hurt()
        history = peers.finish()
    record_property("figures", str(history))
    assert not list(history.faults()), f"with the seed {seed}, after {faults}"


@pytest.mark.long
@pytest.mark.before_release
def test__host_without_a_majority__says_why_and_goes_on_with_its_memory(hosts: PeerHosts) -> None:
    cut_off, other, _ = hosts.start(lease_s=2)
    assert "error" not in other.ask("cluster.state('stock').write('apple', 1)")
    assert cut_off.ask("cluster.state('stock').read('apple')")["answer"] == 1
    hosts[0].cut()
    wait_until(lambda: "no majority" in cut_off.ask("cluster.state('stock').trouble")["answer"], what="the reason")
    for question in ("write('apple', 2)", "read('apple')", "change('apple', lambda old: old + 1)", "delete('apple')"):
        failed = cut_off.ask(f"cluster.state('stock').{question}")
        assert failed["error"] == "StoreUnavailableError"
        assert "no majority" in failed["text"]
    assert cut_off.ask("cluster.state('stock')['apple']")["answer"] == 1
    assert "error" not in other.ask("cluster.state('stock').write('apple', 3)")
    hosts[0].plug()
    wait_until(lambda: cut_off.ask("cluster.state('stock')['apple']")["answer"] == 3, what="the new value")
