"""Puts configurations on trial, records their outcomes, and rolls back a failed one.

The launcher records each configuration in the history, so its successor continues from there if it is killed. Which
one is in force, which was the last good one, and which was rolled back follows from the history alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from quaestor_actors.actors.messages.view import ConfigurationView
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.adapters.records.history import ConfigurationHistoryStore
from quaestor_actors.core.changes import plan, scaling
from quaestor_actors.core.changes.conflicts import map_fixed_ports
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry, explain_unapplied
from quaestor_actors.core.changes.host_list import have_same_hosts
from quaestor_actors.core.changes.planning import PlannedChange, RunningMember, plan_from_good
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.changes.verdict import ChangeVerdict, ConfigurationChange
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ApplyChanges, ClusterSpec, FailedChange
from quaestor_actors.core.states import WAITING_FILES_PREFIX, ConfigurationOutcome
from quaestor_actors.daemon.launcher.changes.secrets import SavedSecrets

ReadPast = Callable[[Configuration], ClusterSpec | None]
"""Loads a configuration from the history, or returns None if it is no longer usable."""


def _plan_launch(
    previous: ClusterSpec | None, spec: ClusterSpec, unfinished: ClusterSpec | None = None
) -> PlannedChange:
    """Plan the change from `previous` to `spec` at launch, when the members' states are not known yet.

    `unfinished` is the configuration of an interrupted change, whose members may still hold their ports.
    """
    if previous is None:
        return PlannedChange(plan=plan.ChangePlan())
    ports = {} if unfinished is None else map_fixed_ports(unfinished.agents)
    return plan_from_good(previous, spec, {name: RunningMember(port=port) for name, port in ports.items()})


def _may_stand_in(first: ClusterSpec, second: ClusterSpec) -> bool:
    """Return whether a launcher may run one configuration, and change to the other one later.

    A start always takes the files' hosts, because the others may no longer be reached with an earlier list.
    """
    return have_same_hosts(first, second) and plan.build_plan(first, second).refusal is None


def _launch_request() -> ChangeRequest:
    return ChangeRequest(origin=ChangeOrigin.LAUNCH, by=find_user_name())


class Trials:
    """Writes a cluster's history, and holds the specifications that belong to it."""

    def __init__(self, store: ConfigurationHistoryStore, secrets: SavedSecrets, say: Callable[[str], None]) -> None:
        self.store, self._secrets, self._say = store, secrets, say
        self.history = ConfigurationHistory()
        """The entries that this launcher has taken over or added, and still needs. Without files there are none."""
        self.change: ConfigurationChange | None = None
        """The one on trial, or None if the specification in force is good."""
        self.lack = ""
        """Why this host cannot catch up with the cluster's release, if it has tried."""
        self._good: ClusterSpec | None = None
        """The last good specification as its files define it, without manual scaling."""
        self._waiting = ""
        """The remark that changed files wait for an operator, of which the history knows nothing."""
        self._said_error = ""
        self._number_before_launch = 0

    @property
    def why_unapplied(self) -> str:
        """Why the configuration files are not in force, or empty if they are."""
        return self._waiting or explain_unapplied(self.history)

    # The start of the launcher

    def choose_start(self, spec: ClusterSpec, read: ReadPast, *, has_members: bool) -> ClusterSpec:
        """Return the files' specification, or the one last in force. If members still run, the files are a change."""
        if (files := spec.origin) is None:
            return spec
        self._secrets.restore_after_boot()
        self.store.reserve_space()
        past = self._secrets.fill_in(self.store.read())
        for problem in past.unreadable_files:
            self._say(f"a part of the history cannot be read: {problem}")
        self._number_before_launch = past.latest_number
        in_force, rolled_back = past.entry_in_force, past.rolled_back_entry
        if in_force is not None and in_force.configuration.is_equivalent_to(files):
            self._resume(past.with_files_in_force(), spec, read)
            return spec
        are_rolled_back = rolled_back is not None and rolled_back.configuration.is_equivalent_to(files)
        if in_force is not None and (are_rolled_back or spec.apply_changes is ApplyChanges.MANUAL):
            previous = read(in_force.configuration)
            if previous is not None and (are_rolled_back or _may_stand_in(previous, spec)):
                self._resume(past, previous, read)
                self._record_new_secrets(in_force, previous)
                if not self._accept_files(files) and not are_rolled_back:
                    self.history = self.history.without_reverted_entry()
                    self._let_files_wait()
                if self.why_unapplied:
                    self._say(self.why_unapplied)
                return previous
        if in_force is None or are_rolled_back:
            self._add_entry(spec, _launch_request(), None, _plan_launch(None, spec), failed=rolled_back)
        else:
            self._start_edited(spec, past, in_force, read, has_members=has_members)
        return spec

    def _resume(self, past: ConfigurationHistory, spec: ClusterSpec, read: ReadPast) -> None:
        """Resume the previous launcher's configuration, including its trial if that had not ended."""
        self.history = past.without_old_entries()
        entry, good = past.entry_in_force, past.last_good_entry
        if entry is None or spec.origin is None:
            return
        if spec.origin.is_equivalent_to(entry.configuration):
            # It has all of its secrets, also those that were not kept.
            self.history = self.history.with_entry(replace(entry, configuration=spec.origin))
        if entry is good:
            self._good = spec
        else:
            self._good = None if good is None else read(good.configuration)
            # Without steps, nothing would prove a configuration that was launched without a trial.
            is_untried = (entry.how, entry.steps, entry.result) == (ChangeOrigin.LAUNCH, (), ConfigurationOutcome.TRIAL)
            self.change = ConfigurationChange(
                number=entry.number,
                previous_spec=None if is_untried else self._good,
                canary=entry.canary,
                steps=_plan_launch(self._good, spec).steps if entry.steps is None else entry.steps,
                failure_reason=entry.reason if entry.result is ConfigurationOutcome.PAUSED else "",
            )
        self._save_secrets(spec, past.rolled_back_entry)

    def _record_new_secrets(self, entry: HistoryEntry, spec: ClusterSpec) -> None:
        """Add a history entry if a restored configuration now runs with other secrets than it originally had.

        That happens when its saved secrets are lost, so that it is loaded with the current ones.
        """
        if spec.origin is None or spec.origin.secrets_digest == entry.configuration.secrets_digest:
            return
        what = f"configuration {entry.number} with the current secrets, because its own are gone"
        self._say(f"starting {what}")
        files = self.history.rolled_back_entry
        trial = self.change or ConfigurationChange(number=entry.number, previous_spec=None)
        self._add_entry(
            spec,
            replace(_launch_request(), canary=trial.canary),
            trial.previous_spec,
            _plan_launch(trial.previous_spec, spec),
            action=what,
            is_rollback=files is not None and not files.configuration.is_equivalent_to(spec.origin),
        )

    def _start_edited(
        self,
        spec: ClusterSpec,
        past: ConfigurationHistory,
        in_force: HistoryEntry,
        read: ReadPast,
        *,
        has_members: bool,
    ) -> None:
        """Record files that were edited since the cluster last ran. They are on trial if members are still running."""
        best = past.last_good_entry or (in_force if has_members else None)
        good = None if best is None else read(best.configuration)
        # Even without a trial, the last good configuration stays the rollback target until this one has proven itself.
        if best is not None and good is not None and (has_members or _may_stand_in(spec, good)):
            self._accept_as_good(best, good)
        previous = self._good if has_members else None
        unfinished = read(in_force.configuration) if previous is not None and in_force is not best else None
        planned = _plan_launch(previous, spec, unfinished)
        self._add_entry(spec, _launch_request(), previous, planned, failed=past.rolled_back_entry)

    def forget_launch(self) -> None:
        """Remove the entry that `choose_start` has added, if any, because the cluster never started."""
        if (number := self.history.latest_number) > self._number_before_launch:
            try:
                self.store.remove_entry(self.history.entries[-1])
            except OSError as error:
                self._say(f"configuration {number} never ran, but stays in the history: {error}")

    def read_recent(self, read: ReadPast) -> Iterator[ClusterSpec]:
        """Yield the configurations of the last two history entries, and those that they replaced.

        Their members may still be running, if the last commit or rollback did not finish stopping them.
        """
        past = self._secrets.fill_in(self.store.read())
        numbers = {each for entry in past.entries[-2:] for each in (entry.number, entry.former)}
        for entry in past.entries:
            if entry.number in numbers and (spec := read(entry.configuration)) is not None:
                yield spec

    # Changes

    def find_entry(self, number: int, release: str = "") -> HistoryEntry | None:
        """Number 0 means the last good entry of `release`, or without that the one to which a plain rollback goes."""
        past = self._secrets.fill_in(self.store.read())
        if number:
            return past.find_entry(number)
        return past.find_release(release) if release else past.rollback_entry

    def awaits_apply(self, spec: ClusterSpec) -> bool:
        """Return whether configuration files that were just saved have to wait until an operator applies them."""
        if not self.history.entries or spec.origin is None:
            return False
        latest = self.history.entries[-1]
        failed = latest if latest.result is ConfigurationOutcome.PAUSED else self.history.rolled_back_entry
        if failed is not None and failed.configuration.is_equivalent_to(spec.origin):
            # Only comments have changed.
            return True
        if spec.apply_changes is ApplyChanges.AUTOMATIC or spec.origin.differs_only_by_new_env_file(
            latest.configuration
        ):
            return False
        if not self._accept_files(spec.origin):
            self._let_files_wait()
        return True

    def _accept_files(self, files: Configuration) -> bool:
        """Return whether the files have the configuration in force, and forget then that they ever had another."""
        if not self.history.is_in_force(files):
            return False
        self.history, self._waiting = self.history.with_files_in_force(), ""
        return True

    def _let_files_wait(self) -> None:
        entry = self.history.entry_in_force or self.history.entries[-1]
        stays = ", which stays in force" if entry.result is ConfigurationOutcome.GOOD or self.change is None else ""
        self._waiting = f"{WAITING_FILES_PREFIX}{entry.number}{stays}"

    def choose_fallback(self, *, is_any_serving: bool) -> ConfigurationChange | None:
        """Return the change on trial, with the configuration to roll back to set as its `previous_spec`.

        If the running configuration was launched without a trial and a member serves, `previous_spec` stays None, which
        makes the running configuration itself the rollback target.
        """
        if self.change is None or self.change.previous_spec is not None or is_any_serving:
            return self.change
        return replace(self.change, previous_spec=self._good)

    def begin(
        self,
        spec: ClusterSpec,
        running: ClusterSpec,
        request: ChangeRequest,
        planned: PlannedChange,
        *,
        is_any_serving: bool,
    ) -> bool:
        """Put a specification on trial, and return False if it is already in force or on trial.

        `running` is the current one, as it is scaled.
        """
        is_rollback = request.is_from_history
        if spec.origin is not None and self.history.is_in_force(spec.origin):
            if not is_rollback:
                self._accept_files(spec.origin)
            if self.change is not None and request.canary not in {None, self.change.canary}:
                # The files were saved a moment ago, so its trial has begun already.
                self.change = replace(self.change, canary=request.canary)
                self._remember(self.store.record_canary(self.history.entries[-1], request.canary))
            return False
        current = self.choose_fallback(is_any_serving=is_any_serving)
        if current is not None and current.previous_spec is None:
            self._accept_as_good(self.history.entries[-1], scaling.undo_scaling(running))
        previous = running if current is None or current.previous_spec is None else current.previous_spec
        self._add_entry(spec, request, previous, planned, is_rollback=is_rollback)
        return True

    def _accept_as_good(self, entry: HistoryEntry, spec: ClusterSpec) -> None:
        """Make a configuration the last good one, even if it has not passed a trial.

        This gives a new change something to roll back to when no configuration has passed a trial yet.
        """
        if entry.result is not ConfigurationOutcome.GOOD:
            reason = "it was still on trial when the next change began"
            entry = self.store.record_result(entry, ConfigurationOutcome.GOOD, reason)
        self._good = spec
        self._remember(entry)

    def _add_entry(
        self,
        spec: ClusterSpec,
        request: ChangeRequest,
        previous: ClusterSpec | None,
        planned: PlannedChange,
        *,
        action: str = "",
        is_rollback: bool = False,
        failed: HistoryEntry | None = None,
    ) -> None:
        """Begin the trial of a configuration.

        Args:
            previous: the specification to roll back to, or None for a start without a trial.
            action: what the history says instead of the plan's actions.
            is_rollback: whether it comes from the history, so that the files keep what they have.
            failed: a failed entry of an earlier launcher, whose secrets must stay masked.
        """
        if spec.origin is None:
            return
        before = self.history
        files = before.rolled_back_entry or before.latest_entry
        is_set_aside = is_rollback and files is not None and not files.configuration.is_equivalent_to(spec.origin)
        entry = self.store.add_entry(
            spec.origin,
            by=request.by,
            how=request.how,
            actions=(action,) if action else tuple(map(str, plan.summarize_actions(planned.plan.actions))),
            canary=request.canary,
            set_aside=files.number if files is not None and is_set_aside else None,
            steps=planned.steps,
        )
        self._remember(entry)
        self._save_secrets(spec, failed, files, before.latest_entry)
        self._waiting = ""
        self.change = ConfigurationChange(
            number=entry.number,
            previous_spec=previous,
            canary=request.canary,
            steps=planned.steps,
            is_rollback=is_rollback or request.origin is ChangeOrigin.ROLLBACK,
        )

    def _save_secrets(self, spec: ClusterSpec, *masked: HistoryEntry | None) -> None:
        """Save the secrets of a configuration, and keep those that a rollback may still need.

        The secrets of the entries in `masked` stay, too: they must be masked in their members' output.
        """
        good, before = self.history.last_good_entry, None
        # Without secrets the history is not read.
        if good is not None and good.former is not None and self._secrets.exist:
            before = self.store.read().find_entry(good.former)
        if spec.origin is not None:
            self._secrets.save(spec.origin, spec.agents, keep=(good, before, *masked))

    def apply_verdict(self, verdict: ChangeVerdict, running: ClusterSpec) -> ClusterSpec | None:
        """Return the specification to roll back to, or None for no rollback."""
        if self.change is None or verdict.number != self.change.number:
            return None
        if self.change.failure_reason or (not verdict.error and verdict.is_canary != (self.change.canary is not None)):
            # An operator's decision has overtaken the verdict.
            return None
        if verdict.is_canary and not verdict.error:
            self._record_result(ConfigurationOutcome.CANARY)
            return None
        if not verdict.error:
            self._record_result(ConfigurationOutcome.GOOD)
            self.change, self._good = None, scaling.undo_scaling(running)
            return None
        # Members that have stopped early could not return during a pause, because others may have their places.
        can_be_paused = not any(step.released for step in self.change.steps)
        if (running.failed_change is FailedChange.PAUSE and can_be_paused) or self.change.previous_spec is None:
            # The change stays: without it, all members would take on the new configuration.
            self.change = replace(self.change, failure_reason=verdict.error)
            self._record_result(ConfigurationOutcome.PAUSED, verdict.error)
            return None
        return self._roll_back(self.change, ConfigurationOutcome.ROLLED_BACK, verdict.error)

    def abort(self, by: str) -> ClusterSpec | None:
        """Abort the change that is on trial or paused, and return the specification to roll back to, if any."""
        if self._good is None or self.change is None:
            return None
        return self._roll_back(self.change, ConfigurationOutcome.ABORTED, f"aborted by {by}")

    def promote(self, by: str) -> None:
        if self.change is not None and not self.change.failure_reason:
            self.change = replace(self.change, canary=None)
            promoted = replace(self.history.entries[-1], reason=f"promoted by {by}")
            self._remember(self.store.record_canary(promoted, None))

    def _roll_back(self, change: ConfigurationChange, result: ConfigurationOutcome, reason: str) -> ClusterSpec | None:
        self.change = None
        self._record_result(result, reason)
        if self._good is not None and (good := self.history.last_good_entry) is not None:
            self._record_new_secrets(good, self._good)
        return change.previous_spec or self._good

    def _record_result(self, result: ConfigurationOutcome, reason: str = "") -> None:
        self._remember(self.store.record_result(self.history.entries[-1], result, reason))
        if reason:
            # A failure matters more than files that wait.
            self._waiting = ""

    def _remember(self, entry: HistoryEntry) -> None:
        self.history = self.history.with_entry(entry).without_old_entries()
        self._report_error()

    def retry_writes(self) -> None:
        self.store.write_pending()
        self._report_error()

    def _report_error(self) -> None:
        if self.store.write_error not in {"", self._said_error}:
            self._say(f"{self.store.write_error}; until that works again, a reboot undoes the last change")
        self._said_error = self.store.write_error

    @property
    def view(self) -> ConfigurationView | None:
        """The latest configuration and its outcome."""
        if (latest := self.history.latest_entry) is None:
            return None
        good, canary = self.history.last_good_entry, None if self.change is None else self.change.canary
        return ConfigurationView(
            number=latest.number,
            result=latest.result.value,
            reason=latest.reason,
            at=latest.at,
            by=latest.by,
            how=latest.how,
            former=None if good is None else good.number,
            canary=str(canary or ""),
            differs=self.why_unapplied,
            digest=latest.configuration.digest,
            lack=self.lack,
            unrecorded=self.store.write_error,
        )
