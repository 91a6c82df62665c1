"""The configurations of a running cluster: one is in force, the next one may be on trial, and a failed one goes back.

The launcher notes each of them in the history, so its successor goes on from there if it is killed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.actors.messages.view import ConfigurationView
from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.adapters.records.history import NAME, History
from quaestor_actors.core.changes import plan, scaling
from quaestor_actors.core.changes.conflicts import list_ports
from quaestor_actors.core.changes.history import Entry, Past, Result
from quaestor_actors.core.changes.planning import Planned, RunningMember, plan_steps
from quaestor_actors.core.changes.verdict import Canary, Change, ChangeStep, StepKind, Verdict
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.hosts.selector import named
from quaestor_actors.core.secrets.secret_values import select_secrets
from quaestor_actors.core.spec import ApplyChanges, ClusterSpec, FailedChange
from quaestor_actors.errors import OperationError

LAUNCHED = "launched"

ReadFormer = Callable[[Configuration], ClusterSpec | None]
"""Reads a configuration of the history; returns None if it cannot be used any more."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Wish:
    """Who wants a configuration, and how it came."""

    by: str
    how: str
    canary: Canary | None = None
    is_rollback: bool = False
    """It comes from the history, and not from the files."""
    was_good: bool = False
    """It has passed its trial once, so its one-off steps have completed."""


def _out_of_force(past: Past) -> Entry | None:
    """Return the configuration of the files, if it has failed or a person has gone back from it."""
    latest = past.entries[-1]
    if latest.set_aside is not None:
        return past.entry(latest.set_aside)
    return None if latest is past.in_force else latest


def _plan_unseen(former: ClusterSpec | None, spec: ClusterSpec, unfinished: ClusterSpec | None = None) -> Planned:
    """Return the plan of a launcher that has heard nothing of its members yet; they may run an unfinished change."""
    if former is None:
        return Planned(plan=plan.Plan())
    ports = {} if unfinished is None else list_ports(unfinished.agents)
    return plan_steps(former, spec, {name: RunningMember(port=port) for name, port in ports.items()})


def _describe(planned: Planned) -> tuple[str, ...]:
    return tuple(map(str, plan.summed_up(planned.plan.actions)))


class Changes:
    """The history of one cluster, with the specifications that the launcher needs of it."""

    def __init__(
        self, logs: Path, say: Callable[[str], None], *, runtime: Path | None = None, lasting: Path | None = None
    ) -> None:
        """Read nothing yet.

        Args:
            logs: the cluster's log directory.
            say: gets a line for the user.
            runtime: the cluster's runtime directory, which keeps secrets; None: none are kept.
            lasting: the directory that keeps secrets over a boot; None: there is none.
        """
        self._runtime = runtime
        self._lasting = lasting
        self._secret_files: kept_secrets.Files = {}
        self._history = History(logs / NAME, runtime=runtime)
        self._say = say
        self._fault = ""
        self._entry: Entry | None = None
        """The last configuration; None: the cluster has no files."""
        self._last_before = 0
        """The number of the last configuration before this launcher."""
        self._good: ClusterSpec | None = None
        """The last good specification, as its files have it."""
        self._good_entry: Entry | None = None
        self._aside: Entry | None = None
        """The configuration of the files, if it has failed or a person has gone back from it; None: it is in force."""
        self.change: Change | None = None
        """The change that is on trial; None: the specification in force is good."""
        self.differs = ""
        """Why the files are not in force; empty: they are."""

    @property
    def _entry_in_force(self) -> Entry | None:
        """The configuration with which the cluster runs; None: there is none, or not all members have it."""
        if self._entry is None or self._entry.result in {Result.TRIAL, Result.CANARY, Result.GOOD}:
            return self._entry
        return None if self._entry.result is Result.PAUSED else self._good_entry

    def _read(self) -> Past:
        """Return the history, with the secrets that are still kept."""
        past, runtime = self._history.read(), self._runtime
        if runtime is None:
            return past
        entries = (
            replace(each, configuration=kept_secrets.restored(each.configuration, runtime)) for each in past.entries
        )
        return replace(past, entries=tuple(entries))

    def _keep_secrets(self, spec: ClusterSpec, previous: Entry | None = None) -> None:
        """Keep the secrets of a configuration, beside those to which a failed change or a rollback goes back.

        Those of a failed change and of the previous entry stay, too: they must be masked in their members' output.
        """
        if self._runtime is None or spec.origin is None:
            return
        values = select_secrets({variable for agent in spec.agents for variable in agent.secrets})
        good = self._good_entry
        # Without secrets the history is not read.
        is_needed = good is not None and good.former is not None and (self._runtime / kept_secrets.NAME).is_dir()
        before = self._history.read().entry(good.former or 0) if good is not None and is_needed else None
        entries = (good, before, self._aside, previous)
        needed = {each.configuration.secrets_digest for each in entries if each is not None}
        try:
            self._secret_files = kept_secrets.keep(spec.origin, values, self._runtime, also=needed)
        except (OSError, OperationError) as error:
            self._say(f"the secrets cannot be kept, so a rollback will use those of the files: {error}")
            return
        if self._lasting is not None:
            try:
                kept_secrets.copy_to_disk(self._secret_files, self._lasting)
            except (OSError, OperationError) as error:
                self._say(f"the secrets cannot be kept over a reboot, after which those of the files count: {error}")

    # The start of the launcher

    def begin(self, spec: ClusterSpec, read_former: ReadFormer, *, has_members: Callable[[], bool]) -> ClusterSpec:
        """Return the specification to start with: that of the files, or the one that was in force until now.

        Args:
            spec: that of the files.
            read_former: reads an earlier one.
            has_members: returns whether members run on from before, for which the files may be a change.
        """
        if spec.origin is None:
            return spec
        if self._runtime is not None and self._lasting is not None:
            try:
                kept_secrets.copy_from_disk(self._lasting, self._runtime)
            except (OSError, OperationError) as error:
                self._say(f"the secrets from before the last boot cannot be used: {error}")
        past = self._read()
        for fault in past.unreadable:
            self._say(f"a part of the history cannot be read: {fault}")
        latest, in_force = past.entries[-1] if past.entries else None, past.in_force
        self._last_before = 0 if latest is None else latest.number
        if latest is None or in_force is None:
            return self._first(spec)
        former_entry = past.entry(in_force.former or 0)
        if in_force.configuration.is_like(spec.origin):
            return self._go_on(in_force, spec, read_former, former_entry)
        self._aside = _out_of_force(past)
        if self._aside is not None and self._aside.configuration.is_like(spec.origin):
            if (former := read_former(in_force.configuration)) is not None:
                self._go_on(in_force, former, read_former, former_entry)
                self._entry = latest
                self._note_difference(latest)
                self._add_if_secrets_differ(in_force, former)
                if self.differs:
                    self._say(self.differs)
                return former
            return self._first(spec)
        return self._start_changed(spec, past, in_force, read_former, has_members=has_members)

    def withdraw_launch(self) -> None:
        """Remove the entry that `begin` has added, if any: the launcher ends before anything has run with it."""
        if self._entry is not None and self._entry.number > self._last_before:
            try:
                self._history.remove(self._entry)
            except OSError as error:
                self._say(f"configuration {self._entry.number} never ran, but stays in the history: {error}")

    def _first(self, spec: ClusterSpec) -> ClusterSpec:
        self._add(spec, Wish(by=user_name(), how=LAUNCHED), former=None)
        return spec

    def _go_on(self, entry: Entry, spec: ClusterSpec, read_former: ReadFormer, former: Entry | None) -> ClusterSpec:
        """Go on with the configuration of the last launcher, and with its trial if it had not ended."""
        if spec.origin is not None and spec.origin.is_like(entry.configuration):
            # It has all of its secrets, also those that were not kept.
            entry = replace(entry, configuration=spec.origin)
        self._entry = entry
        if entry.result is Result.GOOD:
            self._good, self._good_entry = spec, entry
        else:
            self._good_entry = former
            self._good = None if former is None else read_former(former.configuration)
            # Without steps, nothing would prove a configuration that was launched without a trial.
            is_untried = entry.how == LAUNCHED and entry.steps == () and entry.result is Result.TRIAL
            self.change = Change(
                number=entry.number,
                former=None if is_untried else self._good,
                canary=entry.canary,
                steps=_plan_unseen(self._good, spec).steps if entry.steps is None else entry.steps,
                failure=entry.reason if entry.result is Result.PAUSED else "",
            )
            self._note_difference(entry)
        self._keep_secrets(spec)
        return spec

    def _add_if_secrets_differ(self, entry: Entry, spec: ClusterSpec) -> None:
        """Begin a new entry if one was read with the current secrets, because its own are gone."""
        if spec.origin is None or spec.origin.secrets_digest == entry.configuration.secrets_digest:
            return
        what = f"configuration {entry.number} with the current secrets, because its own are gone"
        self._say(f"starting {what}")
        if self._aside is not None and self._aside.configuration.is_like(spec.origin):
            self._aside = None
        trial = self.change or Change(number=entry.number, former=None)
        wish = Wish(by=user_name(), how=LAUNCHED, canary=trial.canary, is_rollback=self._aside is not None)
        self._add(spec, wish, former=trial.former, actions=(what,), steps=_plan_unseen(trial.former, spec).steps)

    def _start_changed(
        self,
        spec: ClusterSpec,
        past: Past,
        in_force: Entry,
        read_former: ReadFormer,
        *,
        has_members: Callable[[], bool],
    ) -> ClusterSpec:
        """Start with changed files, as a trial if members run on; without them, if only an operator may apply them."""
        if spec.apply_changes is ApplyChanges.MANUAL:
            former = read_former(in_force.configuration)
            if former is not None and plan.diff(former, spec).refusal is None:
                self._go_on(in_force, former, read_former, past.entry(in_force.former or 0))
                self._add_if_secrets_differ(in_force, former)
                if spec.origin is not None and not self._is_in_force(spec.origin):
                    self.keep_files_out()
                    self._say(self.differs)
                return former
        is_trial = has_members()
        best = past.last_good or (in_force if is_trial else None)
        good = None if best is None else read_former(best.configuration)
        # Without a trial, too, the last good one stays the way back until this one has proven itself.
        if best is not None and good is not None and (is_trial or plan.diff(spec, good).refusal is None):
            self._good, self._good_entry = good, self._accepted(best)
        former = self._good if is_trial else None
        unfinished = read_former(in_force.configuration) if former is not None and in_force is not best else None
        planned = _plan_unseen(former, spec, unfinished)
        wish = Wish(by=user_name(), how=LAUNCHED)
        self._add(spec, wish, former=former, actions=_describe(planned), steps=planned.steps)
        return spec

    def read_recent(self, read_former: ReadFormer) -> Iterator[ClusterSpec]:
        """Yield the specifications whose members the last commit or rollback had to stop."""
        past = self._read()
        numbers = {each for entry in past.entries[-2:] for each in (entry.number, entry.former)}
        for entry in past.entries:
            if entry.number in numbers and (spec := read_former(entry.configuration)) is not None:
                yield spec

    def _accepted(self, entry: Entry) -> Entry:
        """Return an entry as good: if none was proven yet, the one in force is the best that there is."""
        if entry.result is Result.GOOD:
            return entry
        return self._history.judge(entry, Result.GOOD, "it was not proven yet, but ran when the next one came")

    # Changes

    def earlier(self, number: int) -> Entry | None:
        """Return the entry of a number, or for 0 the last good one before the one in force; None: there is none."""
        past = self._read()
        return past.entry(number) if number else past.good_before

    def waits(self, spec: ClusterSpec, *, is_asked: bool) -> bool:
        """Return whether changed files have to wait until an operator applies them.

        Args:
            spec: that of the files.
            is_asked: whether an operator has asked for it.
        """
        if is_asked or self._entry is None or spec.origin is None:
            return False
        failed = self._entry if self._entry.result is Result.PAUSED else self._aside
        if failed is not None and failed.configuration.is_like(spec.origin):
            # Only comments have changed.
            return True
        if spec.apply_changes is ApplyChanges.AUTOMATIC or spec.origin.completes(self._entry.configuration):
            return False
        if not self._is_in_force(spec.origin):
            self.keep_files_out()
        return True

    def _is_in_force(self, origin: Configuration, *, is_former: bool = False) -> bool:
        """Return whether a configuration is in force. If the files have it, nothing differs any more.

        Args:
            origin: the configuration.
            is_former: it comes from the history, and not from the files.
        """
        in_force = self._entry_in_force
        if in_force is None or not in_force.configuration.is_like(origin):
            return False
        if not is_former:
            self._entry, self._aside, self.differs = in_force, None, ""
        return True

    def choose_way_back(self, *, serves: bool) -> Change | None:
        """Return the current change with the specification to which the next one would go back, if that is another.

        A configuration that was launched without a trial is the way back while any of its members serves.
        """
        if self.change is None or self.change.former is not None or serves:
            return self.change
        return replace(self.change, former=self._good)

    def take(self, spec: ClusterSpec, running: ClusterSpec, wish: Wish, planned: Planned, *, serves: bool) -> bool:
        """Put a specification on trial; return False if it is in force, or on trial, already.

        Args:
            spec: the new one.
            running: the current one, as it is scaled.
            wish: how it came.
            planned: its plan.
            serves: whether any member serves.
        """
        if spec.origin is not None and self._is_in_force(spec.origin, is_former=wish.is_rollback):
            if self.change is not None and self._entry is not None and wish.canary not in {None, self.change.canary}:
                # The files were saved a moment ago, so its trial has begun already.
                self.change = replace(self.change, canary=wish.canary)
                self._entry = self._history.limit(self._entry, wish.canary)
            return False
        current = self.choose_way_back(serves=serves)
        if current is not None and current.former is None and self._entry is not None:
            self._good, self._good_entry = scaling.unscale(running), self._accepted(self._entry)
        former = running if current is None or current.former is None else current.former
        self._add(spec, wish, former=former, actions=_describe(planned), steps=planned.steps)
        return True

    def _add(
        self,
        spec: ClusterSpec,
        wish: Wish,
        *,
        former: ClusterSpec | None,
        actions: tuple[str, ...] = (),
        steps: tuple[ChangeStep, ...] = (),
    ) -> None:
        if spec.origin is None:
            return
        previous, before = self._entry, self._aside or self._entry
        is_set_aside = wish.is_rollback and before is not None and not before.configuration.is_like(spec.origin)
        aside = before if is_set_aside else None
        self._entry = self._history.add(
            spec.origin,
            by=wish.by,
            how=wish.how,
            actions=actions,
            canary=wish.canary,
            set_aside=None if aside is None else aside.number,
            steps=steps,
        )
        self._report_fault()
        self._keep_secrets(spec, previous)
        self.change = Change(number=self._entry.number, former=former, canary=wish.canary, steps=steps)
        self._aside = aside
        self._note_difference(self._entry)

    def judge(self, verdict: Verdict, running: ClusterSpec) -> ClusterSpec | None:
        """Take in the verdict on the change; return the specification that comes back, or None.

        Args:
            verdict: on the change.
            running: the present specification.
        """
        if self.change is None or self._entry is None or verdict.number != self.change.number:
            return None
        if self.change.failure or (not verdict.fault and verdict.is_canary != (self.change.canary is not None)):
            # An operator's decision has crossed it.
            return None
        if verdict.is_canary and not verdict.fault:
            self._entry = self._history.judge(self._entry, Result.CANARY)
            return None
        if not verdict.fault:
            self._end(Result.GOOD)
            self._good, self._good_entry = scaling.unscale(running), self._entry
            return None
        # Members that have stopped early could not return during a pause, because others may have their places.
        may_pause = not any(step.released for step in self.change.steps)
        if (running.failed_change is FailedChange.PAUSE and may_pause) or self.change.former is None:
            # The change stays: without it, all members would take on the new configuration.
            self.change = replace(self.change, failure=verdict.fault)
            self._entry = self._history.judge(self._entry, Result.PAUSED, verdict.fault)
            self._note_difference(self._entry)
            return None
        return self._go_back(Result.ROLLED_BACK, verdict.fault)

    def abort(self, by: str) -> ClusterSpec | None:
        """End a trial or a pause by hand; return the specification that comes back, or None if there is none."""
        is_paused = self._entry is not None and self._entry.result is Result.PAUSED
        if self._good is None or (self.change is None and not is_paused):
            return None
        return self._go_back(Result.ABORTED, f"aborted by {by}")

    def promote(self, by: str) -> None:
        """Let all members take on the configuration that the canaries have."""
        if self.change is not None and self._entry is not None and not self.change.failure:
            self.change = replace(self.change, canary=None)
            self._entry = self._history.limit(replace(self._entry, reason=f"promoted by {by}"), None)
            self._report_fault()

    def keep_files_out(self) -> None:
        """Note that the files have changed, and wait for an operator."""
        if (entry := self._entry_in_force or self._entry) is not None:
            stays = ", which stays in force" if entry.result is Result.GOOD or self.change is None else ""
            self.differs = f"the files have changed since configuration {entry.number}{stays}"

    def _go_back(self, result: Result, reason: str) -> ClusterSpec | None:
        scaled = None if self.change is None else self.change.former
        self._end(result, reason)
        if self._entry is not None:
            self._aside = self._aside or self._entry
            self._note_difference(self._entry)
        if self._good is not None and self._good_entry is not None:
            self._add_if_secrets_differ(self._good_entry, self._good)
        return scaled or self._good

    def _end(self, result: Result, reason: str = "") -> None:
        self.change = None
        if self._entry is not None:
            self._entry = self._history.judge(self._entry, result, reason)
            self._report_fault()

    def _note_difference(self, entry: Entry) -> None:
        """Note why the files are not in force."""
        good = f", and {self._good_entry.number} is in force again" if self._good_entry is not None else ""
        ran = [name for step in entry.steps or () if step.kind is StepKind.RUN for name in step.agents]
        stays = f"; going back does not undo what {named(ran)} may have done" if ran else ""
        match entry.result:
            case Result.ROLLED_BACK:
                self.differs = f"configuration {entry.number} failed{good}: {entry.reason}{stays}"
            case Result.ABORTED:
                self.differs = f"configuration {entry.number} was {entry.reason}{good}{stays}"
            case Result.PAUSED:
                self.differs = f"configuration {entry.number} failed, and waits for you: {entry.reason}"
            case _ if self._aside is not None and self._aside.result is Result.ROLLED_BACK:
                self.differs = f"the files still have configuration {self._aside.number}, which failed"
            case _ if self._aside is not None:
                back = f"{self._aside.number}, but {entry.by} has gone back to an earlier one"
                self.differs = f"the files still have configuration {back}"
            case _:
                self.differs = ""

    def write_rest(self) -> None:
        """Try again to write what the history has only in memory, and the secrets that were removed."""
        # The launcher reports a runtime directory that cannot be written.
        with suppress(OSError, OperationError):
            kept_secrets.write_missing(self._secret_files)
        self._history.write_rest()
        self._report_fault()

    def _report_fault(self) -> None:
        if self._history.fault and self._history.fault != self._fault:
            self._say(f"{self._history.fault}; the history of the configuration is kept in memory")
        self._fault = self._history.fault

    @property
    def view(self) -> ConfigurationView | None:
        """What commands show about the configuration."""
        if self._entry is None:
            return None
        canary = self.change.canary if self.change is not None else None
        return ConfigurationView(
            number=self._entry.number,
            result=self._entry.result.value,
            reason=self._entry.reason,
            at=self._entry.at,
            by=self._entry.by,
            how=self._entry.how,
            former=None if self._good_entry is None else self._good_entry.number,
            canary="" if canary is None else str(canary),
            differs=self.differs,
        )
