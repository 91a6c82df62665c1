"""The notifier: tells people of incidents. It follows the tree, and has each message sent by a process of its own.

What was decided is on disk before anything is sent. So a message may arrive twice after a crash, and none is lost.
"""

from __future__ import annotations

import os
import platform
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors import event_ring
from quaestor_actors.actors.alerts import alert_conditions
from quaestor_actors.actors.alerts.alert_conditions import LastViews
from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.actors.messages.hosts import EVERY_HOST, HostsReply, HostsRequest
from quaestor_actors.actors.messages.launcher import Changed, ClusterEnding
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.notifier import StartNotifier
from quaestor_actors.actors.messages.status import FollowTree, StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.adapters.alerts.outcome import Outcome
from quaestor_actors.adapters.alerts.sending import DEADLINE_S, Sending
from quaestor_actors.adapters.output.member_output import last_words, log_path
from quaestor_actors.adapters.records import alert_file, kept_secrets, refused_configuration
from quaestor_actors.core.alerts import delivery, incidents
from quaestor_actors.core.alerts.delivery import Letter, Outbox
from quaestor_actors.core.alerts.incidents import Seen, State, Tell, Trouble
from quaestor_actors.core.alerts.message import OUTPUT_CHARACTERS, OUTPUT_LINES, WHOLE_CLUSTER, worded
from quaestor_actors.core.diagnosis.problems import of_certificate
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.secrets.masking import prepare_masker
from quaestor_actors.core.spec import IncidentKind, ReceiverSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.util.certificate_times import validity_of

RING_NAME = "notifier.events"
LOOK_S = 5.0
"""The time between two looks at what sends no news: other hosts, balancers, refused files, and the clock."""
LOOK_SOON_S = 1.0
"""The same while something is wrong that may have to be told."""
CERTIFICATES_S = 3600.0
LAST_S = 10.0
"""How long the notifier goes on sending when the cluster has ended itself."""


@dataclass(slots=True, kw_only=True)
class Receiver:
    """A receiver, and everything about it."""

    spec: ReceiverSpec
    state: State
    outbox: Outbox = field(default_factory=Outbox)
    sending: Sending | None = None


class Notifier(ProcessActor):
    """Shell around `core.alerts.incidents` and `core.alerts.delivery`."""

    _start: StartNotifier
    _ring: EventRing

    def __init__(self) -> None:
        """Begin empty; StartNotifier names the receivers."""
        super().__init__()
        self._receivers: dict[str, Receiver] = {}
        self._views = LastViews()
        self._is_followed = False
        """The views are those of a whole tree."""
        self._hosts: frozenset[str] = frozenset()
        """The hosts that should be there."""
        self._certificates: tuple[Trouble, ...] = ()
        self._certificates_at = 0.0
        """When to look at them again."""
        self._saved = alert_file.Remembered()
        self._is_writable = True
        self._is_ending = False
        """The cluster ends, so everything that stops is meant to stop."""
        self._has_ended_itself = False
        self._is_stopping = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root, and the answers about other hosts and about the errors of members."""
        match message:
            case StartNotifier():
                self._begin(message, sender)
            case StatusReply() | Changed() | HostsReply() | LoadsReply():
                self._take(message)
            case ClusterEnding():
                self._end_cluster(message)
            case Stop():
                self._stop()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Look again, send what is due, or end an attempt that takes too long."""
        match key.split(maxsplit=1):
            case ["look"]:
                self._ask_hosts()
                self._look()
            case ["loads"]:
                self._ask_loads()
            case [event_ring.WAKE_KEY]:
                self._ring.write(())
            case ["send"]:
                self._send_due()
            case ["late", name]:
                self._sent(self._receivers[name])
            case _:
                self._end()

    def _begin(self, start: StartNotifier, sender: ActorAddress) -> None:
        self.begin(start.identity, sender)
        self._start = start
        self._ring = EventRing(self, start.log_directory / RING_NAME)
        try:
            self._saved = alert_file.load(start.log_directory)
        except OperationError as error:
            # The next message replaces it.
            self.log.error("%s", error)  # noqa: TRY400 - it says everything
        now = self.outside.clock()
        self._hosts = self._saved.hosts
        for spec in start.receivers:
            known = self._saved.incidents.get(spec.name, ())
            letters = self._saved.letters.get(spec.name, ())
            self._receivers[spec.name] = Receiver(
                spec=spec,
                state=State(incidents=known, restored_at=now),
                outbox=Outbox(letters=letters, last=max((each.number for each in letters), default=0)),
            )
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))
        self.send(sender, FollowTree(name=self.identity.name))
        self._send_due()

    # What is wrong

    def _take(self, news: StatusReply | Changed | HostsReply | LoadsReply) -> None:
        # What is still under way when the cluster ends does not count.
        if self._is_ending:
            return
        match news:
            case StatusReply(tree=tree):
                self._views.replace(tree)
                self._is_followed = True
                self._ask_hosts()
                self._ask_loads()
            case LoadsReply():
                self._views.take_loads(news, at=self.outside.wall_clock())
            case HostsReply(hosts=hosts):
                # There are none while the actor that knows them is replaced.
                self._views.hosts = {host.name: host for host in hosts} or self._views.hosts
            case Changed(configuration=configuration):
                self._views.apply(news)
                if configuration is not None:
                    # Nobody reports the agents and actors that a new configuration has removed.
                    self.send(self.parent, FollowTree(name=self.identity.name))
        self._look()

    def _ask_hosts(self) -> None:
        if not self._start.host:
            return
        at = self.outside.wall_clock()
        has_shared = any(isinstance(each, Trouble) for each in self._of_cluster(at))
        asks = ((EVERY_HOST, StatusRequest(request_id="")),) if has_shared else ()
        self.send(self.parent, HostsRequest(request_id="", asks=asks))

    def _ask_loads(self) -> None:
        """Ask which members are ejected. The balancer that knows it may be on another host, which sends no news."""
        if not self._is_ending:
            self.send(self.parent, LoadsRequest(request_id=""))
            self.wake_at("loads", self.outside.clock() + LOOK_S)

    def _look(self) -> None:
        """Compare what is wrong now with what the receivers know."""
        if self._is_ending or not self._is_followed:
            return
        at, host = self.outside.wall_clock(), self._start.host
        self._hosts = alert_conditions.known_hosts(self._views.hosts, self._hosts)
        found = [
            *alert_conditions.of_tree(self._views, host=host, at=at),
            *alert_conditions.without_repeated(self._of_cluster(at), self._views, own=host, at=at),
            *alert_conditions.of_hosts(self._views.hosts, self._hosts, own=host, at=at),
            *self._expiring(at),
        ]
        self._tell(
            Seen(
                troubles=tuple(each for each in found if isinstance(each, Trouble)),
                unsure=frozenset(each for each in found if isinstance(each, str)),
                at=at,
            )
        )
        is_soon = any(receiver.state.cases for receiver in self._receivers.values())
        self.wake_at("look", self.outside.clock() + (LOOK_SOON_S if is_soon else LOOK_S))

    def _of_cluster(self, at: float) -> alert_conditions.Found:
        views = self._views
        return alert_conditions.of_cluster(views.registry, views.configuration, self._refusal(), at=at)

    def _refusal(self) -> tuple[str, float] | None:
        """Return why the launcher refuses the files, and since when; None: it does not."""
        lines = refused_configuration.read(self._start.directory)
        if not lines:
            return None
        return lines[0], (self._start.directory / refused_configuration.NAME).stat().st_mtime

    def _expiring(self, at: float) -> tuple[Trouble, ...]:
        now = self.outside.clock()
        if now >= self._certificates_at:
            self._certificates_at = now + CERTIFICATES_S
            self._certificates = tuple(self._expiring_now(at))
        return self._certificates

    def _expiring_now(self, at: float) -> Iterator[Trouble]:
        for chain, key in self._start.certificates:
            times = validity_of(chain, key)
            if times is None:
                continue
            finding = of_certificate(*times, now=datetime.fromtimestamp(at, UTC), file=chain)
            if finding is not None:
                yield Trouble(
                    subject=chain,
                    kind=IncidentKind.CERTIFICATE,
                    since=at,
                    reason=f"{finding.what}; {finding.remedy}",
                    stage=finding.severity.value,
                )

    def _end_cluster(self, ending: ClusterEnding) -> None:
        self._is_ending = True
        if ending.failed:
            self._has_ended_itself = True
            at = self.outside.wall_clock()
            last = alert_conditions.last_failed(self._views.members.values())
            trouble = Trouble(
                subject=WHOLE_CLUSTER,
                kind=IncidentKind.GIVEN_UP,
                since=at,
                reason=ending.reason,
                member="" if last is None else last.member,
            )
            known = {each for one in self._receivers.values() for it in one.state.incidents for each in it.subjects}
            self._tell(Seen(troubles=(trouble,), unsure=frozenset(known), at=at, is_last=True))

    # Messages

    def _tell(self, seen: Seen) -> None:
        now = self.outside.clock()
        for receiver in self._receivers.values():
            receiver.state, told = incidents.decide(receiver.state, seen, now, receiver.spec)
            for tell in told:
                message = worded(
                    tell,
                    cluster=self.identity.cluster,
                    host=self._start.host or platform.node(),
                    output=self._output(tell),
                    at=seen.at,
                )
                receiver.outbox = delivery.add(receiver.outbox, message, at=seen.at)
        self._save()
        self._send_due()

    def _output(self, tell: Tell) -> tuple[str, ...]:
        """Return the last lines of the member that a message is about."""
        member = next((trouble.member for trouble in tell.troubles), "")
        if not member:
            return ()
        path = log_path(self._start.log_directory, member)
        mask = prepare_masker(kept_secrets.values_in(self._start.directory)).mask
        words = last_words(path, since=0, count=OUTPUT_LINES, max_chars=OUTPUT_CHARACTERS, separator="\n", mask=mask)
        return tuple(words.splitlines())

    def _save(self) -> None:
        remembered = alert_file.Remembered(
            incidents={name: each.state.incidents for name, each in self._receivers.items()},
            letters={name: each.outbox.letters for name, each in self._receivers.items()},
            hosts=self._hosts,
        )
        if remembered == self._saved:
            return
        try:
            alert_file.save(self._start.log_directory, remembered)
        except OSError as error:
            if self._is_writable:
                self._is_writable = False
                self.log.error("cannot write %s: %s; messages are still sent", alert_file.NAME, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
        else:
            self._saved, self._is_writable = remembered, True

    def _send_due(self) -> None:
        now = self.outside.clock()
        for receiver in self._receivers.values():
            if (letter := delivery.next_letter(receiver.outbox, now)) is not None:
                self._send(receiver, letter)
        times = (delivery.next_at(receiver.outbox) for receiver in self._receivers.values())
        self.wake_at("send", min((at for at in times if at is not None), default=None))

    def _send(self, receiver: Receiver, letter: Letter) -> None:
        receiver.outbox = delivery.sending(receiver.outbox, letter)
        try:
            receiver.sending = self.outside.make(Sending, receiver.spec, letter.message)
        except OSError as error:
            # The machine may have no memory or no process left, which is no reason to be silent later.
            self._take_in(receiver, Outcome(problem=f"no process can be started: {error.strerror}"))
        else:
            self.watch(receiver.sending.pidfd, partial(self._sent, receiver))
            self.wake_at(f"late {receiver.spec.name}", self.outside.clock() + DEADLINE_S)

    def _sent(self, receiver: Receiver) -> None:
        if receiver.sending is None:
            return
        self.wake_at(f"late {receiver.spec.name}", None)
        self.unwatch(receiver.sending.pidfd)
        outcome, receiver.sending = receiver.sending.end(), None
        self._take_in(receiver, outcome)
        if self._is_stopping:
            self._stop()
        else:
            self._send_due()

    def _take_in(self, receiver: Receiver, outcome: Outcome) -> None:
        """Note what became of the message under way."""
        letter = next(each for each in receiver.outbox.letters if each.number == receiver.outbox.under_way)
        if outcome.problem:
            now, at = self.outside.clock(), self.outside.wall_clock()
            receiver.outbox, is_kept = delivery.failed(
                receiver.outbox, outcome.problem, now, at=at, wait_s=outcome.wait_s
            )
            if letter.tries == 0 or not is_kept:
                fate = "it is tried again" if is_kept else "it is dropped"
                self._record("not sent", receiver, letter, f"{outcome.problem}; {fate}")
        else:
            receiver.outbox = delivery.sent(receiver.outbox)
            tries = f"after {letter.tries + 1} tries" if letter.tries else ""
            self._record("sent", receiver, letter, "; ".join(filter(None, (tries, outcome.remark))))
        self._save()

    def _record(self, what: str, receiver: Receiver, letter: Letter, detail: str) -> None:
        reason = f"to {receiver.spec.name}: {letter.message.summary}{f': {detail}' if detail else ''}"
        (self.log.warning if what == "not sent" else self.log.info)("%s %s", what, reason)
        event = Event(
            at=self._ring.now, kind=EventKind.ACTOR, subject=self.identity.name, before=None, after=what, reason=reason
        )
        self._ring.write([event])

    # The end

    def _stop(self) -> None:
        """End, as soon as what is under way has arrived, or all if the cluster has ended itself."""
        if not self._is_stopping:
            self._is_stopping = self._is_ending = True
            self.wake_at("end", self.outside.clock() + LAST_S)
        if self._has_ended_itself:
            self._send_due()
        if all(receiver.sending is None for receiver in self._receivers.values()):
            self._end()

    def _end(self) -> None:
        for receiver in self._receivers.values():
            if receiver.sending is not None:
                self.unwatch(receiver.sending.pidfd)
                receiver.sending.end()
                receiver.sending = None
        if not self._has_ended_itself:
            # The next start may come on one host after the other.
            self._hosts = frozenset()
            self._save()
        self.send(self.parent, Stopped(identity=self.identity))
        self.end()
