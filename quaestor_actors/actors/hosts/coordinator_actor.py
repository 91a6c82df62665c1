"""The coordinator actor: it agrees with the other hosts, through etcd, on the places of floating members.

Each host has one. It holds the host's lease, grants the root the members that may run here, and kills members that may
not run here any more. It saves the host's term in a file for the next coordinator, always before it acts on the term.
"""

from __future__ import annotations

import os
import time
from dataclasses import replace
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.messages.coordinator import ConfigureCoordinator, CoordinationReported, StartCoordinator
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.actors.messages.view import CoordinationView, PlaceView
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.adapters.machine.mailbox import Mailbox
from quaestor_actors.adapters.machine.timer import Timer
from quaestor_actors.adapters.members import fencing_watchdog
from quaestor_actors.adapters.members.floating_processes import FloatingProcesses
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records.takeovers import may_take_over
from quaestor_actors.adapters.records.term_file import RememberedTerm, TermFile
from quaestor_actors.core.hosts import cluster_keys, coordination
from quaestor_actors.core.hosts.coordination import Coordination, CoordinationRules, Event, KillSlots
from quaestor_actors.core.hosts.grants import (
    Grant,
    JobRecord,
    Leaving,
    RecordsStored,
    RunningChanged,
    StepAnswer,
    StepsAnswered,
)
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store_requests import ClockAdvanced, refresh_pause_s

LEAVING_TIMEOUT_S = 2.5
"""How long a stopping coordinator tries to release its claims in etcd. After that, they end with the lease."""


class CoordinatorActor(ProcessActor):
    """The shell around `core.hosts.coordination`."""

    _rules: CoordinationRules
    _state: Coordination
    _file: TermFile
    _processes: FloatingProcesses
    _store_thread: StoreThread

    def __init__(self) -> None:
        """Begin empty, until StartCoordinator arrives."""
        super().__init__()
        self._store_events: Mailbox[Event | BaseException] = self.outside.make(Mailbox)
        # Unlike the actor's own timer, this one also counts the time for which the machine sleeps.
        self._deadline = self.outside.make(Timer, clock=time.CLOCK_BOOTTIME)
        self._saved_term: RememberedTerm | None = None
        self._is_saved = True
        self._warden: WatchedProcess | None = None
        self._reported: CoordinationView | None = None
        self._records: dict[Slot, JobRecord] = {}
        """As the root knows them."""
        self._answers: dict[Slot, StepAnswer] = {}
        """Likewise."""
        self._is_stopping = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root."""
        match message:
            case StartCoordinator():
                self._start(message, sender)
            case ConfigureCoordinator():
                self._rules = replace(self._rules, floating=message.floating)
                self._apply(ClockAdvanced())
            case RunningChanged() | Leaving():
                self._apply(message)
            case Stop():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, _key: str) -> None:
        """Stop without waiting any longer for etcd."""
        self._end()

    def _start(self, message: StartCoordinator, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._rules = _rules(message)
        self._file = TermFile(message.directory)
        self._directory = message.directory
        self._processes = self.outside.make(FloatingProcesses, message.directory)
        before = self._saved_term = self._file.load()
        term, granted = (None, {}) if before is None else (before.term, dict(before.granted))
        now, takeovers = self.outside.boot_clock(), message.directory / "coordinator.takeovers"
        if term is not None and not may_take_over(takeovers, now=now, ttl_s=self._rules.ttl_s):
            term = None
        self._state = coordination.create(now=now, term=term, granted=granted)
        self._store_thread = self._make_store_thread(message)
        self._store_thread.start()
        self.watch(self._store_events.fd, self._handle_store_events)
        self.watch(self._deadline.fd, self._handle_deadline)
        self._apply(ClockAdvanced())
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))

    def _make_store_thread(self, message: StartCoordinator) -> StoreThread:
        # Imported only where it is needed, because it takes 4 MB.
        from quaestor_actors.adapters.etcd.store import EtcdStore  # noqa: PLC0415

        prefix = cluster_keys.prefix_of(self._rules.cluster)
        store = self.outside.make(
            EtcdStore,
            message.store,
            environ=os.environ,
            log=self.log,
            # An etcd that answers later than the next request is due hangs, and the next endpoint is better.
            keep_alive_timeout_s=self._rules.refresh_s,
            readable_key=prefix,
        )
        return self.outside.make(
            StoreThread,
            [store],
            prefix=prefix,
            owner=None,
            on_event=self._store_events.post,
            on_crash=self._store_events.post,
        )

    # From events to effects

    def _handle_store_events(self) -> None:
        for event in self._store_events.drain():
            if isinstance(event, BaseException):
                raise event
            self._apply(event)

    def _handle_deadline(self) -> None:
        self._deadline.clear()
        self._apply(ClockAdvanced())

    def _apply(self, event: Event) -> None:
        now = self.outside.boot_clock()
        self._state, effects = coordination.decide(self._state, event, now, self._rules)
        self._save_term()
        for effect in effects:
            match effect:
                case Grant():
                    self.send(self.parent, effect)
                case KillSlots():
                    self._kill(effect)
                case _:
                    self._store_thread.perform(effect)
        self._deadline.set(coordination.next_deadline(self._state, now, self._rules))
        self._pass_on_records()
        self._report()
        if self._is_stopping and self._has_left():
            self._end()

    def _pass_on_records(self) -> None:
        records = coordination.stored_records(self._state, self._rules)
        if records is not None and records != self._records:
            self._records = records
            self.send(self.parent, RecordsStored(records=records))
        answers = coordination.answer_steps(self._state, self._rules)
        if answers is not None and answers != self._answers:
            self._answers = answers
            self.send(self.parent, StepsAnswered(answers=answers))

    def _kill(self, effect: KillSlots) -> None:
        ended = self._processes.end({slot.agent for slot in effect.slots}, effect.slots.__contains__)
        for process, slot in ended.items():
            self.log.warning("%s/%d (pid %d) is killed: %s", slot.agent, slot.number, process.pid, effect.reason)

    # The term file

    def _save_term(self) -> None:
        found = RememberedTerm(
            term=self._state.term,
            margin_s=self._rules.margin_s,
            agents=self._floating_agents(),
            granted=self._state.granted,
        )
        if self._saved_term is not None and self._state.running is None:
            # Members of the former coordinator's agents may still run.
            found = replace(found, agents=found.agents | self._saved_term.agents)
        if found != self._saved_term:
            self._saved_term = found
            self._write_term(found)
        if found.agents and found.term is not None and self._warden is None:
            self._watch_warden(self.outside.make(fencing_watchdog.start, self._directory))

    def _write_term(self, found: RememberedTerm) -> None:
        try:
            self._file.save(found)
            self._is_saved = True
        except OSError as error:
            if self._is_saved:
                reason = error.strerror or error
                text = "cannot save the term, so floating members here are killed at the end of the last saved one: %s"
                self.log.error(text, reason)  # noqa: TRY400 - the reason is all there is
            self._is_saved = False

    def _floating_agents(self) -> frozenset[str]:
        slots = frozenset(self._state.granted) | (self._state.running or frozenset())
        return frozenset(each.agent for each in self._rules.floating) | {slot.agent for slot in slots}

    def _watch_warden(self, started: WatchedProcess) -> None:
        self._warden = started
        self.watch(started.pidfd, self._warden_ended)

    def _warden_ended(self) -> None:
        if self._warden is not None:
            self.unwatch(self._warden.pidfd)
            self.outside.processes.reap(self._warden)
            # If agents still float, the next renewal of the term starts a new warden.
            self._warden = None

    # Reports for people

    def _report(self) -> None:
        state, before = self._state, self._reported
        trouble = state.trouble or ""
        is_new = before is None or bool(before.trouble) != bool(trouble)
        roles = coordination.view_roles(state, self._rules)
        present = roles.present
        hosts = dict.fromkeys((*self._rules.hosts, *sorted(present)))
        # Without a lease that holds, the keys may be any age, and others may have taken over.
        is_cut_off = bool(trouble) and not coordination.is_entitled(state, self.outside.boot_clock(), self._rules)
        view = CoordinationView(
            host=self._rules.host,
            coordinator="" if is_cut_off else coordination.coordinator_of(state, self._rules) or "",
            hosts=tuple(host for host in hosts if host in present),
            unlisted=tuple(host for host in hosts if roles.is_unlisted(host)),
            withheld=tuple(f"{slot.agent}/{slot.number}" for slot in roles.list_withheld()),
            places=self._places(),
            since=self.outside.wall_clock() if before is None or is_new else before.since,
            trouble=trouble,
        )
        if view != before:
            self._reported = view
            self.send(self.parent, CoordinationReported(view=view))

    def _places(self) -> tuple[PlaceView, ...]:
        entries, cluster = self._state.entries, self._rules.cluster
        placed = {slot: each.value for key, each in entries.items() if (slot := cluster_keys.slot_of(cluster, key))}
        # A one-off step has no place. It is where it runs.
        steps = ((slot, entries.get(cluster_keys.claim_key(cluster, slot))) for slot in self._state.steps.slots)
        placed = {slot: host for slot, host in placed.items() if slot not in self._state.steps.slots}
        placed |= {slot: claim.value for slot, claim in steps if claim is not None}
        claims = {slot: entries.get(cluster_keys.claim_key(cluster, slot)) for slot in placed}
        return tuple(
            PlaceView(
                member=f"{slot.agent}/{slot.number}",
                host=placed[slot],
                claimed_by="" if (claim := claims[slot]) is None else claim.value,
            )
            for slot in sorted(placed)
        )

    # The end

    def _stop(self, message: Stop) -> None:
        self._is_stopping = True
        self.wake_at("leaving", self.outside.clock() + LEAVING_TIMEOUT_S)
        self._apply(Leaving() if message.leaving else ClockAdvanced())

    def _has_left(self) -> bool:
        """Return whether the coordinator may end. Unless the host leaves, the next one goes on with the term."""
        return not self._state.is_leaving or self._state.term is None

    def _end(self) -> None:
        if self._ending:
            return
        self._store_thread.stop()
        if self._state.is_leaving and not self._state.running:
            self._file.remove()
            if self._warden is not None:
                self.outside.processes.kill(self._warden)
        self.send(self.parent, Stopped(identity=self.identity))
        self.end()


def _rules(message: StartCoordinator) -> CoordinationRules:
    ttl_s = message.store.lease_ttl_s
    return CoordinationRules(
        cluster=message.identity.cluster,
        host=message.host,
        hosts=message.hosts,
        floating=message.floating,
        ttl_s=ttl_s,
        refresh_s=refresh_pause_s(ttl_s),
    )
