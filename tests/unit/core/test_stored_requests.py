"""A model of the stored requests of a host, which crashes between any two writes."""

import math
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import replace

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.profiles import examples

from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.stored_requests import (
    MAX_REQUESTS,
    MAX_WAITING,
    RECORD_BYTES,
    Lack,
    Ledger,
    Outcome,
    Part,
    Save,
    State,
    Step,
    StoredRequest,
    Writes,
    advance,
)

KEEP_S = 100
CRASHES = st.sampled_from([None] * 16 + [(writes, is_cut) for writes in range(4) for is_cut in (False, True)])
"""After how many writes, and whether the power is cut."""
NAMES = st.sampled_from("ac")
"""The request `c` is safe to send twice."""


class CrashError(Exception):
    pass


class Host(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.files, self.synced, self.ledger = {}, {}, Ledger([])
        self.now, self.writes_left = 1.0, math.inf
        self.accepted, self.at_member = {}, set()
        """`accepted` has the earliest time at which each may be gone."""
        self.begun, self.answered = Counter(), set()

    def write(self, key, content, *, is_synced):
        self.writes_left -= 1
        if self.writes_left < 0:
            raise CrashError
        self.files.pop(key, None)
        if content is not None:
            self.files[key] = content
        if is_synced:
            self.synced = dict(self.files)

    def perform(self, name, after, writes):
        saved = writes.record.request if isinstance(writes.record, Save) else None
        self.write((name, Part.RECORD), saved, is_synced=True)
        for each in writes.then:
            self.write(each, None, is_synced=False)
        self.ledger.put(name, after)

    def step(self, name, step, outcome=None):
        if (before := self.ledger.requests.get(name)) is None:
            return None
        after, writes = advance(before, step, outcome, keep_s=KEEP_S, now=self.now)
        if writes is None:
            return None
        self.perform(name, after, writes)
        return after and after.state

    @contextmanager
    def crashing(self, crash):
        self.writes_left = crash[0] if crash else math.inf
        with suppress(CrashError):
            yield
        if crash is not None:
            self.files, self.ledger = dict(self.synced if crash[1] else self.files), None
            self.at_member.clear()
        self.writes_left = math.inf

    @contextmanager
    def acting(self, crash):
        if self.ledger is None:
            self.recover(None)
        with self.crashing(crash):
            yield

    @rule(crash=CRASHES)
    def recover(self, crash):
        if self.ledger is not None:
            return
        with self.crashing(crash):
            self.ledger = Ledger(each for (_, part), each in self.files.items() if part is Part.RECORD)
            for each in list(self.ledger.iter_leftovers(self.files)):
                self.write(each, None, is_synced=False)
            for name in sorted(self.ledger.names[State.RUNNING]):
                self.step(name, Step.INTERRUPT)

    @initialize(crashes=st.tuples(CRASHES, CRASHES))
    def submit(self, crashes):
        for name, crash in zip("ac", crashes, strict=True):
            request = StoredRequest(name=name, key=name, is_safe=name == "c", state=State.WAITING, accepted_at=self.now)
            with self.acting(crash):
                self.write((name, Part.REQUEST), "credentials", is_synced=True)
                self.perform(name, request, Writes(Save(request)))
                self.accepted[name] = math.inf

    @rule(name=NAMES, is_begun=st.booleans(), crash=CRASHES)
    def start(self, name, is_begun, crash):
        with self.acting(crash):
            if self.step(name, Step.START) is not State.RUNNING:
                return
            assert (name, Part.REQUEST) in self.files
            if is_begun:
                self.begun[name] += 1
                self.at_member.add(name)
            else:
                self.step(name, Step.RETURN)

    @rule(name=NAMES, code=st.sampled_from(["", "broken_answer"]), crash=CRASHES)
    def end(self, name, code, crash):
        with self.acting(crash):
            if name in self.at_member:
                self.at_member.remove(name)
                self.write((name, Part.ANSWER), "answer", is_synced=True)
                if self.step(name, Step.END, Outcome(status=200, code=code, file_bytes=not code)) is State.DONE:
                    self.answered.add(name)
                else:
                    self.write((name, Part.ANSWER), None, is_synced=False)

    @rule(name=NAMES, crash=CRASHES)
    def delete(self, name, crash):
        with self.acting(crash):
            self.accepted.pop(name, None)
            self.step(name, Step.DELETE)
            assert (name, Part.RECORD) not in self.synced

    @rule(seconds=st.sampled_from([1, 60, 110]), crash=CRASHES)
    def wait(self, seconds, crash):
        self.now += seconds
        with self.acting(crash):
            for name in self.ledger.list_expired(keep_s=KEEP_S, now=self.now):
                self.step(name, Step.EXPIRE)
            assert not self.ledger.list_expired(keep_s=KEEP_S, now=self.now)

    @invariant()
    def no_request_is_lost(self):
        for name, kept_until in self.accepted.items():
            request = self.synced.get((name, Part.RECORD))
            if request is not None and request.ended_at is not None:
                self.accepted[name] = request.ended_at + KEEP_S
            if request is None:
                assert self.now >= kept_until
            elif request.state is State.DONE or name in self.answered:
                assert (request.state, self.synced[name, Part.ANSWER]) == (State.DONE, "answer")
            elif request.outcome is None:
                assert (name, Part.REQUEST) in self.synced

    @invariant()
    def no_request_runs_twice_in_silence(self):
        assert self.begun["a"] <= 1
        for name, count in self.begun.items():
            assert (request := self.synced.get((name, Part.RECORD))) is None or request.attempts >= count

    @invariant()
    def a_gateway_knows_the_disk__and_leaves_no_credentials_and_nothing_stuck(self):
        if (ledger := self.ledger) is None:
            return
        assert (
            ledger.requests == ledger.by_key == {at[0]: each for at, each in self.files.items() if at[1] is Part.RECORD}
        )
        with_credentials = {name for name, part in self.files if part is Part.REQUEST}
        assert with_credentials == ledger.names[State.WAITING] | ledger.names[State.RUNNING]
        assert ledger.names[State.RUNNING] <= self.at_member
        assert {name for name, part in self.files if part is Part.ANSWER} == ledger.names[State.DONE]
        assert ledger.bytes == RECORD_BYTES * len(ledger.requests) + len(ledger.names[State.DONE])


TestHost = Host.TestCase
TestHost.settings = settings(max_examples=examples(5_000), stateful_step_count=12)


def test__counts_of_requests__have_limits():
    request = StoredRequest(name="", is_background=True, state=State.WAITING, accepted_at=1.0)
    ledger, spec = Ledger([request]), GatewaySpec(port=1, service="", balancer="")
    assert ledger.find_lack(replace(request, name="new"), spec) is None
    ledger.names[State.WAITING] |= set(map(str, range(MAX_WAITING - 1)))
    assert ledger.find_lack(replace(request, name="new"), spec) is Lack.WAITING
    ledger.requests |= dict.fromkeys(map(str, range(MAX_REQUESTS - 1)), request)
    assert ledger.find_lack(replace(request, name="new"), spec) is Lack.COUNT
