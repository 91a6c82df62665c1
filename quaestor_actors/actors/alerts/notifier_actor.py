"""The notifier actor, which watches the cluster's status and sends alerts about incidents.

Each message is sent from a separate process.

Each decision is on disk before anything is sent. So a message may arrive twice after a crash, but none is lost.
"""

from __future__ import annotations

import math
import platform
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.alerts import alert_conditions
from quaestor_actors.actors.alerts.alert_conditions import LatestClusterViews
from quaestor_actors.actors.base import CallWith, ProcessActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.actors.messages.hosts import ALL_HOSTS_WILDCARD, HostsChanged, HostsReply, HostsRequest
from quaestor_actors.actors.messages.launcher import ClusterEnding
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.optional_actors import StartNotifier
from quaestor_actors.actors.messages.status import (
    StatusDifferenceReply,
    StatusRequest,
    TreeDifference,
)
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.tree_versions import TreeCopy, apply_hosts_reply, list_versions
from quaestor_actors.adapters.alerts.sender_process import DELIVERY_ATTEMPT_TIMEOUT_S, DeliveryAttempt
from quaestor_actors.adapters.output.member_output import build_log_path, read_log_excerpt
from quaestor_actors.adapters.records import alert_file, kept_secrets, refused_configuration
from quaestor_actors.adapters.records.host_faults import find_host_faults
from quaestor_actors.core.alerts import delivery, incidents
from quaestor_actors.core.alerts.delivery import DeliveryOutcome, Outbox, PendingNotification
from quaestor_actors.core.alerts.incidents import AlertCondition, ConditionsObserved, IncidentState, SendAlert
from quaestor_actors.core.alerts.message import (
    MAX_OUTPUT_CHARACTERS,
    MAX_OUTPUT_LINES,
    WHOLE_CLUSTER_SUBJECT,
    build_message,
)
from quaestor_actors.core.diagnosis.problems import check_certificate_expiry
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.secrets.masking import prepare_masker
from quaestor_actors.core.spec import IncidentKind, ReceiverSpec
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import OperationError
from quaestor_actors.util.certificate_times import read_validity_period

EVENT_LOG_FILE_NAME = "notifier.events"
_POLL_INTERVAL_S = 5.0
"""For the sources that send no updates: other hosts, balancers, disks, refused configuration files and the clock."""
_PENDING_INTERVAL_S = 1.0
"""Polls are this frequent while a condition waits to be reported."""
_CERTIFICATE_INTERVAL_S = 3600.0
_RENEWAL_INTERVAL_S = 60.0
"""Checks are this frequent while a certificate has to be renewed."""
FINAL_SEND_TIMEOUT_S = 10.0
"""How long the notifier keeps sending alerts after a failure has stopped the cluster."""


@dataclass(slots=True, kw_only=True, eq=False)
class _Receiver:
    spec: ReceiverSpec
    state: IncidentState
    outbox: Outbox = field(default_factory=Outbox)
    attempt: DeliveryAttempt | None = None


class NotifierActor(ProcessActor):
    """The decisions are in `core.alerts.incidents` and `core.alerts.delivery`."""

    _settings: StartNotifier
    _recorder: EventRecorder

    def __init__(self) -> None:
        super().__init__()
        self._receivers: dict[str, _Receiver] = {}
        self._views = LatestClusterViews()
        self._trees: dict[str, TreeCopy] = {}
        """The trees of all hosts, while they are requested."""
        self._own_tree = TreeCopy()
        self._expected_hosts: frozenset[str] = frozenset()
        self._expiring: tuple[AlertCondition, ...] = ()
        self._faults: dict[str, str] = {}
        self._certificates_due_at = 0.0
        """Monotonic."""
        self._next_poll_at = math.inf
        """Monotonic. Updates that arrive meanwhile do not put the poll off."""
        self._saved = alert_file.SavedAlerts()
        self._can_save = True
        self._is_cluster_ending = False
        """Stopped members then cause no alerts."""
        self._has_cluster_failed = False
        self._is_stopping = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartNotifier():
                self._start(message, sender)
            case StatusDifferenceReply() | HostsChanged() | HostsReply() | LoadsReply():
                self._on_update(message)
            case ClusterEnding():
                self._on_cluster_ending(message)
            case StopActor():
                self._stop()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, start: StartNotifier, sender: ActorAddress) -> None:
        self.begin(start.identity, sender)
        self._settings = start
        self._recorder = EventRecorder(self, start.log_directory / EVENT_LOG_FILE_NAME)
        try:
            self._saved = alert_file.load_alerts(start.log_directory)
        except OperationError as error:
            # The next message replaces the unreadable file.
            self.log.error("%s", error)  # noqa: TRY400 - it says everything
        now = self.env.clock()
        self._expected_hosts = self._saved.hosts
        self._views.crashes = dict(self._saved.crashes)
        for spec in start.receivers:
            saved = self._saved.get_receiver(spec.name)
            self._receivers[spec.name] = _Receiver(
                spec=spec,
                state=IncidentState(incidents=saved.incidents, loaded_at=now),
                outbox=Outbox(
                    notifications=saved.notifications,
                    last_number=max((each.sequence_number for each in saved.notifications), default=0),
                ),
            )
        self.report_ready()
        self.send(sender, self._own_tree.request_next())
        self._send_due()

    # Alert conditions

    def _on_update(self, update: StatusDifferenceReply | HostsChanged | HostsReply | LoadsReply) -> None:
        # Updates that arrive after the cluster has begun to stop do not count.
        if self._is_cluster_ending:
            return
        match update:
            case StatusDifferenceReply():
                self._follow_tree(update.difference)
            case LoadsReply():
                self._views.update_ejections(update, at=self.env.wall_clock())
            case HostsReply():
                self._trees, hosts = apply_hosts_reply(self._trees, update)
                # The list is empty while the hosts actor is being replaced.
                self._views.hosts = {host.name: host for host in hosts} or self._views.hosts
            case HostsChanged():
                # The first word of a host may come before the list of all hosts.
                self._views.hosts.update({each.name: each for each in update.hosts if each.name in self._views.hosts})
        self._check()

    def _follow_tree(self, difference: TreeDifference) -> None:
        before, self._own_tree = self._own_tree.tree, self._own_tree.apply(difference)
        self.send(self.parent, self._own_tree.request_next())
        if (tree := self._own_tree.tree) is None:
            return
        self._views.set_tree(tree)
        if before is None or before.floating != tree.floating:
            new_names = alert_conditions.map_old_subjects(self._views, host=self._settings.host)
            for receiver in self._receivers.values():
                receiver.state = incidents.rename_subjects(receiver.state, new_names)
            self._ask_hosts()
            self._ask_balancers()

    def _poll(self) -> None:
        self._next_poll_at = math.inf
        self._faults = self.env.create_adapter(find_host_faults, self._settings.directory)
        self._ask_hosts()
        self._check()

    def _ask_hosts(self) -> None:
        if not self._settings.host:
            return
        asks = ((ALL_HOSTS_WILDCARD, StatusRequest(request_id="")),)
        self.send(self.parent, HostsRequest(request_id="", asks=asks, known_versions=list_versions(self._trees)))

    def _ask_balancers(self) -> None:
        """Ask again and again: a balancer on another host does not tell this host when it ejects a member."""
        if not self._is_cluster_ending:
            self.send(self.parent, LoadsRequest(request_id="", needs_only_ejected=True))
            self.call_in(self._ask_balancers, _POLL_INTERVAL_S)

    def _check(self) -> None:
        if self._is_cluster_ending or self._own_tree.tree is None:
            return
        at, host = self.env.wall_clock(), self._settings.host
        self._expected_hosts = alert_conditions.update_expected(self._views.hosts, self._expected_hosts)
        self._views.update_crashes(at=at)
        self._views.update_absences(own=host, at=at)
        found = [
            *alert_conditions.find_host_alert_conditions(self._views, host=host, at=at),
            *alert_conditions.find_service_conditions(self._views, own=host, at=at),
            *alert_conditions.drop_duplicates(self._find_in_cluster(at), self._views, own=host, at=at),
            *alert_conditions.find_lost_hosts(self._views.hosts, self._expected_hosts, own=host, at=at),
            *alert_conditions.find_other_releases(self._views.hosts, own=host, at=at),
            *alert_conditions.find_faults(self._faults, own=host, at=at),
            *self._list_expiring(at),
            *alert_conditions.list_unreported(self._views, self._list_open_subjects()),
        ]
        self._notify(
            ConditionsObserved(
                conditions=tuple(each for each in found if isinstance(each, AlertCondition)),
                uncertain_subjects=frozenset(each for each in found if isinstance(each, str)),
                observed_subjects=alert_conditions.list_observed(self._views, host=host),
                silences=self._views.silences,
                own_host=host,
                live_hosts=frozenset(self._views.joined_hosts),
                observed_at=at,
            )
        )
        is_soon = any(
            not pending.is_silenced
            for receiver in self._receivers.values()
            for pending in receiver.state.pending.values()
        )
        interval_s = _PENDING_INTERVAL_S if is_soon else _POLL_INTERVAL_S
        self._next_poll_at = min(self._next_poll_at, self.env.clock() + interval_s)
        self.call_at(self._poll, self._next_poll_at)

    def _find_in_cluster(self, at: float) -> alert_conditions.Findings:
        views = self._views
        return alert_conditions.find_cluster_conditions(
            views.registry, views.configuration, self._read_refusal(), at=at
        )

    def _read_refusal(self) -> tuple[str, float] | None:
        """Return the reason and the time of the launcher's refusal of the configuration files, or None."""
        lines = refused_configuration.read_configuration_refusal(self._settings.directory)
        if not lines:
            return None
        return lines[0], (self._settings.directory / refused_configuration.REFUSED_CONFIG_FILE_NAME).stat().st_mtime

    def _list_expiring(self, at: float) -> tuple[AlertCondition, ...]:
        now = self.env.clock()
        if now >= self._certificates_due_at:
            self._expiring = tuple(self._check_certificates(at))
            interval_s = _RENEWAL_INTERVAL_S if self._expiring else _CERTIFICATE_INTERVAL_S
            self._certificates_due_at = now + interval_s
        return self._expiring

    def _check_certificates(self, at: float) -> Iterator[AlertCondition]:
        for chain, key in self._settings.certificates:
            times = read_validity_period(chain, key)
            if times is None:
                continue
            finding = check_certificate_expiry(*times, now=datetime.fromtimestamp(at, UTC), file=chain)
            if finding is not None:
                yield AlertCondition(
                    subject=chain,
                    host=self._settings.host,
                    kind=IncidentKind.CERTIFICATE,
                    since=at,
                    reason=f"{finding.what}; {finding.remedy}",
                    stage=finding.severity.value,
                    is_per_host=True,
                )

    def _on_cluster_ending(self, ending: ClusterEnding) -> None:
        self._is_cluster_ending = True
        if ending.has_failed:
            self._has_cluster_failed = True
            at = self.env.wall_clock()
            condition = AlertCondition(
                subject=WHOLE_CLUSTER_SUBJECT,
                kind=IncidentKind.GIVEN_UP,
                since=at,
                reason=ending.reason,
                member=ending.last_failed_member,
                is_per_host=True,
            )
            self._notify(
                ConditionsObserved(
                    conditions=(condition,),
                    uncertain_subjects=self._list_open_subjects(),
                    silences=self._views.silences,
                    own_host=self._settings.host,
                    observed_at=at,
                    is_cluster_stopping=True,
                )
            )

    def _list_open_subjects(self) -> frozenset[str]:
        return frozenset(
            subject
            for receiver in self._receivers.values()
            for incident in receiver.state.incidents
            for subject in incident.reported_stages
        )

    # Messages

    def _notify(self, observation: ConditionsObserved) -> None:
        now = self.env.clock()
        for receiver in self._receivers.values():
            receiver.state, alerts = incidents.decide_alerts(receiver.state, observation, now, receiver.spec)
            for alert in alerts:
                message = build_message(
                    alert,
                    cluster=self.identity.cluster,
                    host=self._settings.host or platform.node(),
                    output=self._read_output(alert),
                    link=self._format_link(alert.incident.view),
                    at=observation.observed_at,
                )
                receiver.outbox = delivery.enqueue(receiver.outbox, message, at=observation.observed_at)
        self._save()
        self._send_due()

    def _format_link(self, view: str) -> str:
        away = {HostConnectionState.LOST, HostConnectionState.AWAITED}
        absent = [name for name, host in self._views.hosts.items() if host.state in away]
        return self._settings.page.format_link(view, absent_hosts=absent)

    def _read_output(self, alert: SendAlert) -> tuple[str, ...]:
        member = next((condition.member for condition in alert.conditions), "")
        if not member:
            return ()
        path = build_log_path(self._settings.log_directory, member)
        mask = prepare_masker(kept_secrets.read_secret_values(self._settings.directory)).mask
        words = read_log_excerpt(
            path, since=0, count=MAX_OUTPUT_LINES, max_chars=MAX_OUTPUT_CHARACTERS, separator="\n", mask=mask
        )
        return tuple(words.splitlines())

    def _save(self) -> None:
        remembered = alert_file.SavedAlerts(
            receivers={
                name: alert_file.SavedReceiver(incidents=each.state.incidents, notifications=each.outbox.notifications)
                for name, each in self._receivers.items()
            },
            hosts=self._expected_hosts,
            crashes=self._views.crashes,
        )
        if remembered == self._saved:
            return
        try:
            alert_file.save_alerts(self._settings.log_directory, remembered)
        except OSError as error:
            if self._can_save:
                self._can_save = False
                self.log.error(  # noqa: TRY400 - a full disk is no bug
                    "cannot write %s: %s; messages are still sent", alert_file.ALERT_FILE_NAME, error.strerror or error
                )
        else:
            self._saved, self._can_save = remembered, True

    def _send_due(self) -> None:
        now = self.env.clock()
        for receiver in self._receivers.values():
            if (notification := delivery.find_due(receiver.outbox, now)) is not None:
                self._attempt(receiver, notification)
        times = (delivery.find_due_time(receiver.outbox) for receiver in self._receivers.values())
        self.call_at(self._send_due, min((at for at in times if at is not None), default=None))

    def _attempt(self, receiver: _Receiver, notification: PendingNotification) -> None:
        receiver.outbox = delivery.mark_in_flight(receiver.outbox, notification)
        try:
            spec = delivery.select_recipients(receiver.spec, notification)
            message = notification.shorter_message or notification.message
            receiver.attempt = self.env.create_adapter(DeliveryAttempt, spec, message)
        except OSError as error:
            # The machine may have no memory or no process left, which is no reason to be silent later.
            self._on_outcome(receiver, DeliveryOutcome(problem=f"no process can be started: {error.strerror}"))
        else:
            self.watch(receiver.attempt.pidfd, partial(self._finish_attempt, receiver))
            self.call_in(CallWith(self._finish_attempt, receiver), DELIVERY_ATTEMPT_TIMEOUT_S)

    def _finish_attempt(self, receiver: _Receiver) -> None:
        if receiver.attempt is None:
            return
        self.call_at(CallWith(self._finish_attempt, receiver), None)
        self.unwatch(receiver.attempt.pidfd)
        outcome, receiver.attempt = receiver.attempt.finish(), None
        self._on_outcome(receiver, outcome)
        if self._is_stopping:
            self._stop()
        else:
            self._send_due()

    def _on_outcome(self, receiver: _Receiver, outcome: DeliveryOutcome) -> None:
        notification = receiver.outbox.in_flight
        if outcome.problem:
            now, at = self.env.clock(), self.env.wall_clock()
            receiver.outbox, is_kept = delivery.record_failure(
                receiver.outbox, outcome, now, at=at, is_last_chance=self._has_cluster_failed
            )
            if not notification.last_error or not is_kept:
                consequence = "it is tried again" if is_kept else "it is dropped"
                self._record("not sent", receiver, notification, f"{outcome.problem}; {consequence}")
        else:
            receiver.outbox = delivery.record_delivery(receiver.outbox)
            tries = f"after {notification.tries + 1} tries" if notification.tries else ""
            form = "in a shorter form" if notification.shorter_message else ""
            self._record("sent", receiver, notification, "; ".join(filter(None, (tries, form, outcome.remark))))
        self._save()

    def _record(self, what: str, receiver: _Receiver, notification: PendingNotification, detail: str) -> None:
        reason = f"to {receiver.spec.name}: {notification.message.summary}{f': {detail}' if detail else ''}"
        (self.log.warning if what == "not sent" else self.log.info)("%s %s", what, reason)
        self._recorder.record(EventKind.ACTOR, self.identity.name, what, reason)

    # Stopping

    def _stop(self) -> None:
        """Wait for the attempts in progress. If the cluster has failed, all due notifications are sent first."""
        if not self._is_stopping:
            self._is_stopping = self._is_cluster_ending = True
            self.call_in(self._finish_stop, FINAL_SEND_TIMEOUT_S)
        if self._has_cluster_failed:
            self._send_due()
        if all(receiver.attempt is None for receiver in self._receivers.values()):
            self._finish_stop()

    def _finish_stop(self) -> None:
        for receiver in self._receivers.values():
            if receiver.attempt is not None:
                self.unwatch(receiver.attempt.pidfd)
                receiver.attempt.finish()
                receiver.attempt = None
        if not self._has_cluster_failed:
            # At the next start, the hosts may come up one after the other. One that was reported lost is still missed.
            reported = self._list_open_subjects()
            self._expected_hosts = frozenset(
                name for name in self._expected_hosts if alert_conditions.format_host_subject(name) in reported
            )
            self._save()
        self.finish()
