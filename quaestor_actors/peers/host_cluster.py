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
from quaestor_actors.adapters.keeper.admission import admit_host, build_new_membership, explain_refused_admission
from quaestor_actors.adapters.keeper.maintenance import defragment
from quaestor_actors.adapters.keeper.member_repair import MembershipMaintainer
from quaestor_actors.adapters.keeper.peer_port import list_known_members
from quaestor_actors.core.etcd.founding import EtcdHostReport, EtcdMemberHost, has_etcd_data
from quaestor_actors.core.etcd.membership import CannotJoinError, find_better_etcd_leader, is_awaited_as_second_voter
from quaestor_actors.core.location import join_address, split_address
from quaestor_actors.core.peers.hosts import build_etcd_host, derive_etcd_port, describe_unreachable_etcds
from quaestor_actors.core.peers.join_request import Address, EtcdHostAddresses
from quaestor_actors.core.store import StoreError
from quaestor_actors.peers.background import run_in_daemon_thread
from quaestor_actors.peers.etcd_process import EtcdLaunchPlan, find_running_etcd
from quaestor_actors.peers.group_session import DaemonEtcdSession
from quaestor_actors.peers.host_etcd import MultiHostEtcdPlan
from quaestor_actors.peers.linked_hosts import LinkedEtcdHosts, build_local_etcd, locate_etcd_files
from quaestor_actors.peers.links import PeersDaemonLink
from quaestor_actors.peers.own_etcd import ETCD_MAINTENANCE_RULES, DaemonManagedEtcd
from quaestor_actors.peers.stores import build_multi_host_etcd_spec
from quaestor_actors.util import records

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import EmptyFields
    from quaestor_actors.peers.link_protocol import (
        DefragmentRequest,
        DefragmentResponse,
        EtcdAdmissionRequest,
        EtcdAdmissionResponse,
    )

ETCD_RESPONSE_TIMEOUT_S = 0.5
CONNECT_TIMEOUT_S = 1.0
ETCD_STARTING_REASON = "etcd starts on this host"
EXPECTED_ETCD_STARTUP_TIME_S = 8.0
"""The seconds for which an etcd that does not answer is reported as still starting.

After that, the reported reason is a problem with the network or the majority.
"""


class MultiHostEtcd:
    """Runs this host's member of an etcd on several hosts, and answers the other hosts' requests."""

    def __init__(self, own_address: Address) -> None:
        """Prepare this host's etcd, without starting it yet.

        Args:
            own_address: the address of this host among the others.
        """
        self.own_address = own_address
        self.hosts: frozenset[str] = frozenset()
        """The addresses of all hosts of the etcd.

        Each service names them when it joins a group, and the latest list counts.
        """
        self._started_at = time.monotonic()
        """The time from which etcd is given `EXPECTED_ETCD_STARTUP_TIME_S` to start, or `-inf` once it has served.

        It moves forward as long as something is known to keep etcd from starting.
        """
        self._connectivity_error = ""
        """The reason why the hosts' etcds cannot reach each other, or empty if none is known."""
        self._majority_error = ""
        """The reason why etcd has no majority, according to the reports of the other hosts."""
        self._name = f"etcd-{own_address[1]}"
        self._this_host = build_etcd_host(join_address(*own_address))
        self._etcd_files = locate_etcd_files(self._name)
        etcd = EtcdLaunchPlan(
            self._name,
            "quaestor_actors.peers.host_etcd",
            str(self._etcd_files.etcd_data_dir),
            should_survive_daemon_exit=True,
        )
        self.managed_etcd = DaemonManagedEtcd(
            find_running_etcd(self._name), etcd, build_multi_host_etcd_spec(own_address)
        )
        self.managed_etcd.watch_adopted_process()
        self._log = logging.getLogger("etcd")
        self._etcd_client = EtcdAdminClient(
            build_multi_host_etcd_spec(own_address),
            environ={},
            log=self._log,
            response_timeout_s=ETCD_RESPONSE_TIMEOUT_S,
        )
        self._admission_lock = asyncio.Lock()

    @property
    def outage_reason(self) -> str:
        """The reason why etcd does not answer, or empty if the reason is unknown."""
        now = time.monotonic()
        if found := self._etcd_files.start_delay_reason or self.managed_etcd.recent_exit_reason:
            self._started_at = now
            return found
        return (
            ETCD_STARTING_REASON
            if now < self._started_at + EXPECTED_ETCD_STARTUP_TIME_S
            else self._connectivity_error or self._majority_error
        )

    def start(self, hosts: EtcdHostAddresses, link: PeersDaemonLink) -> str:
        """Start this host's etcd unless it runs, and return an error message if none is installed.

        The message includes the remedy.
        """
        self.hosts = hosts.address_strings
        kept = build_local_etcd(self._name, self._this_host.address, self.hosts)
        others = LinkedEtcdHosts(link, kept)
        if (members := self.managed_etcd.maintainer.membership_maintainer) is None:
            self.managed_etcd.maintainer.membership_maintainer = MembershipMaintainer(
                kept,
                self.managed_etcd.store,
                others,
                restart=lambda _reason: self.managed_etcd.restart(),
                report=self._record_majority_error,
            )
        else:
            members.update_hosts(kept, others)
        plan = MultiHostEtcdPlan(
            self._name, *self.own_address, hosts=tuple(sorted(self.hosts)), cookie_file=link.settings.cookie_file
        )
        self.managed_etcd.plan = self.managed_etcd.plan._replace(arguments=(json.dumps(plan._asdict()),))
        return self.managed_etcd.start()

    def _record_majority_error(self, reason: str) -> None:
        self._majority_error = reason

    async def handle_hello(self, _question: EmptyFields) -> Mapping[str, object]:
        """Answer another host's hello with this host's data state, list of hosts and etcd members."""
        try:
            members = frozenset(each.member_id for each in await self._etcd_client.list_members())
        except StoreError:
            members = None
        report: Mapping[str, object] = records.encode(
            EtcdHostReport(
                disk=self._etcd_files.read_disk_state(),
                hosts=self.hosts,
                members=members,
                bootstrap_ids_of_admitted_hosts=self._etcd_files.tickets_of_admitted_hosts,
            )
        )
        return report

    async def handle_admission_request(self, question: EtcdAdmissionRequest) -> EtcdAdmissionResponse:
        """Admit a host that has no data as a member of etcd."""
        if (members := self.managed_etcd.maintainer.membership_maintainer) is None:
            return {"reason": f"{self._this_host.address} has not started its etcd yet"}
        newcomer, kept = EtcdMemberHost(question["name"], question["url"]), members.local_etcd
        urls = [each.url for each in kept.hosts]
        async with self._admission_lock:
            known = await list_known_members(self._this_host.url, kept.tls)
            try:
                if is_awaited_as_second_voter(known, newcomer.url):
                    found = build_new_membership(known, newcomer)
                else:
                    found = await admit_host(newcomer, urls, self._etcd_client, kept, members.other_hosts)
            except (CannotJoinError, StoreError) as error:
                return {"reason": explain_refused_admission(self._this_host, error)}
        members.check_members_soon()
        return {"cluster": found.initial_cluster, "member": found.member_id}

    async def handle_defragment(self, question: DefragmentRequest) -> DefragmentResponse:
        """Defragment this host's etcd database if needed, at the request of etcd's leader.

        The leader asks one host after the other.
        """
        try:
            return {
                "has_room": await defragment(
                    self.managed_etcd.store, ETCD_MAINTENANCE_RULES, is_quiet=question["is_quiet"]
                )
            }
        except StoreError as error:
            self._log.info("cannot defragment etcd: %s", error)
            return {}

    async def run_periodic_tasks(self, sessions: Iterable[DaemonEtcdSession]) -> None:
        """Run the maintenance that is due. The daemon calls this every second.

        Args:
            sessions: those in which etcd answers.
        """
        self.managed_etcd.maintain_log_and_data()
        if sessions:
            self._started_at, self._connectivity_error = -inf, ""
            await self._move_etcd_leader_away(sessions)
        elif (
            members := self.managed_etcd.maintainer.membership_maintainer
        ) is not None and time.monotonic() > self._started_at + EXPECTED_ETCD_STARTUP_TIME_S:
            running = [each for each, report in members.other_host_reports.items() if has_etcd_data(report)]
            reached = await asyncio.gather(
                *(run_in_daemon_thread(_can_reach_etcd, split_address(each)) for each in running)
            )
            self._connectivity_error = describe_unreachable_etcds(
                each for each, is_ok in zip(running, reached, strict=True) if not is_ok
            )

    async def _move_etcd_leader_away(self, sessions: Iterable[DaemonEtcdSession]) -> None:
        """Hand etcd's own leadership to another host, if this host leads both etcd and a group.

        Nothing happens if no other host is a better choice.
        """
        groups = [group for session in sessions for group in session.session_state.groups.values()]
        leaders = [
            (build_etcd_host(member.peer.daemon_address).url, group.leader is not None and group.leader.value == name)
            for group in groups
            for name, member in group.members.items()
            if member.peer.daemon_address
        ]
        if (self._this_host.url, True) not in leaders:
            return
        try:
            if not (await self._etcd_client.read_status()).is_leader:
                return
            if better := find_better_etcd_leader(await self._etcd_client.list_members(), self._this_host.url, leaders):
                await self._etcd_client.move_leader(better)
        except StoreError as error:
            self._log.info("the leader of etcd stays where it is: %s", error)

    async def stop(self) -> None:
        """Stop etcd, and wait for its end."""
        await self._etcd_client.close()
        await self.managed_etcd.stop()


def _can_reach_etcd(address: Address) -> bool:
    host, port = address
    try:
        socket.create_connection((host, derive_etcd_port(port)), timeout=CONNECT_TIMEOUT_S).close()
    except OSError:
        return False
    return True
