"""Starts the etcd of this host that others keep together with it: it finds them, then replaces itself by etcd.

It runs as `python -m quaestor_actors.peers.host_etcd PARENT PROGRAM PLAN` below the peers daemon, in the daemon's
folder. `core.peers.hosts` decides.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import socket
import sys
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import psutil

from quaestor_actors.adapters.connections.cookie_identity import Identity, make_identity
from quaestor_actors.adapters.machine.parent_process import await_parent
from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.cluster.door import Message
from quaestor_actors.core.location import join_address, split_address
from quaestor_actors.core.peers.hosts import (
    HostReport,
    Step,
    etcd_port,
    etcd_url,
    founding_token,
    is_odd,
    next_step,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.etcd_process import become, begin
from quaestor_actors.peers.host_data import HostData
from quaestor_actors.peers.host_reports import ask_hosts
from quaestor_actors.peers.links import Link, LinkPlan
from quaestor_actors.peers.streams import UnreachableError
from quaestor_actors.serving.ports import addresses_of

ADMISSION_S = 12.0
"""etcd may need some seconds before it changes its members."""
PAUSE_S = 0.2
STARTS = "starts etcd"
INCONSISTENT = "found data inconsistency with peers"
DIFFERENT = re.compile(r'"found different hash values from remote peer".*"remote-peer-id":"(\w+)"')
"""etcd ends with the first words if its data differ from those of any other member, whichever of them is damaged. The
second ones name each such member (`server/etcdserver/corrupt.go`)."""
LAST_BYTES = 50_000
_FAMILIES = frozenset({socket.AF_INET, socket.AF_INET6})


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
    data = HostData(plan.name)
    data.create()
    # etcd refuses a connection from an address that is not in the certificate.
    own = (
        each.address for interface in psutil.net_if_addrs().values() for each in interface if each.family in _FAMILIES
    )
    addresses = {plan.host, *(each.partition("%")[0] for each in own)}
    identity = make_identity(read_cookie(Path(plan.cookie_file), remedy="copy that of the other hosts"), addresses)
    for name, text in identity._asdict().items():
        write_atomically(data.folder / f"{name}.pem", text)
    differing = _members_that_differ(Path(f"{plan.name}.log"))
    is_void = data.is_damaged or is_odd(len(differing), len(plan.hosts))
    start = asyncio.run(_find_others(data, plan, identity, is_void=is_void))
    data.note_start()
    _say(STARTS)
    # If the data of another member are the odd ones, a check would have this etcd end again.
    become(program, (*_arguments(plan, data), *start), checks=not differing)


async def _find_others(data: HostData, plan: HostPlan, identity: Identity, *, is_void: bool) -> tuple[str, ...]:
    """Wait until etcd can start, and return the arguments that depend on the others."""
    link = Link(LinkPlan(plan.host, 0, plan.cookie_file), {})
    link.identify(identity)
    try:
        return await _way_in(data, plan, link, is_void=is_void)
    finally:
        await link.close()


async def _way_in(data: HostData, plan: HostPlan, link: Link, *, is_void: bool) -> tuple[str, ...]:
    hosts = frozenset(plan.hosts)
    while True:
        reports = await ask_hosts(link, hosts - {plan.address})
        own = replace(data.state(), is_void=is_void)
        next_ = next_step(plan.address, own, hosts, reports)
        match next_.step:
            case Step.GO_ON_ALONE:
                _say("continues without the other members, because an operator has declared their data lost")
                return ("--force-new-cluster",)
            case Step.GO_ON | Step.FOUND:
                if next_.founders:
                    data.note_founders(next_.founders)
                everybody = ",".join(f"{each}={etcd_url(split_address(each))}" for each in plan.hosts)
                token = founding_token(next_.founders)
                return (
                    f"--initial-cluster={everybody}",
                    "--initial-cluster-state=new",
                    f"--initial-cluster-token={token}",
                )
            case Step.MOVE_ASIDE:
                _say(f"starts again as a new member; its previous data is in {data.move_aside()}")
                is_void = False
            case Step.WAIT:
                await _wait(data, next_.why)
            case Step.ASK:
                found = await _admission(plan, link, next_.asks, own.ticket)
                if "cluster" in found:
                    data.note_founders({})
                    return f"--initial-cluster={found['cluster']}", "--initial-cluster-state=existing"
                await _wait(data, found["reason"])


async def _admission(plan: HostPlan, link: Link, hosts: Iterable[str], ticket: str) -> Message:
    """Have another host take this one in, and return its answer."""
    own = {"url": etcd_url((plan.host, plan.port)), "name": plan.address, "ticket": ticket}
    found: Message = {"reason": "no host answers"}
    for host in hosts:
        with suppress(UnreachableError):
            found = await link.ask(host, "Admit", own, timeout_s=ADMISSION_S)
            break
    # etcd takes its own number from any of the others. One that is behind would give it that of the former member.
    reports = await ask_hosts(link, set(plan.hosts) - {plan.address})
    known = [
        report.members for report in reports.values() if isinstance(report, HostReport) and report.members is not None
    ]
    if "member" in found and any(found["member"] not in members for members in known):
        return {"reason": "not all hosts know this one yet"}
    return found


async def _wait(data: HostData, reason: str) -> None:
    if data.waits != reason:
        _say(reason)
        data.waits = reason
    await asyncio.sleep(PAUSE_S)


def _members_that_differ(log: Path) -> set[str]:
    """Return the members whose data differ from those of this etcd, if it has just ended for that reason."""
    with log.open("rb") as stream:
        stream.seek(max(0, log.stat().st_size - LAST_BYTES))
        last = stream.read().decode(errors="replace").rpartition(f"quaestor: {STARTS}")[2]
    return set(DIFFERENT.findall(last)) if INCONSISTENT in last else set()


def _arguments(plan: HostPlan, data: HostData) -> tuple[str, ...]:
    socket_name = f"unix://localhost:{plan.port}"
    # etcd listens at names only if they are `localhost`.
    listening = plan.host if plan.host == "localhost" else _address_of(plan.host)
    return (
        *(f"--name={plan.address}", f"--data-dir={data.etcd}"),
        *(f"--listen-client-urls={socket_name}", f"--advertise-client-urls={socket_name}"),
        f"--listen-peer-urls=https://{join_address(listening, etcd_port(plan.port))}",
        f"--initial-advertise-peer-urls={etcd_url((plan.host, plan.port))}",
        *("--peer-client-cert-auth", f"--peer-trusted-ca-file={data.folder}/authority.pem"),
        *(f"--peer-cert-file={data.folder}/certificate.pem", f"--peer-key-file={data.folder}/key.pem"),
    )


def _address_of(host: str) -> str:
    try:
        return addresses_of(host)[0][1]
    except OSError:
        return host


def _say(text: str) -> None:
    sys.stderr.write(f"quaestor: {text}\n")


if __name__ == "__main__":
    try:
        main(int(sys.argv[1]), sys.argv[2], HostPlan(**json.loads(sys.argv[3])))
    except OperationError as error:
        sys.exit(f"quaestor: {error}")
