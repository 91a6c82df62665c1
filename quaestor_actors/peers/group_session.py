"""Runs the state machine `core.peers.session` for all groups in one etcd, and performs its effects.

It serves the members that have joined on this host.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter, deque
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
    AnswerHandOver,
    Effect,
    Event,
    ForgetMember,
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
    WatchProcess,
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
    from quaestor_actors.peers.links import Link
    from quaestor_actors.peers.states import SharedStateServer
    from quaestor_actors.util.json_types import Json

ERROR_DELAY_S = 2.0
"""How long etcd may fail before the members are told. The daemon's own etcd needs one second to start."""
MIN_UPDATE_DELAY_S = 0.02
UPDATE_DELAY_PER_MEMBER_S = 0.0005
"""Changes of the membership are collected into one update, and the longer, the larger the group is.

Every member gets every update, so only this lets hundreds join at once. A change of the leader is sent without delay.
"""
RESTORE_POLL_INTERVAL_S = 0.02
"""How often to check whether a new leader's copies of the shared states are up to date."""
MAX_CHANGES_IN_FLIGHT = 50
"""With this limit, etcd answers each change in time, even if hundreds of members join. More would not be faster."""

FEATURES = ("messages", "states")
"""The SDK checks them, because a daemon may keep running after an upgrade."""

NO_LEADER_LABEL = "no leader"


class LeaderTerm(NamedTuple):
    """A term, as it is shown to people."""

    leader: str
    since: float | None
    """A Unix time, or None if it is unknown."""
    reason: str


class _Update:
    """The changes of a group's members and leader that have not been sent to its members yet."""

    def __init__(self) -> None:
        self.changed: dict[str, GroupMemberJson] = {}
        self.gone: dict[str, str] = {}
        """The reason why each member is gone, by identifier."""
        self.why = ""
        self.timer: asyncio.TimerHandle | None = None


class _WriteQueue:
    def __init__(self, send: Callable[[ChangeStore], None]) -> None:
        self._send = send
        self._waiting: deque[ChangeStore] = deque()
        self._in_flight = 0

    def add(self, change: ChangeStore) -> None:
        self._waiting.append(change)
        self._send_next()

    def on_answer(self) -> None:
        """A failure counts as an answer."""
        self._in_flight -= 1
        self._send_next()

    def _send_next(self) -> None:
        while self._waiting and self._in_flight < MAX_CHANGES_IN_FLIGHT:
            self._in_flight += 1
            self._send(self._waiting.popleft())


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonContext:
    """What the peers daemon provides to all its sessions."""

    loop: TaskSpawner
    """Runs tasks, and ends the daemon when one crashes."""
    connections: Mapping[int, ControlConnection]
    events: GroupEventLog
    on_members_changed: Callable[[], None]
    explain_outage: Callable[[ChosenEtcd], str]
    """Returns why an etcd does not run, or an empty string if that is unknown."""


class GroupSession:
    """The daemon's session with one etcd, for all groups in it. All methods belong on the daemon's event loop."""

    def __init__(self, store: ChosenEtcd, daemon: DaemonContext, lease: int, save_lease: Callable[[int], None]) -> None:
        """`lease` is that of the previous daemon, or 0. `save_lease` keeps the lease for the next one."""
        self.store = store
        self.rules = SessionSettings(boot=read_boot_id(), ttl_s=store.connection_spec.lease_ttl_s)
        self.renewal_s = 0.0
        """How long the last renewal of the lease took."""
        self._daemon = daemon
        self._lease = lease
        self._save_lease = save_lease
        self._processes: dict[int, WatchedProcess] = {}
        self._informed: set[int] = set()
        """The connections that know the current state of their group, and get the changes."""
        self._updates: dict[str, _Update] = {}
        self._held: dict[int, list[MessageFromDaemon]] = {}
        """The leadership messages that are held back for each member, by connection number.

        After etcd was restored from a backup, they wait until the member has received the restored shared states.
        """
        self.terms: dict[str, LeaderTerm] = {}
        self._is_closed = False
        self._timer: asyncio.TimerHandle | None = None
        self._error_timer: asyncio.TimerHandle | None = None
        self.etcd_error = ""
        """The reason why etcd has not answered for some time, or empty if it answers."""
        self.link: Link | None = None
        self._log = logging.getLogger("peers")
        self._etcd = EtcdStore(
            store.connection_spec,
            environ={},
            log=logging.getLogger("etcd"),
            keep_alive_timeout_s=self._keep_alive_timeout_s,
            readable_key=keys.GROUP_KEYS_PREFIX,
        )
        self._states: SharedStateServer | None = None
        self._executor = StoreRequestExecutor(
            [self._etcd], prefix=keys.GROUP_KEYS_PREFIX, owner=None, on_event=self.handle
        )
        self._writes = _WriteQueue(partial(self._executor.start_request, daemon.loop))
        self.state: PeersSession = session.create_session(now=read_boot_clock(), lease=lease)
        self.handle(ClockAdvanced())

    @property
    def _keep_alive_timeout_s(self) -> float:
        # If an etcd does not answer before the next request is due, another endpoint may. If there is none, a new
        # connection would only cost time on a busy machine.
        return self.rules.refresh_interval_s if len(self.store.connection_spec.endpoints) > 1 else self.rules.ttl_s / 2

    def use_store(self, store: ChosenEtcd) -> None:
        """Switch to changed settings for this session's etcd. The lease and the terms continue."""
        before, self.store = self.store, store
        if store.connection_spec != before.connection_spec:
            self._log.info("the cluster has changed its settings for etcd, which is at %s", store.name)
            self._daemon.loop.spawn(
                self._etcd.switch(store.connection_spec, keep_alive_timeout_s=self._keep_alive_timeout_s)
            )
        if self._states is not None:
            self._states.use_store(store)

    def handle(self, event: Event) -> None:
        if self._is_closed:
            return
        now, before = read_boot_clock(), self.state
        if isinstance(event, LeaseConfirmed):
            self.renewal_s = now - before.follower.lease_requested_at
        self.state, effects = session.decide(before, event, now, self.rules)
        lease = 0 if self.state.lease is None else self.state.lease.number
        if lease != self._lease:
            self._lease = lease
            self._save_lease(lease)
        self._check_error()
        self._resend_if_restored(before, effects)
        for effect in effects:
            self._perform(effect)
        if isinstance(event, TransactionFinished | TransactionFailed):
            self._writes.on_answer()
        if self.state.last_error and (isinstance(event, LeaveRequested) or not before.last_error):
            self._release_leavers()
        if isinstance(event, JoinRequested) and self.etcd_error:
            self._send_error(event.number)
        # The services of other hosts count, too, if this one keeps the etcd together with them.
        of_members = (JoinAccepted if self.store.own_address is None else GroupChanged) | ForgetMember
        if any(isinstance(effect, of_members) for effect in effects):
            self._daemon.on_members_changed()
        self._set_timer()

    def _resend_if_restored(self, before: PeersSession, effects: Iterable[Effect]) -> None:
        if self._states is None:
            return
        if self.state.offset != before.offset:
            self._states.resubscribe_all()
        for name in (each.group for each in effects if isinstance(each, GroupChanged)):
            previous, current = (each.groups.get(name, GroupState()) for each in (before, self.state))
            if previous.is_being_restored and not current.is_being_restored:
                self._states.resend_group(name)

    def _perform(self, effect: Effect) -> None:
        match effect:
            case WatchProcess():
                self._watch_process(effect.number, effect.process)
            case GroupChanged():
                self._on_group_changed(effect)
            case (
                JoinAccepted() | JoinRefused() | LeadershipStatus() | StopLeading() | ForgetMember() | AnswerHandOver()
            ):
                self._tell(effect)
            case ChangeStore():
                self._writes.add(effect)
            case _:
                self._executor.start_request(self._daemon.loop, effect)

    async def close(self, *, is_over: bool) -> None:
        """With `is_over`, the lease ends. Otherwise the next daemon continues with it."""
        self._is_closed = True
        for timer in (self._timer, self._error_timer):
            if timer is not None:
                timer.cancel()
        if is_over and self.state.lease is not None:
            try:
                await self._etcd.revoke(self.state.lease.number)
            except StoreError as error:
                self._log.info("the lease ends by itself: %s", error)
            self._save_lease(0)
        if self._states is not None:
            await self._states.close()
        await self._executor.close()

    def on_connection_lost(self, connection: ControlConnection) -> None:
        if self._states is not None:
            self._states.on_connection_lost(connection)
        self.handle(PeerDisconnected(number=connection.connection_id))

    # Members' values

    @property
    def states(self) -> SharedStateServer:
        """It is created on first use, because most groups have no shared state."""
        if self._states is None:
            from quaestor_actors.peers.states import SharedStateServer  # noqa: PLC0415

            self._states = SharedStateServer(
                self.store, self._daemon.loop, get_session=lambda: self.state, get_last_error=lambda: self.etcd_error
            )
        return self._states

    @property
    def state_changes(self) -> Counter[str]:
        """How often the members on this host have changed the shared states of each group."""
        return Counter() if self._states is None else self._states.changes

    def answer(self, connection: ControlConnection, request: Json, answer: Awaitable[MessageFromDaemon]) -> None:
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
        """Write a group's value, or delete it with None, on the condition that the writer's term still lasts."""
        path = keys.build_group_data_key(local.group, key)
        operation: Operation = Delete(key=path) if value is None else Put(key=path, value=value)
        # The key with which a member leads is never changed, so its last revision is the token of the term.
        candidate = keys.build_candidate_key(local.group, self._lease, local.peer.identifier)
        revision = to_etcd_revision(token, self.state.offset)
        outcome = await self._etcd.transact([operation], conditions=[HasRevision(key=candidate, mod_revision=revision)])
        if outcome.succeeded:
            return {"written": {"id": request, "revision": outcome.revision + self.state.offset}}
        return {"failed": {"id": request, "kind": "not_leader", "reason": f"the term {token} is over"}}

    async def read_value(self, local: LocalMember, request: Json, key: str) -> MessageFromDaemon:
        path = keys.build_group_data_key(local.group, key)
        listing = await self._etcd.get(path)
        found = next((entry.value for entry in listing.entries), None)
        return {"value": {"id": request, "value": found, "revision": listing.revision + self.state.offset}}

    # Processes and time

    def _watch_process(self, number: int, process: ProcessId) -> None:
        loop = asyncio.get_running_loop()
        watched = open_pidfd(process)
        if watched is None:
            loop.call_soon(self.handle, PeerProcessEnded(number=number))
            return
        self._processes[number] = watched
        loop.add_reader(watched.pidfd, self._on_process_ended, number)

    def _on_process_ended(self, number: int) -> None:
        self._forget_process(number)
        self.handle(PeerProcessEnded(number=number))

    def _forget_process(self, number: int) -> None:
        if (watched := self._processes.pop(number, None)) is not None:
            asyncio.get_running_loop().remove_reader(watched.pidfd)
            close_pidfd(watched)

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        at = session.compute_next_deadline(self.state, self.rules)
        # The loop's clock stands still while the machine sleeps. Then the next event brings the time.
        if at < inf:
            delay_s = max(0.0, at - read_boot_clock())
            self._timer = asyncio.get_running_loop().call_later(delay_s, self.handle, ClockAdvanced())

    # Messages to members

    def _tell(
        self,
        effect: JoinAccepted | JoinRefused | LeadershipStatus | StopLeading | ForgetMember | AnswerHandOver,
    ) -> None:
        connection = self._daemon.connections.get(effect.number)
        if isinstance(effect, ForgetMember):
            self._forget_process(effect.number)
            self._informed.discard(effect.number)
        if connection is None:
            return
        match effect:
            case JoinAccepted():
                connection.send({"joined": self._describe_join(effect.number)})
                self._informed.add(effect.number)
            case JoinRefused():
                self._forget_process(effect.number)
                connection.refuse(effect.kind, effect.reason)
            case LeadershipStatus():
                token = effect.token + self.state.offset if effect.token else None
                self._send_in_order(
                    connection, {"leads": {"token": token, "until": effect.until}}, has_term=bool(token)
                )
            case StopLeading():
                stop: StopLeadingFields = {"token": effect.token + self.state.offset, "why": effect.why}
                self._send_in_order(connection, {"stop": stop}, has_term=False)
            case ForgetMember():
                connection.send({"left": {}})
                connection.close()
            case AnswerHandOver():
                request = effect.request_number or None
                if effect.kind is None:
                    connection.send({"handed": {"id": request, "to": effect.to}})
                else:
                    connection.send({"failed": {"id": request, "kind": effect.kind, "reason": effect.reason}})

    def _send_in_order(self, connection: ControlConnection, message: MessageFromDaemon, *, has_term: bool) -> None:
        """Tell a member that it leads or must stop, but not before it has any restored shared states.

        After a restore from a backup, a leader with an outdated copy would overwrite the restored values. Delayed
        messages keep their order.
        """
        if connection.connection_id in self._held:
            self._held[connection.connection_id].append(message)
        elif has_term and self._awaits_restore(connection):
            self._held[connection.connection_id] = [message]
            self._daemon.loop.spawn(self._send_held(connection))
        else:
            connection.send(message)

    async def _send_held(self, connection: ControlConnection) -> None:
        while self._awaits_restore(connection):  # noqa: ASYNC110 - a reader ends in many ways
            await asyncio.sleep(RESTORE_POLL_INTERVAL_S)
        for message in self._held.pop(connection.connection_id):
            connection.send(message)

    def _awaits_restore(self, connection: ControlConnection) -> bool:
        return self._states is not None and self._states.awaits_resend(connection.connection_id)

    def _describe_join(self, number: int) -> JoinConfirmedFields:
        local = self.state.members[number]
        group = self.state.groups.get(local.group, GroupState())
        return {
            "group": local.group,
            "identifier": local.peer.identifier,
            "peers": [to_document(each.peer) for each in group.members.values()],
            "leader": describe_leader(group, self.state.offset),
            "etcd": self.store.name,
            "knows": FEATURES,
        }

    def _on_group_changed(self, effect: GroupChanged) -> None:
        group = self.state.groups.get(effect.group, GroupState())
        update = self._updates.setdefault(effect.group, _Update())
        update.why = effect.change.reason or group.leader_change_reason
        for peer in effect.change.changed:
            update.gone.pop(peer.identifier, None)
            update.changed[peer.identifier] = to_document(peer)
        for peer, why in effect.change.departed:
            update.changed.pop(peer.identifier, None)
            update.gone[peer.identifier] = why
        if effect.change.has_new_leader:
            self._send_update(effect.group)
        elif update.timer is None:
            delay_s = max(MIN_UPDATE_DELAY_S, UPDATE_DELAY_PER_MEMBER_S * len(group.members))
            update.timer = asyncio.get_running_loop().call_later(delay_s, self._send_update, effect.group)
        self._record(effect, group)

    def _send_update(self, name: str) -> None:
        update, group = self._updates.pop(name, None), self.state.groups.get(name, GroupState())
        if update is None:
            return
        if update.timer is not None:
            update.timer.cancel()
        fields: GroupUpdateFields = {
            "changed": list(update.changed.values()),
            "gone": [{"identifier": identifier, "why": why} for identifier, why in update.gone.items()],
            "leader": describe_leader(group, self.state.offset),
            "why": update.why,
        }
        line = encode_line({"group": fields})
        for number, local in self.state.members.items():
            connection = self._daemon.connections.get(number)
            if connection is not None and local.group == name and number in self._informed:
                connection.send_line(line)

    # Errors of etcd

    def _release_leavers(self) -> None:
        """Disconnect the members that are leaving and no longer lead, without waiting for an etcd that is down.

        Their keys are deleted as soon as etcd answers again.
        """
        for number, local in self.state.members.items():
            if local.end_reason and (connection := self._daemon.connections.get(number)) is not None:
                connection.send({"left": {}})
                connection.close()

    def _check_error(self) -> None:
        """Schedule a report to the members if etcd keeps failing, and tell them when it recovers.

        A single failure is retried within milliseconds.
        """
        if not self.state.last_error and self.etcd_error:
            self._report_error("")
        if self.state.last_error and self._error_timer is None:
            self._error_timer = asyncio.get_running_loop().call_later(ERROR_DELAY_S, self._on_error_timer)

    def _on_error_timer(self) -> None:
        self._error_timer = None
        # The reason may be another one with each endpoint.
        error = self.state.last_error
        if error and (reason := self._daemon.explain_outage(self.store) or error) != self.etcd_error:
            self._report_error(reason)
        self._check_error()

    def _report_error(self, reason: str) -> None:
        self.etcd_error = reason
        if reason:
            self._log.warning("%s: %s", self.store.name, reason)
        else:
            self._log.info("%s answers again", self.store.name)
        for number in self.state.members:
            self._send_error(number)

    def _send_error(self, number: int) -> None:
        if (connection := self._daemon.connections.get(number)) is not None:
            connection.send({"trouble": {"reason": self.etcd_error or None}})

    # Events for people

    def _record(self, effect: GroupChanged, group: GroupState) -> None:
        """Record each new leader, and the members that joined or left on this host."""
        change, name = effect.change, effect.group
        before = self.terms.get(name)
        leader = NO_LEADER_LABEL if group.leader is None else group.leader.value
        if change.has_new_leader and effect.is_initial_snapshot:
            begun = self._daemon.events.find_term_start(name, leader)
            self.terms[name] = LeaderTerm(leader, *((None, "") if begun is None else (begun.at, begun.reason)))
        elif change.has_new_leader:
            self.terms[name] = LeaderTerm(leader, time.time(), change.reason)
        if name not in self.state.groups:
            self.terms.pop(name, None)
        if effect.is_initial_snapshot or all(local.group != name for local in self.state.members.values()):
            return
        joined, gone = PeerGroupEventState.JOINED.value, PeerGroupEventState.GONE.value
        events = [
            _build_event(f"{name}/{peer.identifier}", None, joined, f"pid {peer.process.pid}", pid=peer.process.pid)
            for peer in change.changed
            if peer.boot == self.rules.boot and peer.identifier in change.joined
        ]
        events += [
            _build_event(f"{name}/{peer.identifier}", joined, gone, why, pid=peer.process.pid)
            for peer, why in change.departed
            if peer.boot == self.rules.boot
        ]
        if change.has_new_leader:
            events.append(_build_event(name, None if before is None else before.leader, leader, change.reason))
        self._daemon.events.append(events)


def describe_leader(group: GroupState, offset: int) -> GroupLeaderJson | None:
    if group.leader is None or group.is_being_restored:
        return None
    return {"identifier": group.leader.value, "token": group.token + offset}


def _build_event(subject: str, before: str | None, after: str, reason: str, *, pid: int | None = None) -> RecordedEvent:
    return RecordedEvent(
        at=time.time(), kind=EventKind.PEERS, subject=subject, before=before, after=after, reason=reason, pid=pid
    )
