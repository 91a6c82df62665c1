"""Asks the root whether the balancers offer an agent's new processes, and for call counts, while the agent needs it."""

from __future__ import annotations

from itertools import chain, islice

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.messages.offers import CheckAgentOffersRequest, OffersReply
from quaestor_actors.core.agent.failing_calls import (
    POLL_INTERVAL_S,
    CallPoll,
    MonitoredLocation,
    list_processes_to_compare,
)
from quaestor_actors.core.agent.state import CallsCounted, Event, OffersAnswered
from quaestor_actors.core.location import Location
from quaestor_actors.core.member.state import Member, to_member_id
from quaestor_actors.core.offer_question import (
    MAX_OLD_ADDRESSES,
    OTHER_HOSTS,
    REMOVED_MEMBERS,
    IsSuccessorOfferedQuery,
)
from quaestor_actors.core.states import MemberState

RETRY_DELAY_RANGE_S = (0.02, 1.0)
"""Within it, the delay is a fifth of the time for which a process has been withheld."""
REPLY_TIMEOUT_S = 3.0
"""The root replies sooner, unless a message is lost."""
MAX_PROCESSES = 32
"""In one request. Each of them costs every balancer time."""


class OfferRequests:
    """At most one request is pending."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._is_enabled = self._is_pending = False
        self._next_at = 0.0
        # The last request
        self._number = self._change_number = 0
        self._asked: dict[tuple[str, int], int] = {}
        """The number of locations of each process, by id and incarnation. It maps the answers back to processes."""
        self._monitored: tuple[MonitoredLocation, ...] | None = None

    def enable(self) -> None:
        """The root does not reply before the supervisor has reported that it is ready."""
        self._is_enabled = True
        self.ask_if_due()

    def ask_if_due(self) -> None:
        if not self._is_enabled:
            return
        state = self._agent.state
        counts_calls = self._agent.rules.offer_timeout_s is not None and state.trial.compares_error_rates
        if not state.offer_questions and not counts_calls:
            if self._asked or self._monitored is not None:
                self._asked, self._monitored, self._is_pending = {}, None, False
                self._agent.call_at(self.ask_if_due, None)
            return
        monitored = self._list_monitored() if counts_calls else None
        processes = list(filter(None, map(state.find_process, state.offer_questions[:MAX_PROCESSES])))
        has_new = any((each.member_id, each.incarnation) not in self._asked for each in processes)
        # The calls of a location count from the first request about it.
        has_new = has_new or not set(monitored or ()) <= set(self._monitored or ())
        if self._agent.env.clock() >= self._next_at or (has_new and not self._is_pending):
            self._ask(processes, monitored)
        self._agent.call_at(self.ask_if_due, self._next_at)

    def _ask(self, processes: list[Member], monitored: tuple[MonitoredLocation, ...] | None) -> None:
        trial = self._agent.state.trial
        queries = {(each.member_id, each.incarnation): self._build_queries(each) for each in processes}
        self._number += 1
        self._asked = {process: len(found) for process, found in queries.items()}
        self._monitored, self._change_number = monitored, trial.change_number
        self._is_pending, self._next_at = True, self._agent.env.clock() + REPLY_TIMEOUT_S
        addresses = [each.address for each in monitored or ()]
        keys = REMOVED_MEMBERS, *([OTHER_HOSTS] if trial.last_good else [])
        addresses += [(service, key) for service, _ in addresses for key in keys]
        request = CheckAgentOffersRequest(
            agent=self._agent.identity.name,
            request_id=self._request_id,
            offer_queries=tuple(chain.from_iterable(queries.values())),
            watched_addresses=tuple(dict.fromkeys(addresses)),
            is_new=not trial.last_good,
        )
        self._agent.send(self._agent.parent, request)

    def read_reply(self, reply: OffersReply) -> tuple[Event, ...]:
        if not self._is_pending or reply.request_id != self._request_id:
            return ()
        state, now, (shortest_s, longest_s) = self._agent.state, self._agent.env.clock(), RETRY_DELAY_RANGE_S
        since = min((each.since for each in state.objections.values()), default=now)
        is_awaited = self._asked and not state.trial.is_in_doubt
        delay_s = min(max(shortest_s, (now - since) / 5), longest_s) if is_awaited else POLL_INTERVAL_S
        self._is_pending, self._next_at = False, now + delay_s
        objections = iter(reply.objections)
        by_process = {process: list(islice(objections, count)) for process, count in self._asked.items()}
        answered = OffersAnswered({process: next(filter(None, each), "") for process, each in by_process.items()})
        if self._monitored is None:
            return (answered,)
        return answered, CallsCounted(self._change_number, CallPoll(self._monitored, reply.counted))

    @property
    def _request_id(self) -> str:
        return f"{self._agent.identity.incarnation}.{self._number}"

    def _list_locations(self, process: Member) -> list[Location]:
        return [each.location for each in self._agent.specs.list_registrations(process, self._agent.state)]

    def _list_monitored(self) -> tuple[MonitoredLocation, ...]:
        return tuple(
            MonitoredLocation((at.service_name, at.address), version, to_member_id(each.member_id), each.incarnation)
            for each, version in list_processes_to_compare(self._agent.state.trial, self._agent.state.all_processes)
            for at in self._list_locations(each)
        )

    def _build_queries(self, process: Member) -> list[IsSuccessorOfferedQuery]:
        """A successor replaces its member's old process. Any other stands in for those that may be stopped next."""
        state, name = self._agent.state, to_member_id(process.member_id)
        if name != process.member_id:
            others = [state.members[name]]
        else:
            settled = (each for other, each in state.members.items() if other not in state.unoffered)
            serving = (each for each in settled if each.state is MemberState.SERVING)
            others = list(islice(serving, MAX_OLD_ADDRESSES))
        old = tuple(dict.fromkeys(at.address for other in others for at in self._list_locations(other)))
        goes_back = state.trial.goes_back
        return [
            IsSuccessorOfferedQuery(service=at.service_name, address=at.address, replaced=old, is_rollback=goes_back)
            for at in self._list_locations(process)
        ]
