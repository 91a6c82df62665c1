"""Asks several of the root's children at once, and collects their answers until a deadline."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Generic, TypeVar

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.wakeups import CallWith

AnswerT = TypeVar("AnswerT")


class ChildInquiries(Generic[AnswerT]):
    """The open questions of one kind."""

    def __init__(self, root: TreeActor) -> None:
        self._root = root
        self._last_number = 0
        self._open: dict[str, tuple[set[str], dict[str, AnswerT], Callable[[Mapping[str, AnswerT]], None]]] = {}
        """For each number, the children that have yet to answer, the answers, and the function that gets them."""

    def begin(
        self, children: Iterable[str], deadline: float, finish: Callable[[Mapping[str, AnswerT]], None]
    ) -> dict[str, str]:
        """Await the answers of some children, and return the request id with which the caller must ask each.

        `finish` gets the answers by child, as soon as all are there, or else at the deadline.
        """
        self._last_number += 1
        number = str(self._last_number)
        request_ids = {name: f"{number} {name}" for name in children}
        self._open[number] = set(request_ids), {}, finish
        self._root.call_at(CallWith(self._finish, number), deadline)
        if not request_ids:
            self._finish(number)
        return request_ids

    def add_answer(self, request_id: str, answer: AnswerT) -> None:
        """Take a child's answer, unless it is late."""
        number, _, name = request_id.partition(" ")
        if number in self._open:
            awaited, answers, _finish = self._open[number]
            awaited.discard(name)
            answers[name] = answer
            if not awaited:
                self._finish(number)

    def _finish(self, number: str) -> None:
        self._root.call_at(CallWith(self._finish, number), None)
        _, answers, finish = self._open.pop(number)
        finish(answers)
