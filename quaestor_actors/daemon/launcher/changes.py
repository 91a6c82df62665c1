"""Tracks which configuration is in force and which is on trial, and rolls back a failed one.

The launcher records each configuration in the history, so its successor continues from there if it is killed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.view import ConfigurationView
from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.adapters.records.history import HISTORY_DIRECTORY_NAME, ConfigurationHistoryStore
from quaestor_actors.core.changes import plan, scaling
from quaestor_actors.core.changes.conflicts import map_fixed_ports
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.changes.host_list import have_same_hosts
from quaestor_actors.core.changes.planning import PlannedChange, RunningMember, plan_change_from_last_good_spec
from quaestor_actors.core.changes.verdict import Canary, ChangeStep, ChangeStepKind, ChangeVerdict, ConfigurationChange
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.secrets.secret_values import select_secrets
from quaestor_actors.core.spec import ApplyChanges, ClusterSpec, FailedChange
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.errors import OperationError
from quaestor_actors.util.data_classes import dataclass

LAUNCH_ORIGIN = "launched"

HistorySpecReader = Callable[[Configuration], ClusterSpec | None]
"""A function that loads a configuration from the history, or returns None if it is no longer usable."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeRequest:
    """Who requested a configuration change, and by what means."""

    requested_by: str
    origin_description: str
    canary: Canary | None = None
    is_rollback: bool = False
    """Whether the configuration comes from the history instead of the files."""
    has_passed_earlier_trial: bool = False
    """Whether the configuration passed a trial earlier, so that its one-off steps have completed."""


def _find_entry_of_rolled_back_files(past: ConfigurationHistory) -> HistoryEntry | None:
    """Return the history entry of the configuration on disk if it was rolled back, or else None."""
    latest = past.entries[-1]
    if latest.rolled_back_from_number is not None:
        return past.find_entry(latest.rolled_back_from_number)
    return None if latest is past.entry_in_force else latest


def _plan_change_at_launch(
    previous: ClusterSpec | None, spec: ClusterSpec, unfinished: ClusterSpec | None = None
) -> PlannedChange:
    """Plan the change from `previous` to `spec` at launch, when the members' states are not known yet.

    `unfinished` is the configuration of an interrupted change, whose members may still hold their ports.
    """
    if previous is None:
        return PlannedChange(plan=plan.ChangePlan())
    ports = {} if unfinished is None else map_fixed_ports(unfinished.agents)
    return plan_change_from_last_good_spec(
        previous, spec, {name: RunningMember(port=port) for name, port in ports.items()}
    )


def _may_stand_in_at_launch(first: ClusterSpec, second: ClusterSpec) -> bool:
    """Return whether a launcher may run one configuration, and change to the other one later.

    A start always takes the files' hosts, because the others may no longer be reached with an earlier list.
    """
    return have_same_hosts(first, second) and plan.build_plan(first, second).refusal is None


def _describe_planned_actions(planned: PlannedChange) -> tuple[str, ...]:
    return tuple(map(str, plan.summarize_actions(planned.plan.actions)))


class ConfigurationTracker(EventSource):
    """Tracks a cluster's configuration in force, its trial and its rollback target, and records them."""

    def __init__(
        self,
        logs: Path,
        print_line: Callable[[str], None],
        *,
        runtime: Path | None = None,
        persistent_directory: Path | None = None,
    ) -> None:
        """Create the tracker without reading the history yet.

        Args:
            logs: the cluster's log directory.
            print_line: gets a line for the user.
            runtime: the cluster's runtime directory, which keeps secrets; None: none are kept.
            persistent_directory: the directory that keeps secrets over a boot; None: there is none.
        """
        self._runtime_directory = runtime
        self._persistent_directory = persistent_directory
        self._secret_files: kept_secrets.SecretFiles = {}
        self._history = ConfigurationHistoryStore(logs / HISTORY_DIRECTORY_NAME, runtime=runtime)
        self._print_line = print_line
        self._last_history_error = ""
        self._latest_entry: HistoryEntry | None = None
        """The history entry of the latest configuration, or None if the cluster has no configuration files."""
        self._last_history_number_before_launch = 0
        """The number of the last history entry that existed before this launcher started."""
        self._last_good_spec: ClusterSpec | None = None
        """The last good specification as its files define it, without manual scaling."""
        self._last_good_entry: HistoryEntry | None = None
        self._history_entry_of_rolled_back_files: HistoryEntry | None = None
        """The history entry of the configuration on disk if it failed or was rolled back, or else None."""
        self.change: ConfigurationChange | None = None
        """The configuration change that is on trial, or None if the specification in force is good."""
        self.why_config_files_are_not_applied = ""
        """The reason why the configuration files are not in force, or empty if they are."""

    def read_history(self) -> ConfigurationHistory:
        """Return the history, with the entries that could not be written yet."""
        return self._history.read()

    @property
    def _entry_in_force(self) -> HistoryEntry | None:
        """The history entry of the configuration in force, or None if there is none.

        It is also None while a failed change is paused, because the members then run different configurations.
        """
        if self._latest_entry is None or self._latest_entry.result in {
            ConfigurationOutcome.TRIAL,
            ConfigurationOutcome.CANARY,
            ConfigurationOutcome.GOOD,
        }:
            return self._latest_entry
        return None if self._latest_entry.result is ConfigurationOutcome.PAUSED else self._last_good_entry

    @property
    def are_files_rolled_back(self) -> bool:
        """Whether the files have a configuration that has failed, or from which an operator has gone back."""
        return self._history_entry_of_rolled_back_files is not None

    def _read_history(self) -> ConfigurationHistory:
        """Read the configuration history, and fill in the secrets that are still stored for its entries."""
        past, runtime = self._history.read(), self._runtime_directory
        if runtime is None:
            return past
        entries = (
            replace(each, configuration=kept_secrets.fill_in_saved_secrets(each.configuration, runtime))
            for each in past.entries
        )
        return replace(past, entries=tuple(entries))

    def _store_secrets(self, spec: ClusterSpec, previous: HistoryEntry | None = None) -> None:
        """Save the secrets of a configuration, and keep those that a rollback may still need.

        The secrets of a failed change and of the previous entry stay, too: they must be masked in their members'
        output.
        """
        if self._runtime_directory is None or spec.origin is None:
            return
        values = select_secrets({variable for agent in spec.agents for variable in agent.secrets})
        good = self._last_good_entry
        # Without secrets the history is not read.
        is_needed = (
            good is not None
            and good.former is not None
            and (self._runtime_directory / kept_secrets.SECRETS_DIRECTORY_NAME).is_dir()
        )
        before = self._history.read().find_entry(good.former or 0) if good is not None and is_needed else None
        entries = (good, before, self._history_entry_of_rolled_back_files, previous)
        needed = {each.configuration.secrets_digest for each in entries if each is not None}
        try:
            self._secret_files = kept_secrets.save_secrets(
                spec.origin, values, self._runtime_directory, digests_to_keep=needed
            )
        except (OSError, OperationError) as error:
            self._print_line(f"the secrets cannot be kept, so a rollback will use those of the files: {error}")
            return
        if self._persistent_directory is not None:
            try:
                kept_secrets.copy_secrets_to_disk(self._secret_files, self._persistent_directory)
            except (OSError, OperationError) as error:
                self._print_line(
                    f"the secrets cannot be kept over a reboot, so the next boot will use those in the files: {error}"
                )

    # The start of the launcher

    def choose_start_spec(
        self, spec: ClusterSpec, read_previous: HistorySpecReader, *, has_members: Callable[[], bool]
    ) -> ClusterSpec:
        """Return the specification to launch with, which is that of the files or the one last in force.

        Args:
            spec: the specification from the files.
            read_previous: reads an earlier configuration.
            has_members: returns whether members are still running from before, for which the files may be a change.
        """
        if spec.origin is None:
            return spec
        if self._runtime_directory is not None and self._persistent_directory is not None:
            try:
                kept_secrets.copy_secrets_from_disk(self._persistent_directory, self._runtime_directory)
            except (OSError, OperationError) as error:
                self._print_line(f"the secrets from before the last boot cannot be used: {error}")
        past = self._read_history()
        for problem in past.unreadable_files:
            self._print_line(f"a part of the history cannot be read: {problem}")
        latest, in_force = past.entries[-1] if past.entries else None, past.entry_in_force
        self._last_history_number_before_launch = 0 if latest is None else latest.number
        if latest is None or in_force is None:
            return self._start_first_configuration(spec)
        previous_entry = past.find_entry(in_force.former or 0)
        if in_force.configuration.is_equivalent_to(spec.origin):
            return self._resume_configuration(in_force, spec, read_previous, previous_entry)
        self._history_entry_of_rolled_back_files = _find_entry_of_rolled_back_files(past)
        if (
            self._history_entry_of_rolled_back_files is not None
            and self._history_entry_of_rolled_back_files.configuration.is_equivalent_to(spec.origin)
        ):
            if (previous := read_previous(in_force.configuration)) is not None:
                self._resume_configuration(in_force, previous, read_previous, previous_entry)
                self._latest_entry = latest
                self._update_unapplied_files_reason(latest)
                self._add_history_entry_for_new_secrets(in_force, previous)
                if self.why_config_files_are_not_applied:
                    self._print_line(self.why_config_files_are_not_applied)
                return previous
            return self._start_first_configuration(spec)
        return self._choose_start_spec_for_edited_files(spec, past, in_force, read_previous, has_members=has_members)

    def remove_history_entry_of_failed_launch(self) -> None:
        """Remove the history entry that this launch has added, if any, because the cluster never started.

        `choose_start_spec` may have added such an entry.
        """
        if self._latest_entry is not None and self._latest_entry.number > self._last_history_number_before_launch:
            try:
                self._history.remove_entry(self._latest_entry)
            except OSError as error:
                self._print_line(
                    f"configuration {self._latest_entry.number} never ran, but stays in the history: {error}"
                )

    def _start_first_configuration(self, spec: ClusterSpec) -> ClusterSpec:
        self._add_history_entry(
            spec,
            ChangeRequest(requested_by=find_user_name(), origin_description=LAUNCH_ORIGIN),
            previous_configuration=None,
        )
        return spec

    def _resume_configuration(
        self, entry: HistoryEntry, spec: ClusterSpec, read_previous: HistorySpecReader, previous: HistoryEntry | None
    ) -> ClusterSpec:
        """Resume the previous launcher's configuration, including its trial if that had not ended."""
        if spec.origin is not None and spec.origin.is_equivalent_to(entry.configuration):
            # It has all of its secrets, also those that were not kept.
            entry = replace(entry, configuration=spec.origin)
        self._latest_entry = entry
        if entry.result is ConfigurationOutcome.GOOD:
            self._last_good_spec, self._last_good_entry = spec, entry
        else:
            self._last_good_entry = previous
            self._last_good_spec = None if previous is None else read_previous(previous.configuration)
            # Without steps, nothing would prove a configuration that was launched without a trial.
            is_untried = entry.how == LAUNCH_ORIGIN and entry.steps == () and entry.result is ConfigurationOutcome.TRIAL
            self.change = ConfigurationChange(
                number=entry.number,
                previous_spec=None if is_untried else self._last_good_spec,
                canary=entry.canary,
                steps=_plan_change_at_launch(self._last_good_spec, spec).steps if entry.steps is None else entry.steps,
                failure_reason=entry.reason if entry.result is ConfigurationOutcome.PAUSED else "",
            )
            self._update_unapplied_files_reason(entry)
        self._store_secrets(spec)
        return spec

    def _add_history_entry_for_new_secrets(self, entry: HistoryEntry, spec: ClusterSpec) -> None:
        """Add a history entry if a restored configuration now runs with other secrets than it originally had.

        That happens when its saved secrets are lost, so that it is loaded with the current ones.
        """
        if spec.origin is None or spec.origin.secrets_digest == entry.configuration.secrets_digest:
            return
        what = f"configuration {entry.number} with the current secrets, because its own are gone"
        self._print_line(f"starting {what}")
        if (
            self._history_entry_of_rolled_back_files is not None
            and self._history_entry_of_rolled_back_files.configuration.is_equivalent_to(spec.origin)
        ):
            self._history_entry_of_rolled_back_files = None
        trial = self.change or ConfigurationChange(number=entry.number, previous_spec=None)
        request = ChangeRequest(
            requested_by=find_user_name(),
            origin_description=LAUNCH_ORIGIN,
            canary=trial.canary,
            is_rollback=self._history_entry_of_rolled_back_files is not None,
        )
        self._add_history_entry(
            spec,
            request,
            previous_configuration=trial.previous_spec,
            actions=(what,),
            steps=_plan_change_at_launch(trial.previous_spec, spec).steps,
        )

    def _choose_start_spec_for_edited_files(
        self,
        spec: ClusterSpec,
        past: ConfigurationHistory,
        in_force: HistoryEntry,
        read_previous: HistorySpecReader,
        *,
        has_members: Callable[[], bool],
    ) -> ClusterSpec:
        """Return the configuration to launch with when the files were edited since the cluster last ran.

        Normally that is the edited one, which is put on trial if members are still running. If changes must be applied
        manually, it is the configuration that was last in force.
        """
        if spec.apply_changes is ApplyChanges.MANUAL:
            previous = read_previous(in_force.configuration)
            if previous is not None and _may_stand_in_at_launch(previous, spec):
                self._resume_configuration(in_force, previous, read_previous, past.find_entry(in_force.former or 0))
                self._add_history_entry_for_new_secrets(in_force, previous)
                if spec.origin is not None and not self._is_configuration_in_force(spec.origin):
                    self.record_unapplied_files()
                    self._print_line(self.why_config_files_are_not_applied)
                return previous
        is_trial = has_members()
        best = past.last_good_entry or (in_force if is_trial else None)
        good = None if best is None else read_previous(best.configuration)
        # Even without a trial, the last good configuration stays the rollback target until this one has proven itself.
        if best is not None and good is not None and (is_trial or _may_stand_in_at_launch(spec, good)):
            self._last_good_spec, self._last_good_entry = good, self._accept_untested_config_as_good(best)
        previous = self._last_good_spec if is_trial else None
        unfinished = read_previous(in_force.configuration) if previous is not None and in_force is not best else None
        planned = _plan_change_at_launch(previous, spec, unfinished)
        request = ChangeRequest(requested_by=find_user_name(), origin_description=LAUNCH_ORIGIN)
        self._add_history_entry(
            spec,
            request,
            previous_configuration=previous,
            actions=_describe_planned_actions(planned),
            steps=planned.steps,
        )
        return spec

    def read_recent_specs(self, read_previous: HistorySpecReader) -> Iterator[ClusterSpec]:
        """Yield the configurations of the last two history entries, and those that they replaced.

        Their members may still be running, if the last commit or rollback did not finish stopping them.
        """
        past = self._read_history()
        numbers = {each for entry in past.entries[-2:] for each in (entry.number, entry.former)}
        for entry in past.entries:
            if entry.number in numbers and (spec := read_previous(entry.configuration)) is not None:
                yield spec

    def _accept_untested_config_as_good(self, entry: HistoryEntry) -> HistoryEntry:
        """Mark a history entry as good although it has not passed a trial, and return it.

        This gives a new change something to roll back to when no configuration has passed a trial yet.
        """
        if entry.result is ConfigurationOutcome.GOOD:
            return entry
        return self._history.record_result(
            entry, ConfigurationOutcome.GOOD, "it was still on trial when the next change began"
        )

    # Changes

    def find_earlier_entry(self, number: int) -> HistoryEntry | None:
        """Return the history entry with a given number, or None if there is none.

        Number 0 means the last good entry before the one in force.
        """
        past = self._read_history()
        return past.find_entry(number) if number else past.previous_good_entry

    def needs_manual_apply(self, spec: ClusterSpec, *, is_requested: bool) -> bool:
        """Return whether changed configuration files have to wait until an operator applies them.

        Args:
            spec: the specification from the files.
            is_requested: whether an operator has asked for it.
        """
        if is_requested or self._latest_entry is None or spec.origin is None:
            return False
        failed = (
            self._latest_entry
            if self._latest_entry.result is ConfigurationOutcome.PAUSED
            else self._history_entry_of_rolled_back_files
        )
        if failed is not None and failed.configuration.is_equivalent_to(spec.origin):
            # Only comments have changed.
            return True
        if spec.apply_changes is ApplyChanges.AUTOMATIC or spec.origin.differs_only_by_new_env_file(
            self._latest_entry.configuration
        ):
            return False
        if not self._is_configuration_in_force(spec.origin):
            self.record_unapplied_files()
        return True

    def _is_configuration_in_force(self, origin: Configuration, *, is_previous: bool = False) -> bool:
        """Return whether a configuration is the one in force.

        As a side effect, a match for the configuration files clears the record that they are unapplied.

        Args:
            origin: the configuration.
            is_previous: whether it comes from the history, and not from the files.
        """
        in_force = self._entry_in_force
        if in_force is None or not in_force.configuration.is_equivalent_to(origin):
            return False
        if not is_previous:
            self._latest_entry, self._history_entry_of_rolled_back_files, self.why_config_files_are_not_applied = (
                in_force,
                None,
                "",
            )
        return True

    def choose_rollback_target(self, *, is_any_serving: bool) -> ConfigurationChange | None:
        """Return the change on trial, with the configuration to roll back to set as its `previous_spec`.

        If the running configuration was launched without a trial and a member serves, `previous_spec` stays None, which
        makes the running configuration itself the rollback target.
        """
        if self.change is None or self.change.previous_spec is not None or is_any_serving:
            return self.change
        return replace(self.change, previous_spec=self._last_good_spec)

    def put_on_trial(
        self,
        spec: ClusterSpec,
        running: ClusterSpec,
        request: ChangeRequest,
        planned: PlannedChange,
        *,
        is_any_serving: bool,
    ) -> bool:
        """Put a specification on trial, and return False if it is already in force or on trial.

        Args:
            spec: the new specification.
            running: the current specification, as it is scaled.
            request: who wants it, and how it arrived.
            planned: its plan.
            is_any_serving: whether any member serves.
        """
        if spec.origin is not None and self._is_configuration_in_force(spec.origin, is_previous=request.is_rollback):
            if (
                self.change is not None
                and self._latest_entry is not None
                and request.canary not in {None, self.change.canary}
            ):
                # The files were saved a moment ago, so its trial has begun already.
                self.change = replace(self.change, canary=request.canary)
                self._latest_entry = self._history.record_canary(self._latest_entry, request.canary)
            return False
        current = self.choose_rollback_target(is_any_serving=is_any_serving)
        if current is not None and current.previous_spec is None and self._latest_entry is not None:
            self._last_good_spec, self._last_good_entry = (
                scaling.undo_scaling(running),
                self._accept_untested_config_as_good(self._latest_entry),
            )
        previous = running if current is None or current.previous_spec is None else current.previous_spec
        self._add_history_entry(
            spec,
            request,
            previous_configuration=previous,
            actions=_describe_planned_actions(planned),
            steps=planned.steps,
        )
        return True

    def _add_history_entry(
        self,
        spec: ClusterSpec,
        request: ChangeRequest,
        *,
        previous_configuration: ClusterSpec | None,
        actions: tuple[str, ...] = (),
        steps: tuple[ChangeStep, ...] = (),
    ) -> None:
        if spec.origin is None:
            return
        previous, before = self._latest_entry, self._history_entry_of_rolled_back_files or self._latest_entry
        is_set_aside = (
            request.is_rollback and before is not None and not before.configuration.is_equivalent_to(spec.origin)
        )
        aside = before if is_set_aside else None
        self._latest_entry = self._history.add_entry(
            spec.origin,
            by=request.requested_by,
            how=request.origin_description,
            actions=actions,
            canary=request.canary,
            set_aside=None if aside is None else aside.number,
            steps=steps,
        )
        self._report_history_error()
        self._store_secrets(spec, previous)
        self.change = ConfigurationChange(
            number=self._latest_entry.number,
            previous_spec=previous_configuration,
            canary=request.canary,
            steps=steps,
            is_rollback=request.is_rollback,
        )
        self._history_entry_of_rolled_back_files = aside
        self._update_unapplied_files_reason(self._latest_entry)

    def apply_verdict(self, verdict: ChangeVerdict, running: ClusterSpec) -> ClusterSpec | None:
        """Apply a trial's verdict, and return the specification to roll back to, or None for no rollback.

        Args:
            verdict: the outcome of the trial.
            running: the current specification.
        """
        if self.change is None or self._latest_entry is None or verdict.number != self.change.number:
            return None
        if self.change.failure_reason or (not verdict.error and verdict.is_canary != (self.change.canary is not None)):
            # An operator's decision has overtaken the verdict.
            return None
        if verdict.is_canary and not verdict.error:
            self._latest_entry = self._history.record_result(self._latest_entry, ConfigurationOutcome.CANARY)
            return None
        if not verdict.error:
            self._end_change(ConfigurationOutcome.GOOD)
            self._last_good_spec, self._last_good_entry = scaling.undo_scaling(running), self._latest_entry
            return None
        # Members that have stopped early could not return during a pause, because others may have their places.
        can_be_paused = not any(step.released for step in self.change.steps)
        if (running.failed_change is FailedChange.PAUSE and can_be_paused) or self.change.previous_spec is None:
            # The change stays: without it, all members would take on the new configuration.
            self.change = replace(self.change, failure_reason=verdict.error)
            self._latest_entry = self._history.record_result(
                self._latest_entry, ConfigurationOutcome.PAUSED, verdict.error
            )
            self._update_unapplied_files_reason(self._latest_entry)
            return None
        return self._roll_back(ConfigurationOutcome.ROLLED_BACK, verdict.error)

    def abort(self, by: str) -> ClusterSpec | None:
        """Abort the change that is on trial or paused, and return the specification to roll back to, if any."""
        is_paused = self._latest_entry is not None and self._latest_entry.result is ConfigurationOutcome.PAUSED
        if self._last_good_spec is None or (self.change is None and not is_paused):
            return None
        return self._roll_back(ConfigurationOutcome.ABORTED, f"aborted by {by}")

    def promote(self, by: str) -> None:
        """Promote the canary configuration, so that all members get it."""
        if self.change is not None and self._latest_entry is not None and not self.change.failure_reason:
            self.change = replace(self.change, canary=None)
            self._latest_entry = self._history.record_canary(
                replace(self._latest_entry, reason=f"promoted by {by}"), None
            )
            self._report_history_error()

    def record_unapplied_files(self) -> None:
        """Record that the configuration files have changed and are waiting for an operator to apply them."""
        if (entry := self._entry_in_force or self._latest_entry) is not None:
            stays = ", which stays in force" if entry.result is ConfigurationOutcome.GOOD or self.change is None else ""
            self.why_config_files_are_not_applied = f"the files have changed since configuration {entry.number}{stays}"

    def _roll_back(self, result: ConfigurationOutcome, reason: str) -> ClusterSpec | None:
        scaled = None if self.change is None else self.change.previous_spec
        self._end_change(result, reason)
        if self._latest_entry is not None:
            self._history_entry_of_rolled_back_files = self._history_entry_of_rolled_back_files or self._latest_entry
            self._update_unapplied_files_reason(self._latest_entry)
        if self._last_good_spec is not None and self._last_good_entry is not None:
            self._add_history_entry_for_new_secrets(self._last_good_entry, self._last_good_spec)
        return scaled or self._last_good_spec

    def _end_change(self, result: ConfigurationOutcome, reason: str = "") -> None:
        self.change = None
        if self._latest_entry is not None:
            self._latest_entry = self._history.record_result(self._latest_entry, result, reason)
            self._report_history_error()

    def _update_unapplied_files_reason(self, entry: HistoryEntry) -> None:
        """Update the reason why the configuration files are not in force, from a history entry's outcome."""
        good = f", and {self._last_good_entry.number} is in force again" if self._last_good_entry is not None else ""
        ran = [name for step in entry.steps or () if step.kind is ChangeStepKind.RUN for name in step.agents]
        stays = f"; a rollback does not undo what {format_member_list(ran)} may have done" if ran else ""
        match entry.result:
            case ConfigurationOutcome.ROLLED_BACK:
                self.why_config_files_are_not_applied = (
                    f"configuration {entry.number} failed{good}: {entry.reason}{stays}"
                )
            case ConfigurationOutcome.ABORTED:
                self.why_config_files_are_not_applied = f"configuration {entry.number} was {entry.reason}{good}{stays}"
            case ConfigurationOutcome.PAUSED:
                self.why_config_files_are_not_applied = (
                    f"configuration {entry.number} failed, and the change is paused: {entry.reason}"
                )
            case _ if (
                self._history_entry_of_rolled_back_files is not None
                and self._history_entry_of_rolled_back_files.result is ConfigurationOutcome.ROLLED_BACK
            ):
                self.why_config_files_are_not_applied = (
                    f"the files still have configuration {self._history_entry_of_rolled_back_files.number}, "
                    "which failed"
                )
            case _ if self._history_entry_of_rolled_back_files is not None:
                back = f"{self._history_entry_of_rolled_back_files.number}, but {entry.by} has rolled it back"
                self.why_config_files_are_not_applied = f"the files still have configuration {back}"
            case _:
                self.why_config_files_are_not_applied = ""

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The files of the saved secrets."""
        return escape_paths(self._secret_files)

    @property
    def needs_polling(self) -> bool:
        """Whether a write of the history must be retried."""
        return bool(self._history.write_error)

    def tick(self) -> None:
        """Retry failed writes of the configuration history, and rewrite deleted files of saved secrets."""
        # The launcher reports a runtime directory that cannot be written.
        with suppress(OSError, OperationError):
            kept_secrets.rewrite_missing_secret_files(self._secret_files)
        self._history.write_pending_entries()
        self._report_history_error()

    def _report_history_error(self) -> None:
        if self._history.write_error and self._history.write_error != self._last_history_error:
            self._print_line(f"{self._history.write_error}; the history of the configuration is kept in memory")
        self._last_history_error = self._history.write_error

    @property
    def view(self) -> ConfigurationView | None:
        """The latest configuration and its outcome, as commands show them."""
        if self._latest_entry is None:
            return None
        canary = self.change.canary if self.change is not None else None
        return ConfigurationView(
            number=self._latest_entry.number,
            result=self._latest_entry.result.value,
            reason=self._latest_entry.reason,
            at=self._latest_entry.at,
            by=self._latest_entry.by,
            how=self._latest_entry.how,
            former=None if self._last_good_entry is None else self._last_good_entry.number,
            canary="" if canary is None else str(canary),
            differs=self.why_config_files_are_not_applied,
            digest=self._latest_entry.configuration.digest,
        )
