"""The outages of an etcd in which clusters register."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass

from testbed.etcd import EtcdCluster, EtcdNode

LONG_S = float(os.environ.get("QUAESTOR_OUTAGE_SECONDS", "4"))
"""The time of long outages. It is more than that of a lease, which is short then."""

SHORT_LEASE_S = 2


@dataclass(frozen=True)
class Outage:
    """A kind of outage."""

    name: str
    begin: Callable[[EtcdCluster, EtcdNode], None]
    """Called with the etcd, and with the node in use."""
    end: Callable[[EtcdCluster], None]
    """Returns when etcd can be used again."""
    lasts_s: float = 0.0
    """The time of the outage after all clusters have noticed it."""
    lease_ttl_s: int = 10
    is_noticed: bool = True
    """Whether status shows the outage. If other nodes take over, it may be over too soon for that."""


def _kill(etcd: EtcdCluster, _asked: EtcdNode) -> None:
    for node in etcd.nodes:
        node.kill()


def _restart(etcd: EtcdCluster) -> None:
    for node in etcd.nodes:
        if node.process.poll() is not None:
            node.start()
    etcd.expect_ready()


def _wipe(etcd: EtcdCluster, asked: EtcdNode) -> None:
    _kill(etcd, asked)
    for node in etcd.nodes:
        node.wipe()


def _kill_leader(etcd: EtcdCluster, _asked: EtcdNode) -> None:
    etcd.leader().kill()


def _hang(_etcd: EtcdCluster, asked: EtcdNode) -> None:
    asked.pause()


def _lose_quorum(etcd: EtcdCluster, asked: EtcdNode) -> None:
    for node in etcd.nodes:
        if node is not asked:
            node.kill()


def _pause(etcd: EtcdCluster, _asked: EtcdNode) -> None:
    for node in etcd.nodes:
        node.pause()


def _resume(etcd: EtcdCluster) -> None:
    for node in etcd.nodes:
        node.resume()
    etcd.expect_ready()


def _nothing(_etcd: EtcdCluster) -> None:
    """Do nothing, because the other nodes have taken over."""


OF_ONE_NODE = (
    Outage("killed and restarted", _kill, _restart),
    Outage("killed and restarted without its data", _wipe, _restart),
    Outage("paused for longer than leases last", _pause, _resume, lasts_s=LONG_S, lease_ttl_s=SHORT_LEASE_S),
)
OF_THREE_NODES = (
    Outage("leader killed", _kill_leader, _nothing, is_noticed=False),
    Outage("contacted node hung", _hang, _nothing, is_noticed=False),
    Outage("quorum lost", _lose_quorum, _restart, lasts_s=LONG_S, lease_ttl_s=SHORT_LEASE_S),
)
