"""Answers the supervisors of a pool's members: how many to start, which are idle, and which need a new process.

Each question says all that the pool needs, and holds for a few seconds. So either side may restart at any time.
`core/agent/demand.py` is the other end.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from itertools import islice

from quaestor_actors.core.balancing import loose_calls, stuck_calls
from quaestor_actors.core.balancing.blame import judge_death
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.calls import Death
from quaestor_actors.core.balancing.effects import Overrun, PollLoad
from quaestor_actors.core.balancing.members import KEEP_S, Member
from quaestor_actors.core.balancing.pool import Orders, Pool
from quaestor_actors.core.balancing.slot import HELD
from quaestor_actors.core.balancing.speed import is_slower
from quaestor_actors.core.member.state import Slots
from quaestor_actors.core.pool_question import ASK_INTERVAL_S, PoolAnswer, PoolQuestion
from quaestor_actors.util.recently_used import RecentlyUsed

OFFER_WAIT_S = 5.0
"""For so long, a member that serves counts as starting if the balancer does not offer it."""
FAILED_STARTS_WAIT_S = 10.0
"""How long a gateway's call waits while all members keep failing to start. Unlike other calls, it has no deadline."""
MAX_SPOILED = 1_000
FAILING_S = 600.0
"""For so long after its members have failed their calls, a host is woken last."""

_Key = tuple[str, str]
"""An agent and its host."""


@dataclass(slots=True)
class _Supply:
    question: PoolQuestion
    heard_at: float
    unoffered: dict[str, float]
    """The members that serve, and have never been offered, each since when."""
    woken: int = 0
    """By the answer to this question."""

    @property
    def resting(self) -> int:
        return self.question["resting"] - self.woken


class Supervisors:
    def __init__(self, pool: Pool, capacity: int) -> None:
        """`capacity` is assumed for a starting member, until a running one has shown it."""
        self._pool, self._capacity = pool, capacity
        self._supplies: dict[_Key, _Supply] = {}
        self._announced = Counter[_Key]()
        self._turns = Counter[_Key]()
        """How often each has woken members."""
        self._failed_at: dict[_Key, float] = {}
        self._spoiled: dict[str, str] = {}
        """The reasons, by address."""
        self._spoiled_at = RecentlyUsed[tuple[str, str], float](MAX_SPOILED)
        """When a member's last process was found spoiled, by its name and host."""
        self._checked_at = -math.inf

    def answer(self, question: PoolQuestion, now: float) -> PoolAnswer:
        wanted, limit_s = self._hear(question, now), question["max_call_s"]
        serving, closed = self._list_known(question["serving"]), self._list_known(question["closed"])
        if question.get("forgives"):
            self._pool.harm.forgive()
        verdicts = {each.address: self._check_calls(each, limit_s, now) for each in serving} if limit_s else {}
        slots = {each.address: self._check_closed(each, limit_s, now) for each in closed}
        crashes = (each for each in question.get("crashed", ()) if each[0] in self._pool.members)
        deaths = {each[0]: self._record_crash(*each, now=now) for each in crashes}
        judge = partial(judge_death, self._pool.harm, is_on_trial=question["is_on_trial"], now=now)
        held = {address: each.held for address, each in deaths.items()}
        held |= {address: stuck_calls.name_calls(each.slots) for address, each in verdicts.items()}
        doubted = [each for each in serving if each.is_doubted]
        for member in doubted:
            member.is_doubted = False
        # One with room left serves on until it is its turn.
        spoiled = self._spoiled | self._explain_loose(serving, now)
        blocked = self._explain_loose((each for each in serving if len(each.loose) >= each.slots), now)
        return PoolAnswer(
            wanted=wanted,
            idle_s={each.address: 0.0 if each.taken else now - each.used_at for each in serving},
            overruns={address: each.reason for address, each in verdicts.items() if each.reason},
            next_overrun_s=min((each.next_s for each in verdicts.values()), default=ASK_INTERVAL_S),
            taken=tuple(address for address, each in slots.items() if each is Slots.TAKEN),
            awaited=tuple(each.address for each in closed if stuck_calls.has_callers(each, limit_s, now)),
            given_up=tuple(address for address, each in slots.items() if each is Slots.GIVEN_UP),
            stuck=tuple(address for address, each in slots.items() if each is Slots.STUCK),
            answered_s={each.address: now - each.answered_at for each in serving},
            held={address: each for address, each in held.items() if each},
            blames={address: judge(each).value for address, each in deaths.items()},
            spoiled={at: spoiled[at] for at in question["serving"] if at in spoiled and at not in blocked},
            blocked=blocked,
            doubted=tuple(each.address for each in doubted),
        )

    def tick(self, now: float) -> bool:
        """Return whether the supervisors should ask at once."""
        has_news, self._pool.has_doubts = self._pool.has_doubts, False
        if now >= self._checked_at + ASK_INTERVAL_S:
            for member in self._pool.members.values():
                loose_calls.expire(member, self._pool.longest_s, now)
            has_news |= self._find_spoiled(now) or bool(self._explain_loose(self._pool.members.values(), now))
        if not self._supplies:
            return has_news
        if any(now >= each.heard_at + KEEP_S for each in self._supplies.values()):
            self._update_pool(now)
        if self._pool.waiting and self._supplies and not any(each.is_offered for each in self._pool.members.values()):
            self._refuse_hopeless(now)
        before, self._announced = self._announced, self._plan_starts(now)
        return has_news or not self._announced <= before

    def _explain_loose(self, members: Iterable[Member], now: float) -> dict[str, str]:
        reasons = {each.address: loose_calls.explain_replacement(each, self._pool.longest_s, now) for each in members}
        return {address: reason for address, reason in reasons.items() if reason}

    def _find_spoiled(self, now: float) -> bool:
        self._checked_at, before, self._spoiled = now, self._spoiled, {}
        offered = [each for each in self._pool.members.values() if each.is_offered]
        for member in offered:
            key, is_ejected = (member.offer.name, member.host), member.offer.share < 1
            # Its own finding does not count against a process.
            last_at = -math.inf if member.address in before else self._spoiled_at.get(key, -math.inf)
            for kind, each in member.streaks.items():
                if each.is_spoiled(is_ejected=is_ejected, is_alone=len(offered) == 1, spoiled_at=last_at, now=now):
                    self._spoiled[member.address] = f"it has failed its last {each.failures} calls of {kind}"
                    self._spoiled_at.pop(key, None)
                    self._spoiled_at.use(key, lambda: now)
        return bool(self._spoiled)

    def _record_crash(self, address: str, ended_at: float, was_killed: bool, *, now: float) -> Death:  # noqa: FBT001 - as in the question
        member = self._pool.members[address]
        death = member.death
        # A supervisor may ask again. And the death by an overrun is known while its process still retires.
        if death is None or (now >= member.kept_until if death.ended_at is None else death.ended_at != ended_at):
            slots = stuck_calls.list_crashed(member, now)
            suspects = stuck_calls.select_suspects(slots, now)
            death = member.death = self._pool.harm.record_death(member, suspects, was_killed=was_killed, now=now)
            death.held = stuck_calls.name_calls(slots)
        death.ended_at, member.kept_until = ended_at, now + KEEP_S
        return death

    def _refuse_hopeless(self, now: float) -> None:
        pool, questions = self._pool, [each.question for each in self._supplies.values()]
        has_given_up = all(each["has_given_up"] for each in questions)
        if has_given_up or all(each.get("keeps_failing") for each in questions):
            for call in [each for line in pool.waiting.iter_lines() for each in line if not each.is_stored]:
                if has_given_up or (call.is_proxied and now >= call.began_at + FAILED_STARTS_WAIT_S):
                    pool.refuse(call, End.REFUSED, pool.orders.obstacle, now=now)

    def _hear(self, question: PoolQuestion, now: float) -> int:
        """Replace what a supervisor has said before, and return how many members it should wake."""
        key = question["agent"], question["host"]
        before = self._supplies.get(key)
        known, unoffered = (before.question["serving"], before.unoffered) if before else ((), {})
        new = dict.fromkeys(set(question["serving"]).difference(known), now)
        supply = self._supplies[key] = _Supply(question, now, new | unoffered)
        self._update_pool(now)
        supply.woken, self._announced[key] = self._plan_starts(now)[key], 0
        self._turns[key] += bool(supply.woken)
        if serving := self._list_known(question["serving"]):
            self._failed_at[key] = now if all(each.is_failing for each in serving) else -math.inf
        return supply.woken

    def _list_known(self, addresses: Iterable[str]) -> list[Member]:
        return [self._pool.members[each] for each in addresses if each in self._pool.members]

    def _check_calls(self, member: Member, limit_s: float, now: float) -> stuck_calls.Verdict:
        verdict = stuck_calls.find_overrun(member, limit_s, now)
        self._tell_callers(member, verdict)
        if verdict.reason and (member.death is None or member.death.at < member.offered_at):
            member.death = self._pool.harm.record_death(member, verdict.slots, has_hung=True, now=now)
        if not verdict.reason and not verdict.next_s and member.has_reports:
            member.load.polled_at = min(member.load.polled_at, now)
            self._pool.effects.append(PollLoad(member.address))
        return verdict

    def _check_closed(self, member: Member, limit_s: float | None, now: float) -> Slots:
        member.kept_until = now + KEEP_S
        if not member.is_closed:
            return Slots.FREE
        if stuck_calls.has_running(member, limit_s, now):
            return Slots.TAKEN
        if limit_s:
            self._tell_callers(member, stuck_calls.blame(member, member.held, limit_s))
        if stuck_calls.may_finish_given_up(member, limit_s, now):
            return Slots.GIVEN_UP
        return Slots.STUCK if limit_s and stuck_calls.has_calls(member) else Slots.FREE

    def _tell_callers(self, member: Member, verdict: stuck_calls.Verdict) -> None:
        reason = f"{verdict.reason}, so the member at {member.address} is ended"
        self._pool.effects += [Overrun(each.call, reason) for each in verdict.slots if each.state in HELD]

    def _update_pool(self, now: float) -> None:
        self._supplies = {key: each for key, each in self._supplies.items() if now < each.heard_at + KEEP_S}
        pool, questions = self._pool, [each.question for each in self._supplies.values()]
        closed, shared = ({at for each in questions for at in each[kind]} for kind in ("closed", "shared"))
        pool.members.close(closed, shared=shared)
        failure = next((each["failure"] for each in questions if each["failure"]), "")
        is_starting = any(each["starting"] for each in questions)
        has_reserve = any(each.resting or self._count_coming(each, now) for each in self._supplies.values())
        pool.harm.resting_room = self._capacity * sum(each["resting"] for each in questions)
        pool.orders = Orders(
            is_stopped=bool(questions) and all(each.get("is_stopped") for each in questions),
            packs=any(each["is_on_demand"] for each in questions),
            obstacle=failure or ("a member is still starting" if is_starting else ""),
            rests_until=now + KEEP_S if has_reserve and not failure else now,
            max_call_s=max((each["max_call_s"] or 0.0 for each in questions), default=0.0),
            hosts=frozenset(each["host"] for each in questions if each["resting"] or each["starting"]),
        )

    def _count_coming(self, supply: _Supply, now: float) -> int:
        members = self._pool.members
        supply.unoffered = {
            address: since
            for address, since in supply.unoffered.items()
            if now < since + OFFER_WAIT_S and (address not in members or not members[address].is_offered)
        }
        return supply.question["starting"] + supply.woken + len(supply.unoffered)

    def _count_stranded(self, members: list[Member], now: float) -> int:
        """Count the calls of the clients that get no connection to any member. They do not wait, but try, or fail."""
        if not (addresses := [each.address for each in members]):
            return 0
        return sum(max(1, len(each.calls)) for each in self._pool.clients if not each.reaches_any(addresses, now))

    def _plan_starts(self, now: float) -> Counter[_Key]:
        """Return the members to wake for the calls that no free or starting one can take.

        They are on the fastest hosts, and there on the least busy. Equal hosts take turns, so each shows its speed.
        """
        pool, supplies, starts = self._pool, self._supplies, Counter[_Key]()
        coming = sum(self._count_coming(each, now) for each in supplies.values())
        members = pool.members.list_open()
        self._capacity = min((each.offer.capacity for each in members), default=self._capacity)
        free = sum(max(0, each.slots - each.taken) for each in members)
        most = free + self._capacity * (coming + sum(each.resting for each in supplies.values()))
        waiting = len(list(islice(pool.iter_wanting(now), most))) if pool.harm else len(pool.waiting)
        lacking = max(waiting - free, self._count_stranded(members, now)) - self._capacity * coming
        able = [key for key, each in supplies.items() if each.resting] if lacking > 0 else []
        busy = pool.members.measure_hosts() if len(able) > 1 else {}
        kind = next((line[0].telling_kind for line in pool.waiting.iter_lines()), pool.kinds.all)
        times = {key: kind.speeds.rank_agent(*key) for key in able}
        faster = {key: sum(is_slower(times[key], each) for each in times.values()) for key in able}

        def rank(key: _Key) -> tuple[bool, int, float, float, int, _Key]:
            awake = len(supplies[key].question["serving"]) + supplies[key].question["starting"] + supplies[key].woken
            share = (awake + starts[key]) / (awake + supplies[key].resting)
            is_failing = now < self._failed_at.get(key, -math.inf) + FAILING_S
            return is_failing, faster[key], share, busy.get(key[1], 0.0), self._turns[key], key

        while lacking > 0 and (able := [key for key in able if supplies[key].resting > starts[key]]):
            starts[min(able, key=rank)] += 1
            lacking -= self._capacity
        return starts
