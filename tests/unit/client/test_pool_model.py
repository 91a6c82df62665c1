"""Draws calls and faults for the real logic of clients and balancers, and judges by what the members really run."""

import math
import random
import statistics
from functools import partial
from itertools import permutations
from types import SimpleNamespace

import grpc
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.profiles import examples, story_counts
from support.simple_pool import POLL, WAY_S, WORK, Call, Request, World
from support.spans import Spans

from quaestor_actors.client.retries import REDISCOVERY_DELAY_S
from quaestor_actors.client.routing import CONNECT_PATIENCE_S
from quaestor_actors.core.balancing.calls import MAX_YIELD_S
from quaestor_actors.core.balancing.ejection import FAILURE_MEMORY_S, MAX_EJECTION_S, MIN_FAILURES_TO_EJECT, MIN_STREAK
from quaestor_actors.core.balancing.shortest_first import DELAY_FACTOR
from quaestor_actors.core.spec import CallOrder, ServiceSpec

HAND_OVER_S = 10 * WAY_S
LAPSE_S = 0.5
"""The longest that one unused slot, or a late word of an abandoned call, may keep a member idle."""
RECOVERY_S = 4.0
"""After a fault, a client may have lost its stream or yield, and clients may be at different balancers."""
PATIENT_S = 600
"""A timeout that no backlog of a story comes near."""

SHAPES = st.fixed_dictionaries(
    {
        "members": st.integers(1, 3),
        "capacity": st.integers(1, 2),
        "has_sdk": st.booleans(),
        "services": st.integers(1, 2),
        "balancers": st.integers(1, 2),
        "clients": st.sampled_from([2, 1, 3]),
        "order": st.sampled_from(CallOrder),
    }
).map(lambda shape: shape if shape["has_sdk"] else {**shape, "services": 1})

SMALL = {"members": 1, "capacity": 1, "has_sdk": True, "services": 1, "balancers": 1, "clients": 2}

_NUMBERS = st.integers(0, 2)
_SECONDS = st.sampled_from([0.2, 2, 5])
_CALLS = _NUMBERS, _NUMBERS, st.integers(1, 8), st.sampled_from([0.3, 0.02, 1, 4])
_CALLERS = st.sampled_from(["first", "second", ""])
STEPS = {
    "call": st.tuples(*_CALLS),
    "idempotent": st.tuples(*_CALLS),
    "request": st.tuples(*_CALLS, _CALLERS),
    "bad_request": st.tuples(*_CALLS, _CALLERS),
    "leave": st.tuples(*_CALLS, _CALLERS, st.sampled_from([0.03, 0.5])),
    "retry": st.tuples(_NUMBERS, _NUMBERS, st.sampled_from(["first", ""])),
    "stream": st.tuples(*_CALLS, st.sampled_from([0, 1])),
    "cancel_stream": st.tuples(*_CALLS, st.sampled_from([0.03, 0.5])),
    "background": st.tuples(*_CALLS),
    "fail": st.tuples(*_CALLS),
    "break_member": st.tuples(_NUMBERS),
    "hurry": st.tuples(*_CALLS, st.sampled_from([0.05, 0.5, 3])),
    "cancel": st.tuples(*_CALLS, st.sampled_from([0.03, 0.5])),
    "block": st.tuples(_NUMBERS, _SECONDS),
    "pause": st.tuples(_NUMBERS, _SECONDS),
    "cut": st.tuples(_NUMBERS, _SECONDS, st.sampled_from(["CONNECTING", "TRANSIENT_FAILURE"])),
    "delay_reports": st.tuples(st.sampled_from([0.1, 1])),
    "replace_member": st.tuples(_NUMBERS),
    "kill_balancer": st.tuples(_NUMBERS, _SECONDS),
    "hang_balancer": st.tuples(_NUMBERS, _SECONDS),
    "partition": st.tuples(_NUMBERS, _NUMBERS, _NUMBERS, _SECONDS),
}


def draw_steps(faults):
    """Half of the steps make calls. Each is followed by some seconds."""
    names = st.just("call") | st.sampled_from(["call", *sorted(faults)])
    step = names.flatmap(lambda name: st.tuples(st.just(name), STEPS[name], st.sampled_from([0.1, 0.02, 1])))
    return st.lists(step, min_size=2, max_size=12)


# Few kinds of faults at once leave few excuses.
STORIES = st.sets(st.sampled_from(sorted(STEPS)), max_size=3).flatmap(draw_steps)


class Story:
    """Performs the steps, and notes for how long each of them excuses what."""

    def __init__(self, world):
        self.world, self.idle_since = world, {}
        self.blind = Spans()
        """No balancer can know which members are free."""
        self.outages = Spans()
        """A client may be without a balancer, or at another one."""
        self.unordered = Spans()
        """Calls may pass each other."""
        self.late_reports, self.replacements = Spans(), Spans()
        self.troubles = {each: Spans() for each in world.clients}
        """The client hangs or gets no connection, or yields after that."""
        self.retries_until = 0.0
        self.delays = []
        """How late the message may be by which a call tells its age, and until when. It counts as so much younger."""

    def play(self, steps):
        for name, arguments, pause_s in steps:
            getattr(self, name)(*arguments)
            self.world.run(pause_s, self.check_idle)
        end = self.world.now + PATIENT_S / 2
        while not self.is_quiet():
            assert self.world.now < end, f"calls do not end: {[each for each in self.world.calls if not each.ends]}"
            self.world.run(1, self.check_idle)
        self.world.run(HAND_OVER_S)

    def is_quiet(self):
        world = self.world
        calm_at = max(self.retries_until, self.blind.end, *(each.end for each in self.troubles.values()))
        return (
            world.now > calm_at
            and all(each.ends for each in world.calls)
            and not any(each.present for each in world.members)
            and not any(each.tries.attempt for each in world.calls)
        )

    # Steps

    def call(self, client, service, count, work_s, *, cancel_s=None, kind=Call, **options):
        client, service = _pick(self.world.clients, client), _pick(self.world.services, service)

        def make():
            call = kind(
                client, service, work_s=work_s, **{"timeout_s": PATIENT_S, "size": int(1000 * work_s), **options}
            )
            if cancel_s is not None:
                client.loop.call_later(cancel_s, call.cancel)

        for _ in range(count):
            client.loop.call_soon_threadsafe(make)

    def idempotent(self, *arguments):
        self.call(*arguments, is_idempotent=True)

    def request(self, *arguments, **options):
        self.call(*arguments[:-1], kind=Request, caller=arguments[-1], **options)

    def bad_request(self, *arguments):
        self.request(*arguments, fails=True)

    def leave(self, *arguments):
        self.request(*arguments[:-1], cancel_s=arguments[-1])

    def retry(self, client, service, caller):
        """A caller gives one long call up three times. Without a name, it is a channel."""
        data, options = str(self.world.now).encode(), {"kind": Request, "caller": caller} if caller else {}
        for number in range(3):
            send = partial(self.call, client, service, 1, 4, cancel_s=0.5, data=data, **options)
            self.world.at(self.world.now + 0.7 * number, send)
        self.retries_until = self.world.now + 2

    def stream(self, *arguments):
        self.call(*arguments[:-1], reads_s=arguments[-1])

    def cancel_stream(self, *arguments):
        self.call(*arguments[:-1], reads_s=0, cancel_s=arguments[-1])

    def background(self, *arguments):
        self.call(*arguments, is_background=True)

    def break_member(self, number):
        _pick(self.world.members, number).is_broken = True

    def fail(self, *arguments):
        self.call(*arguments, fails=True)

    def hurry(self, *arguments):
        self.call(*arguments[:-1], timeout_s=arguments[-1])

    def cancel(self, *arguments):
        self.call(*arguments[:-1], cancel_s=arguments[-1])

    def block(self, client, seconds):
        self._trouble(client, seconds).loop.hold(seconds)
        if not self.world.has_sdk:
            # Only the client knows that a call has ended there.
            self._span(self.blind, seconds + LAPSE_S)

    def pause(self, client, seconds):
        self.block(client, seconds)
        _pick(self.world.clients, client).reader.hold(seconds)

    def cut(self, client, seconds, state):
        client = self._trouble(client, seconds)
        client.cut_until, client.cut_state = self.world.now + seconds, grpc.ChannelConnectivity[state]

    def delay_reports(self, seconds):
        self.world.reports.hold(seconds)
        for spans in self.blind, self.late_reports:
            self._span(spans, seconds + LAPSE_S)

    def replace_member(self, number):
        self.world.replace_member(number % len(self.world.members))
        # For a second, a call stays away from the members at which it has failed.
        for spans in self.blind, self.unordered, self.replacements:
            self._span(spans, 1 + LAPSE_S)

    def kill_balancer(self, number, seconds):
        world, was_calm = self.world, not self.blind.touch(self.world.now)
        world.kill_balancer(_pick(list(world.balancers), number), for_s=seconds)
        for spans in self.blind, self.outages:
            self._span(spans, seconds + RECOVERY_S)
        # With a second balancer, the order holds until clients begin to return to the first.
        has_other = len(world.balancers) > 1 and was_calm
        self.unordered.add(world.now + has_other * seconds, self.blind.end)

    def hang_balancer(self, number, seconds):
        _pick(list(self.world.balancers.values()), number).lane.hold(seconds)
        self._delay_messages(seconds)

    def partition(self, client, balancer, direction, seconds):
        ways = _pick(list(_pick(self.world.clients, client).ways.values()), balancer)
        _pick(ways, direction).hold(seconds)
        self._delay_messages(seconds)

    def _delay_messages(self, seconds):
        self.delays.append((seconds, self.world.now + seconds + RECOVERY_S))
        for spans in self.blind, self.outages, self.unordered:
            self._span(spans, seconds + RECOVERY_S)

    def _trouble(self, number, seconds):
        self._span(self.troubles[client := _pick(self.world.clients, number)], seconds + RECOVERY_S)
        return client

    def _span(self, spans, seconds):
        spans.add(self.world.now, self.world.now + seconds)

    # Invariants

    def check_capacity(self):
        self.world.check_capacity(self.outages)
        for at, call in self.world.gated:
            # A report does not say which of several calls is missing, so the slot of another may return.
            is_unsure = self.world.capacity > 1 and any(self._may_yield(each, at) for each in self.world.clients)
            is_blind = self.outages.touch(at) or self.late_reports.touch(at)
            assert is_unsure or is_blind, f"{call} was sent to a full member at {at}"

    def check_idle(self):
        world = self.world
        roomy = [each for each in world.members if len(each.running) < each.capacity]
        # Without a balancer, nobody knows whether a server without a gate is free.
        waiting = self._list_waiting() if roomy and (world.has_sdk or not self.outages.touch(world.now)) else []
        idle = [each for each in roomy if waiting and not self._may_idle(each, waiting)]
        self.idle_since = {each: max(self.idle_since.get(each, world.now), each.began_at) for each in idle}
        for member, since in self.idle_since.items():
            is_brief = world.now <= since + HAND_OVER_S or world.now <= since + self._find_idle_limit_s(since)
            assert is_brief, f"member {member.port} idles since {since} while a healthy client's call waits"

    def _list_waiting(self):
        now, gated = self.world.now, {call for _, call in self.world.gated}
        waiting = (each for each in self.world.calls if not each.starts and not each.ends and each not in gated)
        abandoned = self._list_abandoned(now)
        waiting = (each for each in waiting if not self._may_be_held_back(each, abandoned))
        return [] if self.blind.touch(now) else [each for each in waiting if not self.troubles[each.client].touch(now)]

    def _list_abandoned(self, at):
        return [
            each
            for each in self.world.calls
            if (each.is_cancelled or not _is_patient(each))
            and any(began_at <= at <= began_at + each.work_s + LAPSE_S for began_at in each.starts)
        ]

    def _may_be_held_back(self, call, abandoned):
        """A repeat waits for its abandoned try, and a caller for its abandoned calls, if it is not the only one."""
        abandoned = [each for each in abandoned if each.service == call.service]
        if call.tries.input and any(each.tries.input == call.tries.input for each in abandoned):
            return True
        callers = (_get_caller(each) for each in self.world.calls if each.service == call.service)
        return _get_caller(call) in map(_get_caller, abandoned) and any(each != _get_caller(call) for each in callers)

    def check_repeats(self):
        seen = [each for each in self.world.calls if each.tries.input]
        for first, repeat in permutations([each for each in seen if each.starts], 2):
            times = first.began_at, repeat.starts[0]
            excuses = self.blind, self.outages, self.late_reports, self.replacements, self.troubles[first.client]
            if first.tries.input == repeat.tries.input and not any(each.touch(*times) for each in excuses):
                is_beside = first.starts[0] < repeat.starts[0] < first.starts[0] + first.work_s
                assert not is_beside or first.has_met_broken, f"{repeat} has run beside {first}"

    def _find_idle_limit_s(self, since):
        """A troubled client, a call that was given up, and an unread stream may each have a slot that seems used."""
        is_troubled = any(each.touch(since, self.world.now) for each in self.troubles.values())
        recent = [each for each in self.world.calls if _find_last_moment(each) >= since - LAPSE_S]
        has_left = any(each.is_cancelled or each.deadline <= self.world.now for each in recent)
        unread = [each.reads_s for each in recent if each.reads_s and each.starts]
        reads_s = LAPSE_S * bool(unread) if self.world.has_sdk else max(unread, default=0)
        # A retry pauses once before it goes to the member that it has failed to reach, however long ago.
        pause_s = REDISCOVERY_DELAY_S * any(each.tries.wait_reason and not each.starts for each in recent)
        # A call of which the balancer has learned late gets a grant that has lapsed, and asks again.
        late_s = HAND_OVER_S * sum(self.outages.touch(each.began_at) for each in self._list_waiting())
        return HAND_OVER_S + max(2 * LAPSE_S * is_troubled, LAPSE_S * has_left, reads_s, pause_s, late_s)

    def _may_idle(self, member, waiting):
        """A member that fails calls may, while a sibling does better, or has yet to show how it does."""
        siblings = [each for each in self.world.members if each is not member]
        own_failures = min(member.failures_by_caller[each.service, _get_caller(each)] for each in waiting)
        is_failing = max([own_failures, *member.failures_in_a_row.values()]) >= MIN_FAILURES_TO_EJECT
        if is_failing and any(each.running or self.world.now < each.began_at + HAND_OVER_S for each in siblings):
            return True
        return any(
            at.port == member.port and any(each.failures_in_a_row[at.service_name] < MIN_STREAK for each in siblings)
            for balancer in self.world.balancers.values()
            for at in balancer.traffic.list_ejected()
        )

    def check_order(self):
        gated = {call for _, call in self.world.gated}
        patient = [each for each in self.world.calls if each.starts and _is_patient(each) and each not in gated]
        failed = [each for each in self.world.calls if each.ends[0][1].name in {"INTERNAL", "DEADLINE_EXCEEDED"}]
        for earlier, later in permutations(patient, 2):
            at = later.starts[0]
            if earlier.starts[0] <= at + HAND_OVER_S or self.unordered.touch(at - HAND_OVER_S, at):
                continue
            known = [each for each in failed if at - MAX_EJECTION_S <= each.ends[0][0] <= at]
            # A member is ejected only for the service whose calls it has failed. Each changes its balancer alone.
            is_apart = earlier.service != later.service and (known or self.outages.touch(at))
            # A caller that has found a member failing leaves it to others.
            is_left = _get_caller(earlier) != _get_caller(later) and _get_caller(earlier) in map(_get_caller, known)
            is_excused = is_apart or is_left or self._may_yield(earlier.client, at)
            if not (is_excused or self._may_be_held_back(earlier, self._list_abandoned(at))):
                assert not self._goes_first(earlier, later), f"{later} has passed {earlier}"

    def _may_yield(self, client, at):
        """A client lets others go first after it has left a slot unused, also by reading a stream late."""
        unread = (each for each in self.world.calls if each.client is client and each.reads_s and each.starts)
        is_slow = any(each.starts[0] + each.work_s <= at <= each.ends[0][0] + MAX_YIELD_S for each in unread)
        return is_slow or self.troubles[client].touch(at - HAND_OVER_S, at)

    def _goes_first(self, call, other):
        """Return whether a call that waits should have got the slot of another."""
        made_at = call.began_at + HAND_OVER_S + sum(late_s for late_s, until in self.delays if call.began_at <= until)
        if call.is_background != other.is_background:
            return other.is_background and made_at < other.starts[0]
        if other.began_at <= made_at + self._find_longest_delay_s(other.starts[0]):
            return False
        line = [
            each
            for each in self.world.calls
            if _get_line(each) == _get_line(call)
            and each.began_at <= other.starts[0] <= (each.starts[-1] if each.starts else each.ends[0][0]) + HAND_OVER_S
        ]
        # A longer line may be a backlog.
        ejects = any(each.fails or each.has_met_broken or not _is_patient(each) for each in self.world.calls)
        return other in line or len(line) <= (1 if ejects else len(self.world.members) * self.world.capacity)

    def _find_longest_delay_s(self, at):
        """No call is expected to take twice as long as the longest that has ended."""
        ended = (each for each in self.world.calls if each.starts and each.ends[0][0] <= at)
        longest_s = max((each.ends[0][0] - each.starts[0] + LAPSE_S for each in ended), default=0)
        return DELAY_FACTOR * 2 * longest_s * (self.world.order == CallOrder.SHORTEST_FIRST)

    def check_ends(self):
        for call in self.world.calls:
            ((ended_at, code),) = call.ends
            if not isinstance(call, Request):
                assert ended_at <= max(call.deadline, call.client.loop.held_until) + HAND_OVER_S, f"{call} is late"
            allowed = {
                "OK": not (call.fails or call.has_met_broken),
                "INTERNAL": call.fails or call.has_met_broken,
                "CANCELLED": call.is_cancelled,
                "DEADLINE_EXCEEDED": not _is_patient(call),
                # A call that has lost two members may be what ends them.
                "UNAVAILABLE": call.lost_members > call.may_repeat or self._is_cut_off(call),
            }
            assert allowed[code.name], f"{call} is lost"

    def _is_cut_off(self, call):
        """A channel gives up on members to which it gets no connection. A gateway goes on trying."""
        is_cut = call.client.cut_until > call.began_at and self.troubles[call.client].touch(call.ends[0][0])
        return is_cut and not isinstance(call, Request)

    def check_counts(self):
        """Each call has one record, with its result. The manual excepts the calls that an outage touches."""
        words = {"OK": "answered", "CANCELLED": "cancelled", "DEADLINE_EXCEEDED": "expired"}
        for call in self.world.calls:
            ((ended_at, code),) = call.ends
            records = [each for each in self.world.counted if each.id == call.tries.request_id]
            if self.outages.touch(call.began_at, max(ended_at, _find_last_moment(call)) + HAND_OVER_S):
                assert len(records) <= 2, f"{call} has {records}"
                continue
            assert len(records) == 1, f"{call} has {records}"
            (record,) = records
            # The queue ends a call at its deadline, if its client hangs then.
            # A call that is followed beyond its caller's end may yet fail.
            has_failed_later = record.result == "failed" and call.freed_at > ended_at
            if not self.troubles[call.client].touch(call.deadline) and not has_failed_later:
                assert record.result.partition("_")[0] == words.get(code.name, "failed"), f"{call} has {record}"
                assert (record.method, record.tries >= len(call.starts)) == (call.method, True), f"{call} has {record}"

    def check_second_round(self):
        world, rounds, work_s = self.world, 4, 0.2
        for member in world.members:
            member.is_broken = False
        world.run(RECOVERY_S + FAILURE_MEMORY_S * any(each.fails or each.has_met_broken for each in world.calls))
        first, began = len(world.calls), world.now
        for number in range(rounds * len(world.members) * world.capacity):
            self.call(number, number // 2, 1, work_s)
        world.run(rounds * (work_s + HAND_OVER_S))
        late = [each for each in world.calls[first:] if not each.ends or each.ends[0][1].name != "OK"]
        assert late == [], f"a second round from {began} lacks slots"


def _pick(items, number):
    return items[number % len(items)]


def _is_patient(call):
    return call.deadline - call.began_at > PATIENT_S / 2


def _find_last_moment(call):
    """Return when both a call's client and its member were done with it."""
    return max([call.ends[0][0], *(at + call.work_s for at in call.starts)]) if call.ends else math.inf


def _get_caller(call):
    return call.caller or call.client


def _get_line(call):
    return call.client, call.caller, call.service, call.is_background


def judge(shape, steps):
    with World(**shape).running() as world:
        story = Story(world)
        story.play(steps)
        world.check_once()
        story.check_capacity()
        story.check_order()
        story.check_repeats()
        story.check_ends()
        story.check_counts()
        story.check_second_round()


@pytest.mark.parametrize("stories", story_counts(100))
def test__pool__keeps_its_promises_through_faults(stories):
    settings(max_examples=stories)(given(SHAPES, STORIES)(judge))()


HARD_STORIES = [
    # A client blocks while its calls wait: briefly, and until it has lost its slots.
    (SMALL, [("call", (0, 0, 3, 0.3), 0.1), ("call", (1, 0, 3, 0.3), 0.1), ("block", (0, 2), 0.1)]),
    (SMALL, [("call", (0, 0, 3, 0.3), 0.1), ("call", (1, 0, 3, 4), 0.1), ("block", (0, 5), 0.1)]),
    # A call is cancelled before a load report shows it.
    (SMALL, [("call", (0, 0, 1, 0.02), 0.1), ("cancel", (0, 0, 1, 1, 0.03), 0.02), ("call", (1, 0, 1, 0.3), 0.1)]),
    # Two services share a load.
    ({**SMALL, "services": 2}, [("call", (0, 0, 3, 0.3), 0.02), ("call", (1, 1, 3, 0.3), 0.1)]),
    # One of two clients no longer reaches the balancer, and sends calls beside the other's.
    (SMALL, [("call", (0, 0, 8, 1), 0.1), ("partition", (1, 0, 0, 20), 0.1), ("call", (1, 0, 8, 1), 0.1)]),
    # The balancer learns late of a burst, so each of its calls must ask again.
    (SMALL, [("call", (0, 0, 2, 4), 0.1), ("hang_balancer", (0, 0.2), 0.02), ("call", (0, 0, 8, 1), 0.1)]),
    # The calls of a client end while it is paused.
    ({**SMALL, "capacity": 2, "has_sdk": False}, [("call", (0, 0, 4, 0.3), 0.02), ("pause", (0, 5), 0.1)]),
    # The load of a member is the same before and after its cancelled calls have ended.
    (
        {**SMALL, "members": 3, "capacity": 2, "clients": 3},
        [("call", (0, 2, 3, 1), 1), ("cancel", (0, 2, 8, 4, 0.03), 1), ("call", (0, 0, 7, 4), 0.02)],
    ),
    # All calls fail.
    (SMALL, [("fail", (0, 0, 8, 4), 1), ("fail", (0, 0, 8, 4), 1)]),
]


@pytest.mark.parametrize(("shape", "steps"), HARD_STORIES)
def test__story_that_is_rarely_drawn__keeps_the_same_promises(shape, steps):
    judge(shape, steps)


@settings(max_examples=examples(10))
@given(SHAPES, st.sampled_from([1.5, 3]), st.integers(0, 1000))
@pytest.mark.long
def test__lasting_overload__leaves_useful_work_in_every_window(shape, load, seed):
    work_s, window_s, windows, chance = 0.5, 10, 4, random.Random(seed)
    with World(**shape).running() as world:
        slots, began = len(world.members) * world.capacity, world.now
        while world.now < began + (windows + 1) * window_s:
            call = partial(Call, work_s=work_s * chance.uniform(0.7, 1.3), timeout_s=6 * work_s)
            call(chance.choice(world.clients), chance.choice(world.services))
            world.run(chance.expovariate(load * slots / work_s))
        useful_s = [0.0] * (windows + 2)
        for call in [each for each in world.calls if each.ends and each.ends[0][1].name == "OK"]:
            useful_s[min(int((call.ends[0][0] - began) // window_s), windows + 1)] += call.work_s
        # In the first window, the pool has yet to learn how long calls take.
        assert min(useful_s[1 : windows + 1]) >= 0.6 * slots * window_s, useful_s
        assert world.overfilled == []


@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize("clients", [1, 3])
def test__busy_streams__carry_no_pings(has_sdk, clients):
    with World(**{**SMALL, "members": 3, "has_sdk": has_sdk, "clients": clients}).running() as world:
        for client in world.clients * (900 // clients):
            Call(client, "A", work_s=0.05, timeout_s=PATIENT_S)
        world.run(10)
        assert sum(len(each.ends) for each in world.calls) > 500
        assert [each.pings for each in world.clients] == [0] * clients


def test__clients_that_only_wait__ping_every_few_seconds():
    with World(**{**SMALL, "clients": 20}).running() as world:
        for client in world.clients:
            Call(client, "A", work_s=100, timeout_s=PATIENT_S)
        world.run(30)
        assert {5 <= each.pings <= 10 for each in world.clients[1:]} == {True}


@pytest.mark.parametrize("has_sdk", [True, False])
def test__slot_of_a_client_that_gets_no_connection__goes_to_another_when_that_client_gives_up(has_sdk):
    with World(**{**SMALL, "has_sdk": has_sdk}).running() as world:
        world.clients[0].cut_until = math.inf
        _, healthy = (Call(each, "A", work_s=1, timeout_s=PATIENT_S) for each in world.clients)
        world.run(CONNECT_PATIENCE_S + 0.05)
        assert healthy.starts


def test__only_client_that_pauses_during_a_call__does_not_pass_on_the_slot_that_it_has_lost():
    with World(**SMALL).running() as world:
        paused, other = world.clients
        for _ in range(2):
            Call(paused, "A", work_s=0.05)
        world.run(0.02)
        for lane in (paused.loop, paused.reader):
            lane.hold(0.4)
        world.run(0.1)
        Call(other, "A", work_s=1)
        world.run(2)
        assert (world.gated, [len(each.ends) for each in world.calls]) == ([], [1, 1, 1])


def test__only_client_with_a_full_line__does_not_pass_a_slot_on_to_the_retry_that_the_queue_refuses():
    with World(**{**SMALL, "members": 2, "clients": 1}).running() as world:
        (client,), lost = world.clients, world.members[0]
        for count, work_s in (2, 0.05), (ServiceSpec(name="A").max_waiting_calls, 0.001):
            for _ in range(count):
                Call(client, "A", work_s=work_s, is_idempotent=True)
            world.run(0.01)
        world.at(world.members[1].began_at + 0.05 - WAY_S, lost.kill)
        world.run(0.1)
        assert world.gated == []
        assert [each.ends[0][1] for each in world.calls if each.lost_members] == [grpc.StatusCode.RESOURCE_EXHAUSTED]


def send_steadily(client, *, rate, seconds, work_s=0.0, kind=Call, **options):
    """Return the list to which the calls will be added. They come at random, and their work varies."""
    world, chance, calls = client.world, random.Random(rate), []
    at = world.now
    while (at := at + chance.expovariate(rate)) < world.now + seconds:
        make = partial(kind, client, "A", work_s=work_s * chance.expovariate(1), timeout_s=PATIENT_S, **options)
        world.at(at, lambda make=make: calls.append(make()))
    return calls


def measure_mean_s(calls):
    return statistics.fmean(each.ends[0][0] - each.began_at for each in calls)


@pytest.mark.parametrize(("bulk_clients", "is_background"), [(1, False), (20, True), (0, True)])
def test__calls_beside_a_backlog__wait_for_one_free_slot__and_no_member_idles(bulk_clients, is_background):
    with World(**{**SMALL, "members": 8, "clients": 1 + bulk_clients}).running() as world:
        people, *bulk = world.clients
        for number in range(200):
            client = _pick(bulk or [people], number)
            Call(client, "A", work_s=0.4 + number % 20 / 100, timeout_s=PATIENT_S, is_background=is_background)
        calls = send_steadily(people, rate=16, seconds=8, work_s=0.1)
        world.run(12, Story(world).check_idle)
        assert measure_mean_s(calls) < 0.3


@pytest.mark.parametrize("work_s", [0.3, 60])
@pytest.mark.parametrize(
    "shape", [{"has_sdk": False, "clients": 1}, {"clients": 4}, {"clients": 30}, {"capacity": 4, "clients": 1}]
)
def test__broken_member__costs_a_handful_of_calls(shape, work_s):
    with World(**{**SMALL, "members": 3, **shape}).running() as world:
        world.members[0].is_broken = True
        for number in range(300):
            Call(_pick(world.clients, number), "A", work_s=work_s, timeout_s=PATIENT_S)
        world.run(8)
        assert sum(each.has_met_broken for each in world.calls) <= 8


@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize("polled", [POLL, WORK])
def test__member_that_fails_only_the_real_work__is_ejected_beside_polls(has_sdk, polled):
    with World(**{**SMALL, "members": 3, "has_sdk": has_sdk}).running() as world:
        world.members[0].is_broken = True
        send_steadily(world.clients[0], rate=30, seconds=40, method=polled)
        calls = send_steadily(world.clients[1], rate=3, seconds=40, work_s=0.1)
        world.run(40)
        assert sum(each.has_met_broken for each in calls) <= 12 < len(calls) / 6


def test__timeouts_that_are_too_short__eject_no_member():
    with World(**{**SMALL, "members": 2, "has_sdk": False, "clients": 7}).running() as world:
        Call(world.clients[0], "A", work_s=10, timeout_s=PATIENT_S)
        for client in world.clients[1:]:
            Call(client, "A", work_s=0.3, timeout_s=0.2)
            world.run(0.4)
            assert world.balancers["b:0"].traffic.list_ejected() == []


@pytest.mark.parametrize("capacity", [1, 2])
def test__bypassers_that_keep_all_members_full__do_not_starve_the_queue(capacity):
    with World(**{**SMALL, "members": 2, "capacity": capacity}).running() as world:
        answers = []

        def bypass(member, *_):
            answers.append(member)
            member.receive(
                SimpleNamespace(work_s=0.3, starts=[], method=WORK, fails=False, effect=""), partial(go_on, member)
            )

        def go_on(member, *_):
            member.lane.call_later(2 * WAY_S, bypass, member)

        for number, member in enumerate(world.members * 3 * capacity):
            world.at(world.now + number / 20, bypass, member)
        calls = send_steadily(world.clients[0], rate=1, seconds=20, work_s=0.3)
        world.run(25)
        assert max(each.starts[0] - each.began_at for each in calls) < 3
        assert (world.overfilled, len(answers) > 100 * capacity) == ([], True)


def test__record_of_a_repeated_call__has_its_id_its_tries_and_its_last_member():
    with World(**{**SMALL, "members": 2}).running() as world:
        call = Call(world.clients[0], "A", work_s=1, timeout_s=PATIENT_S, is_idempotent=True)
        world.run(0.5)
        world.replace_member(0)
        world.run(2)
        (record,) = world.counted
        assert (record.id, record.tries, record.address, record.result) == (call.tries.request_id, 2, "m:2", "answered")
        assert record.work_s == pytest.approx(1.5, abs=0.02)


def test__ejected_member__returns_when_its_sibling_fails_too():
    with World(**{**SMALL, "members": 2, "clients": 8}).running() as world:
        world.members[0].is_broken = True
        for client in world.clients * 10:
            Call(client, "A", work_s=0.2, timeout_s=PATIENT_S)
        world.run(0.5)
        traffic = world.balancers["b:0"].traffic
        assert [each.port for each in traffic.list_ejected()] == [world.members[0].port]
        world.members[1].is_broken = True
        world.run(0.5)
        assert traffic.list_ejected() == []


@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize("sender", ["the same client", "another client", "another caller of the gateway"])
def test__bursts_of_bad_calls__eject_no_member_that_good_calls_need(has_sdk, sender):
    good, bad = ({"kind": Request, "caller": each} if "gateway" in sender else {} for each in ("good", "bad"))
    with World(**{**SMALL, "members": 4, "has_sdk": has_sdk}).running() as world:
        calls = send_steadily(world.clients[0], rate=20, seconds=10, work_s=0.1, **good)
        for _ in range(12):
            Story(world).call(sender == "another client", 0, 30, 0, fails=True, **bad)
            world.run(1)
            assert world.balancers["b:0"].traffic.list_ejected() == []
        assert measure_mean_s(calls) < 0.2


@pytest.mark.parametrize("is_alone", [True, False], ids=["alone", "like the other"])
def test__balancer_that_is_cut_off__is_left_only_for_a_better_one__until_it_is_back(is_alone):
    with World(**{**SMALL, "members": 3, "balancers": 2}).running() as world:
        first, second = world.balancers.values()
        for client in world.clients * 100:
            Call(client, "A", work_s=0.3, timeout_s=PATIENT_S)
        world.run(1)
        for balancer in (first,) if is_alone else (first, second):
            for member in world.members[1:]:
                balancer.lose(member)

        def find_queue():
            world.run(2.5)
            return [each for each in (first, second) if each.queues.measure()[0][1]]

        assert find_queue() == find_queue() == [second if is_alone else first]
        for member in world.members[1:]:
            first.add(member)
        assert find_queue() == [first]
        assert [each for each in world.calls if each.ends and each.ends[0][1].name != "OK"] == []


@pytest.mark.parametrize(("kind", "timeout_s", "is_passed"), [(Call, 60, True), (Call, 3, False), (Request, 3, False)])
def test__shortest_first__small_request_passes_a_large_one__unless_that_has_little_time(kind, timeout_s, is_passed):
    with World(**SMALL, order="shortestFirst").running() as world:
        short, long = (partial(kind, world.clients[0], "A", work_s=size / 1000, size=size) for size in (10, 1000))
        for make in short, long, short, long:
            make()
            world.run(2)
        long()
        world.run(0.1)
        large, small = long(timeout_s=timeout_s), short()
        world.run(3)
        assert (small.starts[0] < large.starts[0]) == is_passed


def test__shortest_first__only_client_passes_its_slot_on_to_the_shortest_call():
    with World(**{**SMALL, "clients": 1}, order="shortestFirst").running() as world:
        make = partial(Call, world.clients[0], "A")
        for size in 10, 100, 10, 100:
            make(work_s=size / 1000, size=size)
            world.run(0.11)
        first = make(work_s=0.05, size=50)
        world.run(0.01)
        large, small = make(work_s=0.1, size=100), make(work_s=0.01, size=10)
        world.run(1)
        assert small.starts[0] < large.starts[0]
        # The answer and the next call travel, but no grant.
        assert small.starts[0] - first.starts[0] == pytest.approx(first.work_s + 2 * WAY_S)


@pytest.mark.parametrize("balancers", [1, 2])
def test__balancer_is_killed_and_returns__each_call_counts_once__with_its_wait_and_work(balancers):
    with World(**{**SMALL, "members": 2, "balancers": balancers}).running() as world:
        # The second return must not count the calls of the first outage again.
        for after_s in (3.03, 9.03):
            world.at(world.now + after_s, partial(world.kill_balancer, "b:0", for_s=2))
        send_steadily(world.clients[0], rate=5, seconds=16, work_s=0.35)
        world.run(30)
        assert [each.result for each in world.counted] == ["answered"] * len(world.calls)
        worked = sorted(each.work_s for each in world.counted)
        assert worked == pytest.approx(sorted(each.work_s for each in world.calls), abs=0.01)
        waited_s = sum(each.starts[0] - each.began_at for each in world.calls)
        assert sum(each.wait_s for each in world.counted) == pytest.approx(waited_s, abs=len(world.calls) / 300)
