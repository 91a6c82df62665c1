"""Provides `Cluster`, with which an asyncio program joins a group and elects a leader."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from quaestor_actors.cluster.aio.term import Term
from quaestor_actors.cluster.aio.waiting import ask_daemon, wait_until
from quaestor_actors.cluster.errors import ClusterError
from quaestor_actors.cluster.log import get_logger
from quaestor_actors.cluster.member import (
    ANSWER_GRACE_S,
    ANSWER_TIMEOUT_S,
    LEAVE_TIMEOUT_S,
    ClusterWithHooks,
    PendingEvents,
)
from quaestor_actors.cluster.peer import Event, LeaderChanged
from quaestor_actors.cluster.term import validate_value_key
from quaestor_actors.cluster.terms import TermState, Work, describe_failure

if TYPE_CHECKING:
    from quaestor_actors.cluster.aio.replies import AsyncMessageHandler, HandlerTasks
    from quaestor_actors.cluster.aio.state import State

# Messages and states are imported where they are used, so that other members start sooner.


class Cluster(ClusterWithHooks):
    """This process as a member of a group, used as `async with Cluster("shop") as cluster:`.

    The constructor only starts to join, and `join` or `async with` waits for it. The hooks may be coroutine functions.
    A thread of its own keeps the membership alive, so a blocked event loop does not end it.

    Example:
        async with Cluster("shop") as cluster, cluster.leading() as term:
            await send_bills(fencing_token=term.token)
    """

    def _finish_init(self) -> None:
        self._hooks_task: asyncio.Task[None] | None = None
        self._handler_tasks: HandlerTasks | None = None

    async def join(self) -> Self:
        """Wait until this process is a member, and return this object.

        Raises:
            IdentifierTakenError: another member has the identifier.
            JoinError: this process cannot join, or not in time.
        """
        membership = self._membership
        try:
            await wait_until(membership, lambda: membership.has_joined, self._join_timeout_s)
            membership.raise_if_not_joined(self._join_timeout_s)
        except BaseException:
            membership.start_leaving(0.0)
            raise
        if self._first_handler is not None:
            self.on_message(self._first_handler)
        if any(self._hooks) and self._hooks_task is None:
            self._hooks_task = asyncio.create_task(self._run_hooks(self.events()))
        return self

    def events(self) -> AsyncIterator[Event]:
        """Return an iterator over the group's events, which lasts until this process leaves.

        The first events give the current members and the leader. Each change follows.
        """
        return _Events(self._membership)

    @asynccontextmanager
    async def leading(self, *, exits: bool = True) -> AsyncIterator[Term]:
        """Wait until this process is the leader, then run the `async with` block. The term's end cancels it.

        If the block raises an error, or is cancelled by others, the next member leads.

        Args:
            exits: whether the process ends if the block outlives its term, when another member may lead.

        Raises:
            ClusterError: this process leaves the group, or is no member.
        """
        begun = await self._await_term(exits=exits)
        if begun is None:
            raise ClusterError("this process leaves the group")
        async with self._work_in(*begun) as term:
            yield term

    @asynccontextmanager
    async def _work_in(self, lead: TermState, work: Work) -> AsyncIterator[Term]:
        cancellation, failure = _Cancellation(lead), ""
        try:
            with self._membership.waking(cancellation.check_soon):
                # The term may have ended before.
                cancellation.check_soon()
                yield Term(self._membership, lead)
        except BaseException as error:
            if not cancellation.stop_watching() or not isinstance(error, asyncio.CancelledError):
                failure = describe_failure(error)
                raise
        else:
            cancellation.stop_watching()
        finally:
            self._membership.end_work(lead, work, failure)

    async def run_while_leading(self, work: Callable[[Term], Awaitable[object]], *, exits: bool = True) -> None:
        """Call a coroutine function whenever this process begins to lead, until it leaves the group.

        The function is cancelled at the end of the term. If it returns before, this process continues to lead. If it
        raises an error, the next member leads, and the error is raised here.

        Args:
            work: the function.
            exits: whether the process ends if the function outlives its term, when another member may lead.
        """
        while (begun := await self._await_term(exits=exits)) is not None:
            async with self._work_in(*begun) as term:
                await work(term)
            await term.wait()

    @property
    def term(self) -> Term | None:
        """This process's current term as leader, or None if it does not lead."""
        lead = self._membership.current_term
        return None if lead is None else Term(self._membership, lead)

    async def read(self, key: str) -> str | None:
        """Return a value that a leader has written with `term.write`, or None if there is none.

        Raises:
            StoreUnavailableError: etcd does not answer.
        """
        return (await ask_daemon(self._membership, "read", {"key": validate_value_key(key)}))["value"]["value"]

    def on_message(self, function: AsyncMessageHandler) -> AsyncMessageHandler:
        """Register the function that handles messages from other members. This also works as a decorator.

        The function gets the message and its `Sender`, and returns the answer. It may be a coroutine function, and runs
        in the current event loop. If it raises an error, the sender gets a `MessageError`.

        Messages may overtake each other, because several are handled at once. For an order, wait for each answer.
        """
        from quaestor_actors.cluster.aio.replies import HandlerTasks  # noqa: PLC0415

        if self._handler_tasks is None:
            self._handler_tasks = HandlerTasks(self._membership, function)
        self._handler_tasks.handler = function
        return function

    async def ask(self, to: str, message: Any, *, timeout_s: float = ANSWER_TIMEOUT_S) -> Any:
        """Send a member a message, and return its answer. The member handles it once, even if it is sent again.

        Args:
            to: the identifier of the member.
            message: anything that JSON can have, or bytes.
            timeout_s: how long to wait for the answer.

        Raises:
            NoAnswerError: there was none in time; the member may have handled the message or not.
            MessageError: the member has failed, or there is none.
        """
        return await self._ask(to, message, timeout_s)

    async def ask_leader(self, message: Any, *, timeout_s: float = ANSWER_TIMEOUT_S) -> Any:
        """Send the leader a message and return its answer, like `ask`.

        If the leader is lost, the next leader gets the message.
        """
        return await self._ask(None, message, timeout_s)

    async def _ask(self, to: str | None, message: Any, timeout_s: float) -> Any:
        from quaestor_actors.cluster.message_content import decode_content  # noqa: PLC0415

        question = self._build_question(to, message, timeout_s)
        return decode_content(
            (await ask_daemon(self._membership, "ask", question, timeout_s + ANSWER_GRACE_S))["answered"]
        )

    async def state(self, name: str, *, unsafe: bool = False) -> State:
        """Return a dictionary that all members share, once this process has received all of it.

        Args:
            name: the name of the state.
            unsafe: whether to use an etcd whose version may lose data.

        Raises:
            StoreUnavailableError: etcd does not answer.
            ClusterError: etcd refuses, or may lose data.
        """
        from quaestor_actors.cluster.aio.state import open_state  # noqa: PLC0415

        return await open_state(self._membership, name, unsafe=unsafe)

    async def hand_over(self, to: str | None = None) -> None:
        """Ask the current leader to step down, and wait until another member leads.

        If the leader's own work calls this, the next member leads after the end of the work, so this does not wait.

        Args:
            to: the identifier of the next leader. Default: the next in line.

        Raises:
            HandOverError: it has not handed over; the message says why.
            StoreUnavailableError: etcd does not answer.
        """
        await ask_daemon(self._membership, "hand_over", {"to": to})

    async def leave(self, timeout_s: float = LEAVE_TIMEOUT_S) -> None:
        """Leave the group, and wait until `on_stop` has returned. A second call does nothing.

        If this process is the leader, its `leading` block or `run_while_leading` function first gets `timeout_s`
        seconds to end. If that code itself calls `leave`, the call returns at once, and the process leaves when the
        code has ended.
        """
        end, membership, worker = time.monotonic() + timeout_s, self._membership, id(asyncio.current_task())
        if not membership.has_ended:
            membership.start_leaving(timeout_s)
            await wait_until(membership, lambda: membership.has_left(worker), timeout_s)
        hooks = self._hooks_task
        if hooks is None or hooks is asyncio.current_task() or not membership.has_ended:
            return
        if hooks.get_loop() is asyncio.get_running_loop():
            await asyncio.wait({hooks}, timeout=max(0.0, end - time.monotonic()))

    async def __aenter__(self) -> Self:
        return await self.join()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.leave()

    async def _await_term(self, *, exits: bool) -> tuple[TermState, Work] | None:
        """Wait until this process leads, and begin the current task's work. Return None if it leaves instead."""
        membership = self._membership
        while not membership.is_leaving:
            await wait_until(membership, lambda: membership.is_leaving or membership.current_term is not None)
            if (begun := membership.begin_work(id(asyncio.current_task()), exits=exits)) is not None:
                return begun
        return None

    async def _run_hooks(self, events: AsyncIterator[Event]) -> None:
        on_start, on_leader_changed, on_stop = self._hooks
        if on_start is not None:
            await _call_hook(on_start, self)
        async for event in events:
            if isinstance(event, LeaderChanged) and on_leader_changed is not None:
                await _call_hook(on_leader_changed, event)
        if on_stop is not None:
            await _call_hook(on_stop)


class _Events(PendingEvents):
    def __aiter__(self) -> _Events:
        return self

    async def __anext__(self) -> Event:
        await wait_until(self._membership, self._has_next)
        if (event := self._pop()) is None:
            raise StopAsyncIteration
        return event


class _Cancellation:
    """Cancels the current task when a term ends, as `asyncio.timeout` does at a deadline."""

    def __init__(self, lead: TermState) -> None:
        task = asyncio.current_task()
        assert task is not None  # noqa: S101 - asyncio runs coroutines in tasks alone
        self._task = task
        self._lead = lead
        self._loop = task.get_loop()
        self._earlier_cancels = task.cancelling()
        self._has_cancelled = False
        self._is_watching = True

    def check_soon(self) -> None:
        """Call this after each change of the membership, from any thread."""
        # The loop may have been closed meanwhile.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._check)

    def _check(self) -> None:
        if self._is_watching and not self._has_cancelled and not self._lead.holds():
            self._has_cancelled = True
            self._task.cancel()

    def stop_watching(self) -> bool:
        """Return whether only the term's end has cancelled the task."""
        self._is_watching = False
        return self._has_cancelled and self._task.uncancel() <= self._earlier_cancels


async def _call_hook(hook: Callable[..., Awaitable[object] | object], *arguments: object) -> None:
    """An error is only logged, so that the other hooks are still called."""
    try:
        answer = hook(*arguments)
        if inspect.isawaitable(answer):
            await answer
    except (Exception, asyncio.CancelledError) as error:
        # A hook that awaits a cancelled task gets this error, too.
        if isinstance(error, asyncio.CancelledError) and (task := asyncio.current_task()) and task.cancelling():
            raise
        get_logger().exception("%r has failed", hook)
