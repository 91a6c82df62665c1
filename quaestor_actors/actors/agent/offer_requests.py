"""Asks the root what the balancers know about the new processes of an agent, for as long as its group needs that."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.offers import OffersReply, OffersWanted
from quaestor_actors.core.agent import failing_calls
from quaestor_actors.core.agent.failing_calls import LOOK_EVERY_S, Look, Watched
from quaestor_actors.core.agent.offers import Answer
from quaestor_actors.core.agent.state import CallsCounted, Group, OffersAnswered
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Member, MemberState, own_name
from quaestor_actors.core.offer_question import DEPARTED, MOST_REPLACED, OfferQuestion

WAKE_KEY = "offers"

DELAYS_S = (0.02, 1.0)
"""The next request follows an objection after a fifth of the time for which that has lasted, within these limits."""

REPLY_TIMEOUT_S = 3.0
"""The root replies sooner, unless a message is lost."""

MOST_PROCESSES = 32
"""So many are in one request. Each takes the time of every balancer."""


class OfferRequests:
    """The requests of one agent. At most one is under way."""

    def __init__(self, owner: TreeActor, locate: Callable[[Member], tuple[Registration, ...]]) -> None:
        """Take the agent's supervisor, which gets `WAKE_KEY`, and a function that returns a process's registrations."""
        self._owner = owner
        self._locate = locate
        self._number = 0
        self._asked: dict[tuple[str, int], int] = {}
        """The names and incarnations of the processes in the last request, each with the number of its questions."""
        self._watched: tuple[Watched, ...] | None = None
        """The locations whose calls the last request wants; None: no change compares calls."""
        self._change = 0
        self._is_under_way = False
        self._due_at = 0.0

    def follow(self, group: Group, *, is_offered: bool) -> None:
        """Send a request if the group needs one, and it is due. Call this after each decision and at `WAKE_KEY`.

        Args:
            group: the agent.
            is_offered: whether any balancer gets its members.
        """
        watched = self._list_watched(group) if is_offered and group.trial.compares_calls else None
        if not group.offers.asked and watched is None:
            if self._asked or self._watched is not None:
                self._asked, self._watched, self._is_under_way = {}, None, False
                self._owner.wake_at(WAKE_KEY, None)
            return
        processes = [each for name in group.offers.asked[:MOST_PROCESSES] if (each := group.find(name)) is not None]
        has_new = any((each.member_id, each.incarnation) not in self._asked for each in processes)
        # The calls of a location count from the first look at it.
        has_new = has_new or not set(watched or ()) <= set(self._watched or ())
        now = self._owner.outside.clock()
        if now >= self._due_at or (has_new and not self._is_under_way):
            self._watched, self._change = watched, group.trial.number
            questions = {(each.member_id, each.incarnation): self._list_questions(each, group) for each in processes}
            self._asked = {process: len(found) for process, found in questions.items()}
            self._number, self._is_under_way, self._due_at = self._number + 1, True, now + REPLY_TIMEOUT_S
            places = [each.place for each in watched or ()]
            wanted = OffersWanted(
                agent=self._owner.identity.name,
                request_id=self._request_id,
                questions=tuple(question for found in questions.values() for question in found),
                watched=tuple(dict.fromkeys([*places, *((service, DEPARTED) for service, _ in places)])),
                is_new=not group.trial.former,
            )
            self._owner.send(self._owner.parent, wanted)
        self._owner.wake_at(WAKE_KEY, self._due_at)

    def take(self, reply: OffersReply, group: Group) -> tuple[OffersAnswered | CallsCounted, ...]:
        """Return the events for a reply; none if it is outdated."""
        if not self._is_under_way or reply.request_id != self._request_id:
            return ()
        now, (shortest_s, longest_s) = self._owner.outside.clock(), DELAYS_S
        since = min((each.since for each in group.offers.objections.values()), default=now)
        is_awaited = self._asked and not group.trial.is_doubted
        delay_s = min(max(shortest_s, (now - since) / 5), longest_s) if is_awaited else LOOK_EVERY_S
        self._is_under_way, self._due_at = False, now + delay_s
        objections, answers = iter(reply.objections), []
        for (name, incarnation), count in self._asked.items():
            found = [each for each in islice(objections, count) if each]
            answers.append(Answer(member_id=name, incarnation=incarnation, objection=found[0] if found else ""))
        answered = OffersAnswered(answers=tuple(answers))
        if self._watched is None:
            return (answered,)
        return answered, CallsCounted(change=self._change, look=Look(watched=self._watched, counted=reply.counted))

    @property
    def _request_id(self) -> str:
        return f"{self._owner.identity.incarnation}.{self._number}"

    def _list_watched(self, group: Group) -> tuple[Watched, ...]:
        return tuple(
            Watched((at.service_name, at.address), version, own_name(process.member_id), process.incarnation)
            for process, version in failing_calls.list_processes(group.trial, group.everyone)
            for at in (each.location for each in self._locate(process))
        )

    def _list_questions(self, process: Member, group: Group) -> list[OfferQuestion]:
        """Compare a successor with its member, and a member with the other members, which may stop next."""
        name = own_name(process.member_id)
        if name != process.member_id:
            others = [group.members[name]]
        else:
            settled = (each for other, each in group.members.items() if other not in group.offers.unconfirmed)
            others = list(islice((each for each in settled if each.state is MemberState.SERVING), MOST_REPLACED))
        replaced = tuple(dict.fromkeys(each.location.address for other in others for each in self._locate(other)))
        locations = (each.location for each in self._locate(process))
        return [OfferQuestion(service=at.service_name, address=at.address, replaced=replaced) for at in locations]
