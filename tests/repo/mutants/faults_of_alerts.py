"""Faults in what people hear of incidents, and when."""

from __future__ import annotations

from repo.mutants.planting import Fault

_MODEL = ("tests/unit/core/alerts/test_incidents_model.py",)
_DECIDED = ("tests/unit/core/alerts/test_incidents.py", *_MODEL)
_TOLD = ("tests/unit/actors/alerts/test_notifier.py", "tests/scenarios/test_alerts.py")
_SENT = ("tests/unit/adapters/alerts/test_sender_process.py",)
_OF_HOSTS = ("tests/unit/actors/alerts/test_alert_conditions.py",)

FAULTS_OF_ALERTS = (
    Fault(
        name="alerts: an incident is over as soon as one of its members is well",
        file="core/alerts/incidents.py",
        old="        if left:\n",
        new="        if left.keys() == incident.reported_stages.keys():\n",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: a member that has recovered stays in its incident",
        file="core/alerts/incidents.py",
        old="kept.append(replace(incident, reported_stages=left))",
        new="kept.append(incident)",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: a new incident takes the name of an open one",
        file="core/alerts/incidents.py",
        old="name=next(name for name in names if name not in taken_names),",
        new="name=next(names),",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: a member that serves between its crashes is well",
        file="core/alerts/crashes.py",
        old="return len(self.intervals_s) + 1 >= MIN_CRASHES_OF_LOOP",
        new="return False",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: a slow crash loop ends before its next crash",
        file="core/alerts/crashes.py",
        old="min(MAX_CRASH_INTERVAL_S, quiet_s)",
        new="min(100.0 if self.is_loop else MAX_CRASH_INTERVAL_S, quiet_s)",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: a restart of the notifier forgets the crashes",
        file="adapters/records/alert_file.py",
        old='document.get("crashes", {}).items()',
        new="{}.items()",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: a silence holds back nothing",
        file="core/alerts/incidents.py",
        old="if pending.due_at <= now and not pending.is_silenced:",
        new="if pending.due_at <= now:",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: a silence never ends",
        file="core/alerts/incidents.py",
        old="each.until > observation.observed_at and each.covers(",
        new="each.covers(",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: the end of an incident overtakes its refused beginning",
        file="core/alerts/delivery.py",
        old="{each.message.id: each for each in reversed(outbox.notifications)}",
        new="{each.message.id: each for each in outbox.notifications}",
        tests=_MODEL,
    ),
    Fault(
        name="alerts: after a restart everything is well that nobody has reported yet",
        file="core/alerts/incidents.py",
        old="is_early = now < state.loaded_from_file_at + RESTART_GRACE_S",
        new="is_early = False",
        tests=_DECIDED,
    ),
    Fault(
        name="alerts: members that fail one after the other are a message each",
        file="core/alerts/incidents.py",
        old=(
            "return max(\n"
            "        min(pending.due_at for pending in group) + GROUPING_WINDOW_S,\n"
            "        last_sent_at.get(batch, -math.inf) + MIN_ALERT_INTERVAL_S,\n"
            "    )"
        ),
        new=(
            "return max(min(pending.due_at for pending in group) + GROUPING_WINDOW_S, last_sent_at.get("
            "batch, -math.inf))"
        ),
        tests=_DECIDED,
    ),
    Fault(
        name="alerts: a member that serves for a moment begins anew",
        file="core/alerts/incidents.py",
        old="due_at = min(due_at, before[key].due_at)",
        new="due_at = max(due_at, before[key].due_at)",
        tests=_DECIDED,
    ),
    Fault(
        name="alerts: a member that an operator has started counts as well at once",
        file="actors/alerts/alert_conditions.py",
        old="if one.failures or at < one.since + RECOVERY_PERIOD_S:",
        new="if one.failures:",
        tests=_TOLD,
    ),
    Fault(
        name="alerts: members of an agent that is given up are told one by one",
        file="actors/alerts/alert_conditions.py",
        old="if one.agent in given_up or (one.job is not None and one.job.awaits_record):",
        new="if one.job is not None and one.job.awaits_record:",
        tests=_TOLD,
    ),
    Fault(
        name="alerts: messages are sent before they are written down",
        file="actors/alerts/notifier_actor.py",
        old=(
            "receiver.outbox = delivery.enqueue_message(receiver.outbox, message, at=observation.observ"
            "ed_at)\n"
            "        self._save_state()"
        ),
        new="receiver.outbox = delivery.enqueue_message(receiver.outbox, message, at=observation.observed_at)",
        tests=_TOLD,
    ),
    Fault(
        name="alerts: the end of a cluster waits for others that may fail",
        file="core/alerts/incidents.py",
        old="is_last = observation.is_cluster_stopping and not batch.reporter",
        new="is_last = False",
        tests=_DECIDED,
    ),
    Fault(
        name="alerts: a redirected message is sent to another server",
        file="adapters/alerts/webhook.py",
        old="with urllib.request.build_opener(_NoRedirectHandler).open(request, timeout=WEBHOOK_TIMEOUT_S):",
        new="with urllib.request.build_opener().open(request, timeout=WEBHOOK_TIMEOUT_S):",
        tests=_SENT,
    ),
    Fault(
        name="alerts: a refusal shows the secret address",
        file="adapters/alerts/sender_process.py",
        old="    problem = SecretMasker(hidden).mask(problem)\n",
        new="",
        tests=_SENT,
    ),
    Fault(
        name="alerts: mails to other machines need no TLS",
        file="adapters/alerts/mail.py",
        old="if not is_local:",
        new="if False:",
        tests=_SENT,
    ),
    Fault(
        name="alerts: every host reports a lost one",
        file="actors/alerts/alert_conditions.py",
        old="    reporters = _list_earlier_hosts(own, hosts)\n",
        new="    reporters = []\n",
        tests=_OF_HOSTS,
    ),
)
