"""Asks the queues of an agent's services about its members, while `core/agent/demand.py` needs their answers."""

from __future__ import annotations

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.offer_requests import REPLY_TIMEOUT_S
from quaestor_actors.actors.messages.offers import CheckAgentOffersRequest, OffersReply
from quaestor_actors.core.agent import demand
from quaestor_actors.core.agent.state import PoolsAnswered
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.pool_question import ASK_INTERVAL_S


class PoolRequests:
    """At most one request is pending."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._is_enabled = self._is_pending = self._is_wanted = False
        self._number, self._next_at = 0, 0.0
        self._last: demand.Inquiry | None = None
        self._forgives = False

    def enable(self) -> None:
        """The root does not reply before the supervisor has reported that it is ready."""
        self._is_enabled = True
        self.ask_if_due()

    def ask_soon(self) -> None:
        self._is_wanted = True
        self.ask_if_due()

    def forgive(self) -> None:
        """Have the queues forget all bad input."""
        self._forgives = self._agent.rules.has_queue
        self.ask_if_due()

    def ask_if_due(self) -> None:
        agent, last = self._agent, self._last
        # A port that was closed may have a new process.
        has_news = self._is_wanted or self._forgives or (last is not None and last.question["closed"])
        if not self._is_enabled or not (has_news or demand.needs_pools(agent.state, agent.rules)):
            return
        is_due = agent.env.clock() >= self._next_at
        if is_due or not self._is_pending or demand.has_new_deaths(agent.state, last):
            inquiry = demand.build_inquiry(
                agent.state, agent.rules, agent.plan.spec, self._find_address, is_drained=agent.plan.is_drained
            )
            inquiry.question["forgives"] = self._forgives
            if is_due or self._is_wanted or inquiry != last:
                self._ask(inquiry)
        agent.call_at(self.ask_if_due, self._next_at)

    def _ask(self, inquiry: demand.Inquiry) -> None:
        agent = self._agent
        self._number, self._next_at = self._number + 1, agent.env.clock() + REPLY_TIMEOUT_S
        self._last, self._is_pending, self._is_wanted = inquiry, True, False
        request = CheckAgentOffersRequest(
            agent=agent.identity.name, request_id=self._request_id, offer_queries=(), pool=inquiry.question
        )
        agent.send(agent.parent, request)

    def read_reply(self, reply: OffersReply) -> PoolsAnswered | None:
        if self._last is None or not self._is_pending or reply.request_id != self._request_id:
            return None
        answered, now = self._last.read(reply.pools or ()), self._agent.env.clock()
        self._forgives &= not self._last.question.get("forgives")
        # Supervisors that ask at the same moment share their messages.
        usual_at = (now // ASK_INTERVAL_S + 1) * ASK_INTERVAL_S
        self._is_pending, self._next_at = False, min(usual_at, now + demand.find_delay_s(self._agent.rules, answered))
        return answered

    @property
    def _request_id(self) -> str:
        return f"pools.{self._agent.identity.incarnation}.{self._number}"

    def _find_address(self, process: Member) -> str:
        return join_address(self._agent.find_spec(process).host_name, process.port or 0)
