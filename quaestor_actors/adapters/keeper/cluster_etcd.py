"""The etcd of a cluster, as its flags describe it."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.adapters.keeper.data import EtcdFiles
from quaestor_actors.adapters.keeper.hosts import KeptEtcd
from quaestor_actors.adapters.keeper.peer_port import PeerTls
from quaestor_actors.core.etcd.founding import Host
from quaestor_actors.core.etcd.space import read_quota
from quaestor_actors.core.etcd.upkeep import KEPT, UpkeepRules


def read_kept_etcd(flags: Mapping[str, str], *, directory: Path, owner: tuple[int, int] | None) -> KeptEtcd:
    """Return the member that flags describe, which include the derived ones.

    Args:
        flags: their values by name.
        directory: relative paths start here.
        owner: the user and the group that etcd runs as; None: those of this process.
    """

    def find(flag: str) -> str | None:
        return str(directory / flags[flag]) if flags.get(flag) else None

    this = Host(flags["name"], flags["initial-advertise-peer-urls"].partition(",")[0])
    pairs = (pair.partition("=") for pair in reversed(flags["initial-cluster"].split(",")))
    urls = {address: url for address, _, url in pairs} | {this.address: this.url}
    data, log = directory / flags["data-dir"], find("wal-dir")
    return KeptEtcd(
        this=this,
        hosts=tuple(Host(*each) for each in sorted(urls.items())),
        files=EtcdFiles(data, data=data / "member", etcd=data, log=Path(log) if log else None, owner=owner),
        tls=PeerTls(find("peer-trusted-ca-file"), find("peer-cert-file"), find("peer-key-file")),
    )


def read_rules(flags: Mapping[str, str]) -> UpkeepRules:
    """Return the limits that flags give an etcd."""
    retention = flags.get("auto-compaction-mode"), flags.get("auto-compaction-retention")
    return UpkeepRules(
        quota_bytes=read_quota(flags) or sys.maxsize,
        has_own_retention=retention != ("revision", str(KEPT)),
    )
