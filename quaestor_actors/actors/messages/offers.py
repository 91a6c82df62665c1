"""The messages by which a supervisor asks whether the balancers offer its new processes to clients.

They also carry the call counts of these processes, including failed calls. No request is saved: the supervisor repeats
it until all processes are offered, so it does no harm if an actor dies with a request.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery, LocationCallCounts, ServiceAddress
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckAgentOffersRequest:
    """A supervisor's request that the root check whether all balancers offer its new processes.

    The root asks the balancers of all hosts, and the registry.
    """

    agent: str
    """The actor name of the supervisor that sends this request."""
    request_id: str
    offer_queries: tuple[IsSuccessorOfferedQuery, ...]
    watched_addresses: tuple[ServiceAddress, ...] = ()
    is_new: bool = False
    """Whether the configuration change adds this agent.

    A new agent has no old members to compare its error rate with, so the members that the change removes are used
    instead.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersRequest(WireMessage):
    """A request for the reasons why given locations are not offered to clients yet.

    Balancers and the registry answer it. A root forwards it to its own balancers, and the hosts actor forwards it to
    the other hosts.
    """

    request_id: str
    questions: tuple[IsSuccessorOfferedQuery, ...]
    watched: tuple[ServiceAddress, ...] = ()
    """The service addresses whose call counts are requested."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersReply(WireMessage):
    """The reasons why the queried locations are not offered to clients yet, and the requested call counts."""

    request_id: str
    objections: tuple[str, ...]
    """The reason why each queried location is not offered yet, or an empty string if it is offered."""
    counted: tuple[LocationCallCounts, ...] = ()
    """The numbers of calls to each requested address, as counted by one balancer on each host."""

    def label_counts_with_source(self, source: str) -> tuple[LocationCallCounts, ...]:
        """Return the call counts, with the name `source` put in front of the `source` field of each count."""
        return tuple(replace(each, source=f"{source} {each.source}") for each in self.counted)


def merge_not_offered_reasons(count: int, answers: Iterable[tuple[str, Iterable[str]]]) -> tuple[str, ...]:
    """Merge several answers to an offers request, keeping the first objection for each queried location.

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
