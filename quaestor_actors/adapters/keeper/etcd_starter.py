"""Starts a cluster's etcd by finding the other hosts and then replacing this process with etcd.

This module runs as a program (`python -m`, with the arguments `ETCD ARGUMENT...`) in the process that becomes etcd. It
switches from the cluster's user to etcd's user only at the end, because etcd's user may not be able to read this
program.
"""

from __future__ import annotations

import asyncio
import glob  # noqa: F401 - pathlib imports it at its first use, when etcd's user may not be able to read it
import logging
import os
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.adapters.etcd.program import select_program
from quaestor_actors.adapters.keeper.cluster_etcd import parse_local_etcd, parse_upkeep_rules
from quaestor_actors.adapters.keeper.cluster_hosts import ClusterEtcdHostsClient
from quaestor_actors.adapters.keeper.hosts import LocalEtcd
from quaestor_actors.adapters.keeper.program import execute_etcd
from quaestor_actors.adapters.keeper.start import EtcdStartPlan, VersionCheck, prepare_start
from quaestor_actors.adapters.members.etcd_start import EtcdStartOptions, pop_start_options
from quaestor_actors.adapters.output.member_output import build_log_path
from quaestor_actors.adapters.records import store_file
from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME, find_log_directory
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.etcd.choice import EtcdProgram
from quaestor_actors.core.etcd.exposure import parse_url
from quaestor_actors.core.etcd.flags import (
    convert_variable_to_flag,
    overrides_initial_state,
    parse_flags,
    uses_cookie_certificates,
)
from quaestor_actors.core.etcd.known_bugs import Version, strip_workaround
from quaestor_actors.core.spec import StoreSpec


def main(program: str, arguments: list[str]) -> None:
    """`program` and `arguments` are those of the configuration."""
    options = pop_start_options(os.environ)
    logging.basicConfig(format="quaestor: %(message)s", level=logging.WARNING)
    variables = {
        flag: value for name, value in os.environ.items() if (flag := convert_variable_to_flag(name)) is not None
    }
    flags = variables | parse_flags(arguments)
    owner = options.account
    if owner is not None:
        os.setgroups(owner.groups)
    kept = parse_local_etcd(flags, directory=Path.cwd(), owner=None if owner is None else (owner.uid, owner.gid))
    kept.files.prepare()
    spec = _prepare_client(kept, flags, options)

    def choose_program(joins: Version) -> EtcdProgram:
        named = None if options.is_program_found else program
        search_path = os.environ.get("PATH", os.defpath)
        return select_program(
            kept.files.etcd_data_dir, search_path=search_path, named=named, joins=joins, log=kept.files.wal_directory
        )

    start = EtcdStartPlan((), checks_corruption=False)
    if not overrides_initial_state(arguments):
        # Choosing a program runs programs, and writes into the data directory. Only etcd's own user may do that.
        check_version = choose_program if owner is None else lambda _: None
        log = build_log_path(find_log_directory(os.environ, Path(options.directory)), ETCD_MEMBER_NAME)
        start = asyncio.run(_plan_start(kept, flags, spec, log, check_version))
    if kept.files.has_plain_port:
        arguments.append(f"--listen-peer-urls={flags['listen-peer-urls'].replace('https:', 'http:')}")
    if uses_cookie_certificates(flags):
        from quaestor_actors.adapters.keeper.certificates import record_loaded_cas  # noqa: PLC0415 - it delays a start

        record_loaded_cas(kept.files.etcd_data_dir)
    if owner is not None:
        os.environ.update(options.variables)
        os.setresgid(owner.gid, owner.gid, owner.gid)
        os.setresuid(owner.uid, owner.uid, owner.uid)
    chosen = choose_program(start.cluster_version)
    # The configuration's arguments are for `program`, which need not be the chosen one.
    command = [*strip_workaround(arguments), *start.arguments]
    execute_etcd(
        chosen.path, chosen.version, command, os.environ, checks_corruption=start.checks_corruption, is_attended=False
    )


def _prepare_client(kept: LocalEtcd, flags: Mapping[str, str], options: EtcdStartOptions) -> StoreSpec:
    """Return the settings with which the cluster connects to its etcd.

    The certificates are written again if needed, because they may have been lost with the data.
    """
    cluster = store_file.read_cluster_etcd_settings(Path(options.directory)) if options.directory else None
    if uses_cookie_certificates(flags) and cluster is not None:
        # Imported only where it is needed, as it delays the start.
        from quaestor_actors.adapters.keeper.certificates import write_certificates  # noqa: PLC0415

        cookie_file = Path(options.directory, COOKIE_COPY_FILE_NAME) if cluster.has_other_hosts else None
        write_certificates(kept.files.etcd_data_dir, host_name=options.host_name, cookie_file=cookie_file)
    if cluster is None or not cluster.stores:
        return StoreSpec(endpoints=(), use_tls=flags["advertise-client-urls"].startswith("https:"))
    return cluster.stores[0]


async def _plan_start(
    kept: LocalEtcd, flags: Mapping[str, str], spec: StoreSpec, log: Path, check_version: VersionCheck
) -> EtcdStartPlan:
    url = parse_url(flags["listen-peer-urls"].partition(",")[0])
    if kept.other_hosts and url is not None:
        from quaestor_actors.adapters.keeper.waiting_port import serve_report  # noqa: PLC0415 - as above

        serve_report(url, kept)
    others = ClusterEtcdHostsClient(
        kept, spec, parse_upkeep_rules(flags), environ=os.environ, has_cookie=uses_cookie_certificates(flags)
    )
    try:
        return await prepare_start(kept, others, log=log, check_version=check_version)
    finally:
        await others.close()
