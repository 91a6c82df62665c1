"""Builds the alert messages about incidents, as text and as JSON."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from quaestor_actors.core.alerts.incidents import SERVICE_PREFIX, AlertAction, AlertCondition, SendAlert
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.spec import IncidentKind
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

HOST_PART_PREFIX: Final = "the host's "
"""Begins the subject of an alert about a disk or the launcher."""
WHOLE_CLUSTER_SUBJECT: Final = "the cluster"
"""The subject of a condition that stops the whole cluster."""
MAX_OUTPUT_LINES: Final = 10
_MAX_REASONS: Final = 3
_MAX_REASON_LENGTH: Final = 250
MAX_OUTPUT_CHARACTERS: Final = 1000
"""Slack accepts 3000 characters in one text."""
_SHORTER_LENGTHS: Final = ((400, 800, 500), (0, 250, 250), (0, 0, 120))
"""The characters that are kept of the output, the reason and the summary in each shorter form of a message.

With usual names, the texts fit limits of 2,000, 1,000 and 500 characters.
"""
_OMISSION: Final = "..."
_NUMBER: Final = re.compile(r"\d+")
"""Reasons are compared without numbers: ports and pids differ among members that fail for the same reason."""

_PHRASES: Final[Mapping[IncidentKind, tuple[str, str]]] = {
    IncidentKind.GIVEN_UP: ("was given up", "were given up"),
    IncidentKind.UNHEALTHY: ("is unhealthy", "are unhealthy"),
    IncidentKind.HOST_LOST: ("is lost", "are lost"),
    IncidentKind.ETCD_AWAY: ("does not answer", "do not answer"),
    IncidentKind.ETCD_SPACE: ("is short of space", "are short of space"),
    IncidentKind.DEPLOY_FAILED: ("has failed", "have failed"),
    IncidentKind.CERTIFICATE: ("has to be renewed", "have to be renewed"),
    IncidentKind.JOB_FAILED: ("has failed", "have failed"),
}
"""In the singular and in the plural."""
_PAST_TENSE: Final = {"is": "was", "are": "were", "does": "did", "do": "did", "has": "had", "have": "had"}
_COMMANDS: Final = {
    IncidentKind.HOST_LOST: "hosts",
    IncidentKind.ETCD_AWAY: "status",
    IncidentKind.ETCD_SPACE: "status",
    IncidentKind.DEPLOY_FAILED: "history",
    IncidentKind.CERTIFICATE: "status",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertMessage:
    """A message to a receiver. The placeholders of `core.alerts.placeholders` have the names of these fields."""

    id: str
    """All messages about one incident share it."""
    action: str
    """`trigger`, or `resolve` when the incident is over."""
    kind: str
    cluster: str
    host: str
    """The reporting host. Without `hosts` in the configuration, it is the name of the machine."""
    summary: str
    """One line."""
    reason: str
    output: str
    """The last lines of a member's output."""
    since: str
    """When the incident began, in ISO 8601 and UTC."""
    duration: str
    """The duration of the incident as readable text in its end and in a repeat, or else ""."""
    command: str
    """The command line that shows more about the incident."""
    link: str = ""
    """The address of the web page's view that shows the incident, or "" if the cluster has no API."""

    @property
    def is_repeat(self) -> bool:
        """Whether it only tells that the incident is still open."""
        return self.action == AlertAction.TRIGGER and bool(self.duration)

    @property
    def text(self) -> str:
        facts = [self.reason, f"Since {self.since}, reported by {self.host}.", f"More: {self.command}"]
        if self.link:
            facts.insert(1, self.link)
        if self.output:
            facts.append(f"Last output:\n{self.output}")
        return "\n\n".join(filter(None, (self.summary, *facts)))

    @property
    def placeholder_values(self) -> dict[str, str]:
        return {name.capitalize(): str(value) for name, value in to_receiver_json(self).items()}


def to_receiver_json(message: AlertMessage) -> dict[str, str]:
    """Return the JSON form of a message that is sent to programs, and to webhooks without a `body`."""
    return {**records.encode(message), "text": message.text}


def build_message(
    alert: SendAlert, *, cluster: str, host: str, output: Sequence[str] = (), link: str = "", at: float
) -> AlertMessage:
    """`output` has the last lines of the first member. `at` is the current time, in seconds since the epoch."""
    incident = alert.incident
    is_over = alert.action is AlertAction.RESOLVE
    subjects_by_kind = {incident.kind: list(incident.subjects)} if is_over else {}
    for condition in alert.conditions:
        subjects_by_kind.setdefault(condition.kind, []).append(condition.subject)
    kind, subjects = next(iter(subjects_by_kind.items()))
    what = "; ".join(_describe_subjects(*each, is_over=is_over) for each in subjects_by_kind.items())
    duration = format_duration(at - incident.since, in_sentence=True) if is_over or alert.is_repeat else ""
    state = "resolved" if is_over else "still open"
    return AlertMessage(
        id=f"{cluster} {incident.name}",
        action=alert.action.value,
        kind=kind.value,
        cluster=cluster,
        host=host,
        summary=f"{cluster}: {state} after {duration}: {what}" if duration else f"{cluster}: {what}",
        reason=_summarize_reasons(alert.conditions),
        output="\n".join(output)[-MAX_OUTPUT_CHARACTERS:],
        since=_format_time(incident.since),
        duration=duration,
        command=_suggest_command(subjects[0], kind, cluster),
        link=link,
    )


def _describe_subjects(kind: IncidentKind, subjects: Sequence[str], *, is_over: bool) -> str:
    verb, _, rest = _PHRASES[kind][len(subjects) > 1].partition(" ")
    return f"{format_member_list(subjects)} {_PAST_TENSE.get(verb, verb) if is_over else verb} {rest}"


def shorten_message(message: AlertMessage) -> AlertMessage | None:
    """Return the next shorter form, if there is one. No field becomes empty, which receivers refuse, too."""
    for output, reason, summary in _SHORTER_LENGTHS:
        shorter = replace(
            message,
            output=_cut(message.output, tail=output),
            reason=_cut(message.reason, head=reason),
            summary=_cut(message.summary, head=summary // 2, tail=summary // 2),
        )
        if shorter != message:
            return shorter
    return None


def _cut(text: str, *, head: int = 0, tail: int = 0) -> str:
    is_short = len(text) <= head + len(_OMISSION) + tail
    return text if is_short else text[:head] + _OMISSION + text[len(text) - tail :]


def build_test_message(*, cluster: str, host: str, link: str = "", at: float) -> AlertMessage:
    return AlertMessage(
        id=f"{cluster} trial",
        action=AlertAction.TRIGGER.value,
        kind="trial",
        cluster=cluster,
        host=host,
        summary=f"{cluster}: this is a test",
        reason="Somebody has run `quaestor notify --test`. Nothing is wrong.",
        output="",
        since=_format_time(at),
        duration="",
        command="quaestor notify --test",
        link=link,
    )


def build_test_resolution(test: AlertMessage) -> AlertMessage:
    """Return the message that ends the incident which a test message has opened at its receiver."""
    return replace(test, action=AlertAction.RESOLVE.value, summary=f"{test.cluster}: the test is over", reason="")


def _summarize_reasons(conditions: Sequence[AlertCondition]) -> str:
    """Return the reasons of the conditions, each once, the most frequent first."""
    alike: dict[str, str] = {}
    counts = Counter(_NUMBER.sub("", condition.reason) for condition in conditions)
    for condition in conditions:
        alike.setdefault(_NUMBER.sub("", condition.reason), condition.reason)
    found = [(alike[each][:_MAX_REASON_LENGTH], count) for each, count in counts.most_common(_MAX_REASONS)]
    if len(counts) == 1:
        return found[0][0]
    return "\n".join(f"{count} of {len(conditions)}: {reason}" for reason, count in found)


def _suggest_command(subject: str, kind: IncidentKind, cluster: str) -> str:
    words = [_COMMANDS[kind]] if kind in _COMMANDS else ["explain", subject.removeprefix(SERVICE_PREFIX)]
    if subject == WHOLE_CLUSTER_SUBJECT:
        words = ["events"]
    elif subject.startswith(HOST_PART_PREFIX):
        words = ["doctor"]
    return shlex.join(("quaestor", *words, "--cluster", cluster))


def _format_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"
