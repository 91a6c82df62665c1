"""A fake health probe whose results a test sets.

reports = []
probe = FakeProbe(on_report=lambda key, health, detail: reports.append((key, health)))
probe.add("Worker/1")
probe.answer("Worker/1", Health.NOT_SERVING)
probe.check()
assert reports == [("Worker/1", Health.SERVING), ("Worker/1", Health.NOT_SERVING)]
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from typing import Generic, TypeVar

from quaestor_actors.core.member.state import Health

MemberKeyT = TypeVar("MemberKeyT", bound=Hashable)


class FakeProbe(Generic[MemberKeyT]):
    """A fake health probe that reports each change of its members' health, like the real probes.

    It reports a member's first result, and then each result that differs from the previous one. A test sets the results
    with the method `answer`; otherwise the function `by_default` gives them. No real process is checked.
    """

    def __init__(
        self,
        *,
        on_report: Callable[[MemberKeyT, Health, str], None],
        by_default: Callable[[MemberKeyT], Health | None] = lambda _key: Health.SERVING,
    ) -> None:
        """Create a probe that watches no members yet.

        Args:
            on_report: Called with the key, the health, and a line for users.
            by_default: Returns the result for members without an `answer`; None: the member does not answer.
        """
        self._on_report = on_report
        self._by_default = by_default
        self._answers: dict[MemberKeyT, deque[Health | None]] = {}
        self._last_health: dict[MemberKeyT, Health | None] = {}

    @property
    def watched(self) -> frozenset[MemberKeyT]:
        """The keys of the members that the probe watches."""
        return frozenset(self._last_health)

    def add(self, key: MemberKeyT, _target: object = None) -> None:
        """Start watching a member and check it at once. The result is reported even if it has not changed."""
        self._last_health[key] = None
        self._check(key)

    def remove(self, key: MemberKeyT) -> None:
        """Stop watching a member. This has no effect if it is not watched."""
        self._last_health.pop(key, None)

    async def close(self) -> None:
        """Stop watching all members."""
        self._last_health.clear()

    # For the test

    def answer(self, key: MemberKeyT, *healths: Health | None) -> None:
        """Set the results of a member's next health checks, in order. The last result repeats.

        With several results, the member flaps. None stands for a check without a result. A call without results
        restores the default.
        """
        if healths:
            self._answers[key] = deque(healths)
        else:
            self._answers.pop(key, None)

    def check(self) -> None:
        """Check every watched member once."""
        for key in list(self._last_health):
            # `on_report` may stop watching other members.
            if key in self._last_health:
                self._check(key)

    def _check(self, key: MemberKeyT) -> None:
        health = self._next_result(key)
        if health is None or health is self._last_health[key]:
            return
        self._last_health[key] = health
        self._on_report(key, health, f"the test says {health.value}")

    def _next_result(self, key: MemberKeyT) -> Health | None:
        answers = self._answers.get(key)
        if answers is None:
            return self._by_default(key)
        return answers.popleft() if len(answers) > 1 else answers[0]
