"""The messages by which a supervisor asks whether the balancers offer its new processes to clients.

They also carry the call counts of these processes, what the queues say about its members, and what balancers tell each
other about their queues. No request is saved: its sender repeats it, so it does no harm if an actor dies with one.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery, LocationCallCounts, ServiceAddress
from quaestor_actors.core.pool_question import PoolAnswer, PoolQuestion
from quaestor_actors.core.queue_standing import Standing
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckAgentOffersRequest:
    """From a supervisor to the root, which asks the balancers of all hosts, and the registry."""

    agent: str
    """The name of its supervisor."""
    request_id: str
    offer_queries: tuple[IsSuccessorOfferedQuery, ...]
    watched_addresses: tuple[ServiceAddress, ...] = ()
    is_new: bool = False
    """The change adds this agent, so its error rate is compared with that of the members that the change removes."""
    pool: PoolQuestion | None = None


@dataclass(frozen=True, slots=True)
class AskPools:
    """From a balancer through the root to the supervisors of a service: its calls wait for members at rest."""

    service: str


@dataclass(frozen=True, slots=True)
class AskBalancers:
    """From a balancer to the root, which has the other hosts answer it."""

    request: OffersRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersRequest(WireMessage):
    """Balancers and the registry answer it. A root forwards it to its balancers, and the hosts actor to other hosts."""

    request_id: str
    questions: tuple[IsSuccessorOfferedQuery, ...]
    watched: tuple[ServiceAddress, ...] = ()
    """Those whose calls are to be counted."""
    pool: PoolQuestion | None = None
    short_of: str = ""
    """The service of an `AskPools`, for another host. It travels here, because one of 0.4.0 lacks that message."""
    standings: tuple[Standing, ...] = ()
    """Those of another host's balancer, which wants the receiver's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersReply(WireMessage):
    request_id: str
    objections: tuple[str, ...]
    """For each question, why the location is not offered yet, or "" if it is."""
    counted: tuple[LocationCallCounts, ...] = ()
    """By one balancer on each host."""
    pools: tuple[PoolAnswer, ...] | None = None
    """None from the registry, and from a host of 0.4.0."""
    standings: tuple[Standing, ...] | None = None
    """None from the registry, from a host of 0.5.0, and from all hosts together if one of them is such."""
    is_complete: bool = True
    """False from all hosts together if one that may be up has not answered."""

    def label_counts_with_source(self, source: str) -> tuple[LocationCallCounts, ...]:
        return tuple(replace(each, source=f"{source} {each.source}") for each in self.counted)


def merge_not_offered_reasons(count: int, answers: Iterable[tuple[str, Iterable[str]]]) -> tuple[str, ...]:
    """Return the first objection to each of `count` questions. Each answer has a prefix, and its objections."""
    merged = [""] * count
    for prefix, objections in answers:
        for index, objection in zip(range(count), objections, strict=False):
            if objection and not merged[index]:
                merged[index] = prefix + objection
    return tuple(merged)
