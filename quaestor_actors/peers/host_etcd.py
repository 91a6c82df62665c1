"""Starts the etcd of this host that others keep together with it: it finds them, then replaces itself by etcd.

It runs as `python -m quaestor_actors.peers.host_etcd PARENT PROGRAM PLAN` below the peers daemon, in the daemon's
directory.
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

from quaestor_actors.adapters.connections.cookie_identity import Identity, list_own_addresses, make_identity
from quaestor_actors.adapters.etcd.program import choose_etcd
from quaestor_actors.adapters.keeper.hosts import KeptEtcd
from quaestor_actors.adapters.keeper.start import Start, prepare_start
from quaestor_actors.adapters.machine.parent_process import await_parent
from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.core.etcd.faults import Version
from quaestor_actors.core.location import join_address
from quaestor_actors.core.peers.hosts import etcd_port
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.etcd_process import become, begin
from quaestor_actors.peers.linked_hosts import LinkedHosts, describe_etcd, locate_files
from quaestor_actors.peers.links import Link, LinkPlan
from quaestor_actors.util.ports import addresses_of


class HostPlan(NamedTuple):
    """An etcd that several hosts keep together."""

    name: str
    """Of its files."""
    host: str
    port: int
    """The address of this host's daemon."""
    hosts: tuple[str, ...]
    """The addresses of all hosts' daemons."""
    cookie_file: str

    @property
    def address(self) -> str:
        """The address of this host, as in the list."""
        return join_address(self.host, self.port)


def main(parent: int, program: str, plan: HostPlan) -> None:
    """Find the others, and replace this process by etcd."""
    await_parent(parent)
    begin(parent, plan.name)
    # `waits` and the daemon's log say the same, and only once.
    logging.disable()
    kept = describe_etcd(plan.name, plan.address, plan.hosts)
    kept.files.prepare()
    cookie = read_cookie(Path(plan.cookie_file), remedy="copy that of the other hosts")
    identity = make_identity(cookie, {plan.host, *list_own_addresses()})
    for name, text in identity._asdict().items():
        write_atomically(kept.files.directory / f"{name}.pem", text)
    start = asyncio.run(_prepare(kept, plan, identity))
    if start.joins:
        program = _choose_program(kept, start.joins)
    become(program, (*_arguments(plan, kept), *start.arguments), checks=start.checks)


def _choose_program(kept: KeptEtcd, joins: Version) -> str:
    return choose_etcd(kept.files.etcd, search_path=os.environ.get("PATH", os.defpath), joins=joins).path


async def _prepare(kept: KeptEtcd, plan: HostPlan, identity: Identity) -> Start:
    link = Link(LinkPlan(plan.host, 0, plan.cookie_file), {})
    link.identify(identity)
    try:
        return await prepare_start(kept, LinkedHosts(link, kept.this), check_version=partial(_choose_program, kept))
    finally:
        await link.close()


def _arguments(plan: HostPlan, kept: KeptEtcd) -> tuple[str, ...]:
    socket_name = f"unix://localhost:{plan.port}"
    # etcd listens at names only if they are `localhost`.
    listening = plan.host if plan.host == "localhost" else _address_of(plan.host)
    return (
        *(f"--name={plan.address}", f"--data-dir={kept.files.etcd}"),
        *(f"--listen-client-urls={socket_name}", f"--advertise-client-urls={socket_name}"),
        f"--listen-peer-urls=https://{join_address(listening, etcd_port(plan.port))}",
        f"--initial-advertise-peer-urls={kept.this.url}",
        *("--peer-client-cert-auth", f"--peer-trusted-ca-file={kept.tls.authority}"),
        *(f"--peer-cert-file={kept.tls.certificate}", f"--peer-key-file={kept.tls.key}"),
    )


def _address_of(host: str) -> str:
    try:
        return addresses_of(host)[0][1]
    except OSError:
        return host


if __name__ == "__main__":
    host_plan = HostPlan(**json.loads(sys.argv[3]))
    try:
        main(int(sys.argv[1]), sys.argv[2], host_plan)
    except OperationError as error:
        # The daemon reports this as the reason for which the groups wait.
        locate_files(host_plan.name).waits = str(error)
        sys.exit(f"quaestor: {error}")
