"""Messages by which a supervisor learns whether all balancers offer its new processes, and how their calls end.

Nobody stores a question. A supervisor asks until no one objects, so any actor may die in between.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from quaestor_actors.core.offer_question import CountedCalls, OfferQuestion, ServiceAddress
from quaestor_actors.core.wire_message import WireMessage


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersWanted:
    """From an agent's supervisor to the root: ask the balancers of all hosts, and the registry."""

    agent: str
    """The name of the supervisor."""
    request_id: str
    questions: tuple[OfferQuestion, ...]
    watched_places: tuple[ServiceAddress, ...] = ()
    is_new: bool = False
    """Whether the change adds the agent, so that the members that it removes are the old version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersRequest(WireMessage):
    """A request for objections. A balancer or the registry answers; a root or the hosts actor passes it on.

    A root asks its balancers, and the hosts actor asks the other hosts.
    """

    request_id: str
    questions: tuple[OfferQuestion, ...]
    watched: tuple[ServiceAddress, ...] = ()
    """The places whose call counts are wanted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersReply(WireMessage):
    """The answer to one OffersRequest or OffersWanted."""

    request_id: str
    objections: tuple[str, ...]
    """The objection to each question; an empty text if there is none."""
    counted: tuple[CountedCalls, ...] = ()
    """The call counts of each watched place, from one balancer of each host that has answered."""

    def label_counts_with_source(self, source: str) -> tuple[CountedCalls, ...]:
        """Return the counted calls, with the sender's name put in front of their source."""
        return tuple(replace(each, source=f"{source} {each.source}") for each in self.counted)


def merge_objections(count: int, answers: Iterable[tuple[str, Iterable[str]]]) -> tuple[str, ...]:
    """Return the first objection to each question.

    Args:
        count: the number of questions.
        answers: for each source that was asked, a prefix for its objections, and the objections.
    """
    merged = [""] * count
    for prefix, objections in answers:
        for index, objection in zip(range(count), objections, strict=False):
            if objection and not merged[index]:
                merged[index] = prefix + objection
    return tuple(merged)
