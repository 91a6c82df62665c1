"""Lets callers wait for stored requests, at no cost until one changes.

An owner numbers its `Changes`. A gateway keeps one question for them open at each owner for which callers wait, and
asks for the places of all of these callers together.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain, islice

from quaestor_actors.adapters.connections.store_socket import Question, Reply, Verb
from quaestor_actors.gateway.refusals import Refusal

KEPT_CHANGES = 10_000
OPEN_S = 2.0
"""For so long, a question for changes stays open. That is less than any timeout on its way."""
RECHECK_S = 0.5
PLACES_PER_S = 2_000
"""With many callers, places are asked for less often."""
PLACE_SHARE = 0.1
"""A place has changed if it has moved by so much. Otherwise each answered request would wake the whole queue."""


class Changes:
    """Those of one owner. Another owner's versions lie far from its own."""

    def __init__(self) -> None:
        self.version, self._names, self._news = secrets.randbits(52), deque[str](maxlen=KEPT_CHANGES), asyncio.Event()

    def add(self, name: str) -> None:
        self.version += 1
        self._names.append(name)
        self.wake()

    def wake(self) -> None:
        self._news.set()
        self._news.clear()

    async def wait(self, since: int) -> Reply:
        if since == self.version:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._news.wait(), OPEN_S)
        is_known = 0 <= (count := self.version - since) <= len(self._names)
        return Reply(version=self.version, changed=tuple(islice(reversed(self._names), count)) if is_known else None)


class Waiter:
    def __init__(self, name: str, place: int | None, *, wants_place: bool) -> None:
        self.name, self.place, self.wants_place, self._first_place = name, place, wants_place, place
        self.has_moved, self.has_news = False, asyncio.Event()

    def move(self, place: int | None) -> None:
        """The loss of a place is no news: all requests lose theirs at once, and usually not for long."""
        self.place, first = place, self._first_place
        if place is not None and (first is None or abs(place - first) >= PLACE_SHARE * first):
            self.has_moved = True
            self.has_news.set()


class Waiters:
    """Those of this gateway that wait for the requests of one host."""

    def __init__(self, ask: Callable[[Question], Awaitable[Reply]], is_ending: Callable[[], bool]) -> None:
        self._ask, self._is_ending = ask, is_ending
        self._by_name: dict[str, set[Waiter]] = {}
        self._version, self._places = 0, dict[str, int]()
        self._task: asyncio.Task[None] | None = None

    async def find_place(self, name: str, *, is_fresh: bool) -> int | None:
        """Without `is_fresh`, a caller that waits in a loop gets the place that it has just been told."""
        if not is_fresh and name in self._places:
            return self._places[name]
        return (await self._ask(Question(verb=Verb.SHOW, names=(name,)))).places.get(name)

    @contextmanager
    def follow(self, waiter: Waiter, version: int) -> Iterator[None]:
        """The waiter has news if its request may have changed since a `version`, if it has moved, and at the end."""
        if self._task is None:
            self._version, self._task = version, asyncio.create_task(self._follow_changes())
        elif self._version != version:
            waiter.has_news.set()
        self._by_name.setdefault(waiter.name, set()).add(waiter)
        try:
            yield
        finally:
            self._by_name[waiter.name].remove(waiter)
            if not self._by_name[waiter.name]:
                del self._by_name[waiter.name]

    async def _follow_changes(self) -> None:
        places = asyncio.create_task(self._follow_places())
        try:
            while self._by_name:
                try:
                    reply = await self._ask(Question(verb=Verb.SHOW, since=self._version))
                except Refusal:
                    # Each caller then meets the trouble by itself.
                    reply = Reply()
                self._version = reply.version
                self._wake(self._by_name if reply.changed is None else reply.changed)
                if reply.changed is None:
                    await asyncio.sleep(RECHECK_S)
        finally:
            places.cancel()
            self._task, self._places = None, {}

    async def _follow_places(self) -> None:
        while True:
            await asyncio.sleep(RECHECK_S + len(self._places) / PLACES_PER_S)
            if self._is_ending():
                self._wake(self._by_name)
            wanting = [each for waiters in self._by_name.values() for each in waiters if each.wants_place]
            question = Question(verb=Verb.SHOW, names=tuple({each.name for each in wanting}))
            with suppress(Refusal):
                self._places = (await self._ask(question)).places if wanting else {}
                for waiter in wanting:
                    waiter.move(self._places.get(waiter.name))

    def _wake(self, names: Iterable[str]) -> None:
        for waiter in chain.from_iterable(self._by_name.get(each, ()) for each in names):
            waiter.has_news.set()
