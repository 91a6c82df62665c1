"""The coordinator actor, which agrees with the other hosts through etcd on where floating members run.

Each host has one. It holds the host's etcd lease, tells the root which floating members may run here, and kills those
that may no longer run here. It always saves the lease to a file before it acts on it, so that a restarted coordinator
can continue with it.
"""

from __future__ import annotations

import os
import time
from dataclasses import replace
from functools import partial
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import Mailbox, ProcessActor
from quaestor_actors.actors.messages.optional_actors import ConfigureCoordinator, CoordinationReported, StartCoordinator
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.messages.view import CoordinationView, PlaceView
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.adapters.machine.timer import Timer
from quaestor_actors.adapters.members import fencing_watchdog
from quaestor_actors.adapters.members.fencing_watchdog import FloatingMemberKiller
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records.takeovers import may_keep_lease
from quaestor_actors.adapters.records.term_file import LeaseTermFile, SavedLeaseTerm
from quaestor_actors.core.hosts import cluster_keys, coordination
from quaestor_actors.core.hosts.coordination import (
    CoordinationState,
    Event,
    HostCoordinationSettings,
    KillFloatingMembers,
)
from quaestor_actors.core.hosts.grants import (
    FloatingMemberGrant,
    HostLeaving,
    JobHistoriesReadFromEtcd,
    OneOffRunAnswer,
    OneOffRunAnswersReceived,
    RunningMembersChanged,
    StoredFloatingJobHistory,
)
from quaestor_actors.core.spec import Slot, StoreSpec
from quaestor_actors.core.store_requests import ClockAdvanced, renewal_interval_s

LEAVE_TIMEOUT_S = 2.5
"""How long a stopping coordinator may take to release its claims. After that, they end with the lease."""


class CoordinatorActor(ProcessActor):
    """The decisions are in `core.hosts.coordination`."""

    _rules: HostCoordinationSettings
    _state: CoordinationState
    _term_file: LeaseTermFile
    _processes: FloatingMemberKiller
    _store_thread: StoreThread
    _store_spec: StoreSpec

    def __init__(self) -> None:
        super().__init__()
        self._store_events = Mailbox(self, self._decide)
        # Unlike the actor's own timer, this one also counts the time for which the machine sleeps.
        self._deadline_timer = self.env.create_adapter(Timer, clock=time.CLOCK_BOOTTIME)
        self._saved_term: SavedLeaseTerm | None = None
        self._is_term_saved = True
        self._watchdog: WatchedProcess | None = None
        self._reported_view: CoordinationView | None = None
        self._sent_records: dict[Slot, StoredFloatingJobHistory] = {}
        self._sent_answers: dict[Slot, OneOffRunAnswer] = {}
        self._is_stopping = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartCoordinator():
                self._start(message, sender)
            case ConfigureCoordinator():
                self._configure(message)
            case RunningMembersChanged() | HostLeaving():
                self._decide(message)
            case StopActor():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartCoordinator, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._rules = _build_rules(message)
        self._term_file = LeaseTermFile(message.directory)
        self._directory = message.directory
        self._processes = self.env.create_adapter(FloatingMemberKiller, message.directory)
        before = self._saved_term = self._term_file.load()
        term, granted = (None, {}) if before is None else (before.lease_and_expiry, dict(before.fencing_tokens_by_slot))
        now, takeovers = self.env.boot_clock(), message.directory / "coordinator.takeovers"
        if term is not None and not may_keep_lease(takeovers, now=now, ttl_s=self._rules.ttl_s):
            term = None
        self._state = coordination.create_coordination_state(now=now, term=term, granted_tokens=granted)
        self._store_thread = self._create_thread(message)
        self._store_thread.start()
        self.watch(self._deadline_timer.fd, self._on_deadline)
        self._decide(ClockAdvanced())
        self.report_ready()

    def _configure(self, message: ConfigureCoordinator) -> None:
        self._rules = replace(
            self._rules,
            hosts=message.hosts,
            floating_agents=message.floating_agents,
            is_drained=message.is_drained,
            release=message.release,
        )
        if message.etcd_endpoints != self._store_spec.endpoints:
            self._store_spec = replace(self._store_spec, endpoints=message.etcd_endpoints)
            timeout_s = self._rules.refresh_interval_s
            self._store_thread.spawn(partial(self._store.switch, self._store_spec, keep_alive_timeout_s=timeout_s))
        self._decide(ClockAdvanced())

    def _create_thread(self, message: StartCoordinator) -> StoreThread:
        # Imported only where it is needed, because it takes 4 MB.
        from quaestor_actors.adapters.etcd.store import EtcdStore  # noqa: PLC0415

        prefix = cluster_keys.build_cluster_prefix(self._rules.cluster)
        self._store_spec = message.store
        self._store = self.env.create_adapter(
            EtcdStore,
            message.store,
            environ=os.environ,
            log=self.log,
            # An etcd that has not answered when the next request is due counts as hanging; the next endpoint is better.
            keep_alive_timeout_s=self._rules.refresh_interval_s,
            readable_key=prefix,
        )
        return self.env.create_adapter(
            StoreThread,
            [self._store],
            prefix=prefix,
            owner=None,
            on_event=self._store_events.post,
            on_crash=self._store_events.post,
        )

    # From events to effects

    def _on_deadline(self) -> None:
        self._deadline_timer.clear()
        self._decide(ClockAdvanced())

    def _decide(self, event: Event) -> None:
        now = self.env.boot_clock()
        self._state, effects = coordination.decide(self._state, event, now, self._rules)
        self._save_term()
        for effect in effects:
            match effect:
                case FloatingMemberGrant():
                    self.send(self.parent, effect)
                case KillFloatingMembers():
                    self._kill(effect)
                case _:
                    self._store_thread.perform(effect)
        self._deadline_timer.set(coordination.find_next_deadline(self._state, now, self._rules))
        self._tell_root()
        self._report()
        # Only a host that leaves the cluster releases its lease. Otherwise the restarted coordinator needs it.
        if self._is_stopping and (not self._state.is_leaving or self._state.lease_with_expiry is None):
            self._finish_stop()

    def _tell_root(self) -> None:
        records = coordination.read_job_records(self._state, self._rules)
        if records is not None and records != self._sent_records:
            self._sent_records = records
            self.send(self.parent, JobHistoriesReadFromEtcd(records=records))
        answers = coordination.answer_one_off_step_requests(self._state, self._rules)
        if answers is not None and answers != self._sent_answers:
            self._sent_answers = answers
            self.send(self.parent, OneOffRunAnswersReceived(answers=answers))

    def _kill(self, effect: KillFloatingMembers) -> None:
        ended = self._processes.kill_members({slot.agent for slot in effect.slots}, effect.slots.__contains__)
        for process, slot in ended.items():
            self.log.warning("%s/%d (pid %d) is killed: %s", slot.agent, slot.number, process.pid, effect.reason)

    # The term file

    def _save_term(self) -> None:
        term = SavedLeaseTerm(
            lease_and_expiry=self._state.lease_with_expiry,
            kill_margin_s=self._rules.margin_s,
            agents=self._floating_agents(),
            fencing_tokens_by_slot=self._state.fencing_token_by_granted_member,
        )
        if self._saved_term is not None and self._state.running_members is None:
            # Members of the previous coordinator's agents may still run.
            term = replace(term, agents=term.agents | self._saved_term.agents)
        if term != self._saved_term:
            self._saved_term = term
            self._write_term(term)
        if term.agents and term.lease_and_expiry is not None and self._watchdog is None:
            self._watchdog = self.env.create_adapter(fencing_watchdog.ensure_watchdog, self._directory)
            self.watch(self._watchdog.pidfd, self._on_watchdog_ended)

    def _write_term(self, term: SavedLeaseTerm) -> None:
        try:
            self._term_file.save(term)
            self._is_term_saved = True
        except OSError as error:
            if self._is_term_saved:
                reason = error.strerror or error
                text = "cannot save the term, so floating members here are killed at the end of the last saved one: %s"
                self.log.error(text, reason)  # noqa: TRY400 - the reason is all there is
            self._is_term_saved = False

    def _floating_agents(self) -> frozenset[str]:
        slots = frozenset(self._state.fencing_token_by_granted_member) | (self._state.running_members or frozenset())
        return frozenset(each.agent for each in self._rules.floating_agents) | {slot.agent for slot in slots}

    def _on_watchdog_ended(self) -> None:
        if self._watchdog is not None:
            self.unwatch(self._watchdog.pidfd)
            self.env.processes.reap(self._watchdog)
            # If agents still float, the next renewal of the term starts a new fencing watchdog.
            self._watchdog = None

    # Status reports

    def _report(self) -> None:
        state, before = self._state, self._reported_view
        error = state.store_error or ""
        is_new = before is None or bool(before.trouble) != bool(error)
        roles = coordination.build_planner(state, self._rules)
        online = roles.online_hosts
        hosts = dict.fromkeys((*self._rules.hosts, *sorted(online)))
        # Without a valid lease, the keys may be stale, and other hosts may have replaced this one.
        is_cut_off = bool(error) and not coordination.may_run_members(state, self.env.boot_clock(), self._rules)
        deploy = state.entries.get(cluster_keys.build_deploy_key(self._rules.cluster))
        view = CoordinationView(
            host=self._rules.host,
            coordinator="" if is_cut_off else coordination.find_coordinator(state, self._rules) or "",
            hosts=tuple(host for host in hosts if host in online),
            unlisted=tuple(host for host in hosts if roles.is_unlisted(host)),
            withheld=tuple(slot.member_name for slot in roles.list_withheld()),
            places=self._describe_places(),
            since=self.env.wall_clock() if before is None or is_new else before.since,
            trouble=error,
            release_number=roles.releases.number if state.is_synced else None,
            releases=roles.releases.releases,
            is_rollback=roles.releases.is_rollback,
            behind=tuple(sorted(roles.releases.behind)),
            deploy="" if deploy is None else deploy.value,
        )
        if view != before:
            self._reported_view = view
            self.send(self.parent, CoordinationReported(view=view))

    def _describe_places(self) -> tuple[PlaceView, ...]:
        entries, cluster = self._state.entries, self._rules.cluster
        placed = {
            slot: each.value
            for key, each in entries.items()
            if (slot := cluster_keys.parse_placement_key(cluster, key))
        }
        # A one-off step is not placed. Its host is the one that runs it.
        steps = self._state.steps.configured_step_members
        runners = ((slot, entries.get(cluster_keys.build_claim_key(cluster, slot))) for slot in steps)
        placed = {slot: host for slot, host in placed.items() if slot not in steps}
        placed |= {slot: claim.value for slot, claim in runners if claim is not None}
        claims = {slot: entries.get(cluster_keys.build_claim_key(cluster, slot)) for slot in placed}
        return tuple(
            PlaceView(
                member=slot.member_name,
                host=placed[slot],
                claimed_by="" if (claim := claims[slot]) is None else claim.value,
            )
            for slot in sorted(placed)
        )

    # Stopping

    def _stop(self, message: StopActor) -> None:
        self._is_stopping = True
        self.call_in(self._finish_stop, LEAVE_TIMEOUT_S)
        self._decide(HostLeaving() if message.is_removed else ClockAdvanced())

    def _finish_stop(self) -> None:
        if self._is_ending:
            return
        self._store_thread.stop()
        if self._state.is_leaving and not self._state.running_members:
            self._term_file.remove()
            if self._watchdog is not None:
                self.env.processes.kill(self._watchdog)
        self.finish()


def _build_rules(message: StartCoordinator) -> HostCoordinationSettings:
    ttl_s = message.store.lease_ttl_s
    return HostCoordinationSettings(
        cluster=message.identity.cluster,
        host=message.host,
        hosts=message.hosts,
        floating_agents=message.floating_agents,
        is_drained=message.is_drained,
        release=message.release,
        ttl_s=ttl_s,
        refresh_interval_s=renewal_interval_s(ttl_s),
    )
