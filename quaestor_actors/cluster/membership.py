"""One process's membership in a group, kept up by a thread that talks to the peers daemon.

The thread also maintains the process's view of the group. It runs no user code, and no other thread sends anything, so
user code cannot delay the heartbeats. It starts the daemon if none runs, and joins again whenever the connection
breaks.
"""

from __future__ import annotations

import os
import select
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import ceil, inf
from typing import TYPE_CHECKING, cast

from quaestor_actors.cluster.control_socket import PeersDaemonConnection, connect, encode_line
from quaestor_actors.cluster.errors import ClusterError, IdentifierTakenError, JoinError
from quaestor_actors.cluster.log import get_logger
from quaestor_actors.cluster.outbox import DaemonRequest, Outbox
from quaestor_actors.cluster.peer import Event, LeaderChanged, Peer
from quaestor_actors.cluster.terms import TermState, TermTracker, Work, read_boot_clock
from quaestor_actors.cluster.view import EMPTY_VIEW, build_view, diff_views, parse_peer

if TYPE_CHECKING:
    from quaestor_actors.cluster.daemon_starter import PeersDaemonStarter
    from quaestor_actors.cluster.protocol import (
        GroupUpdateFields,
        IncomingMessageFields,
        JoinConfirmedFields,
        JoinFields,
        MemberUpdateFields,
        MessageFromDaemon,
        MessageToDaemon,
        RequestFields,
        RequestName,
        StopLeadingFields,
    )

DAEMON_START_TIMEOUT_S = 20.0
FIRST_CONNECT_DELAY_S = 0.01
MAX_CONNECT_DELAY_S = 0.1
"""The delay between attempts to connect grows, because hundreds of members may wait for the daemon on one CPU."""
REJOIN_DELAY_S = 1.0
"""The delay after a refusal, or after a connection on which the member never joined."""
LEAVE_ANSWER_TIMEOUT_S = 2.0
"""How long a leaving member waits for the daemon's confirmation."""
MAX_SINGLE_WAIT_S = 1.0
"""Python may miss a signal that comes just before a wait, and handle it only afterwards. So no wait is longer."""

QUIET_MESSAGES = frozenset({"answered", "handed", "message", "value", "written"})
"""These change nothing that callers of `wait_until` wait for, so each wakes only the thread or task that it is for."""

Listener = Callable[[Event | None], object]
"""A callback that gets each group event, and None when the membership ends. It must not block."""

MAX_UNHANDLED = 1000
"""This many messages are kept until the program sets a handler."""
MAX_SEND_BURST_S = 0.05
"""How long the thread sends before it reads its input again."""


class GroupMembership:
    """This process's membership in a group. All methods may be called from any thread, and from signal handlers."""

    def __init__(self, join_request: JoinFields, *, directory: str) -> None:
        """Start the thread that joins the group, through the peers daemon in the directory."""
        self._join = {name: value for name, value in join_request.items() if value is not None}
        """The fields for the next `join` message, including all changes made since the first join."""
        self._directory = directory
        self._pid = os.getpid()
        self._lease_s = float(join_request.get("lease_s", 5.0))
        self.view = EMPTY_VIEW
        self.identifier = ""
        self.etcd = ""
        self.leader_change_count = 0
        self._peers: dict[str, Peer] = {}
        self._leader = ""
        """The identifier of the leader as reported by the daemon, or "" if no member leads."""
        self._view_until = 0.0
        """The time until which the view of the group is known to be valid."""
        self._awaits_leads = False
        """Whether the daemon's message `leads`, which says if this process is the leader, is expected next.

        Until it arrives, the view of the group is not updated, so that the view cannot contradict `is_leader`.
        """
        self._held: list[tuple[str, MessageFromDaemon]] = []
        """The daemon's messages about a new leader term that wait until the shared states are reloaded.

        Otherwise this process could lead with local copies of the states from before etcd was restored.
        """
        self._is_view_stale = False
        """Whether the daemon has reported changes of the group that `view` does not show yet."""
        self._leave_reasons: dict[str, str] = {}
        self._why = ""
        """The reason for the next change of leader in `view`."""
        self._daemon_error = self._etcd_error = ""
        self._join_error: ClusterError | None = None
        self.has_joined = False
        """Whether the member has joined at least once."""
        self._is_connected = False
        """Whether the member has joined over the current connection."""
        self._has_begun_leaving = self._has_ended = False
        self._silent_at = inf
        """When a leaving member stops its heartbeats, so that its term ends even if its work still runs."""
        self._leave_deadline = inf
        self._heard_at = self._heartbeat_at = self._wake_at = 0.0
        self.outbox = Outbox()
        self._unsent_changes: MemberUpdateFields = {}
        # Both change without the lock: a finalizer must not wait for it, because this thread may have ended with it.
        self._listeners: dict[int, Listener] = {}
        self._wakers: dict[int, Callable[[], None]] = {}
        self._connection: PeersDaemonConnection | None = None
        self._wakeup_fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        """The eventfd that wakes the connection thread, or -1 after that thread has ended."""
        self.lock = threading.RLock()
        """The lock under which all state of the membership changes."""
        self._changed = threading.Condition(self.lock)
        self._unhandled: deque[IncomingMessageFields] = deque(maxlen=MAX_UNHANDLED)
        self._handler: Callable[[IncomingMessageFields], object] = self._unhandled.append
        self._terms = TermTracker(
            join_request["group"], margin_s=max(0.5, self._lease_s / 10), confirm=self._confirm_stop
        )
        _memberships.add(self)
        threading.Thread(target=self._run, name=f"member of {join_request['group']}", daemon=True).start()

    # Current state

    @property
    def current_term(self) -> TermState | None:
        term = self._terms.current_term
        return None if term is None or self.has_ended else term

    def get_leader(self) -> Peer | None:
        """Return the leader, or None if no member leads or this host has lost its connection to etcd."""
        leader = self.view.leader
        if leader is None or read_boot_clock() >= self._view_until:
            return None
        return None if leader.identifier == self.identifier and self.current_term is None else leader

    @property
    def term_count(self) -> int:
        return self._terms.term_count

    @property
    def last_error(self) -> str:
        """The reason why etcd or the peers daemon does not answer, or "" if both do."""
        return self._daemon_error or self._etcd_error

    @property
    def has_ended(self) -> bool:
        """Whether the member has left the group, or this process is a forked child of the member."""
        return self._has_ended or self.is_forked

    @property
    def is_forked(self) -> bool:
        return os.getpid() != self._pid

    @property
    def is_leaving(self) -> bool:
        """Whether the member is about to leave, or has left."""
        return self._has_begun_leaving and not self.is_forked

    def raise_if_not_joined(self, timeout_s: float) -> None:
        if not self.has_joined:
            silent = "the peers daemon does not answer" if self._connection is None else "etcd does not answer"
            raise JoinError(f"cannot join {self._join['group']} within {timeout_s:g} s: {self.last_error or silent}")

    def check(self, condition: Callable[[], bool]) -> bool:
        """Return the condition's result. If it is false and the member cannot join or has left, raise the error."""
        with self._changed:
            if condition():
                return True
            if self._join_error is not None:
                raise self._join_error
            self.raise_if_not_member()
            return False

    @property
    def end_reason(self) -> str:
        """The reason why this process is no longer a member, or "" if it is a member or is joining."""
        if self.is_forked:
            return "this process was forked from a member, and has not joined the group: create a new Cluster in it"
        return "this process has left the group" if self._has_ended else ""

    def raise_if_not_member(self) -> None:
        if why := self.end_reason:
            raise ClusterError(why)

    # Waiting

    def wait_until(self, condition: Callable[[], bool], timeout_s: float | None) -> bool:
        """Wait until a condition holds or the timeout passes, and return whether the condition holds.

        Raises:
            ClusterError: the member cannot join, or has left.
        """
        end = inf if timeout_s is None else time.monotonic() + timeout_s
        with self._changed:
            while not self.check(condition):
                left_s = end - time.monotonic()
                if left_s <= 0:
                    return False
                self._changed.wait(min(left_s, MAX_SINGLE_WAIT_S))
            return True

    @contextmanager
    def waking(self, waker: Callable[[], None]) -> Iterator[None]:
        """Call `waker` at each change during the block. It may run on any thread, and must not block."""
        self._wakers[id(waker)] = waker
        try:
            yield
        finally:
            del self._wakers[id(waker)]

    def _wake_all(self) -> None:
        """The caller must hold the lock."""
        self._changed.notify_all()
        for waker in tuple(self._wakers.values()):
            waker()

    def _wake_thread(self) -> None:
        """The caller must hold the lock."""
        if self._wakeup_fd >= 0:
            os.eventfd_write(self._wakeup_fd, 1)

    # Events

    def add_listener(self, listener: Listener) -> None:
        """Send a listener the current state as events, and then each change, until `remove_listener`."""
        with self._changed:
            for event in diff_views(EMPTY_VIEW, self.view, {}, "it was already leading"):
                listener(event)
            if self.has_ended:
                listener(None)
            self._listeners[id(listener)] = listener

    def remove_listener(self, listener: Listener) -> None:
        self._listeners.pop(id(listener), None)

    # Work in a term

    def begin_work(self, worker: int, *, exits: bool) -> tuple[TermState, Work] | None:
        """Record that a user function starts in the current term, so that the next leader waits for it.

        `worker` is its thread or task. With `exits`, the process ends if the function outlives the term. Return the
        arguments of `end_work`, or None if this process does not lead, so that the function must not begin.
        """
        with self._changed:
            if (lead := self.current_term) is None:
                return None
            work = Work(worker, exits)
            lead.work.append(work)
            return lead, work

    def end_work(self, lead: TermState, work: Work, failure: str = "") -> None:
        """After a failure, another member is to lead."""
        if sys.is_finalizing():
            # A coroutine that was never finished. The thread may have ended while it held the lock.
            return
        with self._changed:
            self._terms.end_work(lead, work, failure)
            self._wake_all()
            self._wake_thread()

    def _confirm_stop(self, token: int, why: str) -> None:
        if not self._has_begun_leaving:
            # Otherwise `leave` says it.
            self.post({"stopped": {"token": token, "why": why}})

    # Requests

    def update(self, fields: MemberUpdateFields) -> None:
        with self._changed:
            self.raise_if_not_member()
            self._join.update(fields)
            self._unsent_changes |= fields
            self._wake_thread()

    def submit(self, request: DaemonRequest) -> None:
        """Queue a request for the daemon. The caller waits for its `answer`, then calls `outbox.forget`."""
        with self._changed:
            self.raise_if_not_member()
            self.outbox.add(request, self._terms.find_term(request.worker))
            self._wake_thread()

    def ask(self, name: RequestName, fields: RequestFields, timeout_s: float | None = None) -> MessageFromDaemon:
        """Send the daemon a request, and wait for its answer. This raises the errors of `DaemonRequest.unwrap`."""
        # Like `wait_until`, this gives up the lock, which a signal handler may have from what it has interrupted.
        answered = threading.Condition(self.lock)
        request = DaemonRequest(name, fields, threading.get_ident(), answered.notify, timeout_s)
        self.submit(request)
        end = time.monotonic() + request.timeout_s
        try:
            with answered:
                while request.answer is None and (left_s := end - time.monotonic()) > 0:
                    answered.wait(min(left_s, MAX_SINGLE_WAIT_S))
        finally:
            self.outbox.forget(request)
        return request.unwrap()

    # Messages

    def post(self, message: MessageToDaemon) -> None:
        """Queue a message for the daemon that needs no answer. It stays queued while there is no connection."""
        with self._changed:
            self.outbox.post(message)
            self._wake_thread()

    def set_handler(self, handler: Callable[[IncomingMessageFields], object]) -> None:
        """Set the callback for messages from other members. It must neither block nor raise."""
        with self._changed:
            self._handler = handler
            while self._unhandled:
                handler(self._unhandled.popleft())

    # Leaving

    def start_leaving(self, timeout_s: float) -> None:
        """The member leaves once the leader's work has ended. After the timeout, the term ends by itself."""
        with self._changed:
            self._has_begun_leaving = True
            self._silent_at = min(self._silent_at, read_boot_clock() + timeout_s)
            self._terms.stop("it leaves the group")
            self._wake_all()
            self._wake_thread()

    def has_left(self, worker: int) -> bool:
        """Return whether a thread or task that has called `leave` can stop waiting.

        It can if the member has left. It also can if it runs leader work itself, because the member leaves only after
        that work.
        """
        return self.has_ended or self._terms.is_working(worker)

    def leave(self, timeout_s: float, worker: int) -> None:
        """Leave the group, after waiting up to the timeout for leader work on other threads or tasks."""
        if self.has_ended:
            return
        self.start_leaving(timeout_s)
        self.wait_until(lambda: self.has_left(worker), timeout_s)

    # The thread

    def _run(self) -> None:
        try:
            while not self._has_ended:
                self._converse()
            while (at := self._terms.enforce_deadlines(read_boot_clock())) < inf:
                time.sleep(max(0.0, at - read_boot_clock()))
        finally:
            self._end()
            with self._changed:
                wakeup_fd, self._wakeup_fd = self._wakeup_fd, -1
                os.close(wakeup_fd)

    def _converse(self) -> None:
        """Connect, join, and exchange messages for as long as the connection lasts."""
        try:
            self._connection = self._connect()
            if self._connection is not None:
                with self._changed:
                    join_request, self._unsent_changes = dict(self._join), {}
                self._connection.send_line(encode_line({"join": join_request}))
                while not self._has_ended and self._exchange(self._connection):
                    pass
        except JoinError as error:
            if not self.has_joined:
                self._join_error = error
                self._end()
                return
            self._on_daemon_error(str(error))
            self._is_connected = False
        except OSError as error:
            self._on_connection_lost(f"the connection to the peers daemon broke: {error.strerror or error}")
        except (ValueError, KeyError, TypeError) as error:
            self._on_daemon_error(f"the peers daemon has sent an unusable message: {error!r}")
            self._is_connected = False
        finally:
            was_connected = self._disconnect()
        if not was_connected:
            self._sleep(REJOIN_DELAY_S)

    def _connect(self) -> PeersDaemonConnection | None:
        """Connect to the peers daemon, starting one if needed, or return None if the member leaves first."""
        starter: PeersDaemonStarter | None = None
        delay_s = FIRST_CONNECT_DELAY_S
        end = time.monotonic() + DAEMON_START_TIMEOUT_S
        try:
            while not self._has_ended:
                try:
                    return connect(self._directory)
                except PermissionError as error:
                    raise JoinError(
                        f"cannot use {self._directory}: {error}; QUAESTOR_PEERS_DIR names another directory"
                    ) from error
                except (FileNotFoundError, ConnectionRefusedError, NotADirectoryError) as error:
                    if time.monotonic() > end:
                        raise JoinError(f"the peers daemon does not start; see {self._directory}/daemon.log") from error
                if starter is None:
                    from quaestor_actors.cluster.daemon_starter import PeersDaemonStarter  # noqa: PLC0415 - most members find a daemon

                    needs_etcd = not {"etcd", "member", "hosts"} & self._join.keys()
                    starter = PeersDaemonStarter(self._directory, needs_etcd=needs_etcd)
                starter.poll()
                self._sleep(delay_s)
                delay_s = min(MAX_CONNECT_DELAY_S, 1.5 * delay_s)
        finally:
            if starter is not None:
                starter.close()
        return None

    def _disconnect(self) -> bool:
        """Close the connection, and return whether the member had joined over it."""
        with self._changed:
            connection, self._connection = self._connection, None
            was_connected, self._is_connected = self._is_connected, False
            self._held.clear()
            self.outbox.on_disconnected()
            self._wake_all()
        if connection is not None:
            # A child that was forked at the wrong moment may still have the connection open.
            connection.shutdown()
            connection.close()
        return was_connected

    def _sleep(self, duration_s: float) -> None:
        """Sleep, but wake up to handle deadlines that pass meanwhile, such as a term's end."""
        end = read_boot_clock() + duration_s
        while not self._has_ended and (now := read_boot_clock()) < end:
            self._poll(min(self._keep_deadlines(), end) - now)

    def _exchange(self, connection: PeersDaemonConnection) -> bool:
        """Send pending messages, handle incoming ones, and return whether the connection is still open."""
        at = self._keep_deadlines()
        if self._is_connected:
            self._send(connection)
            at = 0.0 if self.outbox else min(at, self._heartbeat_at)
        if self._has_ended or not self._poll(at - read_boot_clock(), connection):
            return True
        is_open = connection.read()
        with self._changed:
            has_updates = not is_open
            for message in connection.iter_messages():
                for name, fields in message.items():
                    self._handle_or_hold(name, cast("MessageFromDaemon", {name: fields}))
                    has_updates = has_updates or name not in QUIET_MESSAGES
            while self._held and not self._has_ended and not self.outbox.awaits_reload:
                self._handle(*self._held.pop(0))
            if self._is_connected:
                self._heard_at, self._daemon_error = read_boot_clock(), ""
            if self.has_joined and not self._awaits_leads and not self._has_ended:
                self._publish_view()
            if has_updates:
                self._wake_all()
        if not is_open and not self._has_ended:
            self._on_connection_lost("the peers daemon has ended, and starts again")
        return is_open

    def _poll(self, duration_s: float, connection: PeersDaemonConnection | None = None) -> bool:
        """Wait for a message from the daemon, a wakeup or a timeout, and return whether a message came."""
        poller = select.poll()
        poller.register(self._wakeup_fd, select.POLLIN)
        if connection is not None:
            poller.register(connection, select.POLLIN)
        found = {descriptor for descriptor, _ in poller.poll(ceil(1000 * max(0.0, min(duration_s, 60.0))))}
        if self._wakeup_fd in found:
            os.eventfd_read(self._wakeup_fd)
        return connection is not None and connection.fileno() in found

    def _send(self, connection: PeersDaemonConnection) -> None:
        now = read_boot_clock()
        if now >= self._heartbeat_at:
            # If this process was paused, the daemon's answers may wait unread.
            was_on_time = now < self._heartbeat_at + 1.0
            self._heartbeat_at = now + min(1.0, self._lease_s / 5)
            if now < self._silent_at:
                connection.send({"alive": {}})
            if was_on_time and now > self._heard_at + self._lease_s:
                self._on_daemon_error("the peers daemon does not answer")
        with self._changed:
            changes, self._unsent_changes = self._unsent_changes, {}
        if changes:
            connection.send({"change": changes})
        self.outbox.send_queued(connection, now + MAX_SEND_BURST_S)

    def _keep_deadlines(self) -> float:
        """Handle all deadlines that have passed, and return the time of the next one."""
        with self._changed:
            now = read_boot_clock()
            at = self._terms.enforce_deadlines(now)
            for request in self.outbox.requests:
                due = inf if request.lead is None else self._terms.answer_deadline(request.lead)
                if now < due:
                    at = min(at, due)
                else:
                    # Otherwise the work would outlive its term, and the process would end.
                    request.fail("etcd", "the term has ended before the answer, and the request may have taken effect")
            if self.view.leader is not None:
                if self.get_leader() is None:
                    self._publish_view()
                else:
                    at = min(at, self._view_until)
            if self._has_begun_leaving and not self._has_ended and not self._terms.has_work:
                if self._leave_deadline == inf:
                    self._leave_deadline = now + LEAVE_ANSWER_TIMEOUT_S
                    self.post({"leave": {}})
                if not self.has_joined or now >= self._leave_deadline:
                    self._end()
                at = min(at, self._leave_deadline)
            if now >= self._wake_at:
                # A term may have ended.
                self._wake_all()
            self._wake_at = at
            return at

    def _handle_or_hold(self, name: str, message: MessageFromDaemon) -> None:
        begins_term = name == "leads" and message["leads"]["token"] not in {None, self._terms.token}
        if (begins_term and self.outbox.awaits_reload) or (self._held and name in {"leads", "stop"}):
            self._held.append((name, message))
        else:
            self._handle(name, message)

    def _handle(self, name: str, message: MessageFromDaemon) -> None:
        """`name` is the message's only key."""
        match name:
            case "joined":
                self._on_joined(message[name])
            case "refused":
                error = IdentifierTakenError if message[name]["kind"] == "taken" else JoinError
                raise error(message[name]["reason"])
            case "group":
                self._on_group(message[name])
            case "leads":
                self._on_leads(message[name]["token"], message[name]["until"])
            case "stop":
                self._on_stop(message[name])
            case "trouble":
                self._on_etcd_error(message[name]["reason"] or "")
            case "left":
                self._end()
            case "written" | "value" | "failed" | "handed" | "answered" | "state" | "stale":
                self.outbox.dispatch(message[name]["id"], message)
            case "message":
                self._handler(message[name])
            case _:
                """A later version of the daemon may send other messages, which are ignored."""

    def _on_leads(self, token: int | None, until: float) -> None:
        if self._has_begun_leaving and token != self._terms.token:
            # A new term may have crossed `leave`, after which the next leader waits for no work.
            token = None
        self._terms.update(token, until)
        self._view_until = until
        self._awaits_leads = False
        self.has_joined = True

    def _on_stop(self, fields: StopLeadingFields) -> None:
        self._terms.stop(fields["why"], token=fields["token"])
        self._why = fields["why"]
        for request in self.outbox.requests:
            if request.name == "hand_over" and self._terms.is_working(request.worker):
                # The work itself has asked, and must end first.
                request.finish({"handed": {}})

    def _on_etcd_error(self, reason: str) -> None:
        if reason and reason != self._etcd_error and not self.has_joined:
            # The program waits for it, and cannot say so itself.
            get_logger().warning("cannot join %s yet: %s", self._join["group"], reason)
        self._etcd_error = reason

    def _on_joined(self, fields: JoinConfirmedFields) -> None:
        self.identifier, self.etcd = fields["identifier"], fields["etcd"]
        # A daemon that starts again must not give this process another name.
        self._join["identifier"] = self.identifier
        self._peers = {each["identifier"]: parse_peer(each) for each in fields["peers"]}
        self._leader = "" if fields["leader"] is None else fields["leader"]["identifier"]
        assert self._connection is not None  # noqa: S101 - it has brought this
        self.outbox.on_connected(self._connection.pid, fields.get("knows", ()))
        self._is_connected = self._awaits_leads = self._is_view_stale = True
        self._etcd_error = ""

    def _on_group(self, fields: GroupUpdateFields) -> None:
        self._is_view_stale = True
        for gone in fields["gone"]:
            self._peers.pop(gone["identifier"], None)
            self._leave_reasons[gone["identifier"]] = gone["why"]
        self._peers |= {each["identifier"]: parse_peer(each) for each in fields["changed"]}
        leader, previous = fields["leader"], self._leader
        self._leader = "" if leader is None else leader["identifier"]
        if (previous and self._leader != previous) or not self._why:
            # The program may see both steps as one: a leader ends, and another one begins. The first has the reason.
            self._why = fields["why"]
        # `leads` follows. Until then, `is_leader` would contradict the event.
        self._awaits_leads = (
            leader is not None and self._leader == self.identifier and leader["token"] != self._terms.token
        )

    def _publish_view(self) -> None:
        """Update `view` to the current members and leader, and send each difference to the event listeners."""
        before, leader, why = self.view, self._leader, self._why
        if leader == self.identifier and self._terms.stop_reason and self.current_term is None:
            leader, why = "", why or self._terms.stop_reason
        elif read_boot_clock() >= self._view_until or (leader == self.identifier and self.current_term is None):
            leader, why = "", why or "this host has lost its connection to etcd"
        if not self._is_view_stale and leader == ("" if before.leader is None else before.leader.identifier):
            # In large groups, comparing all members at each heartbeat would take too long.
            return
        self.view = build_view(self._peers, leader or None)
        for event in diff_views(before, self.view, self._leave_reasons, why):
            self.leader_change_count += isinstance(event, LeaderChanged) and before is not EMPTY_VIEW
            for listener in tuple(self._listeners.values()):
                listener(event)
        self._leave_reasons, self._why, self._is_view_stale = {}, "", False
        self._wake_all()

    def _on_connection_lost(self, reason: str) -> None:
        """Usually a new connection follows in a moment, and nothing else changes."""
        get_logger().info("%s: %s", self._join["group"], reason)
        self._daemon_error = reason

    def _on_daemon_error(self, reason: str) -> None:
        if reason != self._daemon_error:
            get_logger().warning("%s: %s", self._join["group"], reason)
        self._daemon_error = reason

    def _end(self) -> None:
        with self._changed:
            if self._has_ended:
                return
            self._has_ended = True
            self._terms.update(None, 0.0)
            self.view = EMPTY_VIEW
            for each in self.outbox.requests:
                each.fail("left", "this process has left the group")
            for listener in tuple(self._listeners.values()):
                listener(None)
            self._wake_all()

    def reset_after_fork(self) -> None:
        """Drop the connection and the view in a forked child, because they belong to the parent."""
        self.lock = threading.RLock()
        self._changed = threading.Condition(self.lock)
        self.view = EMPTY_VIEW
        if self._connection is not None:
            self._connection.close()
        if self._wakeup_fd >= 0:
            os.close(self._wakeup_fd)
            self._wakeup_fd = -1


_memberships: weakref.WeakSet[GroupMembership] = weakref.WeakSet()


def _reset_all_after_fork() -> None:
    for membership in _memberships:
        membership.reset_after_fork()


os.register_at_fork(after_in_child=_reset_all_after_fork)
