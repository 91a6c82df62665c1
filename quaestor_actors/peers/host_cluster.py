"""An etcd that this host keeps together with others: the daemon's side."""

from __future__ import annotations

import asyncio
import json
import logging
import socket
import time
from collections.abc import Iterable
from math import inf

from quaestor_actors.adapters.etcd.members import EtcdMembers
from quaestor_actors.adapters.keeper.admission import Admitter, explain_refusal
from quaestor_actors.adapters.keeper.care import defragment
from quaestor_actors.adapters.keeper.member_care import MemberCare
from quaestor_actors.cluster.door import Message
from quaestor_actors.core.etcd.founding import Host, HostReport, has_data, to_document
from quaestor_actors.core.etcd.membership import CannotJoinError, better_leader
from quaestor_actors.core.location import join_address, split_address
from quaestor_actors.core.peers.hosts import etcd_host, etcd_port, unreached
from quaestor_actors.core.peers.joining import Address, Hosts
from quaestor_actors.core.store import StoreError
from quaestor_actors.peers.background import in_background
from quaestor_actors.peers.etcd_process import EtcdPlan, running_etcd
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.host_etcd import HostPlan
from quaestor_actors.peers.linked_hosts import LinkedHosts, describe_etcd, locate_files
from quaestor_actors.peers.links import Link
from quaestor_actors.peers.own_etcd import RULES, OwnEtcd
from quaestor_actors.peers.stores import spec_of_hosts

ANSWER_S = 0.5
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
        self._trouble = ""
        """Why etcd has no majority, by the reports of the others."""
        self._name = f"etcd-{this[1]}"
        self._host = etcd_host(join_address(*this))
        self._files = locate_files(self._name)
        etcd = EtcdPlan(self._name, "quaestor_actors.peers.host_etcd", str(self._files.etcd), is_adopted=True)
        self.etcd = OwnEtcd(running_etcd(self._name), etcd, spec_of_hosts(this))
        self.etcd.begin()
        self._log = logging.getLogger("etcd")
        self._store = EtcdMembers(spec_of_hosts(this), environ={}, log=self._log, response_timeout_s=ANSWER_S)
        self._admitting = asyncio.Lock()

    @property
    def fault(self) -> str:
        """Why etcd does not answer; empty: the reason is unknown."""
        now = time.monotonic()
        if found := self._files.waits or self.etcd.fault:
            self._started_at = now
            return found
        return STARTS if now < self._started_at + START_S else self._unreached or self._trouble

    def start(self, hosts: Hosts, link: Link) -> str:
        """Start etcd, unless it runs; return the reason, with the remedy, if this machine has none."""
        self.hosts = hosts.names
        kept, others = describe_etcd(self._name, self._host.address, self.hosts), LinkedHosts(link, self._host)
        if (members := self.etcd.care.members) is None:
            self.etcd.care.members = MemberCare(
                kept, self.etcd.store, others, restart=lambda _reason: self.etcd.restart(), report=self._note_trouble
            )
        else:
            members.take_hosts(kept, others)
        plan = HostPlan(self._name, *self.this, hosts=tuple(sorted(self.hosts)), cookie_file=link.plan.cookie_file)
        self.etcd.plan = self.etcd.plan._replace(arguments=(json.dumps(plan._asdict()),))
        return self.etcd.start()

    def _note_trouble(self, reason: str) -> None:
        self._trouble = reason

    async def hello(self, _question: Message) -> Message:
        """Say what this host has."""
        try:
            members = frozenset(each.member_id for each in await self._store.members())
        except StoreError:
            members = None
        invited = frozenset(self._files.invited.values())
        return to_document(HostReport(disk=self._files.state(), hosts=self.hosts, members=members, invited=invited))

    async def admit(self, question: Message) -> Message:
        """Take in a host that has no data."""
        if (members := self.etcd.care.members) is None:
            return {"reason": f"{self._host.address} has not started its etcd yet"}
        admitter = Admitter(self._host, self._store, members.kept, members.others)
        urls = [each.url for each in members.kept.hosts]
        async with self._admitting:
            try:
                found = await admitter.admit(Host(question["name"], question["url"]), question["ticket"], urls)
            except (CannotJoinError, StoreError) as error:
                return {"reason": explain_refusal(self._host, error)}
        return {"cluster": found.cluster, "member": found.member_id}

    async def defragment(self, question: Message) -> Message:
        """Defragment etcd's file if it needs that. The leader asks one host after the other."""
        try:
            return {"has_room": await defragment(self.etcd.store, RULES, is_quiet=question["is_quiet"])}
        except StoreError as error:
            self._log.info("cannot defragment etcd: %s", error)
            return {}

    async def look_after(self, sessions: Iterable[GroupSession]) -> None:
        """Do what is due each second.

        Args:
            sessions: those in which etcd answers.
        """
        self.etcd.keep_log_small()
        if sessions:
            self._started_at, self._unreached = -inf, ""
            await self._spread_leaders(sessions)
        elif (members := self.etcd.care.members) is not None and time.monotonic() > self._started_at + START_S:
            running = [each for each, report in members.reports.items() if has_data(report)]
            reached = await asyncio.gather(*(in_background(_reaches_etcd, split_address(each)) for each in running))
            self._unreached = unreached(each for each, is_ok in zip(running, reached, strict=True) if not is_ok)

    async def _spread_leaders(self, sessions: Iterable[GroupSession]) -> None:
        """If the leader of a group is here, have etcd led from another host."""
        groups = [group for session in sessions for group in session.state.groups.values()]
        leaders = [
            (etcd_host(member.peer.link).url, group.leader is not None and group.leader.value == name)
            for group in groups
            for name, member in group.members.items()
            if member.peer.link
        ]
        if (self._host.url, True) not in leaders:
            return
        try:
            if not (await self._store.status()).is_leader:
                return
            if better := better_leader(await self._store.members(), self._host.url, leaders):
                await self._store.move_leader(better)
        except StoreError as error:
            self._log.info("the leader of etcd stays where it is: %s", error)

    async def stop(self) -> None:
        """Stop etcd, and wait for its end."""
        await self._store.close()
        await self.etcd.stop()


def _reaches_etcd(address: Address) -> bool:
    host, port = address
    try:
        socket.create_connection((host, etcd_port(port)), timeout=CONNECT_S).close()
    except OSError:
        return False
    return True
