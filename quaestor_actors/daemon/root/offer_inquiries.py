"""Asks the balancers, the registry and other hosts whether new locations are offered to clients.

It merges their answers into one reply.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.hosts import HOST_REPLY_TIMEOUT_S, ForwardedRequest
from quaestor_actors.actors.messages.offers import (
    CheckAgentOffersRequest,
    OffersReply,
    OffersRequest,
    merge_not_offered_reasons,
)
from quaestor_actors.actors.messages.supervision import CarriedActorAddress
from quaestor_actors.core.location import join_address
from quaestor_actors.core.offer_question import MAX_OLD_ADDRESSES_PER_OFFER_QUERY
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.daemon.root.child_plans import HOSTS_ACTOR_NAME, REGISTRY_ACTOR_NAME
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.inquiries import ChildInquiries

OTHER_HOST_OFFER_QUERY_TIMEOUT_S, SUPERVISOR_OFFER_QUERY_TIMEOUT_S = (
    HOST_REPLY_TIMEOUT_S / 2,
    HOST_REPLY_TIMEOUT_S * 1.5,
)
"""The seconds that the root waits for its child actors to say whether locations are offered to clients.

The first applies if another host has asked, and the second if a supervisor on this host has. The hosts actor's own
timeout lies between the two. So the innermost wait always ends first, and the reply can name the actor that did not
answer.
"""


class OfferRequestAggregator:
    """Asks the root's children whether locations are offered to clients, and merges their answers."""

    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._inquiries: ChildInquiries[OffersReply] = ChildInquiries(root)
        self._compared_agents: tuple[Sequence[AgentSpec], Sequence[AgentSpec]] = (), ()
        """The last good and the desired agents, from which `_leaving_members_by_service` results."""
        self._leaving_members_by_service: Mapping[str, Sequence[str]] = {}

    def handle_offer_request_or_reply(
        self, message: CheckAgentOffersRequest | OffersRequest | OffersReply, sender: ActorAddress
    ) -> None:
        """Forward a new request about offers to the child actors, or record a child's answer."""
        match message:
            case CheckAgentOffersRequest():
                self._handle_agent_request(message)
            case OffersRequest():
                self._ask_children(
                    message, sender, self._root.plans.balancers, timeout_s=OTHER_HOST_OFFER_QUERY_TIMEOUT_S
                )
            case OffersReply():
                self._inquiries.add_answer(message.request_id, message)
            case _:
                assert_never(message)

    def _handle_agent_request(self, wanted: CheckAgentOffersRequest) -> None:
        if (supervisor := self._root.children.find_address(wanted.agent)) is None:
            return
        spec, names = self._root.plans.spec, self._root.plans.balancers
        if spec.stores:
            # Without a store, nobody else knows the locations of this host. Its outage explains their objections.
            names = [*names, REGISTRY_ACTOR_NAME, *([HOSTS_ACTOR_NAME] if spec.has_other_hosts else [])]
        leaving = {each.service: self._list_addresses_being_removed(each.service) for each in wanted.offer_queries}
        questions = tuple(
            replace(each, replaced=each.replaced + leaving[each.service]) for each in wanted.offer_queries
        )
        services = dict.fromkeys(service for service, _ in wanted.watched_addresses if wanted.is_new)
        old = tuple(
            (service, address) for service in services for address in self._list_addresses_being_removed(service)
        )
        request = OffersRequest(
            request_id=wanted.request_id, questions=questions, watched=wanted.watched_addresses + old
        )
        self._ask_children(request, supervisor, names, timeout_s=SUPERVISOR_OFFER_QUERY_TIMEOUT_S)

    def _list_addresses_being_removed(self, service: str) -> tuple[str, ...]:
        """Return the addresses of a service's members that the current change will remove when it commits."""
        changes = self._root.changes
        if changes.change is None or changes.change.previous_spec is None:
            return ()
        old, new = changes.change.previous_spec.agents, changes.desired_spec.agents
        if old is not self._compared_agents[0] or new is not self._compared_agents[1]:
            self._compared_agents, self._leaving_members_by_service = (old, new), _list_leaving_members(old, new)
        members = map(self._root.members.get, self._leaving_members_by_service.get(service, ()))
        addresses = (join_address(each.host, each.port) for each in members if each and each.pid and each.port)
        return tuple(islice(addresses, MAX_OLD_ADDRESSES_PER_OFFER_QUERY))

    def _ask_children(
        self,
        request: OffersRequest,
        reply_to: ActorAddress | CarriedActorAddress,
        names: list[str],
        *,
        timeout_s: float,
    ) -> None:
        running = {name: address for name in names if (address := self._root.children.find_address(name)) is not None}
        # Clients of a balancer that is being restarted still use what it has told them.
        silences = {
            name: f"does not answer within {timeout_s:g} s" if name in running else "does not run" for name in names
        }

        def reply(answers: Mapping[str, OffersReply]) -> None:
            self._root.send(reply_to, _merge_answers(request, answers, silences))
            if self._root.changes.change is None:
                # The specifications of a finished change must not stay in memory.
                self._compared_agents, self._leaving_members_by_service = ((), ()), {}

        for name, request_id in self._inquiries.begin(running, self._root.env.clock() + timeout_s, reply).items():
            message: object = replace(request, request_id=request_id)
            if name == HOSTS_ACTOR_NAME:
                message = ForwardedRequest(request=message, reply_to=self._root.myAddress)
            # Hundreds of supervisors may ask at once. One by one, their requests would time out in the queue.
            self._root.queue_message_for_batch(running[name], message)


def _merge_answers(
    request: OffersRequest, answers: Mapping[str, OffersReply], silences: Mapping[str, str]
) -> OffersReply:
    """Merge the children's answers. `silences` has the objection of each asked child in case it has given none."""
    count = len(request.questions)
    found = (
        ("" if name == HOSTS_ACTOR_NAME else f"{name} ", answers[name].objections)
        if name in answers
        else (f"the actor {name} ", (silence,) * count)
        for name, silence in silences.items()
    )
    # All frontends of a host know the same calls.
    frontends = [name for name in silences if name != HOSTS_ACTOR_NAME and name in answers and answers[name].counted]
    sources = [*frontends[:1], *answers.keys() & {HOSTS_ACTOR_NAME}]
    return OffersReply(
        request_id=request.request_id,
        objections=merge_not_offered_reasons(count, found),
        counted=tuple(each for name in sources for each in answers[name].label_counts_with_source(name)),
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
