"""Starts the etcd of a cluster: `adapters.keeper` finds the other hosts, and then this process becomes etcd.

It runs as `python -m quaestor_actors.adapters.etcd_with_others ETCD ARGUMENT...` in the member's own process. It has
the cluster's user until then, because etcd's user may not be able to read this program.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.adapters.etcd.program import choose_etcd
from quaestor_actors.adapters.keeper.cluster_etcd import read_kept_etcd, read_rules
from quaestor_actors.adapters.keeper.cluster_hosts import ClusterHosts
from quaestor_actors.adapters.keeper.hosts import KeptEtcd
from quaestor_actors.adapters.keeper.program import execute_etcd
from quaestor_actors.adapters.keeper.start import CheckVersion, Start, prepare_start
from quaestor_actors.adapters.members.etcd_start import StartOptions, take_options
from quaestor_actors.adapters.records import store_file
from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_NAME
from quaestor_actors.core.etcd.choice import EtcdProgram
from quaestor_actors.core.etcd.exposure import parse_url
from quaestor_actors.core.etcd.faults import Version
from quaestor_actors.core.etcd.flags import (
    chooses_own_start,
    flag_of,
    flags_of,
    has_cookie_tls,
    without_careful_arguments,
)
from quaestor_actors.core.spec import StoreSpec


def main(program: str, arguments: list[str]) -> None:
    """Find the others, and replace this process by etcd.

    Args:
        program: the path of etcd in the configuration.
        arguments: those of the configuration.
    """
    options = take_options(os.environ)
    logging.basicConfig(format="quaestor: %(message)s", level=logging.WARNING)
    variables = {flag: value for name, value in os.environ.items() if (flag := flag_of(name)) is not None}
    flags = variables | flags_of(arguments)
    owner = options.account
    if owner is not None:
        os.setgroups(owner.groups)
    kept = read_kept_etcd(flags, directory=Path.cwd(), owner=None if owner is None else (owner.uid, owner.gid))
    kept.files.prepare()
    spec = _prepare_client(kept, flags, options)

    def choose(joins: Version) -> EtcdProgram:
        named = None if options.is_program_found else program
        search_path = os.environ.get("PATH", os.defpath)
        return choose_etcd(kept.files.etcd, search_path=search_path, named=named, joins=joins, log=kept.files.own_log)

    start = Start((), checks=False)
    if not chooses_own_start(arguments):
        # To choose runs programs, and writes into the data directory. Only etcd's own user may do that.
        start = asyncio.run(_prepare(kept, flags, spec, choose if owner is None else lambda _: None))
    if kept.files.has_plain_port:
        arguments.append(f"--listen-peer-urls={flags['listen-peer-urls'].replace('https:', 'http:')}")
    if owner is not None:
        os.environ.update(options.variables)
        os.setresgid(owner.gid, owner.gid, owner.gid)
        os.setresuid(owner.uid, owner.uid, owner.uid)
    chosen = choose(start.joins)
    # The configuration has those for `program`, which need not be the chosen one.
    command = [*without_careful_arguments(arguments), *start.arguments]
    execute_etcd(chosen.path, chosen.version, command, os.environ, checks=start.checks, is_attended=False)


def _prepare_client(kept: KeptEtcd, flags: Mapping[str, str], options: StartOptions) -> StoreSpec:
    """Return how the cluster connects to its etcd. Its certificates may have been lost with the data."""
    cluster = store_file.read(Path(options.directory)) if options.directory else None
    if has_cookie_tls(flags) and cluster is not None:
        # Imported only where it is needed, as it delays the start.
        from quaestor_actors.adapters.keeper.certificates import write_certificates  # noqa: PLC0415

        cookie_file = Path(options.directory, COOKIE_COPY_NAME) if cluster.has_other_hosts else None
        write_certificates(kept.files.etcd, host_name=options.host_name, cookie_file=cookie_file)
    if cluster is None or not cluster.stores:
        return StoreSpec(endpoints=(), use_tls=flags["advertise-client-urls"].startswith("https:"))
    return cluster.stores[0]


async def _prepare(kept: KeptEtcd, flags: Mapping[str, str], spec: StoreSpec, check_version: CheckVersion) -> Start:
    url = parse_url(flags["listen-peer-urls"].partition(",")[0])
    if kept.others and url is not None:
        from quaestor_actors.adapters.keeper.waiting_port import answer_at  # noqa: PLC0415 - as above

        answer_at(url, kept)
    others = ClusterHosts(kept, spec, read_rules(flags), environ=os.environ, has_cookie=has_cookie_tls(flags))
    try:
        return await prepare_start(kept, others, check_version=check_version)
    finally:
        await others.close()
