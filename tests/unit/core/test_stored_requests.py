"""A model of the stored requests of a host, with their real files, which crashes at any sync."""

import json
import math
import shutil
from collections import Counter
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import mkdtemp
from unittest.mock import patch

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.lossy_disk import LossyDisk
from support.profiles import examples

from quaestor_actors.adapters.records.stored_files import NewFile, StoredFiles
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.stored_requests import (
    MAX_REQUESTS,
    MAX_WAITING,
    RECORD_BYTES,
    Erase,
    Lack,
    Ledger,
    Outcome,
    Part,
    State,
    Step,
    StoredRequest,
    advance,
)

KEEP_S = 100
CRASHES = st.sampled_from([None] * 16 + [(syncs, is_cut) for syncs in range(5) for is_cut in (False, True)])
"""After how many syncs, and whether the power is cut."""
NAMES = st.sampled_from("ac")
"""The request `c` is safe to send twice."""


class CrashError(Exception):
    pass


class Host(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.home = Path(mkdtemp())
        self.files, self.ledger = StoredFiles(self.home / "store", self.home), Ledger([])
        self.files.directory.mkdir()
        self.disk = LossyDisk(self.files.directory, self.home / "synced")
        self.now, self.syncs_left = 1.0, math.inf
        self.accepted, self.started, self.at_member = {}, set(), set()
        """`accepted` has the earliest time at which each may be gone."""
        self.begun, self.answered, self.may_be_sent = Counter(), set(), set()
        """`may_be_sent` has the requests of which a new gateway cannot know that no member has had them."""

    def teardown(self):
        shutil.rmtree(self.home)

    def fsync(self, descriptor):
        self.syncs_left -= 1
        if self.syncs_left < 0:
            raise CrashError
        self.disk.fsync(descriptor)

    def write(self, name, part, content):
        with closing(NewFile(self.files, name, part)) as file:
            file.append(content)
            file.write(file.size)
            file.sync()
            return file

    def step(self, name, step, outcome=None):
        """Return whether it has been taken."""
        if (before := self.ledger.requests.get(name)) is None:
            return False
        after, writes = advance(before, step, outcome, keep_s=KEEP_S, now=self.now)
        if writes is not None:
            self.files.perform(writes)
        self.ledger.put(name, after)
        return writes is not None or after is not before

    @contextmanager
    def crashing(self, crash):
        self.syncs_left = crash[0] if crash else math.inf
        with suppress(CrashError), patch("os.fsync", self.fsync):
            yield
        if crash is not None:
            self.ledger, self.started, self.at_member = None, set(), set()
        if crash is not None and crash[1]:
            self.may_be_sent |= set("ac")
            self.disk.cut_power()
            for each in self.home.glob("*.unsent"):
                each.unlink()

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
            self.ledger = self.files.load()
            for name in sorted(self.ledger.names[State.RUNNING]):
                self.step(name, Step.RETURN if self.files.is_unsent(name) else Step.INTERRUPT)

    @initialize(crashes=st.tuples(CRASHES, CRASHES))
    def submit(self, crashes):
        for name, crash in zip("ac", crashes, strict=True):
            request = StoredRequest(name=name, key=name, is_safe=name == "c", state=State.WAITING, accepted_at=self.now)
            with self.acting(crash):
                self.write(name, Part.REQUEST, b"credentials")
                self.files.accept(request)
                self.ledger.put(name, request)
                self.accepted[name] = math.inf

    @rule(name=NAMES, then=st.sampled_from(["wait", "return", "reach nobody", "send", "send"]), crash=CRASHES)
    def start(self, name, then, crash):
        with self.acting(crash):
            if name not in self.started and not self.step(name, Step.START):
                return
            self.started.discard(name)
            if then == "wait":
                self.started.add(name)
            elif then == "return":
                self.step(name, Step.RETURN)
            elif self.step(name, Step.SEND):
                self.files.remove_mark(name)
                self.may_be_sent.add(name)
                if then == "reach nobody":
                    self.step(name, Step.RETURN)
                else:
                    self.begun[name] += 1
                    self.at_member.add(name)

    @rule(name=NAMES, code=st.sampled_from(["", "broken_answer"]), crash=CRASHES)
    def end(self, name, code, crash):
        with self.acting(crash):
            if name in self.at_member:
                self.at_member.remove(name)
                file = self.write(name, Part.ANSWER, b"answer")
                outcome = Outcome(status=502, code=code) if code else file.complete(Outcome(status=200))
                if self.step(name, Step.END, outcome) and not code:
                    self.answered.add(name)
                else:
                    self.files.erase(Erase(name, Part.ANSWER))

    @rule(name=NAMES, crash=CRASHES)
    def delete(self, name, crash):
        with self.acting(crash):
            self.accepted.pop(name, None)
            if self.step(name, Step.DELETE):
                assert f"{name}.record" not in self.disk.read_synced()

    @rule(seconds=st.sampled_from([1, 60, 110]), crash=CRASHES)
    def wait(self, seconds, crash):
        self.now += seconds
        with self.acting(crash):
            for name in self.ledger.list_expired(keep_s=KEEP_S, now=self.now):
                self.step(name, Step.EXPIRE)
            assert not self.ledger.list_expired(keep_s=KEEP_S, now=self.now)

    @invariant()
    def no_request_is_lost__and_none_runs_twice_in_silence(self):
        synced = self.disk.read_synced()
        assert self.begun["a"] <= 1
        for name, kept_until in self.accepted.items():
            if (text := synced.get(f"{name}.record")) is None:
                assert self.now >= kept_until
                continue
            record = json.loads(text)
            assert record["attempts"] >= self.begun[name]
            if record["ended_at"] is not None:
                self.accepted[name] = record["ended_at"] + KEEP_S
            if record["state"] == State.DONE or name in self.answered:
                assert (record["state"], synced[f"{name}.answer"]) == (State.DONE, b"answer")
            elif record["outcome"] is None:
                assert synced[f"{name}.request"] == b"credentials"
            elif record["state"] == State.INTERRUPTED:
                assert name in self.may_be_sent

    @invariant()
    def a_gateway_knows_the_disk__and_leaves_no_credentials_and_nothing_stuck(self):
        if (ledger := self.ledger) is None:
            return
        names = {part: {each.stem for each in self.files.directory.glob(f"*.{part}")} for part in Part}
        assert ledger.requests == ledger.by_key
        assert names[Part.RECORD] == ledger.requests.keys()
        assert names[Part.REQUEST] == ledger.names[State.WAITING] | ledger.names[State.RUNNING]
        assert names[Part.ANSWER] == ledger.names[State.DONE]
        assert ledger.names[State.RUNNING] <= self.at_member
        assert ledger.bytes == RECORD_BYTES * len(ledger.requests) + len(b"answer") * len(ledger.names[State.DONE])


TestHost = Host.TestCase
TestHost.settings = settings(max_examples=examples(2_000), stateful_step_count=12)


def test__counts_of_requests__have_limits():
    request = StoredRequest(name="", is_background=True, state=State.WAITING, accepted_at=1.0)
    ledger, spec = Ledger([request]), GatewaySpec(port=1, service="", balancer="")
    assert ledger.find_lack(replace(request, name="new"), spec) is None
    ledger.names[State.WAITING] |= set(map(str, range(MAX_WAITING - 1)))
    assert ledger.find_lack(replace(request, name="new"), spec) is Lack.WAITING
    ledger.requests |= dict.fromkeys(map(str, range(MAX_REQUESTS - 1)), request)
    assert ledger.find_lack(replace(request, name="new"), spec) is Lack.COUNT
