"""The calls, commands and faults that a test can give a pool with its supervisor, and the promises to check."""

import math
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from support.agent_story import RULES, by_name
from support.simple_pool import Call, Request
from support.spans import Spans
from support.supervised_pool import SupervisedWorld

from quaestor_actors.core.agent.state import AgentSpecChanged, RestartMember, RollingRestartRequested, ToMember
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.member.state import DrainRequested, Health, HealthReported, MemoryMeasured, UndrainRequested

LOAD_S, IDLE_S, MAX_CALL_S, PATIENT_S, STUCK_S = 2, 5, 6, 600, 10_000
SETTLE_S = 4
RECOVERY_S = 4
"""After an outage, clients may be at different balancers."""
POOL = replace(
    RULES,
    has_queue=True,
    drain_s=20,
    max_call_s=MAX_CALL_S,
    idle_s=IDLE_S,
    max_surge=1,
    recycling_memory_bytes=100,
    startup_retries=3,
    settle_time_s=SETTLE_S,
    offer_timeout_s=30,
)
SMALL = {"capacity": 1, "has_sdk": True, "balancers": 1, "clients": 2, "order": "firstCome"}


class Story:
    def __init__(self, world, count):
        self.world, self.supervisor, self.count, self.release = world, world.supervisor, count, 0
        self.most, self.outages, self.verdicts, self.last_good = count, Spans(), [], None
        self.hurts = Spans()
        """Something happens to a process that rightly fails a trial."""
        self.bad_inputs = {}
        """The calls of each."""

    def call(self, client, count, work_s, timeout_s=PATIENT_S, kind=Call, **options):
        client = _pick(self.world.clients, client)
        make = partial(kind, client, "A", work_s=work_s, timeout_s=timeout_s)
        return [make(**{"data": b"%d" % len(self.world.calls), **options}) for _ in range(count)]

    def request(self, client, count, work_s, caller, **options):
        return self.call(client, count, work_s, kind=Request, caller=caller, **options)

    def idempotent(self, client, count, work_s):
        return self.call(client, count, work_s, is_idempotent=True)

    def hurry(self, client, count, work_s):
        return self.call(client, count, work_s, timeout_s=0.5)

    def kill_client(self, number):
        _pick(self.world.clients, number).kill()

    def stream(self, client, count, work_s):
        return self.call(client, count, work_s, reads_s=0)

    def hang_request(self, client):
        self.request(client, 1, STUCK_S, "second")

    def hang(self, client, timeout_s=PATIENT_S):
        return self.call(client, 1, STUCK_S, timeout_s)[0]

    def retry_crash(self, client, is_request, **options):
        return self.retry(client, 0.01, is_request=is_request, effect="crash", **options)

    def retry_hang(self, client, is_request, **options):
        return self.retry(client, STUCK_S, is_request=is_request, **options)

    def retry(self, client, work_s, *, is_request, caller="bad", tries=12, **options):
        """Send one input again and again, and give each call up after a second."""
        world, data = self.world, options.pop("data", b"bad %d" % len(self.bad_inputs))
        calls = self.bad_inputs.setdefault(data, [])
        options |= {"data": data, **({"kind": Request, "caller": caller} if is_request else {})}

        def send():
            calls.extend(self.call(client, 1, work_s, **options))
            world.at(world.now + 1, calls[-1].cancel)

        send()
        for number in range(1, tries):
            world.at(world.now + 1.5 * number, send)
        return calls

    def scale(self, count):
        self.count, self.most = count, max(self.most, count)
        if self.last_good is None:
            self.supervisor.feed(AgentSpecChanged(configured=self._configure()))

    def try_release(self, *, is_broken=False):
        """As the root does, let a change wait until the one before it has its verdict."""
        if self.last_good is None:
            self.last_good, self.release = self.supervisor.state.trial.new, self.release + 1
            self.world.broken_releases.update([str(self.release)] * is_broken)
            change = AgentSpecChanged(
                configured=self._configure(), last_good=self.last_good, change_number=self.release
            )
            self.supervisor.feed(change)
            self._await_verdict(self.world.now)

    def _await_verdict(self, began_at):
        state = self.supervisor.state
        if (
            not (reason := state.trial.stop_reason)
            and state.trial.find_finished_stage(state.members) < TrialStage.REPLACE
        ):
            self.world.at(self.world.now + 0.1, self._await_verdict, began_at)
            return
        self.verdicts.append((began_at, self.world.now, reason))
        configured = by_name(self.last_good["W/1"], self.count) if reason else self._configure()
        self.last_good = None
        self.supervisor.feed(AgentSpecChanged(configured=configured, is_rollback=bool(reason)))

    def _configure(self):
        return by_name(str(self.release or "first"), self.count)

    def deploy(self):
        self.release += 1
        self.scale(self.count)

    def roll_back(self):
        self.supervisor.feed(AgentSpecChanged(configured=by_name("earlier", self.count), is_rollback=True))

    def roll(self):
        self.supervisor.feed(RollingRestartRequested(members=tuple(self.supervisor.state.configured)))

    def restart(self, number):
        self.supervisor.feed(RestartMember(member_id=self._name(number), reason="by hand"))

    def leak(self, number):
        if self.world.members:
            self.supervisor.tell(_pick(self.world.members, number), MemoryMeasured, resident_bytes=200)

    def sicken(self, number):
        self.hurts.add(self.world.now, self.world.now + LOAD_S + SETTLE_S + MAX_CALL_S)
        if self.world.members:
            self.supervisor.tell(
                _pick(self.world.members, number), HealthReported, health=Health.NOT_SERVING, detail=""
            )

    def drain(self, number, seconds):
        name = self._name(number)
        self.supervisor.feed(ToMember(name, DrainRequested("by hand")))
        self.world.at(self.world.now + seconds, self.supervisor.feed, ToMember(name, UndrainRequested("by hand")))

    def restart_supervisor(self):
        self.supervisor.restart()

    def kill_balancer(self, number, seconds):
        self.outages.add(self.world.now, self.world.now + seconds + RECOVERY_S)
        self.world.kill_balancer(_pick(list(self.world.balancers), number), for_s=seconds)

    def hang_balancer(self, number, seconds):
        self.outages.add(self.world.now, self.world.now + seconds + RECOVERY_S)
        _pick(list(self.world.balancers.values()), number).lane.hold(seconds)

    def finish(self):
        world, end = self.world, self.world.now + PATIENT_S / 2
        while not all(each.ends for each in world.calls) or self.last_good is not None:
            assert world.now < end, f"calls do not end: {[each for each in world.calls if not each.ends]}"
            world.run(1, self.check_count)

    def check_count(self):
        assert len(self.world.alive) <= self.most + self.supervisor.rules.max_surge + self.count_stuck()

    def check_calls(self):
        for call in self.world.calls:
            is_left = call.is_killed or call.deadline <= call.ends[0][0]
            if is_left or any(call in each for each in self.bad_inputs.values()):
                continue
            assert codes([call]) != ["INVALID_ARGUMENT"], f"{call} was taken for bad input"
            if call.work_s == STUCK_S:
                self._check_stuck(call)
            elif self._has_met_bad_input(call):
                continue
            # In an outage, clients send calls of which nobody knows, also behind stuck ones.
            elif not (call.lost_members and self.outages.touch(*call.starts[:1] or (call.began_at, call.ends[0][0]))):
                assert (len(call.starts), codes([call])) == (1, ["OK"]), f"{call} was cut off"
            elif call.may_repeat and call.lost_members == 1 and not self._has_overrun_by_waiting(call):
                assert codes([call]) == ["OK"], f"{call} was not repeated"

    def check_bad_inputs(self):
        """One more process may have to show which of a member's calls is the cause, and one that it was no outage."""
        for calls in self.bad_inputs.values():
            is_disturbed = self.release or self.outages.touch(calls[0].began_at, self.world.now)
            if not is_disturbed and (others := self._count_harmful_beside(calls)) < 3:
                cost = sum(any(_has_cost(call, each) for call in calls) for each in self.world.processes.values())
                assert cost <= 2 + (self.world.capacity > 1) + (others > 0), calls

    def _count_harmful_beside(self, calls):
        """Count the other inputs whose first fatal try no answer separates from that of these calls."""
        fatal = [(each, process.ended_at) for process in self.world.processes.values() for each in process.cut]
        spans = {}
        for call, ended_at in fatal:
            if call.starts and (call.effect or call.work_s == STUCK_S):
                spans[call.tries.input] = min(spans.get(call.tries.input, (math.inf,)), (call.starts[0], ended_at))
        own = spans.pop(calls[0].tries.input, (0, 0))
        answers = [each.ends[0][0] for each in self.world.calls if each.ends and codes([each]) == ["OK"]]
        gaps = [(min(own[1], each[1]), max(own[0], each[0])) for each in spans.values()]
        return sum(not any(start < at < end for at in answers) for start, end in gaps)

    def _has_overrun_by_waiting(self, call):
        """A balancer that hears of a call afterwards takes its wait at the member's gate for work."""
        gated_at = min((at for at, each in self.world.gated if each is call), default=math.inf)
        is_late = call.ends[0][0] >= gated_at + MAX_CALL_S - 0.1
        return is_late and self.world.capacity > 1 and codes([call]) == ["DEADLINE_EXCEEDED"]

    def _has_met_bad_input(self, call):
        bad = {each for calls in self.bad_inputs.values() for each in calls}
        return any(call in each.cut and not bad.isdisjoint(each.cut) for each in self.world.processes.values())

    def _check_stuck(self, call):
        assert call.starts or self.outages.touch(call.began_at, call.ends[0][0]), f"{call} never ran"
        if not call.starts:
            return
        ended_at = min(each.ended_at for each in self.world.processes.values() if call in each.cut)
        if not self.outages.touch(ended_at):
            assert (len(call.starts), codes([call])) == (1, ["DEADLINE_EXCEEDED"]), f"{call} was not told"
        if not self.outages.touch(call.starts[0], ended_at):
            assert MAX_CALL_S - 0.1 <= ended_at - call.starts[0] <= self.world.capacity * MAX_CALL_S + 1.5, call

    def check_verdicts(self):
        stuck = [each for each in self.world.calls if each.work_s == STUCK_S or each.effect]
        for began_at, ended_at, reason in self.verdicts:
            has_stuck = any(began_at <= at <= ended_at for each in stuck for at in each.starts)
            assert not reason or has_stuck or self.hurts.touch(ended_at), f"a good release has failed: {reason}"

    def count_stuck(self):
        return sum(each.work_s == STUCK_S for each in self.world.calls)

    def _name(self, number):
        return _pick(list(self.supervisor.state.configured), number)


def _has_cost(call, process):
    """A try does not cost a process that is on its way out for another reason."""
    if call not in process.cut or not call.starts:
        return False
    return process.deregistered_at >= min(process.ended_at, call.starts[-1] + MAX_CALL_S - 0.1)


def _pick(items, number):
    return items[number % len(items)]


def count_starts(calls):
    return sum(len(each.starts) for each in calls)


def codes(calls):
    return [each.ends[0][1].name for each in calls]


@contextmanager
def story(count=3, **options):
    shape = {key: options.pop(key, usual) for key, usual in SMALL.items()}
    with SupervisedWorld(load_s=LOAD_S, **shape).running() as world:
        world.supervise(replace(POOL, **options), count)
        yield Story(world, count)


def repeat(pool, caller, *, every_s, work_s, **options):
    for number in range(round(90 / every_s)):
        request = partial(pool.request, 0, 1, work_s, caller, **options)
        pool.world.at(pool.world.now + number * every_s, request)


def await_verdict(pool):
    while not pool.verdicts:
        pool.world.run(0.1)
    return pool.verdicts[0][2]
