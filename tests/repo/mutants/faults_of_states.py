"""Faults in shared states."""

from __future__ import annotations

from repo.mutants.planting import Fault

_MODEL = ("tests/unit/peers/test_states_model.py",)
_FOLLOWERS = ("tests/unit/peers/test_states_followers.py",)

FAULTS_OF_STATES = (
    Fault(
        name="states: a refused write takes effect when an earlier request arrives",
        file="core/peers/slots.py",
        old="if not self.has_unanswered_attempt:",
        new="if True:",
        tests=_MODEL,
    ),
    Fault(
        name="states: a closed write counts as written",
        file="core/peers/slots.py",
        old=(
            "return ExactlyOnceWriteResult(\n"
            "            guard_key=slot, revision=found.mod_revision if found.value == ExactlyOnceWrite"
            "Phase.WRITE else 0\n"
            "        )"
        ),
        new="return ExactlyOnceWriteResult(guard_key=slot, revision=found.mod_revision)",
        tests=_MODEL,
    ),
    Fault(
        name="states: a write takes effect with each request",
        file="core/peers/slots.py",
        old="return (*self.operations, put), (own, *self.transaction_conditions)",
        new="return (*self.operations, put), self.transaction_conditions",
        tests=_MODEL,
    ),
    Fault(
        name="states: a write of unknown outcome undoes a later one",
        file="peers/states.py",
        old="while self._write_slot_pool.retired_keys:",
        new="while False:",
        tests=_MODEL,
    ),
    Fault(
        name="states: late requests of the daemon before take effect",
        file="peers/states.py",
        old="return _StateWriteAttemptResult(error=error)",
        new="return _StateWriteAttemptResult(error=error)\n        conditions.pop()",
        tests=_MODEL,
    ),
    Fault(
        name="states: a write for which a member has not waited undoes a later one",
        file="peers/states.py",
        old="self._write_slot_pool = self._write_slot_pool.retire_after_unknown_outcome(slot)",
        new="pass",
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
        old="first = max(1, state.revision) if state.was_watch_interrupted else state.revision + 1",
        new="first = state.revision + 1",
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
        old="return {key: self._entries[key][1] if key in self._entries else 0 for key in self._accessed_values}",
        new=(
            "return {\n"
            "            key: self._entries[key][1] if key in self._entries else 0\n"
            "            for key in self._accessed_values\n"
            "            if key in self._entries or key in self._assigned_keys\n"
            "        }"
        ),
        tests=("tests/e2e/peers/test_states.py",),
    ),
)
