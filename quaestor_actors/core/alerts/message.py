"""The messages about incidents, in words and as documents."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from quaestor_actors.core.alerts.incidents import Action, Incident, Tell, Trouble
from quaestor_actors.core.hosts.selector import named
from quaestor_actors.core.spec import IncidentKind

WHOLE_CLUSTER: Final = "the cluster"
"""The subject of a trouble that ends it."""
OUTPUT_LINES: Final = 10
_MOST_REASONS: Final = 3
_LONGEST_REASON: Final = 250
OUTPUT_CHARACTERS: Final = 1000
"""Slack takes 3000 characters in one text."""
_NUMBERS: Final = re.compile(r"\d+")
"""Ports and pids differ among members that fail for the same reason."""

_WHAT: Final[Mapping[IncidentKind, tuple[str, str]]] = {
    IncidentKind.GIVEN_UP: ("was given up", "were given up"),
    IncidentKind.UNHEALTHY: ("is unhealthy", "are unhealthy"),
    IncidentKind.HOST_LOST: ("is lost", "are lost"),
    IncidentKind.ETCD_AWAY: ("does not answer", "do not answer"),
    IncidentKind.ETCD_SPACE: ("is short of space", "are short of space"),
    IncidentKind.DEPLOY_FAILED: ("has failed", "have failed"),
    IncidentKind.CERTIFICATE: ("has to be renewed", "have to be renewed"),
    IncidentKind.JOB_FAILED: ("has failed", "have failed"),
}
"""For one subject, and for several."""
_PAST: Final = {"is": "was", "are": "were", "does": "did", "do": "did", "has": "had", "have": "had"}
_COMMANDS: Final = {
    IncidentKind.HOST_LOST: "hosts",
    IncidentKind.ETCD_AWAY: "status",
    IncidentKind.ETCD_SPACE: "status",
    IncidentKind.DEPLOY_FAILED: "history",
    IncidentKind.CERTIFICATE: "status",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    """A message to a receiver. The placeholders of `core.alerts.placeholders` have the names of these fields."""

    id: str
    """The same in all messages about one incident."""
    action: str
    """`trigger`, or `resolve` when it is over."""
    kind: str
    cluster: str
    host: str
    """The host that reports it; without `hosts` in the configuration, the name of the machine."""
    summary: str
    """One line."""
    reason: str
    output: str
    """The last lines of a member."""
    since: str
    """ISO 8601, in UTC."""
    duration: str
    """How long it lasted, for people; empty: it is not over."""
    command: str
    """It explains more."""

    @property
    def text(self) -> str:
        """Everything, for people."""
        facts = [self.reason, f"Since {self.since}, reported by {self.host}.", f"More: {self.command}"]
        if self.output:
            facts.append(f"Last output:\n{self.output}")
        return "\n\n".join(filter(None, (self.summary, *facts)))

    @property
    def values(self) -> dict[str, str]:
        """The values of the placeholders."""
        return {name.capitalize(): value for name, value in to_document(self).items()}


def to_document(message: Message) -> dict[str, Any]:
    """Return what programs get, and webhooks without a `body`."""
    names = ("id", "action", "kind", "cluster", "host", "summary", "reason", "output", "since", "duration", "command")
    return {name: getattr(message, name) for name in (*names, "text")}


def worded(tell: Tell, *, cluster: str, host: str, output: Sequence[str] = (), at: float) -> Message:
    """Return the message about an incident.

    Args:
        tell: what to say.
        cluster: its name.
        host: that of this host.
        output: the last lines of the first member.
        at: the present time, in seconds since the epoch.
    """
    incident = tell.incident
    is_over = tell.action is Action.RESOLVE
    duration = _duration(at - incident.since) if is_over else ""
    kind = incident.kind if is_over else tell.troubles[0].kind
    subjects = incident.subjects if is_over else tuple(trouble.subject for trouble in tell.troubles)
    verb, _, rest = _WHAT[kind][len(subjects) > 1].partition(" ")
    what = f"{named(subjects)} {_PAST.get(verb, verb) if is_over else verb} {rest}"
    return Message(
        id=f"{cluster} {incident.subjects[0]}",
        action=tell.action.value,
        kind=kind.value,
        cluster=cluster,
        host=host,
        summary=f"{cluster}: over after {duration}: {what}" if is_over else f"{cluster}: {what}",
        reason=_reasons(tell.troubles),
        output="\n".join(output)[-OUTPUT_CHARACTERS:],
        since=_moment(incident.since),
        duration=duration,
        command=_command(incident, kind, cluster),
    )


def trial(*, cluster: str, host: str, at: float) -> Message:
    """Return the message that tries out a receiver."""
    return Message(
        id=f"{cluster} trial",
        action=Action.TRIGGER.value,
        kind="trial",
        cluster=cluster,
        host=host,
        summary=f"{cluster}: this is a trial",
        reason="Somebody has run `quaestor notify --test`. Nothing is wrong.",
        output="",
        since=_moment(at),
        duration="",
        command="quaestor notify --test",
    )


def _reasons(troubles: Sequence[Trouble]) -> str:
    """Return why, each reason once, the most frequent one first."""
    alike: dict[str, str] = {}
    counts = Counter(_NUMBERS.sub("", trouble.reason) for trouble in troubles)
    for trouble in troubles:
        alike.setdefault(_NUMBERS.sub("", trouble.reason), trouble.reason)
    found = [(alike[each][:_LONGEST_REASON], count) for each, count in counts.most_common(_MOST_REASONS)]
    if len(counts) == 1:
        return found[0][0]
    return "\n".join(f"{count} of {len(troubles)}: {reason}" for reason, count in found)


def _command(incident: Incident, kind: IncidentKind, cluster: str) -> str:
    words = [_COMMANDS[kind]] if kind in _COMMANDS else ["explain", incident.subjects[0]]
    if incident.subjects[0] == WHOLE_CLUSTER:
        words = ["events"]
    return shlex.join(("quaestor", *words, "--cluster", cluster))


def _moment(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _duration(seconds: float) -> str:
    minutes, rest = divmod(max(0, int(seconds)), 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{hours} h {minutes} min"
    return f"{minutes} min" if minutes else f"{rest} s"
