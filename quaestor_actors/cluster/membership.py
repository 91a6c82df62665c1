"""One process as a member of one group: a thread that talks to the peers daemon, and the knowledge that it brings.

The thread runs no code of the user, and no other thread sends anything, so nothing of the user's can delay the signs of
life. It starts the daemon if none runs, and joins again whenever the connection breaks.
"""

from __future__ import annotations

import os
import select
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from math import ceil, inf
from typing import TYPE_CHECKING, Any

from quaestor_actors.cluster.door import Door, Message, connect
from quaestor_actors.cluster.errors import (
    ClusterError,
    IdentifierTakenError,
    JoinError,
)
from quaestor_actors.cluster.log import log
from quaestor_actors.cluster.outbox import Outbox
from quaestor_actors.cluster.peer import Event, LeaderChanged, Peer
from quaestor_actors.cluster.request import Request
from quaestor_actors.cluster.terms import Lead, Terms, Work, boot_clock
from quaestor_actors.cluster.view import NOTHING, differences, peer_of, view_of

if TYPE_CHECKING:
    from quaestor_actors.cluster.starting import Starter

START_TIMEOUT_S = 20.0
LOOK_S = 0.01
MOST_LOOK_S = 0.1
"""The pauses between looks for the daemon grow to this: hundreds of members may wait for it on one processor."""
RETRY_S = 1.0
"""The pause before the member joins again after a refusal, or after a connection that brought nothing."""
LEFT_TIMEOUT_S = 2.0
"""How long a member that leaves waits for the daemon's answer."""
SIGNALS_S = 1.0
"""The longest wait at once. Python may miss a signal that comes just before a wait, and handles it after the wait."""

ANSWERS = frozenset({"answered", "handed", "message", "value", "written"})
"""Messages that change nothing for which `wait_until` waits: each of them wakes its own thread or task."""

Listener = Callable[[Event | None], object]
"""Gets each event, and None at the end. It must not block."""

MOST_EARLY = 1000
"""So many messages wait for the function that handles them."""
SEND_S = 0.05
"""After this time of sending, the thread reads what has come, however much there is to send."""


class Membership:
    """A member. All methods may be called from any thread, and from signal handlers."""

    def __init__(self, wish: Mapping[str, Any], *, folder: str) -> None:
        """Begin to join.

        Args:
            wish: the fields of `join`: docs/peers-protocol.md.
            folder: that of the peers daemon.
        """
        self._wish = {name: value for name, value in wish.items() if value is not None}
        self._folder = folder
        self._pid = os.getpid()
        self._lease_s = float(self._wish.get("lease_s", 5.0))
        self.view = NOTHING
        self.identifier = ""
        self.etcd = ""
        self.leader_changes = 0
        self._peers: dict[str, Peer] = {}
        self._leader = ""
        """The identifier of the leader, as the daemon says; empty: no member leads."""
        self._until = 0.0
        """Until when the knowledge about the group is certain."""
        self._awaits_term = False
        """Whether the daemon is about to say if this process leads. Until then, the view stays as it was."""
        self._delayed: list[tuple[str, Any]] = []
        """The messages about a term that begins when the copies of states are read again. They may lack a restore."""
        self._has_news = False
        """Whether the daemon has told anything that is not in the view yet."""
        self._reasons: dict[str, str] = {}
        self._why = ""
        self._broken = self._etcd_trouble = ""
        self._failure: ClusterError | None = None
        self._has_joined = False
        self._is_connected = False
        """Whether the member has joined over the present connection."""
        self._is_leaving = self._is_over = False
        self._silent_at = inf
        """When the signs of life end, so that the present term does."""
        self._left_by = inf
        self._heard_at = self._alive_at = self._due_at = 0.0
        self.outbox = Outbox()
        self._changes: dict[str, Any] = {}
        """Changes of the wish that the daemon has yet to get."""
        # Both change without the lock: a finalizer must not wait for it, because this thread may have ended with it.
        self._listeners: dict[int, Listener] = {}
        self._wakers: dict[int, Callable[[], None]] = {}
        self._door: Door | None = None
        self._bell = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        """Wakes the thread; -1: it has ended."""
        self.lock = threading.RLock()
        """Everything here changes under it."""
        self._changed = threading.Condition(self.lock)
        self._early: deque[Mapping[str, Any]] = deque(maxlen=MOST_EARLY)
        """Messages that came before the program had a function for them."""
        self._take_message: Callable[[Mapping[str, Any]], object] = self._early.append
        self._terms = Terms(wish["group"], margin_s=max(0.5, self._lease_s / 10), confirm=self._confirm_stop)
        _memberships.add(self)
        threading.Thread(target=self._run, name=f"member of {wish['group']}", daemon=True).start()

    # What is known at this moment

    @property
    def lead(self) -> Lead | None:
        """The present term of this process; None: it does not lead."""
        found = self._terms.lead
        return None if found is None or self.is_over else found

    def leader(self) -> Peer | None:
        """Return the leader; None: no member leads, or this host has lost its connection to etcd."""
        leader = self.view.leader
        if leader is None or boot_clock() >= self._until:
            return None
        return None if leader.identifier == self.identifier and self.lead is None else leader

    @property
    def terms(self) -> int:
        """How often this process has begun to lead."""
        return self._terms.count

    @property
    def trouble(self) -> str:
        """The reason why etcd or the daemon does not answer; empty: it does."""
        return self._broken or self._etcd_trouble

    @property
    def has_joined(self) -> bool:
        """Whether the member has been in the group."""
        return self._has_joined

    @property
    def is_over(self) -> bool:
        """Whether the member has left, or this process is a child of the one that joined."""
        return self._is_over or self.is_forked

    @property
    def is_forked(self) -> bool:
        """Whether this process is a child of the one that joined."""
        return os.getpid() != self._pid

    @property
    def is_leaving(self) -> bool:
        """Whether the member is about to leave, or has left."""
        return self._is_leaving and not self.is_forked

    def check_joined(self, timeout_s: float) -> None:
        """Complain after a time in which the member has not joined.

        Raises:
            JoinError: it has not.
        """
        if not self._has_joined:
            silent = "the peers daemon does not answer" if self._door is None else "etcd does not answer"
            raise JoinError(f"cannot join {self._wish['group']} within {timeout_s:g} s: {self.trouble or silent}")

    def check(self, condition: Callable[[], bool]) -> bool:
        """Return whether a condition holds.

        Raises:
            ClusterError: it does not, and never will: the member cannot join, or has left.
        """
        with self._changed:
            if condition():
                return True
            if self._failure is not None:
                raise self._failure
            self.check_is_member()
            return False

    @property
    def why_over(self) -> str:
        """The reason why this process is no member any more; empty: it is one, or joins."""
        if self.is_forked:
            return "this process was forked from a member, and is none itself: make a Cluster of its own in it"
        return "this process has left the group" if self._is_over else ""

    def check_is_member(self) -> None:
        """Complain if this process is no member any more.

        Raises:
            ClusterError: it has left, or was forked from a member.
        """
        if why := self.why_over:
            raise ClusterError(why)

    # Waiting

    def wait_until(self, condition: Callable[[], bool], timeout_s: float | None) -> bool:
        """Wait for a condition, which is looked at after each change; return whether it holds.

        Raises:
            ClusterError: the member cannot join, or has left.
        """
        end = inf if timeout_s is None else time.monotonic() + timeout_s
        with self._changed:
            while not self.check(condition):
                left_s = end - time.monotonic()
                if left_s <= 0:
                    return False
                self._changed.wait(min(left_s, SIGNALS_S))
            return True

    @contextmanager
    def waking(self, waker: Callable[[], None]) -> Iterator[None]:
        """Call a function after each change, on any thread. It must not block."""
        self._wakers[id(waker)] = waker
        try:
            yield
        finally:
            del self._wakers[id(waker)]

    def _wake_all(self) -> None:
        """Wake all threads and tasks that wait for a change; the caller holds the lock."""
        self._changed.notify_all()
        for waker in tuple(self._wakers.values()):
            waker()

    def _ring(self) -> None:
        """Wake the thread; the caller holds the lock."""
        if self._bell >= 0:
            os.eventfd_write(self._bell, 1)

    # Events

    def listen(self, listener: Listener) -> None:
        """Send the present state as events, and then each change, until `unlisten`."""
        with self._changed:
            for event in differences(NOTHING, self.view, {}, "it leads already"):
                listener(event)
            if self.is_over:
                listener(None)
            self._listeners[id(listener)] = listener

    def unlisten(self, listener: Listener) -> None:
        """Send no more events."""
        self._listeners.pop(id(listener), None)

    # Work in a term

    def begin_work(self, worker: int, *, exits: bool) -> tuple[Lead, Work] | None:
        """Note that a function of the user runs in the present term: the next member leads only after its end.

        Args:
            worker: the thread or task that runs the function.
            exits: whether the process ends if the function outlives the term.

        Returns:
            The arguments of `end_work`; None: this process does not lead, so the function must not begin.
        """
        with self._changed:
            if (lead := self.lead) is None:
                return None
            work = Work(worker, exits)
            lead.works.append(work)
            return lead, work

    def end_work(self, lead: Lead, work: Work, failure: str = "") -> None:
        """Note that a function of the user has ended; after a failure, another member is to lead."""
        if sys.is_finalizing():
            # A coroutine that was never finished. The thread may have ended while it held the lock.
            return
        with self._changed:
            self._terms.end_work(lead, work, failure)
            self._wake_all()
            self._ring()

    def _confirm_stop(self, token: int, why: str) -> None:
        if not self._is_leaving:
            # Otherwise `leave` says it.
            self.post({"stopped": {"token": token, "why": why}})

    # Requests

    def change(self, fields: Mapping[str, Any]) -> None:
        """Change the metadata, or whether the member may lead.

        Raises:
            ClusterError: this process is no member.
        """
        with self._changed:
            self.check_is_member()
            self._wish |= fields
            self._changes |= fields
            self._ring()

    def begin(self, request: Request) -> None:
        """Ask the daemon a question. Wait for `answer`, and in any case call `outbox.forget` then.

        Raises:
            ClusterError: this process is no member.
        """
        with self._changed:
            self.check_is_member()
            self.outbox.ask(request, self._terms.lead_of(request.worker))
            self._ring()

    def ask(self, name: str, fields: Mapping[str, Any], timeout_s: float | None = None) -> Message:
        """Ask the daemon a question, and return the answer; the errors are those of `Request.outcome`."""
        # Like `wait_until`, this gives up the lock, which a signal handler may have from what it has interrupted.
        answered = threading.Condition(self.lock)
        request = Request(name, fields, threading.get_ident(), answered.notify, timeout_s)
        self.begin(request)
        end = time.monotonic() + request.timeout_s
        try:
            with answered:
                while request.answer is None and (left_s := end - time.monotonic()) > 0:
                    answered.wait(min(left_s, SIGNALS_S))
        finally:
            self.outbox.forget(request)
        return request.outcome()

    # Messages

    def post(self, message: Message) -> None:
        """Send the daemon a message that needs no answer. While there is no connection, it waits."""
        with self._changed:
            self.outbox.post(message)
            self._ring()

    def take_messages(self, take: Callable[[Mapping[str, Any]], object]) -> None:
        """Call a function for each message of another member. It must not block, and raise no error."""
        with self._changed:
            self._take_message = take
            while self._early:
                take(self._early.popleft())

    # Leaving

    def begin_to_leave(self, timeout_s: float) -> None:
        """Leave the group as soon as no work runs in a term any more. After a time, the term ends by itself."""
        with self._changed:
            self._is_leaving = True
            self._silent_at = min(self._silent_at, boot_clock() + timeout_s)
            self._terms.stop("it leaves the group")
            self._wake_all()
            self._ring()

    def has_left(self, worker: int) -> bool:
        """Return whether the member has left, or waits only for the work that a thread or task runs itself."""
        return self.is_over or self._terms.runs_work(worker)

    def leave(self, timeout_s: float, worker: int) -> None:
        """Leave the group. Work that runs on other threads or tasks gets the time to end first."""
        if self.is_over:
            return
        self.begin_to_leave(timeout_s)
        self.wait_until(lambda: self.has_left(worker), timeout_s)

    # The thread

    def _run(self) -> None:
        try:
            while not self._is_over:
                self._talk()
            while (at := self._terms.look(boot_clock())) < inf:
                time.sleep(max(0.0, at - boot_clock()))
        finally:
            self._end()
            with self._changed:
                bell, self._bell = self._bell, -1
                os.close(bell)

    def _talk(self) -> None:
        """Connect, join, and stay in connection as long as possible."""
        try:
            self._door = self._open_door()
            if self._door is not None:
                with self._changed:
                    wish, self._changes = dict(self._wish), {}
                self._door.send({"join": wish})
                while not self._is_over and self._go_on(self._door):
                    pass
        except JoinError as error:
            if not self._has_joined:
                self._failure = error
                self._end()
                return
            self._set_trouble(str(error))
            self._is_connected = False
        except OSError as error:
            self._set_broken(f"the connection to the peers daemon broke: {error.strerror or error}")
        except (ValueError, KeyError, TypeError) as error:
            self._set_trouble(f"the peers daemon has sent an unusable message: {error!r}")
            self._is_connected = False
        finally:
            was_connected = self._disconnect()
        if not was_connected:
            self._pause(RETRY_S)

    def _open_door(self) -> Door | None:
        """Connect to the daemon; start it if there is none. Return None if the member leaves meanwhile."""
        starter: Starter | None = None
        pause_s = LOOK_S
        end = time.monotonic() + START_TIMEOUT_S
        try:
            while not self._is_over:
                try:
                    return connect(self._folder)
                except PermissionError as error:
                    raise JoinError(
                        f"cannot use {self._folder}: {error}; QUAESTOR_PEERS_DIR names another directory"
                    ) from error
                except (FileNotFoundError, ConnectionRefusedError, NotADirectoryError) as error:
                    if time.monotonic() > end:
                        raise JoinError(f"the peers daemon does not start; see {self._folder}/daemon.log") from error
                if starter is None:
                    from quaestor_actors.cluster.starting import Starter  # noqa: PLC0415 - most members find a daemon

                    needs_etcd = not {"etcd", "member", "hosts"} & self._wish.keys()
                    starter = Starter(self._folder, needs_etcd=needs_etcd)
                starter.look()
                self._pause(pause_s)
                pause_s = min(MOST_LOOK_S, 1.5 * pause_s)
        finally:
            if starter is not None:
                starter.close()
        return None

    def _disconnect(self) -> bool:
        """Close the connection, and return whether the member had joined over it."""
        with self._changed:
            door, self._door = self._door, None
            was_connected, self._is_connected = self._is_connected, False
            self._delayed.clear()
            self.outbox.disconnected()
            self._wake_all()
        if door is not None:
            # A child that was forked at the wrong moment may still have the connection open.
            door.shut()
            door.close()
        return was_connected

    def _pause(self, duration_s: float) -> None:
        """Wait, and look after the terms meanwhile."""
        end = boot_clock() + duration_s
        while not self._is_over and (now := boot_clock()) < end:
            self._wait(min(self._look(), end) - now)

    def _go_on(self, door: Door) -> bool:
        """Send what there is, and handle what comes next; return whether the connection goes on."""
        at = self._look()
        if self._is_connected:
            self._send_all(door)
            at = 0.0 if self.outbox else min(at, self._alive_at)
        if self._is_over or not self._wait(at - boot_clock(), door):
            return True
        goes_on = door.read()
        with self._changed:
            has_news = not goes_on
            for message in door.messages():
                for name, fields in message.items():
                    self._handle_or_delay(name, fields)
                    has_news = has_news or name not in ANSWERS
            while self._delayed and not self._is_over and not self.outbox.has_outdated:
                self._handle(*self._delayed.pop(0))
            if self._is_connected:
                self._heard_at, self._broken = boot_clock(), ""
            if self._has_joined and not self._awaits_term and not self._is_over:
                self._publish()
            if has_news:
                self._wake_all()
        if not goes_on and not self._is_over:
            self._set_broken("the peers daemon has ended, and starts again")
        return goes_on

    def _wait(self, duration_s: float, door: Door | None = None) -> bool:
        """Wait for a message, for another thread, or for a time; return whether there is a message."""
        poller = select.poll()
        poller.register(self._bell, select.POLLIN)
        if door is not None:
            poller.register(door, select.POLLIN)
        found = {descriptor for descriptor, _ in poller.poll(ceil(1000 * max(0.0, min(duration_s, 60.0))))}
        if self._bell in found:
            os.eventfd_read(self._bell)
        return door is not None and door.fileno() in found

    def _send_all(self, door: Door) -> None:
        now = boot_clock()
        if now >= self._alive_at:
            # If this process was paused, the daemon's answers may wait unread.
            was_on_time = now < self._alive_at + 1.0
            self._alive_at = now + min(1.0, self._lease_s / 5)
            if now < self._silent_at:
                door.send({"alive": {}})
            if was_on_time and now > self._heard_at + self._lease_s:
                self._set_trouble("the peers daemon does not answer")
        with self._changed:
            changes, self._changes = self._changes, {}
        if changes:
            door.send({"change": changes})
        self.outbox.send(door, now + SEND_S)

    def _look(self) -> float:
        """Do what is due at this moment, and return when the next look is."""
        with self._changed:
            now = boot_clock()
            at = self._terms.look(now)
            for request in self.outbox.pending:
                due = inf if request.lead is None else self._terms.find_answer_deadline(request.lead)
                if now < due:
                    at = min(at, due)
                else:
                    # Otherwise the work would outlive its term, and the process would end.
                    request.fail("etcd", "the term has ended before the answer, and the request may have taken effect")
            if self.view.leader is not None:
                if self.leader() is None:
                    self._publish()
                else:
                    at = min(at, self._until)
            if self._is_leaving and not self._is_over and not self._terms.is_working:
                if self._left_by == inf:
                    self._left_by = now + LEFT_TIMEOUT_S
                    self.post({"leave": {}})
                if not self._has_joined or now >= self._left_by:
                    self._end()
                at = min(at, self._left_by)
            if now >= self._due_at:
                # A term may have ended.
                self._wake_all()
            self._due_at = at
            return at

    def _handle_or_delay(self, name: str, fields: Any) -> None:
        begins_term = name == "leads" and fields["token"] not in {None, self._terms.token}
        if (begins_term and self.outbox.has_outdated) or (self._delayed and name in {"leads", "stop"}):
            self._delayed.append((name, fields))
        else:
            self._handle(name, fields)

    def _handle(self, name: str, fields: Any) -> None:
        match name:
            case "joined":
                self._joined(fields)
            case "refused":
                error = IdentifierTakenError if fields["kind"] == "taken" else JoinError
                raise error(fields["reason"])
            case "group":
                self._group_changed(fields)
            case "leads":
                self._terms.set(fields["token"], fields["until"])
                self._until, self._awaits_term, self._has_joined = fields["until"], False, True
            case "stop":
                self._stop_came(fields)
            case "trouble":
                self._trouble_came(fields["reason"] or "")
            case "left":
                self._end()
            case "written" | "value" | "failed" | "handed" | "answered" | "state" | "stale":
                self.outbox.receive(name, fields)
            case "message":
                self._take_message(fields)
            case _:
                """A later version may send more."""

    def _stop_came(self, fields: Mapping[str, Any]) -> None:
        self._terms.stop(fields["why"], token=fields["token"])
        self._why = fields["why"]
        for request in self.outbox.pending:
            if request.name == "hand_over" and self._terms.runs_work(request.worker):
                # The work itself has asked, and must end first.
                request.finish({"handed": {}})

    def _trouble_came(self, reason: str) -> None:
        if reason and reason != self._etcd_trouble and not self._has_joined:
            # The program waits for it, and cannot say so itself.
            log().warning("cannot join %s yet: %s", self._wish["group"], reason)
        self._etcd_trouble = reason

    def _joined(self, fields: Mapping[str, Any]) -> None:
        self.identifier, self.etcd = fields["identifier"], fields["etcd"]
        # A daemon that starts again must not give this process another name.
        self._wish["identifier"] = self.identifier
        self._peers = {each["identifier"]: peer_of(each) for each in fields["peers"]}
        self._leader = "" if fields["leader"] is None else fields["leader"]["identifier"]
        assert self._door is not None  # noqa: S101 - it has brought this
        self.outbox.connected(self._door.pid, fields.get("knows", ()))
        self._is_connected = self._awaits_term = self._has_news = True
        self._etcd_trouble = ""

    def _group_changed(self, fields: Mapping[str, Any]) -> None:
        self._has_news = True
        for gone in fields["gone"]:
            self._peers.pop(gone["identifier"], None)
            self._reasons[gone["identifier"]] = gone["why"]
        self._peers |= {each["identifier"]: peer_of(each) for each in fields["changed"]}
        leader, former = fields["leader"], self._leader
        self._leader = "" if leader is None else leader["identifier"]
        if (former and self._leader != former) or not self._why:
            # The program may see both steps as one: a leader ends, and another one begins. The first has the reason.
            self._why = fields["why"]
        # `leads` follows. Until then, `is_leader` would contradict the event.
        self._awaits_term = self._leader == self.identifier and leader["token"] != self._terms.token

    def _publish(self) -> None:
        """Replace the view by the present state if that differs, and send the differences to all listeners."""
        before, leader, why = self.view, self._leader, self._why
        if leader == self.identifier and self._terms.stop_why and self.lead is None:
            leader, why = "", why or self._terms.stop_why
        elif boot_clock() >= self._until or (leader == self.identifier and self.lead is None):
            leader, why = "", why or "this host has lost its connection to etcd"
        if not self._has_news and leader == ("" if before.leader is None else before.leader.identifier):
            # In large groups, a look at all members for each sign of life would take too long.
            return
        self.view = view_of(self._peers, leader or None)
        for event in differences(before, self.view, self._reasons, why):
            self.leader_changes += isinstance(event, LeaderChanged) and before is not NOTHING
            for listener in tuple(self._listeners.values()):
                listener(event)
        self._reasons, self._why, self._has_news = {}, "", False
        self._wake_all()

    def _set_broken(self, reason: str) -> None:
        """Note the end of the connection. Usually there is another one in a moment, and nothing else changes."""
        log().info("%s: %s", self._wish["group"], reason)
        self._broken = reason

    def _set_trouble(self, reason: str) -> None:
        if reason != self._broken:
            log().warning("%s: %s", self._wish["group"], reason)
        self._broken = reason

    def _end(self) -> None:
        with self._changed:
            if self._is_over:
                return
            self._is_over = True
            self._terms.set(None, 0.0)
            self.view = NOTHING
            for each in self.outbox.pending:
                each.fail("left", "this process has left the group")
            for listener in tuple(self._listeners.values()):
                listener(None)
            self._wake_all()

    def after_fork(self) -> None:
        """Give up everything in a forked child: it is the parent's."""
        self.lock = threading.RLock()
        self._changed = threading.Condition(self.lock)
        self.view = NOTHING
        if self._door is not None:
            self._door.close()
        if self._bell >= 0:
            os.close(self._bell)
            self._bell = -1


_memberships: weakref.WeakSet[Membership] = weakref.WeakSet()


def _after_fork() -> None:
    for membership in _memberships:
        membership.after_fork()


os.register_at_fork(after_in_child=_after_fork)
