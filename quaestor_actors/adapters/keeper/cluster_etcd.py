"""Reads the description of a cluster's etcd from etcd's command-line flags."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.adapters.keeper.data import EtcdFiles
from quaestor_actors.adapters.keeper.hosts import LocalEtcd
from quaestor_actors.adapters.keeper.peer_port import EtcdPeerTlsFiles
from quaestor_actors.core.etcd.agent import read_quota
from quaestor_actors.core.etcd.founding import EtcdMemberHost
from quaestor_actors.core.etcd.upkeep import MAX_HISTORY_REVISIONS, UpkeepRules


def parse_local_etcd(flags: Mapping[str, str], *, directory: Path, owner: tuple[int, int] | None) -> LocalEtcd:
    """Relative paths start in `directory`. `owner` is the user and group of etcd, or None for those of this process."""

    def resolve(flag: str) -> str | None:
        return str(directory / flags[flag]) if flags.get(flag) else None

    this = EtcdMemberHost(flags["name"], flags["initial-advertise-peer-urls"].partition(",")[0])
    pairs = (pair.partition("=") for pair in reversed(flags["initial-cluster"].split(",")))
    urls = {address: url for address, _, url in pairs} | {this.address: this.url}
    data, log = directory / flags["data-dir"], resolve("wal-dir")
    return LocalEtcd(
        this_host=this,
        hosts=tuple(EtcdMemberHost(*each) for each in sorted(urls.items())),
        files=EtcdFiles(data, data=data / "member", etcd=data, log=Path(log) if log else None, owner=owner),
        tls=EtcdPeerTlsFiles(resolve("peer-trusted-ca-file"), resolve("peer-cert-file"), resolve("peer-key-file")),
    )


def parse_upkeep_rules(flags: Mapping[str, str]) -> UpkeepRules:
    retention = flags.get("auto-compaction-mode"), flags.get("auto-compaction-retention")
    return UpkeepRules(
        quota_bytes=read_quota(flags) or sys.maxsize,
        has_own_retention=retention != ("revision", str(MAX_HISTORY_REVISIONS)),
    )
