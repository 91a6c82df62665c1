"""The tries that have harmed a pool, by input and by caller. `restraint.py` and `blame.py` draw the consequences.

A try does harm if its caller has left while its member still works on it, or if the member's process has died of it.
An *input* is the digest of a request. That of a stream is unknown, and empty.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence
from operator import attrgetter

from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.calls import Call, Caller, Death, Slot
from quaestor_actors.core.balancing.kinds import Kind
from quaestor_actors.core.balancing.members import SLOW_EXIT_S, Member, Members
from quaestor_actors.core.balancing.slot import HELD, SlotState
from quaestor_actors.util.recently_used import RecentlyUsed

MAX_DEATHS = 2
"""An input is refused when it has cost so many processes."""
MAX_NEW_SUSPECTS = 3
"""If more inputs cost processes without an answer between them, any input may do that. The later are not refused."""
ROUND_S = 2.0
"""A person or a script kills all members within so long."""
SERVED_S = 60.0
"""For so long after an answer, its caller is protected from the others."""
DEATH_NEWS_S = 1.0
"""Within so long after a connection has broken, a supervisor has usually told of a crash."""
MAX_INPUTS, MAX_SUSPECTS, MAX_SERVED_CALLERS = 10_000, 1_000, 8


class Harm:
    def __init__(self, members: Members, memory_s: float) -> None:
        """With a `memory_s` of 0, it records nothing."""
        self.members, self.memory_s = members, memory_s
        self.by_input = RecentlyUsed[bytes, list[Slot]](MAX_SUSPECTS)
        self.by_caller = RecentlyUsed[Caller, list[Slot]](MAX_SUSPECTS)
        self.deaths: list[Death] = []
        self.served = RecentlyUsed[Caller, None](MAX_SERVED_CALLERS)
        """The callers that were answered last."""
        self.resting_room = 0
        """The slots that members on demand would add."""
        self.has_news = False
        """A waiting call may have to be refused."""
        self._answered = RecentlyUsed[bytes, float](MAX_INPUTS)
        self.answered_earlier: Collection[bytes] = ()
        """The inputs that the previous release has answered."""
        self._releases: set[str] = set()

    def __bool__(self) -> bool:
        return bool(self.by_input or self.by_caller)

    def watch(self, slot: Slot) -> None:
        """Hear that a try is abandoned, cut, overdue or stored, or that its process has died."""
        if self.memory_s:
            of_input = [self.by_input.use(slot.call.input, list)] if slot.call.input else []
            for slots in *of_input, self.by_caller.use(slot.call.caller, list):
                if slot not in slots:
                    slots.append(slot)

    def record_death(
        self, member: Member, slots: Sequence[Slot], *, has_hung: bool = False, was_killed: bool = False, now: float
    ) -> Death:
        """`slots` are those whose calls may be the cause. An input that was answered a while ago is not."""
        suspects = [each for each in slots if now >= self.find_answer(each.call) + self.memory_s]
        death = Death(
            at=min([now, *(each.left_at for each in slots if each.is_cut)]),
            release=member.offer.release,
            room=member.offer.capacity,
            has_hung=has_hung,
            was_killed=was_killed,
            had_worked=any(member.has_answered(each.call.telling_kind.name) for each in slots),
            suspects=suspects,
        )
        self.deaths, self.has_news = [*self.deaths[-MAX_SUSPECTS:], death], True
        kills = [each for each in self.deaths if each.was_killed and now < each.at + ROUND_S]
        if len({frozenset(one.call.input for one in each.suspects) for each in kills}) > 1:
            for each in kills:
                each.is_in_round = True
        for slot in slots:
            slot.is_abandoned = slot.is_cut = False
        for slot in suspects:
            slot.death = death
            self.watch(slot)
        for slot in list(suspects):
            for first in self._list_new_suspects(slot.call.telling_kind)[MAX_NEW_SUSPECTS:]:
                self._give_another_try(first)
        return death

    def _list_new_suspects(self, kind: Kind) -> list[Slot]:
        """Return the first fatal try of each input that has ended a process alone, and none before a kind's answer."""
        new = []
        for key, slots in self.by_input.items():
            fatal = list_deaths_in_turn(slots)
            deaths = [each.death for each in fatal if each.death is not None]
            is_new = deaths and kind in fatal[-1].call.kinds and deaths[0].at > kind.answered_at
            if is_new and any(each.has_only(key) for each in deaths):
                new.append(fatal[0])
        return sorted(new, key=attrgetter("since"))

    def _give_another_try(self, first: Slot) -> None:
        self._clear(each for each in self.by_input[first.call.input] if each is not first)

    def _clear(self, slots: Iterable[Slot]) -> None:
        for slot in slots:
            if slot.death is not None:
                slot.death.suspects.remove(slot)
                slot.death, self.has_news = None, True

    def record_answer(self, slot: Slot, end: End, now: float) -> None:
        """An answer clears its input. An error of the caller shows nothing, because the work may not have begun."""
        call = slot.call
        if end is End.REJECTED or not self.memory_s:
            return
        if self.deaths and self.deaths[-1].at > call.kinds[-1].answered_at:
            # One such input is probably bad. Several may have met an outage, which is over now.
            new = self._list_new_suspects(call.kinds[-1])
            for each in new if len(new) > 1 else ():
                self._give_another_try(each)
        for kind in call.kinds:
            kind.answered_at = now
        self._clear(self.by_input.get(call.input, ()))
        if end is End.ANSWERED:
            caller, (most, most_at) = call.caller, call.caller.peak
            caller.answered_at = now
            if caller.calls + 1 >= most or now >= most_at + SERVED_S:
                caller.peak = caller.calls + 1, now
            self.served.use(caller, lambda: None)
            if call.input:
                self._answered.use(call.input, float)
                self._answered[call.input] = now

    def follow_members(self, *, new_processes: int) -> None:
        """A deploy forgives the deaths of a release, as soon as the members have only other releases."""
        for death in [each for each in self.deaths if not each.is_replaced][:new_processes]:
            death.is_replaced = True
        if releases := {each.offer.release for each in self.members.values() if each.is_offered}:
            if self._releases - releases:
                self.answered_earlier, self._answered = self._answered, RecentlyUsed(MAX_INPUTS)
            for death in self.deaths:
                death.is_forgiven |= death.release not in releases
            self._releases = releases

    def forgive(self) -> None:
        self.by_input.clear()
        self.by_caller.clear()

    def prune(self, now: float) -> None:
        """A death is kept beyond its refusals, so that an input which is tried again costs only one more process."""
        since = now - 2 * self.memory_s
        self.deaths = [each for each in self.deaths if each.at > since]
        running = {each.call.input for member in self.members.values() for each in member.held} if self else set()

        def matters(slot: Slot) -> bool:
            if slot.death is not None:
                return slot.death.at > since or slot.call.input in running
            is_watched = slot.state in HELD and (slot.is_overdue or slot.call.is_stored)
            return is_watched or self.still_runs(slot) or self.awaits_news(slot, now)

        for table in self.by_input, self.by_caller:
            for key, slots in list(table.items()):
                slots[:] = filter(matters, slots)
                if not slots:
                    del table[key]  # type: ignore[arg-type] # it is a key of that table

    # What it knows

    def find_answer(self, call: Call) -> float:
        """Return when a call's input was last answered."""
        return self._answered.get(call.input, -math.inf)

    def list_fatal(self, call: Call) -> list[Slot]:
        return list_deaths_in_turn(self.by_input.get(call.input, ()))

    def still_runs(self, slot: Slot) -> bool:
        """Return whether a member may work on a try that its caller has left. Without load reports, that is a guess."""
        if not slot.is_abandoned or slot.state is SlotState.FREE:
            return False
        if slot.state in HELD:
            return True
        member = self.members.find(slot.address)
        return member.is_offered and (member.has_reports or slot.left_at > member.load.responded_at)

    def takes_room(self, slot: Slot) -> bool:
        return self.still_runs(slot) and (slot.state in HELD or self.members.find(slot.address).has_reports)

    def awaits_news(self, slot: Slot, now: float) -> bool:
        if not slot.is_cut or (member := self.members.get(slot.address)) is None:
            return False
        return now < slot.left_at + (DEATH_NEWS_S if member.is_offered else SLOW_EXIT_S)


def list_deaths_in_turn(slots: Iterable[Slot]) -> list[Slot]:
    """Return the tries that have cost a process, each after the last one's death. One `pkill` counts only once."""
    found, last_at = [], -math.inf
    for slot in sorted(slots, key=lambda each: each.since):
        if slot.death is not None and not slot.death.is_forgiven and slot.since >= last_at:
            found.append(slot)
            last_at = slot.death.at + ROUND_S * slot.death.is_in_round
    return found
