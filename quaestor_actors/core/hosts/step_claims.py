"""Decides which host runs a floating one-off step: the first one that needs it and finds no result in etcd.

The coordinator does not choose the host, because its own configuration may be outdated. Instead, a host *claims* the
step with an etcd key, and adds its run to the step's record in the same transaction. So the record's revision is the
run's fencing token until the result is written. If the host is lost, its claim ends with its lease, and the next host
that needs the step runs it.
"""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.core.hosts import cluster_keys, step_record
from quaestor_actors.core.hosts.cluster_keys import build_unchanged_conditions
from quaestor_actors.core.hosts.grants import HostOneOffSteps, OneOffRunAnswer, OneOffRunOutcome, OneOffRunRequest
from quaestor_actors.core.hosts.step_record import RecordedOneOffRuns
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import Condition, KeyValue, Operation, Put
from quaestor_actors.util.data_classes import dataclass

EtcdOperationsAndConditions = tuple[list[Operation], list[Condition]]
RequestAndLastRunNumberByStep = Mapping[Slot, tuple[int, int]]
"""Two numbers for each one-off step that this host waits for: that of its request, and that of a run.

The run is the last one that had ended when the request was first seen.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOffStepClaimPlanner:
    """One host's view of the claims and run records of the floating one-off steps in etcd."""

    entries: Mapping[str, KeyValue]
    cluster: str
    host: str

    def record_new_run_requests(
        self, needs: HostOneOffSteps, seen_requests: RequestAndLastRunNumberByStep
    ) -> RequestAndLastRunNumberByStep:
        """Return `seen_requests`, updated with each new run request and the last run that ended before it."""
        recorded = {}
        for slot, request in needs.pending_run_requests.items():
            is_new = slot not in seen_requests or seen_requests[slot][0] != request.number
            if is_new and (runs := self._read_stored_runs_if_valid(slot)) is not None:
                recorded[slot] = request.number, step_record.find_number_of_last_finished_run(runs)
            elif not is_new:
                recorded[slot] = seen_requests[slot]
        return recorded

    def answer_request(
        self, slot: Slot, request: OneOffRunRequest, seen_requests: RequestAndLastRunNumberByStep
    ) -> OneOffRunAnswer:
        """Return the result of the requested one-off step, or the host whose run must be awaited."""
        try:
            runs = self._read_stored_runs(slot)
        except ValueError as error:
            key = cluster_keys.build_one_off_step_key(self.cluster, slot)
            text = f"the key {key} in etcd cannot be read: {error}; delete it to run the step again"
            return OneOffRunAnswer(
                run_request_number=request.number, outcome=OneOffRunOutcome.FAILED, host="", run_error=text
            )
        claim = self.entries.get(cluster_keys.build_claim_key(self.cluster, slot))
        waiting = OneOffRunAnswer(
            run_request_number=request.number, outcome=OneOffRunOutcome.RUNNING, host=claim.value if claim else ""
        )
        return (
            step_record.find_stored_result_for_run_request(
                runs, request, last_ended_run=seen_requests[slot][1], host=self.host
            )
            or waiting
        )

    def find_running_step_digest(self, slot: Slot, token: int) -> str | None:
        """Return the digest of the settings of a step's unfinished run on this host, or None if there is none.

        The run must have the fencing token `token`. It counts as unfinished until its result is in etcd.
        """
        record = self.entries.get(cluster_keys.build_one_off_step_key(self.cluster, slot))
        if record is None or self._convert_revision_to_fencing_token(record.mod_revision) != token:
            return None
        run = step_record.find_run_in_progress(self._read_stored_runs_if_valid(slot) or ())
        return run.digest if run is not None and run.host == self.host else None

    def plan_storing_run_result(self, needs: HostOneOffSteps) -> EtcdOperationsAndConditions | None:
        """Return the etcd write that stores the result of a run on this host, unless another run has begun.

        A success is stored even if this host has lost its claim on the step. A failure is not, because the host itself
        kills a run whose claim it loses.
        """
        for slot, result in sorted(needs.results_to_store.items()):
            claim = self.entries.get(cluster_keys.build_claim_key(self.cluster, slot))
            is_claimed = (
                claim is not None and self._convert_revision_to_fencing_token(claim.create_revision) == result.token
            )
            counts = result.outcome is OneOffRunOutcome.SUCCEEDED or is_claimed
            if counts and self.find_running_step_digest(slot, result.token) is not None:
                key, runs = cluster_keys.build_one_off_step_key(self.cluster, slot), self._read_stored_runs(slot)
                text = step_record.format_one_off_run_record(step_record.end_run(runs, result))
                return [Put(key=key, value=text)], build_unchanged_conditions(self.entries, key)
        return None

    def plan_claim(
        self, needs: HostOneOffSteps, seen_requests: RequestAndLastRunNumberByStep, lease: int
    ) -> EtcdOperationsAndConditions | None:
        """Return the etcd write that reserves a needed one-off step for this host, if no host is running it."""
        for slot, request in sorted(needs.pending_run_requests.items()):
            if self.answer_request(slot, request, seen_requests).outcome is not OneOffRunOutcome.RUNNING:
                continue
            claim, record = (
                cluster_keys.build_claim_key(self.cluster, slot),
                cluster_keys.build_one_off_step_key(self.cluster, slot),
            )
            if claim not in self.entries:
                text = step_record.format_one_off_run_record(
                    step_record.begin_run(self._read_stored_runs(slot), request.digest, self.host)
                )
                puts: list[Operation] = [Put(key=claim, value=self.host, lease=lease), Put(key=record, value=text)]
                return puts, build_unchanged_conditions(self.entries, claim, record)
            if (change := self._plan_moving_placement_to_this_host(slot)) is not None:
                return change
        return None

    def _plan_moving_placement_to_this_host(self, slot: Slot) -> EtcdOperationsAndConditions | None:
        """Return the etcd write that makes another host release a member that is a one-off step on this host.

        In that host's configuration the member is still an ordinary floating member, so it keeps its claim as long as
        the member is placed there. The write places the member on this host instead.
        """
        place, claim = (
            cluster_keys.build_member_placement_key(self.cluster, slot),
            cluster_keys.build_claim_key(self.cluster, slot),
        )
        holder = self.entries[claim].value
        if place not in self.entries or self.entries[place].value != holder or holder == self.host:
            return None
        return [Put(key=place, value=self.host)], build_unchanged_conditions(self.entries, place, claim)

    def _convert_revision_to_fencing_token(self, revision: int) -> int:
        return cluster_keys.to_fencing_token(self.entries, self.cluster, revision)

    def _read_stored_runs(self, slot: Slot) -> RecordedOneOffRuns:
        record = self.entries.get(cluster_keys.build_one_off_step_key(self.cluster, slot))
        return () if record is None else step_record.parse_one_off_run_record(record.value)

    def _read_stored_runs_if_valid(self, slot: Slot) -> RecordedOneOffRuns | None:
        """Return the stored runs of a one-off step, or None if its record cannot be read.

        `answer_request` reports an unreadable record.
        """
        try:
            return self._read_stored_runs(slot)
        except ValueError:
            return None
