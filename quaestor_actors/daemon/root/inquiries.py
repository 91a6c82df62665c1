"""Asks several of the root's children at once, and merges what they answer until a deadline into one reply."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain, count, islice
from typing import Generic, TypeVar

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import CallWith
from quaestor_actors.actors.messages.hosts import HOST_REPLY_TIMEOUT_S, ForwardedRequest
from quaestor_actors.actors.messages.offers import (
    AskBalancers,
    AskPools,
    CheckAgentOffersRequest,
    OffersReply,
    OffersRequest,
    merge_not_offered_reasons,
)
from quaestor_actors.actors.messages.operator import (
    SIGNAL_TIMEOUT_S,
    SignalMembers,
    SignalReply,
    SignalRequest,
)
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member.signals import SignalOutcome, SignalResult
from quaestor_actors.core.offer_question import MAX_OLD_ADDRESSES
from quaestor_actors.core.pool_question import NO_ANSWER, PoolQuestion
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.daemon.root.child_plans import HOSTS, REGISTRY, find_supervisor_name
from quaestor_actors.daemon.root.context import RootContext

HOST_OFFERS_TIMEOUT_S = HOST_REPLY_TIMEOUT_S / 2
AGENT_OFFERS_TIMEOUT_S = HOST_REPLY_TIMEOUT_S * 1.5
"""The hosts actor's timeout lies between. So the innermost wait ends first, and the reply names the silent actor."""

AnswerT = TypeVar("AnswerT", bound=SignalReply | OffersReply)
_Reply = Callable[[Mapping[str, AnswerT]], None]


class _Inquiries(Generic[AnswerT]):
    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._numbers = count(1)
        self._open: dict[str, tuple[set[str], dict[str, AnswerT], _Reply[AnswerT]]] = {}
        """For each number, the children that have yet to answer, the answers, and the function that gets them."""

    def _begin(self, children: Iterable[str], deadline: float, reply: _Reply[AnswerT]) -> dict[str, str]:
        """Return the request id for each child. `reply` runs when all have answered, or else at the deadline."""
        number = str(next(self._numbers))
        request_ids = {name: f"{number} {name}" for name in children}
        self._open[number] = set(request_ids), {}, reply
        self._root.call_at(CallWith(self._finish, number), deadline)
        if not request_ids:
            self._finish(number)
        return request_ids

    def add_answer(self, answer: AnswerT) -> None:
        number, _, name = answer.request_id.partition(" ")
        if number in self._open:
            awaited, answers, _reply = self._open[number]
            awaited.discard(name)
            answers[name] = answer
            if not awaited:
                self._finish(number)

    def _finish(self, number: str) -> None:
        self._root.call_at(CallWith(self._finish, number), None)
        _, answers, reply = self._open.pop(number)
        reply(answers)


class SignalInquiries(_Inquiries[SignalReply]):
    """Has the supervisors signal members. Their successors never repeat that: the member may have got it already."""

    def ask(self, request: SignalRequest, sender: ActorAddress) -> None:
        root = self._root
        running: dict[str, list[str]] = {}
        for member in request.members:
            if root.children.find_address(name := find_supervisor_name(member)) is not None:
                running.setdefault(name, []).append(member)

        def reply(answers: Mapping[str, SignalReply]) -> None:
            known = {result.member: result for answer in answers.values() for result in answer.results}
            silent = running.keys() - answers.keys()
            results = tuple(known.get(member) or _explain_missing_result(member, silent) for member in request.members)
            root.send(sender, SignalReply(request_id=request.request_id, results=results))

        deadline = root.env.clock() + SIGNAL_TIMEOUT_S
        for name, request_id in self._begin(running, deadline, reply).items():
            part = replace(request, request_id=request_id, members=tuple(running[name]))
            root.children.send(name, SignalMembers(request=part, deadline=deadline))


def _explain_missing_result(member: str, silent: set[str]) -> SignalResult:
    if find_supervisor_name(member) in silent:
        reason = f"its supervisor does not answer within {SIGNAL_TIMEOUT_S:g} s"
        return SignalResult(member=member, outcome=SignalOutcome.UNKNOWN, reason=reason)
    return SignalResult(member=member, outcome=SignalOutcome.NOT_SENT, reason="its supervisor does not run now")


class OfferInquiries(_Inquiries[OffersReply]):
    """Asks the balancers, the registry and other hosts whether new locations are offered to clients."""

    def __init__(self, root: RootContext) -> None:
        super().__init__(root)
        self._compared: tuple[Sequence[AgentSpec], Sequence[AgentSpec]] = (), ()
        """The last good and the desired agents, from which `_leaving` results."""
        self._leaving: Mapping[str, Sequence[str]] = {}

    def ask_for_host(self, request: OffersRequest, sender: ActorAddress) -> None:
        if request.short_of:
            self._wake_supervisors(AskPools(request.short_of))
        self._ask(request, sender, self._list_balancers(request.pool), HOST_OFFERS_TIMEOUT_S)

    def ask_for_balancer(self, message: AskBalancers, sender: ActorAddress) -> None:
        self._root.children.send(HOSTS, ForwardedRequest(request=message.request, reply_to=sender))

    def announce_demand(self, message: AskPools) -> None:
        self._wake_supervisors(message)
        if self._root.plans.spec.stores:
            request = OffersRequest(request_id="", questions=(), short_of=message.service)
            self._root.children.send(HOSTS, ForwardedRequest(request=request, reply_to=self._root.myAddress))

    def _wake_supervisors(self, message: AskPools) -> None:
        for name, agent in self._root.plans.agents.items():
            if message.service in agent.service_names:
                self._root.children.send(name, message)

    def _list_balancers(self, question: PoolQuestion | None) -> list[str]:
        """Those of a host that stops are the first to end, and no member should wait for them."""
        return [] if question and self._root.children.state.is_stopping else self._root.plans.balancers

    def ask_for_agent(self, check: CheckAgentOffersRequest) -> None:
        if (supervisor := self._root.children.find_address(check.agent, or_stopping=True)) is None:
            return
        spec, names = self._root.plans.spec, self._list_balancers(check.pool)
        if spec.stores:
            # Without a store, nobody else knows the locations of this host. Its outage explains their objections.
            names = [*names, *([] if check.pool else [REGISTRY]), *([HOSTS] if spec.has_other_hosts else [])]
        leaving = {each.service: self._list_leaving_addresses(each.service) for each in check.offer_queries}
        questions = tuple(replace(each, replaced=each.replaced + leaving[each.service]) for each in check.offer_queries)
        services = dict.fromkeys(service for service, _ in check.watched_addresses if check.is_new)
        old = tuple((service, address) for service in services for address in self._list_leaving_addresses(service))
        watched = check.watched_addresses + old
        request = OffersRequest(request_id=check.request_id, questions=questions, watched=watched, pool=check.pool)
        self._ask(request, supervisor, names, AGENT_OFFERS_TIMEOUT_S)

    def _ask(self, request: OffersRequest, sender: ActorAddress, names: list[str], timeout_s: float) -> None:
        root, late = self._root, f"does not answer within {timeout_s:g} s"
        running = {name: address for name in names if (address := root.children.find_address(name)) is not None}
        # Clients of a balancer that is being restarted still use what it has told them.
        defaults = {name: late if name in running else "does not run" for name in names}

        def reply(answers: Mapping[str, OffersReply]) -> None:
            merged = _merge(request, answers, defaults)
            if merged.pools and root.cluster.is_store_away and root.plans.spec.has_other_hosts:
                # No member may rest: other hosts would not learn of it when it wakes.
                pools = (replace(each, idle_s=dict.fromkeys(each.idle_s, 0.0)) for each in merged.pools)
                merged = replace(merged, pools=tuple(pools))
            root.send(sender, merged)
            if root.changes.change is None:
                # The specifications of a finished change must not stay in memory.
                self._compared, self._leaving = ((), ()), {}

        for name, request_id in self._begin(running, root.env.clock() + timeout_s, reply).items():
            message: object = replace(request, request_id=request_id)
            if name == HOSTS:
                message = ForwardedRequest(request=message, reply_to=root.myAddress)
            # Hundreds of supervisors may ask at once. One by one, their requests would time out in the queue.
            root.send_batched(running[name], message)

    def _list_leaving_addresses(self, service: str) -> tuple[str, ...]:
        """Return those that the change on trial will remove when it commits."""
        changes = self._root.changes
        if changes.last_good is None:
            return ()
        old, new = changes.last_good.agents, changes.desired.agents
        if old is not self._compared[0] or new is not self._compared[1]:
            self._compared, self._leaving = (old, new), _list_leaving_members(old, new)
        members = map(self._root.members.get, self._leaving.get(service, ()))
        addresses = (join_address(each.host, each.port) for each in members if each and each.pid and each.port)
        return tuple(islice(addresses, MAX_OLD_ADDRESSES))


def _merge(request: OffersRequest, answers: Mapping[str, OffersReply], defaults: Mapping[str, str]) -> OffersReply:
    """Merge the answers. `defaults` has the objection of each asked child in case it has not answered."""
    questions = len(request.questions)
    found = (
        ("" if name == HOSTS else f"{name} ", answers[name].objections)
        if name in answers
        else (f"the actor {name} ", (default,) * questions)
        for name, default in defaults.items()
    )
    objections = merge_not_offered_reasons(questions, found)
    # All frontends of a host know the same calls.
    frontends = [name for name in defaults if name != HOSTS and name in answers and answers[name].counted]
    sources = [*frontends[:1], *answers.keys() & {HOSTS}]
    counted = tuple(each for name in sources for each in answers[name].label_counts_with_source(name))
    by_child = (answers[name].pools or () if name in answers else (NO_ANSWER,) for name in defaults)
    pools = tuple(chain.from_iterable(by_child)) if request.pool else ()
    standings = tuple(each for answer in answers.values() for each in answer.standings or ())
    return OffersReply(
        request_id=request.request_id, objections=objections, counted=counted, pools=pools, standings=standings
    )


def _list_leaving_members(old: Sequence[AgentSpec], new: Sequence[AgentSpec]) -> dict[str, list[str]]:
    """Return, for each service, the sorted members that offer it among the old agents, but not among the new."""
    before, after = (
        {(service, member) for agent in agents for service in agent.service_names for member in agent.members}
        for agents in list_unshared_agents(old, new)
    )
    leaving: dict[str, list[str]] = {}
    for service, member in sorted(before - after):
        leaving.setdefault(service, []).append(member)
    return leaving
