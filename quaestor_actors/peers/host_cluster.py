"""An etcd that this host keeps together with others: the daemon's side."""

from __future__ import annotations

import asyncio
import json
import socket
import time
from collections.abc import Iterable
from math import inf

from quaestor_actors.cluster.door import Message
from quaestor_actors.core.location import join_address, split_address
from quaestor_actors.core.peers.hosts import (
    HostReport,
    Standing,
    Step,
    etcd_port,
    has_data,
    next_step,
    to_document,
    unreached,
)
from quaestor_actors.core.peers.joining import Address, Hosts
from quaestor_actors.peers.background import in_background
from quaestor_actors.peers.etcd_process import EtcdPlan, running_etcd
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.host_data import HostData
from quaestor_actors.peers.host_etcd import HostPlan
from quaestor_actors.peers.host_members import HostMembers
from quaestor_actors.peers.host_reports import ask_hosts
from quaestor_actors.peers.links import Link
from quaestor_actors.peers.own_etcd import OwnEtcd
from quaestor_actors.peers.stores import spec_of_hosts

CONNECT_S = 1.0
STARTS = "etcd starts on this host"
START_S = 8.0
"""An etcd that does not answer after this time has another reason."""


class HostCluster:
    """The etcd of this host, and what other hosts want from it."""

    def __init__(self, this: Address) -> None:
        """Start nothing yet.

        Args:
            this: the address of this host among the others.
        """
        self.this = this
        self.hosts: frozenset[str] = frozenset()
        """The addresses of all hosts, as the service that has joined last names them."""
        self._started_at = time.monotonic()
        """When etcd has begun to start, at the latest; `-inf`: it has served since."""
        self._unreached = ""
        """Why the etcds do not reach each other; empty: they do, or this is unknown."""
        self.link: Link | None = None
        """The way to the other hosts; None: it is not open yet."""
        self._name = f"etcd-{this[1]}"
        self._data = HostData(self._name)
        etcd = EtcdPlan(self._name, "quaestor_actors.peers.host_etcd", str(self._data.etcd), is_adopted=True)
        self.etcd = OwnEtcd(running_etcd(self._name), etcd, spec_of_hosts(this))
        self.etcd.begin()
        self.members = HostMembers(this, self._data)

    @property
    def fault(self) -> str:
        """Why etcd does not answer; empty: the reason is unknown."""
        now = time.monotonic()
        if found := self._data.waits or self.etcd.fault:
            self._started_at = now
            return found
        return STARTS if now < self._started_at + START_S else self._unreached

    def start(self, hosts: Hosts, cookie_file: str) -> str:
        """Start etcd, unless it runs; return the reason, with the remedy, if this machine has none."""
        self.hosts = hosts.names
        plan = HostPlan(self._name, *self.this, hosts=tuple(sorted(self.hosts)), cookie_file=cookie_file)
        self.etcd.plan = self.etcd.plan._replace(arguments=(json.dumps(plan._asdict()),))
        return self.etcd.start()

    async def hello(self, _question: Message) -> Message:
        """Say what this host has."""
        members = await self.members.numbers()
        invited = frozenset(self._data.invited.values())
        return to_document(HostReport(disk=self._data.state(), hosts=self.hosts, members=members, invited=invited))

    async def admit(self, question: Message) -> Message:
        """Take in a host that has no data."""
        return await self.members.admit(question, self.hosts)

    async def look_after(self, sessions: Iterable[GroupSession]) -> None:
        """Do what is due each second.

        Args:
            sessions: those in which etcd answers.
        """
        self.etcd.keep_log_small()
        if sessions:
            self._started_at, self._unreached = -inf, ""
            self._data.use_ticket()
            await self.members.spread_leaders(sessions)
            if self.link is not None:
                await self.members.remove_unneeded(self.link, self.hosts)
        elif self.link is not None and not self._data.waits:
            await self._look_for_reason(self.link)

    async def _look_for_reason(self, link: Link) -> None:
        """Find out why etcd runs and does not serve, and have it start again if its data are of no use as they are."""
        address, own = join_address(*self.this), self._data.state()
        reports = await ask_hosts(link, self.hosts - {address})
        step = next_step(address, own, self.hosts, reports).step
        if own.standing is not Standing.EMPTY and step in {Step.MOVE_ASIDE, Step.GO_ON_ALONE}:
            self._data.waits = "its etcd begins anew"
            self.etcd.restart()
        elif time.monotonic() > self._started_at + START_S:
            running = [each for each, report in reports.items() if has_data(report)]
            reached = await asyncio.gather(*(in_background(_reaches_etcd, split_address(each)) for each in running))
            blocked = [each for each, is_reached in zip(running, reached, strict=True) if not is_reached]
            self._unreached = unreached(blocked)

    async def stop(self) -> None:
        """Stop etcd, and wait for its end."""
        await self.members.close()
        await self.etcd.stop()


def _reaches_etcd(address: Address) -> bool:
    host, port = address
    try:
        socket.create_connection((host, etcd_port(port)), timeout=CONNECT_S).close()
    except OSError:
        return False
    return True
