"""Provides `Cluster`, with which a program without asyncio joins a group and elects a leader."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from quaestor_actors.cluster.log import get_logger
from quaestor_actors.cluster.member import (
    ANSWER_GRACE_S,
    ANSWER_TIMEOUT_S,
    LEAVE_TIMEOUT_S,
    ClusterWithHooks,
    PendingEvents,
)
from quaestor_actors.cluster.peer import Event, LeaderChanged
from quaestor_actors.cluster.term import Term, validate_value_key
from quaestor_actors.cluster.terms import describe_failure

if TYPE_CHECKING:
    from quaestor_actors.cluster.inbox import HandlerPool, MessageHandler
    from quaestor_actors.cluster.state import State

# Messages and states are imported where they are used, so that other members start sooner.


class Cluster(ClusterWithHooks):
    """This process as a member of a group. The constructor returns when it has joined.

    The members may be on any machines that share an etcd. Without one, they are on one machine.

    Wrong arguments raise `TypeError` or `ValueError`. The other errors are subclasses of `ClusterError`.

    Example:
        def send_bills(term: Term) -> None:
            while term.wait(60):
                send_next_bill(fencing_token=term.token)

        with Cluster("billing") as cluster:
            cluster.run_while_leading(send_bills)
    """

    def _finish_init(self) -> None:
        self._handler_pool: HandlerPool | None = None
        self._hook_thread: threading.Thread | None = None
        try:
            self._membership.wait_until(lambda: self._membership.has_joined, self._join_timeout_s)
            self._membership.raise_if_not_joined(self._join_timeout_s)
        except BaseException:
            self._membership.start_leaving(0.0)
            raise
        if self._first_handler is not None:
            self.on_message(self._first_handler)
        if any(self._hooks):
            self._hook_thread = threading.Thread(
                target=self._run_hooks, args=(self.events(),), name=f"hooks of {self.group}", daemon=True
            )
            self._hook_thread.start()

    def events(self) -> Iterator[Event]:
        """Return an iterator over the group's events, which lasts until this process leaves.

        The first events give the current members and the leader. Each change follows.
        """
        return _Events(self._membership)

    def run_while_leading(self, work: Callable[[Term], object], *, exits: bool = True) -> None:
        """Call a function whenever this process begins to lead, until it leaves the group.

        The function ends when `term.holds()` is false, or `term.wait` returns false. If it returns before, this process
        continues to lead. If it raises an error, the next member leads, and the error is raised here.

        Args:
            work: the function.
            exits: whether the process ends if the function outlives its term, when another member may lead.
        """
        membership = self._membership
        while not membership.is_leaving:
            membership.wait_until(lambda: membership.is_leaving or membership.current_term is not None, None)
            if (begun := membership.begin_work(threading.get_ident(), exits=exits)) is None:
                continue
            term = Term(membership, begun[0])
            try:
                work(term)
            except BaseException as error:
                membership.end_work(*begun, describe_failure(error))
                raise
            membership.end_work(*begun)
            term.wait()

    @property
    def term(self) -> Term | None:
        """This process's current term as leader, or None if it does not lead."""
        lead = self._membership.current_term
        return None if lead is None else Term(self._membership, lead)

    def read(self, key: str) -> str | None:
        """Return a value that a leader has written with `term.write`, or None if there is none.

        Raises:
            StoreUnavailableError: etcd does not answer.
        """
        return self._membership.ask("read", {"key": validate_value_key(key)})["value"]["value"]

    def on_message(self, function: MessageHandler) -> MessageHandler:
        """Register the function that handles messages from other members. This also works as a decorator.

        The function gets the message and its `Sender`, and returns the answer. It runs on threads of its own, on up to
        ten at once. If it raises an error, the sender gets a `MessageError`.

        Messages may overtake each other, because several are handled at once. For an order, wait for each answer.
        """
        from quaestor_actors.cluster.inbox import HandlerPool  # noqa: PLC0415

        if self._handler_pool is None:
            self._handler_pool = HandlerPool(self._membership, function)
        self._handler_pool.handler = function
        return function

    def ask(self, to: str, message: Any, *, timeout_s: float = ANSWER_TIMEOUT_S) -> Any:
        """Send a member a message, and return its answer. The member handles it once, even if it is sent again.

        Args:
            to: the identifier of the member.
            message: anything that JSON can have, or bytes.
            timeout_s: how long to wait for the answer.

        Raises:
            NoAnswerError: there was none in time; the member may have handled the message or not.
            MessageError: the member has failed, or there is none.
        """
        return self._ask(to, message, timeout_s)

    def ask_leader(self, message: Any, *, timeout_s: float = ANSWER_TIMEOUT_S) -> Any:
        """Send the leader a message and return its answer, like `ask`.

        If the leader is lost, the next leader gets the message.
        """
        return self._ask(None, message, timeout_s)

    def _ask(self, to: str | None, message: Any, timeout_s: float) -> Any:
        from quaestor_actors.cluster.message_content import decode_content  # noqa: PLC0415

        question = self._build_question(to, message, timeout_s)
        with nullcontext() if self._handler_pool is None else self._handler_pool.waiting():
            return decode_content(self._membership.ask("ask", question, timeout_s + ANSWER_GRACE_S)["answered"])

    def state(self, name: str, *, unsafe: bool = False) -> State:
        """Return a dictionary that all members share, once this process has received all of it.

        Args:
            name: the name of the state.
            unsafe: whether to use an etcd whose version may lose data.

        Raises:
            StoreUnavailableError: etcd does not answer.
            ClusterError: etcd refuses, or may lose data.
        """
        from quaestor_actors.cluster.state import open_state  # noqa: PLC0415

        return open_state(self._membership, name, unsafe=unsafe)

    def hand_over(self, to: str | None = None) -> None:
        """Ask the current leader to step down, and wait until another member leads.

        If the leader's own work calls this, the next member leads after the end of the work, so this does not wait.

        Args:
            to: the identifier of the next leader. Default: the next in line.

        Raises:
            HandOverError: it has not handed over; the message says why.
            StoreUnavailableError: etcd does not answer.
        """
        self._membership.ask("hand_over", {"to": to})

    def leave(self, timeout_s: float = LEAVE_TIMEOUT_S) -> None:
        """Leave the group, and wait until `on_stop` has returned. A second call does nothing.

        If this process is the leader, the function given to `run_while_leading` first gets `timeout_s` seconds to end.
        If that function itself calls `leave`, the call returns at once, and the process leaves when the function has
        ended.
        """
        end = time.monotonic() + timeout_s
        self._membership.leave(timeout_s, threading.get_ident())
        hook_thread = self._hook_thread
        if hook_thread is not None and hook_thread is not threading.current_thread() and self._membership.has_ended:
            hook_thread.join(max(0.0, end - time.monotonic()))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.leave()

    def _run_hooks(self, events: Iterator[Event]) -> None:
        on_start, on_leader_changed, on_stop = self._hooks
        if on_start is not None:
            _call_hook(on_start, self)
        for event in events:
            if isinstance(event, LeaderChanged) and on_leader_changed is not None:
                _call_hook(on_leader_changed, event)
        if on_stop is not None:
            _call_hook(on_stop)


class _Events(PendingEvents):
    def __iter__(self) -> _Events:
        return self

    def __next__(self) -> Event:
        self._membership.wait_until(self._has_next, None)
        if (event := self._pop()) is None:
            raise StopIteration
        return event


def _call_hook(hook: Callable[..., object], *arguments: object) -> None:
    """An error is only logged, so that the other hooks are still called."""
    try:
        hook(*arguments)
    except BaseException:  # noqa: BLE001 - it is logged; `sys.exit` would silently end only this thread
        get_logger().exception("%r has failed", hook)
