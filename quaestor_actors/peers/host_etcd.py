"""Starts this host's member of an etcd that spans several hosts: finds the other hosts, then execs etcd.

The peers daemon runs it in its own directory as `python -m quaestor_actors.peers.host_etcd PARENT PROGRAM PLAN`.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import sys
from functools import partial
from pathlib import Path
from typing import NamedTuple

from quaestor_actors.adapters.connections.cookie_identity import CookieIdentity, list_own_addresses, make_identity
from quaestor_actors.adapters.etcd.program import select_program
from quaestor_actors.adapters.keeper.hosts import LocalEtcd
from quaestor_actors.adapters.keeper.start import EtcdStartPlan, prepare_start
from quaestor_actors.adapters.machine.parent_process import wait_until_reparented
from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.core.etcd.known_bugs import Version
from quaestor_actors.core.location import join_address
from quaestor_actors.core.peers.hosts import derive_etcd_port
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.etcd_process import exec_etcd, prepare_process
from quaestor_actors.peers.linked_hosts import LinkedEtcdHosts, build_local_etcd, locate_etcd_files
from quaestor_actors.peers.links import Link, LinkSettings
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.ports import resolve_addresses


class MultiHostEtcdPlan(NamedTuple):
    name: str
    """The prefix of the etcd's files."""
    host: str
    port: int
    """The port of this host's peers daemon, which listens at `host`."""
    hosts: tuple[str, ...]
    """The addresses of all hosts' daemons."""
    cookie_file: str

    @property
    def address(self) -> str:
        return join_address(self.host, self.port)


def main(parent: int, program: str, plan: MultiHostEtcdPlan) -> None:
    wait_until_reparented(parent)
    prepare_process(parent, plan.name)
    # The wait reason and the daemon's log say the same, and only once.
    logging.disable()
    local_etcd = build_local_etcd(plan.name, plan.address, plan.hosts)
    local_etcd.files.prepare()
    cookie = read_cookie(Path(plan.cookie_file), remedy="copy that of the other hosts")
    identity = make_identity(cookie, {plan.host, *list_own_addresses()})
    for name, text in identity._asdict().items():
        write_atomically(local_etcd.files.directory / f"{name}.pem", text)
    start = asyncio.run(_prepare_start(local_etcd, plan, identity))
    if start.cluster_version:
        program = _choose_program(local_etcd, start.cluster_version)
    exec_etcd(
        program, (*_build_arguments(plan, local_etcd), *start.arguments), checks_corruption=start.checks_corruption
    )


def _choose_program(local_etcd: LocalEtcd, cluster_version: Version) -> str:
    return select_program(
        local_etcd.files.etcd_data_dir, search_path=os.environ.get("PATH", os.defpath), joins=cluster_version
    ).path


async def _prepare_start(local_etcd: LocalEtcd, plan: MultiHostEtcdPlan, identity: CookieIdentity) -> EtcdStartPlan:
    link = Link(LinkSettings(plan.host, 0, plan.cookie_file), {})
    link.use_identity(identity)
    try:
        return await prepare_start(
            local_etcd,
            LinkedEtcdHosts(link, local_etcd),
            log=Path(f"{plan.name}.log"),
            check_version=partial(_choose_program, local_etcd),
        )
    finally:
        await link.close()


def _build_arguments(plan: MultiHostEtcdPlan, local_etcd: LocalEtcd) -> tuple[str, ...]:
    socket_name = f"unix://localhost:{plan.port}"
    # etcd listens at names only if they are `localhost`.
    listening = plan.host if plan.host == "localhost" else _resolve(plan.host)
    return (
        *(f"--name={plan.address}", f"--data-dir={local_etcd.files.etcd_data_dir}"),
        *(f"--listen-client-urls={socket_name}", f"--advertise-client-urls={socket_name}"),
        f"--listen-peer-urls=https://{join_address(listening, derive_etcd_port(plan.port))}",
        f"--initial-advertise-peer-urls={local_etcd.this_host.url}",
        *("--peer-client-cert-auth", f"--peer-trusted-ca-file={local_etcd.tls.ca_certificate}"),
        *(f"--peer-cert-file={local_etcd.tls.certificate}", f"--peer-key-file={local_etcd.tls.key}"),
    )


def _resolve(host: str) -> str:
    try:
        return resolve_addresses(host)[0][1]
    except OSError:
        return host


if __name__ == "__main__":
    given = MultiHostEtcdPlan(**json.loads(sys.argv[3]))
    try:
        main(int(sys.argv[1]), sys.argv[2], given)
    except OperationError as error:
        # The daemon reports this as the reason for which the groups wait.
        locate_etcd_files(given.name).wait_reason = str(error)
        sys.exit(f"quaestor: {error}")
