"""Messages by which a supervisor learns whether all balancers offer its new processes.

Nobody stores a question. A supervisor asks until no one objects, so any actor may die in between.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from quaestor_actors.core.crossing import Crossing
from quaestor_actors.core.offer_question import OfferQuestion


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersWanted:
    """From an agent's supervisor to the root: ask the balancers of all hosts, and the registry."""

    agent: str
    """The name of the supervisor."""
    request_id: str
    questions: tuple[OfferQuestion, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersRequest(Crossing):
    """To a balancer or the registry: answer. To the hosts actor: ask the other hosts. To a root: ask your balancers."""

    request_id: str
    questions: tuple[OfferQuestion, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersReply(Crossing):
    """The answer to one OffersRequest or OffersWanted."""

    request_id: str
    objections: tuple[str, ...]
    """One for each question; empty: there is none."""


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
