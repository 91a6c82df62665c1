"""Decides which host runs a floating one-off step: the first one that needs it and finds no result in etcd.

The coordinator does not choose the host, because its own configuration may be outdated. Instead, a host *claims* the
step with an etcd key, and adds its run to the step's record in the same transaction. So the record's revision is the
run's fencing token until the result is written. If the host is lost, its claim ends with its lease, and the next host
that needs the step runs it.
"""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.core.hosts import cluster_keys, step_record
from quaestor_actors.core.hosts.cluster_keys import require_unchanged
from quaestor_actors.core.hosts.grants import HostOneOffSteps, OneOffRunAnswer, OneOffRunOutcome, OneOffRunRequest
from quaestor_actors.core.hosts.step_record import Runs
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import Condition, KeyValue, Operation, Put
from quaestor_actors.util.data_classes import dataclass

Write = tuple[list[Operation], list[Condition]]
SeenRequests = Mapping[Slot, tuple[int, int]]
"""Two numbers for each one-off step that this host waits for: that of its request, and that of a run.

The run is the last one that had ended when the request was first seen.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepPlanner:
    """One host's view of the claims and run records of the floating one-off steps in etcd."""

    entries: Mapping[str, KeyValue]
    cluster: str
    host: str

    def note_requests(self, needs: HostOneOffSteps, seen: SeenRequests) -> SeenRequests:
        """Return `seen`, updated with each new run request and the last run that ended before it."""
        recorded = {}
        for slot, request in needs.pending_run_requests.items():
            is_new = slot not in seen or seen[slot][0] != request.number
            if is_new and (runs := self._try_read_runs(slot)) is not None:
                recorded[slot] = request.number, step_record.last_ended(runs)
            elif not is_new:
                recorded[slot] = seen[slot]
        return recorded

    def answer(self, slot: Slot, request: OneOffRunRequest, seen: SeenRequests) -> OneOffRunAnswer:
        """Return the result of the requested one-off step, or the host whose run must be awaited."""
        try:
            runs = self._read_runs(slot)
        except ValueError as error:
            key = cluster_keys.build_step_key(self.cluster, slot)
            text = f"the key {key} in etcd cannot be read: {error}; delete it to run the step again"
            return OneOffRunAnswer(
                run_request_number=request.number, outcome=OneOffRunOutcome.FAILED, host="", run_error=text
            )
        claim = self.entries.get(cluster_keys.build_claim_key(self.cluster, slot))
        waiting = OneOffRunAnswer(
            run_request_number=request.number, outcome=OneOffRunOutcome.RUNNING, host=claim.value if claim else ""
        )
        return step_record.find_answer(runs, request, last_ended_run=seen[slot][1], host=self.host) or waiting

    def find_digest(self, slot: Slot, token: int) -> str | None:
        """Return the digest of the settings of a step's unfinished run on this host, or None if there is none.

        The run must have the fencing token `token`. It counts as unfinished until its result is in etcd.
        """
        record = self.entries.get(cluster_keys.build_step_key(self.cluster, slot))
        if record is None or self._to_token(record.mod_revision) != token:
            return None
        run = step_record.find_running(self._try_read_runs(slot) or ())
        return run.digest if run is not None and run.host == self.host else None

    def plan_result(self, needs: HostOneOffSteps) -> Write | None:
        """Store the result of a run on this host, unless another run has begun.

        A success is stored even if this host has lost its claim on the step. A failure is not, because the host itself
        kills a run whose claim it loses.
        """
        for slot, result in sorted(needs.results_to_store.items()):
            claim = self.entries.get(cluster_keys.build_claim_key(self.cluster, slot))
            is_claimed = claim is not None and self._to_token(claim.create_revision) == result.token
            counts = result.outcome is OneOffRunOutcome.SUCCEEDED or is_claimed
            if counts and self.find_digest(slot, result.token) is not None:
                key, runs = cluster_keys.build_step_key(self.cluster, slot), self._read_runs(slot)
                text = step_record.format_runs(step_record.end_run(runs, result))
                return [Put(key=key, value=text)], require_unchanged(self.entries, key)
        return None

    def plan_claim(self, needs: HostOneOffSteps, seen: SeenRequests, lease: int) -> Write | None:
        """Reserve a needed one-off step for this host, if no host is running it."""
        for slot, request in sorted(needs.pending_run_requests.items()):
            if self.answer(slot, request, seen).outcome is not OneOffRunOutcome.RUNNING:
                continue
            claim = cluster_keys.build_claim_key(self.cluster, slot)
            record = cluster_keys.build_step_key(self.cluster, slot)
            if claim not in self.entries:
                text = step_record.format_runs(step_record.begin_run(self._read_runs(slot), request.digest, self.host))
                puts: list[Operation] = [Put(key=claim, value=self.host, lease=lease), Put(key=record, value=text)]
                return puts, require_unchanged(self.entries, claim, record)
            if (change := self._plan_takeover(slot)) is not None:
                return change
        return None

    def _plan_takeover(self, slot: Slot) -> Write | None:
        """Make another host release a member that is a one-off step on this host.

        In that host's configuration the member is still an ordinary floating member, so it keeps its claim as long as
        the member is placed there. The write places the member on this host instead.
        """
        place = cluster_keys.build_member_placement_key(self.cluster, slot)
        claim = cluster_keys.build_claim_key(self.cluster, slot)
        holder = self.entries[claim].value
        if place not in self.entries or self.entries[place].value != holder or holder == self.host:
            return None
        return [Put(key=place, value=self.host)], require_unchanged(self.entries, place, claim)

    def _to_token(self, revision: int) -> int:
        return cluster_keys.to_fencing_token(self.entries, self.cluster, revision)

    def _read_runs(self, slot: Slot) -> Runs:
        record = self.entries.get(cluster_keys.build_step_key(self.cluster, slot))
        return () if record is None else step_record.parse_runs(record.value)

    def _try_read_runs(self, slot: Slot) -> Runs | None:
        """Return None if the record cannot be read, which `answer` reports."""
        try:
            return self._read_runs(slot)
        except ValueError:
            return None
