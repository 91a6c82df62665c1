"""The shell around `core.peers.session`: all groups in one etcd, and the members that joined here."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import RequestPerformer, Spawner
from quaestor_actors.adapters.machine.boot_clock import boot_clock, boot_id
from quaestor_actors.adapters.machine.watched_process import WatchedProcess, forget, watch
from quaestor_actors.cluster.door import Message, line_of
from quaestor_actors.core.event import Event as RecordedEvent
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.peers import keys, session
from quaestor_actors.core.peers.group import Group
from quaestor_actors.core.peers.peer import to_document
from quaestor_actors.core.peers.session_state import (
    Disconnected,
    Effect,
    Event,
    Forget,
    GroupChanged,
    HandOverAnswered,
    Joined,
    Joining,
    Leads,
    LeavingGroup,
    Local,
    ProcessEnded,
    Refused,
    Session,
    SessionRules,
    StopLeading,
    WatchProcess,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.revision_offset import to_revision
from quaestor_actors.core.store import Delete, HasRevision, Operation, Put, StoreDeniedError, StoreError
from quaestor_actors.core.store_requests import (
    ChangeFailed,
    ChangeStore,
    ClockAdvanced,
    LeaseHeld,
    StoreChanged,
)
from quaestor_actors.peers.change_queue import ChangeQueue
from quaestor_actors.peers.connection import Connection
from quaestor_actors.peers.records import Records
from quaestor_actors.peers.stores import ChosenStore

if TYPE_CHECKING:
    from quaestor_actors.peers.links import Link
    from quaestor_actors.peers.states import States

TROUBLE_S = 2.0
"""How long etcd may fail before members hear of it. The daemon's own etcd needs a second to start."""
NEWS_S = 0.02
NEWS_FOR_EACH_S = 0.0005
"""News of members wait so long for more of them, and longer in a large group, because each member gets them. So
hundreds can join at once. A new leader is sent at once."""
COPIES_S = 0.02
"""The pause between looks at whether a new leader has its copies."""

ABILITIES = ("messages", "states")
"""The SDK asks for them, because a daemon may run on after an upgrade."""

NO_LEADER = "no leader"


class LedGroup(NamedTuple):
    """The present leader of a group, and the begin of its term, for people."""

    leader: str
    since: float | None
    """In seconds since the epoch; None: unknown."""
    why: str


class GroupSession:
    """All groups in one etcd. All methods belong on the daemon's event loop."""

    def __init__(
        self,
        store: ChosenStore,
        *,
        loop: Spawner,
        connections: Mapping[int, Connection],
        lease: int,
        save_lease: Callable[[int], None],
        records: Records,
        members_changed: Callable[[], None],
        fault: Callable[[], str],
    ) -> None:
        """Begin.

        Args:
            store: the etcd.
            loop: runs tasks, and ends the daemon when one crashes.
            connections: all connections of the daemon by number.
            lease: the lease of the daemon before; 0: there is none.
            save_lease: keeps the lease for the next daemon.
            records: the events on disk.
            members_changed: called after members have joined, or left.
            fault: returns why etcd does not run; empty: that is unknown.
        """
        self.store = store
        self.rules = SessionRules(boot=boot_id(), ttl_s=store.spec.lease_ttl_s)
        self.renewal_s = 0.0
        """How long the last renewal of the lease took."""
        self._loop = loop
        self._connections = connections
        self._lease = lease
        self._save_lease = save_lease
        self._records = records
        self._members_changed = members_changed
        self._fault = fault
        self._watched: dict[int, WatchedProcess] = {}
        self._informed: set[int] = set()
        """The connections that know the present state of their group, and get the changes."""
        self._news: dict[str, dict[str, Any]] = {}
        self._delayed: dict[int, list[Message]] = {}
        """By connection: the messages about a term that begins when the member's copies have a restore."""
        self.terms: dict[str, LedGroup] = {}
        self._is_closed = False
        self._timer: asyncio.TimerHandle | None = None
        self._trouble_timer: asyncio.TimerHandle | None = None
        self.trouble = ""
        """Why etcd has not answered for some time; empty: it does."""
        self.link: Link | None = None
        """The way to other hosts; None: there is none."""
        self._log = logging.getLogger("peers")
        self._etcd = EtcdStore(
            store.spec,
            environ={},
            log=logging.getLogger("etcd"),
            keep_alive_timeout_s=self._keep_alive_timeout_s,
            readable_key=keys.PREFIX,
        )
        self._states: States | None = None
        self._performer = RequestPerformer([self._etcd], prefix=keys.PREFIX, owner=None, on_event=self.apply)
        self._changes = ChangeQueue(partial(self._performer.begin, loop))
        self.state: Session = session.create(now=boot_clock(), lease=lease)
        self.apply(ClockAdvanced())

    @property
    def _keep_alive_timeout_s(self) -> float:
        # If an etcd does not answer before the next request is due, another endpoint may. If there is none, a new
        # connection would only cost time on a busy machine.
        return self.rules.refresh_s if len(self.store.spec.endpoints) > 1 else self.rules.ttl_s / 2

    def use(self, store: ChosenStore) -> None:
        """Take the present settings of this session's etcd. The lease and the terms go on."""
        before, self.store = self.store, store
        if store.spec != before.spec:
            self._log.info("the cluster has changed its settings for etcd, which is at %s", store.name)
            self._loop.spawn(self._etcd.redirect(store.spec, keep_alive_timeout_s=self._keep_alive_timeout_s))
        if self._states is not None:
            self._states.use(store)

    def apply(self, event: Event) -> None:
        """Take an event, and do what follows from it."""
        if self._is_closed:
            return
        now, before = boot_clock(), self.state
        if isinstance(event, LeaseHeld):
            self.renewal_s = now - before.follower.lease_asked_at
        self.state, effects = session.decide(before, event, now, self.rules)
        lease = 0 if self.state.lease is None else self.state.lease.number
        if lease != self._lease:
            self._lease = lease
            self._save_lease(lease)
        self._look_at_trouble()
        self._follow_restore(before, effects)
        for effect in effects:
            self._perform(effect)
        if isinstance(event, StoreChanged | ChangeFailed):
            self._changes.answered()
        if self.state.trouble and (isinstance(event, LeavingGroup) or not before.trouble):
            self._let_go()
        if isinstance(event, Joining) and self.trouble:
            self._send_trouble(event.number)
        # The services of other hosts count, too, if this one keeps the etcd together with them.
        of_members = Joined | Forget if self.store.this is None else GroupChanged | Forget
        if any(isinstance(effect, of_members) for effect in effects):
            self._members_changed()
        self._set_timer()

    def _follow_restore(self, before: Session, effects: Iterable[Effect]) -> None:
        if self._states is None:
            return
        if self.state.offset != before.offset:
            self._states.follow_anew()
        for name in (each.group for each in effects if isinstance(each, GroupChanged)):
            previous, present = (each.groups.get(name, Group()) for each in (before, self.state))
            if previous.is_being_restored and not present.is_being_restored:
                self._states.replace_copies(name)

    def _perform(self, effect: Effect) -> None:
        match effect:
            case WatchProcess():
                self._watch(effect.number, effect.process)
            case GroupChanged():
                self._group_changed(effect)
            case Joined() | Refused() | Leads() | StopLeading() | Forget() | HandOverAnswered():
                self._tell(effect)
            case ChangeStore():
                self._changes.add(effect)
            case _:
                self._performer.begin(self._loop, effect)

    async def close(self, *, is_over: bool) -> None:
        """Close the connection to etcd.

        Args:
            is_over: whether the lease ends, too; otherwise the next daemon goes on with it.
        """
        self._is_closed = True
        for timer in (self._timer, self._trouble_timer):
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
        await self._performer.close()

    def lost(self, connection: Connection) -> None:
        """Note the end of a member's connection."""
        if self._states is not None:
            self._states.lost(connection)
        self.apply(Disconnected(number=connection.number))

    # Members' values

    @property
    def states(self) -> States:
        """The shared states. Most groups have none, so this begins with its first use."""
        if self._states is None:
            from quaestor_actors.peers.states import States  # noqa: PLC0415

            self._states = States(self.store, self._loop, session=lambda: self.state, trouble=lambda: self.trouble)
        return self._states

    def state_changes(self, group: str) -> int:
        """Return how often members here have changed the shared states of a group."""
        return 0 if self._states is None else self._states.changed[group]

    def write(self, connection: Connection, request: object, key: str, *, value: str | None, token: int) -> None:
        """Write a value of the group, or delete it, on the condition that a term lasts.

        Args:
            connection: that of a member.
            request: returned with the answer.
            key: the name of the value.
            value: None: delete it.
            token: that of the term.
        """
        answer = self._written(self.state.locals[connection.number], request, key, value, token)
        self._loop.spawn(self._answering(connection, request, answer))

    def read(self, connection: Connection, request: object, key: str) -> None:
        """Read a value of the group."""
        answer = self._value(self.state.locals[connection.number], request, key)
        self._loop.spawn(self._answering(connection, request, answer))

    def write_state(self, connection: Connection, request: object, fields: dict[str, Any]) -> None:
        """Change a key of a shared state."""
        answer = self.states.write(connection, self.state.locals[connection.number], fields)
        self._loop.spawn(self._answering(connection, request, _outcome(answer, request)))

    def read_state(self, connection: Connection, request: object, fields: dict[str, Any]) -> None:
        """Read a key of a shared state."""
        answer = self.states.read(self.state.locals[connection.number].group, fields["state"], fields["key"])
        self._loop.spawn(self._answering(connection, request, _outcome(answer, request, name="value")))

    async def _answering(
        self, connection: Connection, request: object, answer: Coroutine[Any, Any, dict[str, Any]]
    ) -> None:
        try:
            connection.send(await answer)
        except StoreError as error:
            kind = "input" if isinstance(error, StoreDeniedError) else "etcd"
            # The trouble names the hosts that are missing.
            reason = self.trouble if kind == "etcd" and self.trouble else str(error)
            connection.send({"failed": {"id": request, "kind": kind, "reason": reason}})

    async def _written(self, local: Local, request: object, key: str, value: str | None, token: int) -> dict[str, Any]:
        path = keys.value_key(local.group, key)
        operation: Operation = Delete(key=path) if value is None else Put(key=path, value=value)
        # The key with which a member leads is never changed, so its last revision is the token of the term.
        candidate = keys.candidate_key(local.group, self._lease, local.peer.identifier)
        revision = to_revision(token, self.state.offset)
        outcome = await self._etcd.transact([operation], conditions=[HasRevision(key=candidate, mod_revision=revision)])
        if outcome.succeeded:
            return {"written": {"id": request, "revision": outcome.revision + self.state.offset}}
        return {"failed": {"id": request, "kind": "not_leader", "reason": f"the term {token} is over"}}

    async def _value(self, local: Local, request: object, key: str) -> dict[str, Any]:
        path = keys.value_key(local.group, key)
        listing = await self._etcd.get(path)
        found = next((entry.value for entry in listing.entries), None)
        return {"value": {"id": request, "value": found, "revision": listing.revision + self.state.offset}}

    # Processes and time

    def _watch(self, number: int, process: ProcessId) -> None:
        loop = asyncio.get_running_loop()
        watched = watch(process)
        if watched is None:
            loop.call_soon(self.apply, ProcessEnded(number=number))
            return
        self._watched[number] = watched
        loop.add_reader(watched.pidfd, self._process_ended, number)

    def _process_ended(self, number: int) -> None:
        self._forget_process(number)
        self.apply(ProcessEnded(number=number))

    def _forget_process(self, number: int) -> None:
        if (watched := self._watched.pop(number, None)) is not None:
            asyncio.get_running_loop().remove_reader(watched.pidfd)
            forget(watched)

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        at = session.next_deadline(self.state, self.rules)
        # The loop's clock stands still while the machine sleeps. Then the next event brings the time.
        if at < inf:
            delay_s = max(0.0, at - boot_clock())
            self._timer = asyncio.get_running_loop().call_later(delay_s, self.apply, ClockAdvanced())

    # Messages to members

    def _tell(self, effect: Joined | Refused | Leads | StopLeading | Forget | HandOverAnswered) -> None:
        connection = self._connections.get(effect.number)
        if isinstance(effect, Forget):
            self._forget_process(effect.number)
            self._informed.discard(effect.number)
        if connection is None:
            return
        match effect:
            case Joined():
                connection.send({"joined": self._joined(effect.number)})
                self._informed.add(effect.number)
            case Refused():
                self._forget_process(effect.number)
                connection.refuse(effect.kind, effect.reason)
            case Leads():
                token = effect.token + self.state.offset if effect.token else None
                self._send_term(connection, {"leads": {"token": token, "until": effect.until}}, has_term=bool(token))
            case StopLeading():
                stop = {"token": effect.token + self.state.offset, "why": effect.why}
                self._send_term(connection, {"stop": stop}, has_term=False)
            case Forget():
                connection.send({"left": {}})
                connection.close()
            case HandOverAnswered():
                request = effect.request or None
                failure = {"id": request, "kind": effect.kind, "reason": effect.reason}
                connection.send({"failed": failure} if effect.kind else {"handed": {"id": request, "to": effect.to}})

    def _send_term(self, connection: Connection, message: Message, *, has_term: bool) -> None:
        """Send messages about terms in order. A leader with an outdated copy would overwrite restored values."""
        if connection.number in self._delayed:
            self._delayed[connection.number].append(message)
        elif has_term and self._has_outdated_copy(connection):
            self._delayed[connection.number] = [message]
            self._loop.spawn(self._send_delayed(connection))
        else:
            connection.send(message)

    async def _send_delayed(self, connection: Connection) -> None:
        while self._has_outdated_copy(connection):  # noqa: ASYNC110 - a reader ends in many ways
            await asyncio.sleep(COPIES_S)
        for message in self._delayed.pop(connection.number):
            connection.send(message)

    def _has_outdated_copy(self, connection: Connection) -> bool:
        return self._states is not None and self._states.has_outdated_copy(connection.number)

    def _joined(self, number: int) -> dict[str, Any]:
        local = self.state.locals[number]
        group = self.state.groups.get(local.group, Group())
        return {
            "group": local.group,
            "identifier": local.peer.identifier,
            "peers": [to_document(each.peer) for each in group.members.values()],
            "leader": leader_document(group, self.state.offset),
            "etcd": self.store.name,
            "knows": ABILITIES,
        }

    def _group_changed(self, effect: GroupChanged) -> None:
        group = self.state.groups.get(effect.group, Group())
        news = self._news.setdefault(effect.group, {"changed": {}, "gone": {}, "timer": None})
        news["why"] = effect.change.why or group.why
        for peer in effect.change.changed:
            news["gone"].pop(peer.identifier, None)
            news["changed"][peer.identifier] = to_document(peer)
        for peer, why in effect.change.gone:
            news["changed"].pop(peer.identifier, None)
            news["gone"][peer.identifier] = why
        if effect.change.has_new_leader:
            self._send_news(effect.group)
        elif news["timer"] is None:
            pause_s = max(NEWS_S, NEWS_FOR_EACH_S * len(group.members))
            news["timer"] = asyncio.get_running_loop().call_later(pause_s, self._send_news, effect.group)
        self._record_changes(effect, group)

    def _send_news(self, name: str) -> None:
        news, group = self._news.pop(name, None), self.state.groups.get(name, Group())
        if news is None:
            return
        if news["timer"] is not None:
            news["timer"].cancel()
        gone = [{"identifier": identifier, "why": why} for identifier, why in news["gone"].items()]
        line = line_of(
            {
                "group": {
                    "changed": list(news["changed"].values()),
                    "gone": gone,
                    "leader": leader_document(group, self.state.offset),
                    "why": news["why"],
                }
            }
        )
        for number, local in self.state.locals.items():
            connection = self._connections.get(number)
            if connection is not None and local.group == name and number in self._informed:
                connection.send_line(line)

    # Trouble with etcd

    def _let_go(self) -> None:
        """Let members leave that have stopped to lead. Their keys are deleted as soon as etcd answers again."""
        for number, local in self.state.locals.items():
            if local.over and (connection := self._connections.get(number)) is not None:
                connection.send({"left": {}})
                connection.close()

    def _look_at_trouble(self) -> None:
        """Report trouble that lasts, and its end. A single failure is repeated within milliseconds."""
        if not self.state.trouble and self.trouble:
            self._report_trouble("")
        if self.state.trouble and self._trouble_timer is None:
            self._trouble_timer = asyncio.get_running_loop().call_later(TROUBLE_S, self._trouble_lasts)

    def _trouble_lasts(self) -> None:
        self._trouble_timer = None
        # The reason may be another one with each endpoint.
        if self.state.trouble and (reason := self._fault() or self.state.trouble) != self.trouble:
            self._report_trouble(reason)
        self._look_at_trouble()

    def _report_trouble(self, reason: str) -> None:
        self.trouble = reason
        if reason:
            self._log.warning("%s: %s", self.store.name, reason)
        else:
            self._log.info("%s answers again", self.store.name)
        for number in self.state.locals:
            self._send_trouble(number)

    def _send_trouble(self, number: int) -> None:
        if (connection := self._connections.get(number)) is not None:
            connection.send({"trouble": {"reason": self.trouble or None}})

    # Events for people

    def _record_changes(self, effect: GroupChanged, group: Group) -> None:
        """Write down each new leader, and the members that joined or left on this host."""
        change, name = effect.change, effect.group
        before = self.terms.get(name)
        leader = NO_LEADER if group.leader is None else group.leader.value
        if change.has_new_leader and effect.is_first_look:
            begun = self._records.begin_of_term(name, leader)
            self.terms[name] = LedGroup(leader, *((None, "") if begun is None else (begun.at, begun.reason)))
        elif change.has_new_leader:
            self.terms[name] = LedGroup(leader, time.time(), change.why)
        if name not in self.state.groups:
            self.terms.pop(name, None)
        if effect.is_first_look or all(local.group != name for local in self.state.locals.values()):
            return
        events = [
            _event(f"{name}/{peer.identifier}", None, "joined", f"pid {peer.process.pid}", pid=peer.process.pid)
            for peer in change.changed
            if peer.boot == self.rules.boot and peer.identifier in change.joined
        ]
        events += [
            _event(f"{name}/{peer.identifier}", "joined", "gone", why, pid=peer.process.pid)
            for peer, why in change.gone
            if peer.boot == self.rules.boot
        ]
        if change.has_new_leader:
            events.append(_event(name, None if before is None else before.leader, leader, change.why))
        self._records.append(events)


def leader_document(group: Group, offset: int) -> dict[str, Any] | None:
    """Return what others see of a group's leader."""
    if group.leader is None or group.is_being_restored:
        return None
    return {"identifier": group.leader.value, "token": group.token + offset}


async def _outcome(answer: Coroutine[Any, Any, Message], request: object, *, name: str = "written") -> dict[str, Any]:
    """Return the message with the outcome of a request."""
    found = await answer
    return {"failed" if "kind" in found else name: {**found, "id": request}}


def _event(subject: str, before: str | None, after: str, reason: str, *, pid: int | None = None) -> RecordedEvent:
    return RecordedEvent(
        at=time.time(), kind=EventKind.PEERS, subject=subject, before=before, after=after, reason=reason, pid=pid
    )
