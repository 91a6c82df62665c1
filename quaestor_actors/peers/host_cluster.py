"""The peers daemon's management of an etcd that this host runs together with other hosts."""

from __future__ import annotations

import asyncio
import json
import logging
import socket
import time
from collections.abc import Iterable, Mapping
from math import inf
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.members import EtcdAdminClient
from quaestor_actors.adapters.keeper.admission import admit_host, describe_joining, explain_refusal
from quaestor_actors.adapters.keeper.maintenance import defragment
from quaestor_actors.adapters.keeper.member_repair import MembershipMaintainer
from quaestor_actors.adapters.keeper.peer_port import list_known_members
from quaestor_actors.core.etcd.founding import EtcdHostReport, EtcdMemberHost, has_etcd_data
from quaestor_actors.core.etcd.membership import CannotJoinError, find_better_leader, is_awaited_voter
from quaestor_actors.core.location import join_address, split_address
from quaestor_actors.core.peers.hosts import build_etcd_host, derive_etcd_port, describe_unreachable_etcds
from quaestor_actors.core.peers.join_request import Address, EtcdHosts
from quaestor_actors.core.store import StoreError
from quaestor_actors.peers.etcd_process import EtcdPlan, find_running_etcd
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.host_etcd import MultiHostEtcdPlan
from quaestor_actors.peers.linked_hosts import LinkedEtcdHosts, build_local_etcd, locate_etcd_files
from quaestor_actors.peers.links import Link
from quaestor_actors.peers.own_etcd import ETCD_MAINTENANCE_RULES, DaemonManagedEtcd
from quaestor_actors.peers.stores import build_multi_host_etcd_spec
from quaestor_actors.util import records
from quaestor_actors.util.background import run_in_thread

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import EmptyFields
    from quaestor_actors.peers.link_protocol import (
        DefragmentRequest,
        DefragmentResponse,
        EtcdAdmissionRequest,
        EtcdAdmissionResponse,
    )

RESPONSE_TIMEOUT_S = 0.5
CONNECT_TIMEOUT_S = 1.0
STARTUP_S = 8.0
"""For this long, an etcd that does not answer is reported as starting. Then the network or the majority is blamed."""


class MultiHostEtcd:
    """Runs this host's member of an etcd on several hosts, and answers the other hosts' requests."""

    def __init__(self, own_address: Address) -> None:
        self.own_address = own_address
        self.hosts: frozenset[str] = frozenset()
        """The addresses of all hosts. Each service names them when it joins a group, and the latest list counts."""
        self._started_at = time.monotonic()
        """The time from which etcd is given `STARTUP_S` to start, or `-inf` once it has served.

        It moves forward as long as something is known to keep etcd from starting.
        """
        self._network_error = ""
        self._majority_error = ""
        self._name = f"etcd-{own_address[1]}"
        self._this_host = build_etcd_host(join_address(*own_address))
        self._files = locate_etcd_files(self._name)
        plan = EtcdPlan(
            self._name, "quaestor_actors.peers.host_etcd", str(self._files.etcd_data_dir), outlives_daemon=True
        )
        self.etcd = DaemonManagedEtcd(find_running_etcd(self._name), plan, build_multi_host_etcd_spec(own_address))
        self.etcd.watch_adopted_process()
        self._log = logging.getLogger("etcd")
        self._client = EtcdAdminClient(
            build_multi_host_etcd_spec(own_address), environ={}, log=self._log, response_timeout_s=RESPONSE_TIMEOUT_S
        )
        self._admission_lock = asyncio.Lock()

    @property
    def outage_reason(self) -> str:
        now = time.monotonic()
        if found := self._files.wait_reason or self.etcd.recent_exit_reason:
            self._started_at = now
            return found
        if now < self._started_at + STARTUP_S:
            return "etcd starts on this host"
        return self._network_error or self._majority_error

    def start(self, hosts: EtcdHosts, link: Link) -> str:
        """Start this host's etcd unless it runs. If none is installed, return the error with its remedy."""
        self.hosts = hosts.names
        kept = build_local_etcd(self._name, self._this_host.address, self.hosts)
        others = LinkedEtcdHosts(link, kept)
        if (members := self.etcd.maintainer.membership_maintainer) is None:
            self.etcd.maintainer.membership_maintainer = MembershipMaintainer(
                kept,
                self.etcd.store,
                others,
                restart=lambda _reason: self.etcd.restart(),
                report=self._set_majority_error,
            )
        else:
            members.update_hosts(kept, others)
        plan = MultiHostEtcdPlan(
            self._name, *self.own_address, hosts=tuple(sorted(self.hosts)), cookie_file=link.settings.cookie_file
        )
        self.etcd.plan = self.etcd.plan._replace(arguments=(json.dumps(plan._asdict()),))
        return self.etcd.start()

    def _set_majority_error(self, reason: str) -> None:
        self._majority_error = reason

    async def on_hello(self, _question: EmptyFields) -> Mapping[str, object]:
        try:
            members = frozenset(each.member_id for each in await self._client.list_members())
        except StoreError:
            members = None
        report: Mapping[str, object] = records.encode(
            EtcdHostReport(disk=self._files.read_state(), hosts=self.hosts, members=members)
        )
        return report

    async def on_admit(self, question: EtcdAdmissionRequest) -> EtcdAdmissionResponse:
        """Admit a host that has no data as a member of etcd."""
        if (members := self.etcd.maintainer.membership_maintainer) is None:
            return {"reason": f"{self._this_host.address} has not started its etcd yet"}
        newcomer, kept = EtcdMemberHost(question["name"], question["url"]), members.local_etcd
        urls = [each.url for each in kept.hosts]
        async with self._admission_lock:
            known = await list_known_members(self._this_host.url, kept.tls)
            try:
                if is_awaited_voter(known, newcomer.url):
                    found = describe_joining(known, newcomer)
                else:
                    found = await admit_host(newcomer, urls, self._client, kept, members.other_hosts)
            except (CannotJoinError, StoreError) as error:
                return {"reason": explain_refusal(self._this_host, error)}
        members.check_soon()
        return {"cluster": found.initial_cluster, "member": found.member_id}

    async def on_defragment(self, question: DefragmentRequest) -> DefragmentResponse:
        """The leader of etcd asks one host after the other."""
        try:
            return {
                "has_room": await defragment(self.etcd.store, ETCD_MAINTENANCE_RULES, is_quiet=question["is_quiet"])
            }
        except StoreError as error:
            self._log.info("cannot defragment etcd: %s", error)
            return {}

    async def maintain(self, sessions: Iterable[GroupSession]) -> None:
        """The daemon calls this every second, with those sessions in which etcd answers."""
        self.etcd.maintain()
        members = self.etcd.maintainer.membership_maintainer
        if sessions:
            self._started_at, self._network_error = -inf, ""
            await self._move_leader(sessions)
        elif members is not None and time.monotonic() > self._started_at + STARTUP_S:
            running = [each for each, report in members.reports.items() if has_etcd_data(report)]
            reached = await asyncio.gather(*(run_in_thread(_can_reach_etcd, split_address(each)) for each in running))
            self._network_error = describe_unreachable_etcds(
                each for each, is_ok in zip(running, reached, strict=True) if not is_ok
            )

    async def _move_leader(self, sessions: Iterable[GroupSession]) -> None:
        """Hand etcd's own leadership to a better host, if this one leads both etcd and a group."""
        groups = [group for session in sessions for group in session.state.groups.values()]
        leaders = [
            (build_etcd_host(member.peer.daemon_address).url, group.leader is not None and group.leader.value == name)
            for group in groups
            for name, member in group.members.items()
            if member.peer.daemon_address
        ]
        if (self._this_host.url, True) not in leaders:
            return
        try:
            if not (await self._client.read_status()).is_leader:
                return
            if better := find_better_leader(await self._client.list_members(), self._this_host.url, leaders):
                await self._client.move_leader(better)
        except StoreError as error:
            self._log.info("the leader of etcd stays where it is: %s", error)

    async def stop(self) -> None:
        await self._client.close()
        await self.etcd.stop()


def _can_reach_etcd(address: Address) -> bool:
    host, port = address
    try:
        socket.create_connection((host, derive_etcd_port(port)), timeout=CONNECT_TIMEOUT_S).close()
    except OSError:
        return False
    return True
