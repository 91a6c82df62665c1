"""Messages by which a supervisor learns whether all balancers offer its new processes, and how their calls end.

Nobody stores a question. A supervisor asks until no one objects, so any actor may die in between.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from quaestor_actors.core.crossing import Crossing
from quaestor_actors.core.offer_question import CountedCalls, OfferQuestion, Place


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersWanted:
    """From an agent's supervisor to the root: ask the balancers of all hosts, and the registry."""

    agent: str
    """The name of the supervisor."""
    request_id: str
    questions: tuple[OfferQuestion, ...]
    watched: tuple[Place, ...] = ()
    is_new: bool = False
    """The change adds the agent, so the members that it removes are the old version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersRequest(Crossing):
    """To a balancer or the registry: answer. To the hosts actor: ask the other hosts. To a root: ask your balancers."""

    request_id: str
    questions: tuple[OfferQuestion, ...]
    watched: tuple[Place, ...] = ()
    """The places whose calls are wanted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersReply(Crossing):
    """The answer to one OffersRequest or OffersWanted."""

    request_id: str
    objections: tuple[str, ...]
    """One for each question; empty: there is none."""
    counted: tuple[CountedCalls, ...] = ()
    """For each watched place, from one balancer of each host that has answered."""

    def counted_by(self, source: str) -> tuple[CountedCalls, ...]:
        """Return the counted calls, with the name of the one who has sent them added to their source."""
        return tuple(replace(each, source=f"{source} {each.source}") for each in self.counted)


def merge_objections(count: int, answers: Iterable[tuple[str, Iterable[str]]]) -> tuple[str, ...]:
    """Return the first objection to each of so many questions.

    Args:
        count: the number of questions.
        answers: for each one who was asked, the words that begin its objections, and these.
    """
    merged = [""] * count
    for beginning, objections in answers:
        for index, objection in zip(range(count), objections, strict=False):
            if objection and not merged[index]:
                merged[index] = beginning + objection
    return tuple(merged)
