"""Faults in shared states."""

from __future__ import annotations

from repo.mutants.planting import Fault

_MODEL = ("tests/unit/peers/test_states_model.py",)
_FOLLOWERS = ("tests/unit/peers/test_states_followers.py",)

FAULTS_OF_STATES = (
    Fault(
        name="states: a refused write takes effect when an earlier request arrives",
        file="core/peers/slots.py",
        old="        if not self.is_open:\n            return Settled",
        new="        if True:\n            return Settled",
        tests=_MODEL,
    ),
    Fault(
        name="states: a closed write counts as written",
        file="core/peers/slots.py",
        old="revision=found.mod_revision if found.value == Step.WRITE else 0",
        new="revision=found.mod_revision",
        tests=_MODEL,
    ),
    Fault(
        name="states: a write takes effect with each request",
        file="core/peers/slots.py",
        old="(own, *self.conditions)",
        new="self.conditions",
        tests=_MODEL,
    ),
    Fault(
        name="states: a write of unknown outcome undoes a later one",
        file="peers/states.py",
        old="while self._slots.open:",
        new="while False:",
        tests=_MODEL,
    ),
    Fault(
        name="states: late requests of the daemon before take effect",
        file="peers/states.py",
        old="        writing = Writing(operations",
        new="        conditions.pop()\n        writing = Writing(operations",
        tests=_MODEL,
    ),
    Fault(
        name="states: a write for which a member has not waited undoes a later one",
        file="peers/states.py",
        old="                self._slots = self._slots.given_up(slot)\n",
        new="                pass\n",
        tests=_MODEL,
    ),
    Fault(
        name="states: the watch for all members takes over one that does not know everything",
        file="peers/followers.py",
        old="return own.revision == theirs.revision",
        new="return True",
        tests=_FOLLOWERS,
    ),
    Fault(
        name="states: a member gets changes again after its watch broke",
        file="peers/followers.py",
        old="known = max(reader.revision, changes[0].mod_revision - 1)",
        new="known = changes[0].mod_revision - 1",
        tests=_FOLLOWERS,
    ),
    Fault(
        name="states: a watch goes on at the revision of a compaction",
        file="core/follower.py",
        old="max(1, state.revision) if state.is_resumed else ",
        new="",
        tests=_FOLLOWERS,
    ),
    Fault(
        name="states: a member that hangs misses changes",
        file="peers/followers.py",
        old=", state, unsent=changes)",
        new=", state)",
        tests=_FOLLOWERS,
    ),
    Fault(
        name="states: transact does not depend on a missing key that it only read",
        file="cluster/draft.py",
        old="else 0 for key in self._values}",
        new="else 0 for key in self._values if key in self._entries or key in self._assigned}",
        tests=("tests/e2e/peers/test_states.py",),
    ),
)
