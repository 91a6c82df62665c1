"""Asks the root whether the balancers offer an agent's new processes to clients, and for call counts.

It asks for as long as the agent needs to know.
"""

from __future__ import annotations

from itertools import islice

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.messages.offers import CheckAgentOffersRequest, OffersReply
from quaestor_actors.core.agent import failing_calls
from quaestor_actors.core.agent.failing_calls import CALL_COUNT_POLL_INTERVAL_S, CallCountSnapshot, MonitoredLocation
from quaestor_actors.core.agent.offers import BalancerOfferAnswer
from quaestor_actors.core.agent.state import AgentState, CallCountsReceived, OfferAnswersReceived
from quaestor_actors.core.member.state import SupervisedMember, strip_successor_suffix
from quaestor_actors.core.offer_question import (
    ADDRESS_KEY_FOR_REMOVED_MEMBERS,
    MAX_OLD_ADDRESSES_PER_OFFER_QUERY,
    IsSuccessorOfferedQuery,
)
from quaestor_actors.core.states import MemberState

RETRY_DELAY_RANGE_S = (0.02, 1.0)
"""The shortest and longest delay before asking again whether the balancers offer a process to clients.

Within these limits, the delay is a fifth of the time for which the process has been withheld so far.
"""

REPLY_TIMEOUT_S = 3.0
"""The seconds after which an unanswered request to the root is repeated.

The root replies sooner, unless a message is lost.
"""

MAX_PROCESSES_PER_REQUEST = 32
"""The maximum number of processes that one request asks the balancers about.

Each of them costs every balancer time.
"""


class OfferStatusPoller:
    """Asks the root repeatedly whether the balancers offer one agent's new processes to clients.

    At most one request is pending.
    """

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._is_enabled = False
        self._request_number = 0
        self._query_counts: dict[tuple[str, int], int] = {}
        """The number of queries that the last request had for each process, by member id and incarnation.

        A process needs one query for each of its locations. The numbers map the answers back to the processes.
        """
        self._watched_locations: tuple[MonitoredLocation, ...] | None = None
        """The locations whose call counts the last request asked for, or None if it asked for none.

        Call counts are needed only while a trial compares the error rates of changed and unchanged members.
        """
        self._requested_config_change_number = 0
        self._is_request_pending = False
        self._next_request_at = 0.0

    def enable(self) -> None:
        """Start sending requests to the root.

        The root does not reply before the supervisor has reported that it is ready.
        """
        self._is_enabled = True
        self.send_request_if_due()

    def send_request_if_due(self) -> None:
        """Send the root a request for offers or call counts, if the agent needs one and it is due.

        Call this after each decision.
        """
        if not self._is_enabled:
            return
        group = self._agent.state
        is_offered = self._agent.plan.member_rules.balancer_offer_timeout_s is not None
        watched = self._list_watched_locations(group) if is_offered and group.trial.compares_error_rates else None
        if not group.pending_balancer_offers.process_ids_for_balancer_query and watched is None:
            if self._query_counts or self._watched_locations is not None:
                self._query_counts, self._watched_locations, self._is_request_pending = {}, None, False
                self._agent.call_at(self.send_request_if_due, None)
            return
        processes = [
            each
            for name in group.pending_balancer_offers.process_ids_for_balancer_query[:MAX_PROCESSES_PER_REQUEST]
            if (each := group.find_process(name)) is not None
        ]
        has_new = any((each.member_id, each.incarnation) not in self._query_counts for each in processes)
        # The calls of a location count from the first request about it.
        has_new = has_new or not set(watched or ()) <= set(self._watched_locations or ())
        now = self._agent.env.clock()
        if now >= self._next_request_at or (has_new and not self._is_request_pending):
            self._watched_locations, self._requested_config_change_number = watched, group.trial.change_number
            questions = {
                (each.member_id, each.incarnation): self._build_offer_queries(each, group) for each in processes
            }
            self._query_counts = {process: len(found) for process, found in questions.items()}
            self._request_number += 1
            self._is_request_pending, self._next_request_at = True, now + REPLY_TIMEOUT_S
            places = [each.service_address for each in watched or ()]
            wanted = CheckAgentOffersRequest(
                agent=self._agent.identity.name,
                request_id=self._request_id,
                offer_queries=tuple(question for found in questions.values() for question in found),
                watched_addresses=tuple(
                    dict.fromkeys([*places, *((service, ADDRESS_KEY_FOR_REMOVED_MEMBERS) for service, _ in places)])
                ),
                is_new=not group.trial.last_good_fingerprints,
            )
            self._agent.send(self._agent.parent, wanted)
        self._agent.call_at(self.send_request_if_due, self._next_request_at)

    def handle_reply(
        self, reply: OffersReply, group: AgentState
    ) -> tuple[OfferAnswersReceived | CallCountsReceived, ...]:
        """Convert the root's reply to events for the agent, or to no events if the reply is outdated."""
        if not self._is_request_pending or reply.request_id != self._request_id:
            return ()
        now, (shortest_s, longest_s) = self._agent.env.clock(), RETRY_DELAY_RANGE_S
        since = min((each.since for each in group.pending_balancer_offers.objections.values()), default=now)
        is_awaited = self._query_counts and not group.trial.seems_to_raise_error_rate
        delay_s = min(max(shortest_s, (now - since) / 5), longest_s) if is_awaited else CALL_COUNT_POLL_INTERVAL_S
        self._is_request_pending, self._next_request_at = False, now + delay_s
        objections, answers = iter(reply.objections), []
        for (name, incarnation), count in self._query_counts.items():
            found = [each for each in islice(objections, count) if each] or [""]
            answers.append(BalancerOfferAnswer(member_id=name, incarnation=incarnation, not_offered_reason=found[0]))
        answered = OfferAnswersReceived(answers=tuple(answers))
        if self._watched_locations is None:
            return (answered,)
        return answered, CallCountsReceived(
            change_number=self._requested_config_change_number,
            call_counts=CallCountSnapshot(monitored_locations=self._watched_locations, call_counts=reply.counted),
        )

    @property
    def _request_id(self) -> str:
        return f"{self._agent.identity.incarnation}.{self._request_number}"

    def _list_watched_locations(self, group: AgentState) -> tuple[MonitoredLocation, ...]:
        return tuple(
            MonitoredLocation(
                (at.service_name, at.address), version, strip_successor_suffix(process.member_id), process.incarnation
            )
            for process, version in failing_calls.list_processes_to_compare(group.trial, group.all_processes)
            for at in (each.location for each in self._agent.specs.list_registrations(process, group))
        )

    def _build_offer_queries(self, process: SupervisedMember, group: AgentState) -> list[IsSuccessorOfferedQuery]:
        """Build the queries that ask whether the balancers offer each location of a new process to clients.

        Each query also names the addresses that the process replaces. For a successor, these are the addresses of the
        member's old process. Otherwise they are those of serving members that may be stopped next.
        """
        name = strip_successor_suffix(process.member_id)
        if name != process.member_id:
            others = [group.members[name]]
        else:
            unoffered = group.pending_balancer_offers.members_not_yet_offered
            settled = (each for other, each in group.members.items() if other not in unoffered)
            serving = (each for each in settled if each.state is MemberState.SERVING)
            others = list(islice(serving, MAX_OLD_ADDRESSES_PER_OFFER_QUERY))
        old = (each for other in others for each in self._agent.specs.list_registrations(other, group))
        replaced = tuple(dict.fromkeys(each.location.address for each in old))
        locations = (each.location for each in self._agent.specs.list_registrations(process, group))
        return [
            IsSuccessorOfferedQuery(
                service=at.service_name, address=at.address, replaced=replaced, is_rollback=group.trial.goes_back
            )
            for at in locations
        ]
