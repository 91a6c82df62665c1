"""Runs the state machine `core.peers.session` for all groups in one etcd, and performs its effects.

It serves the members that have joined on this host.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import StoreRequestExecutor, TaskSpawner
from quaestor_actors.adapters.machine.boot_clock import read_boot_clock, read_boot_id
from quaestor_actors.adapters.machine.watched_process import WatchedProcess, close_pidfd, open_pidfd
from quaestor_actors.cluster.control_socket import encode_line
from quaestor_actors.core.event import Event as RecordedEvent
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.peers import keys, session
from quaestor_actors.core.peers.group import GroupState
from quaestor_actors.core.peers.peer import to_document
from quaestor_actors.core.peers.session_state import (
    AnswerHandOverEffect,
    Effect,
    Event,
    ForgetMemberEffect,
    GroupChanged,
    JoinAccepted,
    JoinRefused,
    JoinRequested,
    LeadershipStatus,
    LeaveRequested,
    LocalMember,
    PeerDisconnected,
    PeerProcessEnded,
    PeersSession,
    SessionSettings,
    StopLeading,
    WatchProcessEffect,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.revision_offset import to_etcd_revision
from quaestor_actors.core.states import PeerGroupEventState
from quaestor_actors.core.store import Delete, HasRevision, Operation, Put, StoreDeniedError, StoreError
from quaestor_actors.core.store_requests import (
    ChangeStore,
    ClockAdvanced,
    LeaseConfirmed,
    TransactionFailed,
    TransactionFinished,
)
from quaestor_actors.peers.change_queue import EtcdWriteQueue
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.records import GroupEventLog
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        FailureKind,
        GroupUpdateFields,
        JoinConfirmedFields,
        MessageFromDaemon,
        StopLeadingFields,
    )
    from quaestor_actors.cluster.snapshot import GroupLeaderJson, GroupMemberJson
    from quaestor_actors.peers.links import PeersDaemonLink
    from quaestor_actors.peers.states import SharedStateServer
    from quaestor_actors.util.json_types import Json

ETCD_ERROR_REPORT_DELAY_S = 2.0
"""The seconds for which etcd may fail before the group members are told.

The daemon's own etcd needs one second to start.
"""
MIN_GROUP_UPDATE_BATCH_DELAY_S = 0.02
GROUP_UPDATE_DELAY_PER_MEMBER_S = 0.0005
"""The seconds per group member for which changes of the membership are collected into one update.

The total delay is at least `MIN_GROUP_UPDATE_BATCH_DELAY_S`. It grows with the group because every member gets every
update, and batching lets hundreds join at once. A change of the leader is sent without delay.
"""
RESTORED_STATE_POLL_INTERVAL_S = 0.02
"""The seconds between two checks whether a new leader's copies of the shared states are up to date."""

DAEMON_CAPABILITIES = ("messages", "states")
"""The features that this daemon announces to its clients.

The SDK checks them, because a daemon may keep running after an upgrade.
"""

NO_LEADER_LABEL = "no leader"


class LeaderTerm(NamedTuple):
    """The current leader of a group, with the start of its term and the reason, for display."""

    leader: str
    since: float | None
    """The start of the term in seconds since the epoch, or None if it is unknown."""
    reason: str


class _PendingGroupUpdate:
    """The changes of a group's members and leader that have not been sent to its members yet."""

    def __init__(self) -> None:
        self.changed_peers: dict[str, GroupMemberJson] = {}
        self.departure_reasons: dict[str, str] = {}
        """The reason why each member is gone, by identifier."""
        self.leader_change_reason = ""
        self.timer: asyncio.TimerHandle | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonContext:
    """What the peers daemon provides to all its sessions."""

    loop: TaskSpawner
    """Runs tasks, and ends the daemon when one crashes."""
    connections: Mapping[int, ControlConnection]
    """All connections of the daemon by number."""
    events: GroupEventLog
    on_members_changed: Callable[[], None]
    """Called after members have joined, or left."""
    explain_outage: Callable[[ChosenEtcd], str]
    """Returns why an etcd does not run, or an empty string if that is unknown."""


class DaemonEtcdSession:
    """The peers daemon's session with one etcd, which serves all groups in that etcd.

    All methods belong on the daemon's event loop.
    """

    def __init__(self, store: ChosenEtcd, daemon: DaemonContext, lease: int, save_lease: Callable[[int], None]) -> None:
        """Create the session, and start its state machine.

        Args:
            store: the etcd.
            daemon: what all sessions share.
            lease: the lease of the daemon before; 0: there is none.
            save_lease: keeps the lease for the next daemon.
        """
        self.store = store
        self.session_settings = SessionSettings(boot=read_boot_id(), ttl_s=store.connection_spec.lease_ttl_s)
        self.last_lease_renewal_duration_s = 0.0
        """The seconds that the last renewal of the lease took."""
        self._daemon = daemon
        self._lease = lease
        self._save_lease_for_next_daemon = save_lease
        self._explain_etcd_outage = partial(daemon.explain_outage, store)
        self._watched_processes: dict[int, WatchedProcess] = {}
        self._connections_getting_group_updates: set[int] = set()
        """The connections that know the current state of their group, and get the changes."""
        self._pending_updates: dict[str, _PendingGroupUpdate] = {}
        self._delayed_leadership_messages: dict[int, list[MessageFromDaemon]] = {}
        """The leadership messages that are held back for each member, by connection number.

        After etcd was restored from a backup, they wait until the member has received the restored shared states.
        """
        self.terms: dict[str, LeaderTerm] = {}
        self._is_closed = False
        self._deadline_timer: asyncio.TimerHandle | None = None
        self._error_report_timer: asyncio.TimerHandle | None = None
        self.etcd_error = ""
        """The reason why etcd has not answered for some time, or empty if it answers."""
        self.link_to_other_daemons: PeersDaemonLink | None = None
        """The link to the peers daemons of other hosts, or None if there is none."""
        self._log = logging.getLogger("peers")
        self._etcd_client = EtcdStore(
            store.connection_spec,
            environ={},
            log=logging.getLogger("etcd"),
            keep_alive_timeout_s=self._keep_alive_timeout_s,
            readable_key=keys.GROUP_KEYS_PREFIX,
        )
        self._shared_state_server: SharedStateServer | None = None
        self._etcd_request_executor = StoreRequestExecutor(
            [self._etcd_client], prefix=keys.GROUP_KEYS_PREFIX, owner=None, on_event=self.apply_event
        )
        self._change_queue = EtcdWriteQueue(partial(self._etcd_request_executor.start_request, daemon.loop))
        self.session_state: PeersSession = session.create_session(now=read_boot_clock(), lease=lease)
        self.apply_event(ClockAdvanced())

    @property
    def _keep_alive_timeout_s(self) -> float:
        # If an etcd does not answer before the next request is due, another endpoint may. If there is none, a new
        # connection would only cost time on a busy machine.
        return (
            self.session_settings.refresh_interval_s
            if len(self.store.connection_spec.endpoints) > 1
            else self.session_settings.ttl_s / 2
        )

    def update_etcd_settings(self, store: ChosenEtcd) -> None:
        """Switch to changed connection settings for this session's etcd.

        The lease and the terms continue.
        """
        before, self.store = self.store, store
        if store.connection_spec != before.connection_spec:
            self._log.info("the cluster has changed its settings for etcd, which is at %s", store.name)
            self._daemon.loop.spawn(
                self._etcd_client.switch_endpoints(
                    store.connection_spec, keep_alive_timeout_s=self._keep_alive_timeout_s
                )
            )
        if self._shared_state_server is not None:
            self._shared_state_server.update_etcd_settings(store)

    def apply_event(self, event: Event) -> None:
        """Pass an event to the session's state machine, and perform the resulting effects."""
        if self._is_closed:
            return
        now, before = read_boot_clock(), self.session_state
        if isinstance(event, LeaseConfirmed):
            self.last_lease_renewal_duration_s = now - before.follower.lease_requested_at
        self.session_state, effects = session.decide(before, event, now, self.session_settings)
        lease = 0 if self.session_state.lease is None else self.session_state.lease.number
        if lease != self._lease:
            self._lease = lease
            self._save_lease_for_next_daemon(lease)
        self._check_etcd_error()
        self._resend_shared_states_after_restore(before, effects)
        for effect in effects:
            self._perform_effect(effect)
        if isinstance(event, TransactionFinished | TransactionFailed):
            self._change_queue.on_change_answered()
        if self.session_state.last_error and (isinstance(event, LeaveRequested) or not before.last_error):
            self._disconnect_leaving_members()
        if isinstance(event, JoinRequested) and self.etcd_error:
            self._send_etcd_error(event.number)
        # The services of other hosts count, too, if this one keeps the etcd together with them.
        of_members = (
            JoinAccepted | ForgetMemberEffect
            if self.store.this_host_address is None
            else GroupChanged | ForgetMemberEffect
        )
        if any(isinstance(effect, of_members) for effect in effects):
            self._daemon.on_members_changed()
        self._schedule_next_deadline()

    def _resend_shared_states_after_restore(self, before: PeersSession, effects: Iterable[Effect]) -> None:
        if self._shared_state_server is None:
            return
        if self.session_state.fencing_token_offset != before.fencing_token_offset:
            self._shared_state_server.resubscribe_all()
        for name in (each.group for each in effects if isinstance(each, GroupChanged)):
            previous, current = (each.groups.get(name, GroupState()) for each in (before, self.session_state))
            if previous.is_being_restored and not current.is_being_restored:
                self._shared_state_server.resend_states_after_restore(name)

    def _perform_effect(self, effect: Effect) -> None:
        match effect:
            case WatchProcessEffect():
                self._watch_process(effect.number, effect.process)
            case GroupChanged():
                self._on_group_changed(effect)
            case (
                JoinAccepted()
                | JoinRefused()
                | LeadershipStatus()
                | StopLeading()
                | ForgetMemberEffect()
                | AnswerHandOverEffect()
            ):
                self._notify_member(effect)
            case ChangeStore():
                self._change_queue.add(effect)
            case _:
                self._etcd_request_executor.start_request(self._daemon.loop, effect)

    async def close(self, *, is_over: bool) -> None:
        """Close the connection to etcd.

        Args:
            is_over: whether the lease ends, too; otherwise the next daemon continues with it.
        """
        self._is_closed = True
        for timer in (self._deadline_timer, self._error_report_timer):
            if timer is not None:
                timer.cancel()
        if is_over and self.session_state.lease is not None:
            try:
                await self._etcd_client.revoke(self.session_state.lease.number)
            except StoreError as error:
                self._log.info("the lease ends by itself: %s", error)
            self._save_lease_for_next_daemon(0)
        if self._shared_state_server is not None:
            await self._shared_state_server.close()
        await self._etcd_request_executor.close()

    def on_connection_lost(self, connection: ControlConnection) -> None:
        """Handle the end of a member's connection."""
        if self._shared_state_server is not None:
            self._shared_state_server.on_connection_lost(connection)
        self.apply_event(PeerDisconnected(number=connection.connection_id))

    # Members' values

    @property
    def shared_state_server(self) -> SharedStateServer:
        """The manager of the groups' shared states.

        It is created on first use, because most groups have none.
        """
        if self._shared_state_server is None:
            from quaestor_actors.peers.states import SharedStateServer  # noqa: PLC0415

            self._shared_state_server = SharedStateServer(
                self.store,
                self._daemon.loop,
                get_session=lambda: self.session_state,
                get_last_error=lambda: self.etcd_error,
            )
        return self._shared_state_server

    @property
    def state_change_counts(self) -> Counter[str]:
        """How often the members on this host have changed the shared states of each group."""
        return Counter() if self._shared_state_server is None else self._shared_state_server.change_count_by_group

    def answer_when_done(
        self, connection: ControlConnection, request: Json, answer: Awaitable[MessageFromDaemon]
    ) -> None:
        """Send a member the answer to its request as soon as there is one, or the error of etcd."""
        self._daemon.loop.spawn(self._send_answer(connection, request, answer))

    async def _send_answer(
        self, connection: ControlConnection, request: Json, answer: Awaitable[MessageFromDaemon]
    ) -> None:
        try:
            connection.send(await answer)
        except StoreError as error:
            is_denied = isinstance(error, StoreDeniedError)
            kind: FailureKind = "input" if is_denied else "etcd"
            # The lasting error names the hosts that are missing.
            reason = self.etcd_error if self.etcd_error and not is_denied else str(error)
            connection.send({"failed": {"id": request, "kind": kind, "reason": reason}})

    async def write_value(
        self, local: LocalMember, request: Json, key: str, *, value: str | None, token: int
    ) -> MessageFromDaemon:
        """Write or delete a group's value in etcd, on the condition that the writer's term still lasts.

        Args:
            local: the writer.
            request: returned with the answer.
            key: the name of the value.
            value: None: delete it.
            token: that of the term.
        """
        path = keys.build_group_data_key(local.group, key)
        operation: Operation = Delete(key=path) if value is None else Put(key=path, value=value)
        # The key with which a member leads is never changed, so its last revision is the token of the term.
        candidate = keys.build_candidate_key(local.group, self._lease, local.peer_record.identifier)
        revision = to_etcd_revision(token, self.session_state.fencing_token_offset)
        outcome = await self._etcd_client.transact(
            [operation], conditions=[HasRevision(key=candidate, mod_revision=revision)]
        )
        if outcome.succeeded:
            return {"written": {"id": request, "revision": outcome.revision + self.session_state.fencing_token_offset}}
        return {"failed": {"id": request, "kind": "not_leader", "reason": f"the term {token} is over"}}

    async def read_value(self, local: LocalMember, request: Json, key: str) -> MessageFromDaemon:
        """Read one of a group's values from etcd, and return the answer for the member that has asked."""
        path = keys.build_group_data_key(local.group, key)
        listing = await self._etcd_client.get(path)
        found = next((entry.value for entry in listing.entries), None)
        return {
            "value": {
                "id": request,
                "value": found,
                "revision": listing.revision + self.session_state.fencing_token_offset,
            }
        }

    # Processes and time

    def _watch_process(self, number: int, process: ProcessId) -> None:
        loop = asyncio.get_running_loop()
        watched = open_pidfd(process)
        if watched is None:
            loop.call_soon(self.apply_event, PeerProcessEnded(number=number))
            return
        self._watched_processes[number] = watched
        loop.add_reader(watched.pidfd, self._on_process_ended, number)

    def _on_process_ended(self, number: int) -> None:
        self._forget_process(number)
        self.apply_event(PeerProcessEnded(number=number))

    def _forget_process(self, number: int) -> None:
        if (watched := self._watched_processes.pop(number, None)) is not None:
            asyncio.get_running_loop().remove_reader(watched.pidfd)
            close_pidfd(watched)

    def _schedule_next_deadline(self) -> None:
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
        at = session.compute_next_deadline(self.session_state, self.session_settings)
        # The loop's clock stands still while the machine sleeps. Then the next event brings the time.
        if at < inf:
            delay_s = max(0.0, at - read_boot_clock())
            self._deadline_timer = asyncio.get_running_loop().call_later(delay_s, self.apply_event, ClockAdvanced())

    # Messages to members

    def _notify_member(
        self,
        effect: JoinAccepted | JoinRefused | LeadershipStatus | StopLeading | ForgetMemberEffect | AnswerHandOverEffect,
    ) -> None:
        connection = self._daemon.connections.get(effect.number)
        if isinstance(effect, ForgetMemberEffect):
            self._forget_process(effect.number)
            self._connections_getting_group_updates.discard(effect.number)
        if connection is None:
            return
        match effect:
            case JoinAccepted():
                connection.send({"joined": self._build_joined_message(effect.number)})
                self._connections_getting_group_updates.add(effect.number)
            case JoinRefused():
                self._forget_process(effect.number)
                connection.refuse(effect.kind, effect.reason)
            case LeadershipStatus():
                token = effect.token + self.session_state.fencing_token_offset if effect.token else None
                self._send_leadership_message(
                    connection, {"leads": {"token": token, "until": effect.until}}, has_term=bool(token)
                )
            case StopLeading():
                stop: StopLeadingFields = {
                    "token": effect.token + self.session_state.fencing_token_offset,
                    "why": effect.why,
                }
                self._send_leadership_message(connection, {"stop": stop}, has_term=False)
            case ForgetMemberEffect():
                connection.send({"left": {}})
                connection.close()
            case AnswerHandOverEffect():
                request = effect.request_number or None
                if effect.kind is None:
                    connection.send({"handed": {"id": request, "to": effect.to}})
                else:
                    connection.send({"failed": {"id": request, "kind": effect.kind, "reason": effect.reason}})

    def _send_leadership_message(
        self, connection: ControlConnection, message: MessageFromDaemon, *, has_term: bool
    ) -> None:
        """Tell a member that it leads or must stop, but not before it has any restored shared states.

        After a restore from a backup, a leader with an outdated copy would overwrite the restored values. Delayed
        messages keep their order.
        """
        if connection.connection_id in self._delayed_leadership_messages:
            self._delayed_leadership_messages[connection.connection_id].append(message)
        elif has_term and self._is_member_missing_restored_state(connection):
            self._delayed_leadership_messages[connection.connection_id] = [message]
            self._daemon.loop.spawn(self._send_delayed_leadership_messages(connection))
        else:
            connection.send(message)

    async def _send_delayed_leadership_messages(self, connection: ControlConnection) -> None:
        while self._is_member_missing_restored_state(connection):  # noqa: ASYNC110 - a reader ends in many ways
            await asyncio.sleep(RESTORED_STATE_POLL_INTERVAL_S)
        for message in self._delayed_leadership_messages.pop(connection.connection_id):
            connection.send(message)

    def _is_member_missing_restored_state(self, connection: ControlConnection) -> bool:
        return self._shared_state_server is not None and self._shared_state_server.is_member_waiting_for_state_reload(
            connection.connection_id
        )

    def _build_joined_message(self, number: int) -> JoinConfirmedFields:
        local = self.session_state.local_members[number]
        group = self.session_state.groups.get(local.group, GroupState())
        return {
            "group": local.group,
            "identifier": local.peer_record.identifier,
            "peers": [to_document(each.peer) for each in group.members.values()],
            "leader": build_leader_document(group, self.session_state.fencing_token_offset),
            "etcd": self.store.name,
            "knows": DAEMON_CAPABILITIES,
        }

    def _on_group_changed(self, effect: GroupChanged) -> None:
        group = self.session_state.groups.get(effect.group, GroupState())
        update = self._pending_updates.setdefault(effect.group, _PendingGroupUpdate())
        update.leader_change_reason = effect.change.leader_change_reason or group.leader_change_reason
        for peer in effect.change.changed_peers:
            update.departure_reasons.pop(peer.identifier, None)
            update.changed_peers[peer.identifier] = to_document(peer)
        for peer, why in effect.change.departed_peers:
            update.changed_peers.pop(peer.identifier, None)
            update.departure_reasons[peer.identifier] = why
        if effect.change.has_new_leader:
            self._send_group_update(effect.group)
        elif update.timer is None:
            delay_s = max(MIN_GROUP_UPDATE_BATCH_DELAY_S, GROUP_UPDATE_DELAY_PER_MEMBER_S * len(group.members))
            update.timer = asyncio.get_running_loop().call_later(delay_s, self._send_group_update, effect.group)
        self._record_group_events(effect, group)

    def _send_group_update(self, name: str) -> None:
        update, group = self._pending_updates.pop(name, None), self.session_state.groups.get(name, GroupState())
        if update is None:
            return
        if update.timer is not None:
            update.timer.cancel()
        fields: GroupUpdateFields = {
            "changed": list(update.changed_peers.values()),
            "gone": [{"identifier": identifier, "why": why} for identifier, why in update.departure_reasons.items()],
            "leader": build_leader_document(group, self.session_state.fencing_token_offset),
            "why": update.leader_change_reason,
        }
        line = encode_line({"group": fields})
        for number, local in self.session_state.local_members.items():
            connection = self._daemon.connections.get(number)
            if connection is not None and local.group == name and number in self._connections_getting_group_updates:
                connection.send_line(line)

    # Errors of etcd

    def _disconnect_leaving_members(self) -> None:
        """Disconnect the members that are leaving and no longer lead, without waiting for an etcd that is down.

        Their keys are deleted as soon as etcd answers again.
        """
        for number, local in self.session_state.local_members.items():
            if local.membership_end_reason and (connection := self._daemon.connections.get(number)) is not None:
                connection.send({"left": {}})
                connection.close()

    def _check_etcd_error(self) -> None:
        """Schedule a report to the members if etcd keeps failing, and tell them when it recovers.

        A single failure is retried within milliseconds.
        """
        if not self.session_state.last_error and self.etcd_error:
            self._report_etcd_error("")
        if self.session_state.last_error and self._error_report_timer is None:
            self._error_report_timer = asyncio.get_running_loop().call_later(
                ETCD_ERROR_REPORT_DELAY_S, self._on_error_report_timer
            )

    def _on_error_report_timer(self) -> None:
        self._error_report_timer = None
        # The reason may be another one with each endpoint.
        if (
            self.session_state.last_error
            and (reason := self._explain_etcd_outage() or self.session_state.last_error) != self.etcd_error
        ):
            self._report_etcd_error(reason)
        self._check_etcd_error()

    def _report_etcd_error(self, reason: str) -> None:
        self.etcd_error = reason
        if reason:
            self._log.warning("%s: %s", self.store.name, reason)
        else:
            self._log.info("%s answers again", self.store.name)
        for number in self.session_state.local_members:
            self._send_etcd_error(number)

    def _send_etcd_error(self, number: int) -> None:
        if (connection := self._daemon.connections.get(number)) is not None:
            connection.send({"trouble": {"reason": self.etcd_error or None}})

    # Events for people

    def _record_group_events(self, effect: GroupChanged, group: GroupState) -> None:
        """Record each new leader, and the members that joined or left on this host."""
        change, name = effect.change, effect.group
        before = self.terms.get(name)
        leader = NO_LEADER_LABEL if group.leader is None else group.leader.value
        if change.has_new_leader and effect.is_initial_snapshot:
            begun = self._daemon.events.find_term_start_event(name, leader)
            self.terms[name] = LeaderTerm(leader, *((None, "") if begun is None else (begun.at, begun.reason)))
        elif change.has_new_leader:
            self.terms[name] = LeaderTerm(leader, time.time(), change.leader_change_reason)
        if name not in self.session_state.groups:
            self.terms.pop(name, None)
        if effect.is_initial_snapshot or all(
            local.group != name for local in self.session_state.local_members.values()
        ):
            return
        events = [
            _build_event(
                f"{name}/{peer.identifier}",
                None,
                PeerGroupEventState.JOINED.value,
                f"pid {peer.process.pid}",
                pid=peer.process.pid,
            )
            for peer in change.changed_peers
            if peer.boot == self.session_settings.boot and peer.identifier in change.joined_identifiers
        ]
        events += [
            _build_event(
                f"{name}/{peer.identifier}",
                PeerGroupEventState.JOINED.value,
                PeerGroupEventState.GONE.value,
                why,
                pid=peer.process.pid,
            )
            for peer, why in change.departed_peers
            if peer.boot == self.session_settings.boot
        ]
        if change.has_new_leader:
            events.append(
                _build_event(name, None if before is None else before.leader, leader, change.leader_change_reason)
            )
        self._daemon.events.append(events)


def build_leader_document(group: GroupState, offset: int) -> GroupLeaderJson | None:
    """Return the identifier and fencing token of a group's leader, or None if it has no leader.

    The result is also None while the group is being restored.
    """
    if group.leader is None or group.is_being_restored:
        return None
    return {"identifier": group.leader.value, "token": group.token + offset}


def _build_event(subject: str, before: str | None, after: str, reason: str, *, pid: int | None = None) -> RecordedEvent:
    return RecordedEvent(
        at=time.time(), kind=EventKind.PEERS, subject=subject, before=before, after=after, reason=reason, pid=pid
    )
