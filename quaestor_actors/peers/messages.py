"""Routes messages between the members of groups, on this host and between hosts.

Each request has a key. If its connection breaks, it is sent again with the same key, and the member that has it
already does not handle it twice (`cluster.inbox`). A message waits only for its own receiver.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.core.peers.group import GroupState, StoredMember
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.routing import (
    CONNECTION_CUT,
    RECEIVER_ABSENT,
    RETRIED_FAILURES,
    DeliveryFailure,
    select_receiver,
)
from quaestor_actors.core.peers.session_state import LocalMember
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.streams import ForeignCookieError, HostUnreachableError, NotConnectedError
from quaestor_actors.util.backoff import grow_delay

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        AskMemberFields,
        IncomingMessageFields,
        MemberAnswerOrFailure,
        OneWayMessageFields,
    )
    from quaestor_actors.peers.link_protocol import DeliverRequest, PeerEnvelope

FIRST_RETRY_DELAY_S = 0.01
MAX_RETRY_DELAY_S = 0.2
TELL_TIMEOUT_S = 10.0
ANSWER_CHECK_INTERVAL_S = 1.0
"""The longest time between two checks of a member that has not answered yet."""
MAX_UNREAD_BYTES = 8_000_000
"""A member with more gets no further message."""
MAX_IN_FLIGHT_BYTES = 64_000_000
"""The messages from local members wait in memory while a receiver hangs."""

_AnswerKey = tuple[int, str]


class MessageRouter:
    def __init__(
        self, sessions: Iterable[GroupSession], connections: Mapping[int, ControlConnection], loop: TaskSpawner
    ) -> None:
        self.delivered: Counter[str] = Counter()
        """The number of messages from local members that arrived, and were answered if needed, by group."""
        self.failed: Counter[str] = Counter()
        self._sessions = sessions
        self._connections = connections
        self._loop = loop
        self._in_flight_bytes = 0
        self._answers: dict[_AnswerKey, asyncio.Future[MemberAnswerOrFailure]] = {}
        """The answers awaited from local members, by connection number and request key."""

    # From members here

    def ask(self, session: GroupSession, connection: ControlConnection, fields: AskMemberFields) -> None:
        """Forward a local member's request to its receiver, and send the answer back."""
        # The member may have left before the task begins.
        local = session.state.members[connection.connection_id]
        self._loop.spawn(self._ask(session, connection, local, fields))

    async def _ask(
        self, session: GroupSession, connection: ControlConnection, local: LocalMember, fields: AskMemberFields
    ) -> None:
        # A request older than this connection may have been sent already, by this daemon or the previous one.
        is_repeat = fields["until"] - fields["timeout_s"] < connection.opened_at
        answer = await self._send(
            session, {**fields, "is_repeat": is_repeat, "group": local.group, "sender": local.peer.identifier}
        )
        if "kind" in answer:
            connection.send({"failed": {"id": fields["id"], "kind": answer["kind"], "reason": answer["reason"]}})
        else:
            connection.send({"answered": {**answer, "id": fields["id"]}})

    def tell(self, session: GroupSession, connection: ControlConnection, fields: OneWayMessageFields) -> None:
        """Forward a message that needs no answer to one member, or to all other members of the group."""
        local = session.state.members[connection.connection_id]
        members = session.state.groups.get(local.group, GroupState()).members
        others = [name for name in members if name != local.peer.identifier]
        for to in others if fields["to"] is None else [fields["to"]]:
            envelope: PeerEnvelope = {
                **fields,
                "to": to,
                "key": None,
                "is_repeat": False,
                "timeout_s": TELL_TIMEOUT_S,
                "until": read_boot_clock() + TELL_TIMEOUT_S,
                "group": local.group,
                "sender": local.peer.identifier,
            }
            self._loop.spawn(self._tell(session, envelope))

    async def _tell(self, session: GroupSession, envelope: PeerEnvelope) -> None:
        # Nobody waits for the outcome.
        await self._send(session, envelope)

    async def _send(self, session: GroupSession, envelope: PeerEnvelope) -> MemberAnswerOrFailure:
        size = len(envelope.get("body") or envelope.get("bytes") or "")
        if self._in_flight_bytes + size > MAX_IN_FLIGHT_BYTES:
            reason = (
                f"messages with {self._in_flight_bytes:,} bytes are on their way from this host: send fewer at once"
            )
            answer: MemberAnswerOrFailure = {"kind": "input", "reason": reason}
        else:
            self._in_flight_bytes += size
            answer = await self._send_with_retries(session, envelope)
            self._in_flight_bytes -= size
        (self.failed if "kind" in answer else self.delivered)[envelope["group"]] += 1
        return answer

    async def _send_with_retries(self, session: GroupSession, envelope: PeerEnvelope) -> MemberAnswerOrFailure:
        delay_s, why = FIRST_RETRY_DELAY_S, ""
        while read_boot_clock() < envelope["until"]:
            group = session.state.groups.get(envelope["group"], GroupState())
            found = select_receiver(envelope["group"], group, envelope["to"], is_repeat=envelope["is_repeat"])
            if isinstance(found, DeliveryFailure):
                return {"kind": found.kind, "reason": found.reason}
            if found is None:
                why = f": no member leads {envelope['group']}"
            else:
                answer = await self._send_once(session, found, envelope)
                # Without a key, the receiver would not know a repeat.
                retried = RETRIED_FAILURES if envelope["key"] is not None else {RECEIVER_ABSENT}
                if "kind" not in answer or answer["kind"] not in retried:
                    return answer
                envelope["is_repeat"] |= answer["kind"] == CONNECTION_CUT
                why = f": {answer['reason']}"
            await asyncio.sleep(delay_s)
            delay_s = grow_delay(delay_s, max_s=MAX_RETRY_DELAY_S)
        return {"kind": "timeout", "reason": f"there was no answer within {envelope['timeout_s']:g} s{why}"}

    async def _send_once(
        self, session: GroupSession, member: StoredMember, unaddressed: PeerEnvelope
    ) -> MemberAnswerOrFailure:
        peer = member.peer
        envelope: DeliverRequest = {**unaddressed, "receiver": peer.identifier, "process": _identify(peer)}
        if self._find_numbers(envelope) or any(_has_lease(each, member.lease) for each in self._sessions):
            return await self.deliver(envelope)
        if not peer.daemon_address or session.link is None:
            return {"kind": "input", "reason": _explain_no_link(member, envelope["group"])}
        try:
            timeout_s = envelope["until"] - read_boot_clock()
            return await session.link.ask(peer.daemon_address, "Deliver", envelope, timeout_s=timeout_s)
        except ForeignCookieError as error:
            return {"kind": "input", "reason": str(error)}
        except HostUnreachableError as error:
            # A message without a key is repeated only if it has certainly not arrived.
            if isinstance(error, NotConnectedError) and envelope["key"] is None:
                return {"kind": RECEIVER_ABSENT, "reason": str(error)}
            return {"kind": CONNECTION_CUT, "reason": str(error)}

    # To members here

    async def deliver(self, envelope: DeliverRequest) -> MemberAnswerOrFailure:
        connection, name = self._find_connection(envelope), envelope["receiver"]
        if connection is None:
            return {"kind": RECEIVER_ABSENT, "reason": f"{name} is not connected to the peers daemon of its host"}
        if connection.unread_bytes > MAX_UNREAD_BYTES:
            return {"kind": RECEIVER_ABSENT, "reason": f"{name} does not read its messages"}
        if envelope["key"] is None:
            connection.send({"message": _build_message(envelope, to_leader=False)})
            return {}
        answer_key = connection.connection_id, envelope["key"]
        if (answer := self._answers.get(answer_key)) is None:
            answer = self._answers[answer_key] = asyncio.get_running_loop().create_future()
            connection.send({"message": _build_message(envelope, to_leader=envelope["to"] is None)})
            self._check_later(answer_key, envelope)
        return await asyncio.shield(answer)

    def _check_later(self, answer_key: _AnswerKey, envelope: DeliverRequest) -> None:
        left_s = envelope["until"] - read_boot_clock()
        timer = asyncio.get_running_loop().call_later(
            min(left_s, ANSWER_CHECK_INTERVAL_S), self._check_answer, answer_key, envelope
        )
        self._answers[answer_key].add_done_callback(lambda _: timer.cancel())

    def _check_answer(self, answer_key: _AnswerKey, envelope: DeliverRequest) -> None:
        """Fail a pending request if it has timed out, or if it went to a hung leader that was replaced."""
        name = envelope["receiver"]
        if answer_key not in self._answers:
            # The answer has come in this very moment.
            return
        if read_boot_clock() >= envelope["until"]:
            reason = f"{name} has not answered within {envelope['timeout_s']:g} s"
            self._resolve(answer_key, {"kind": "timeout", "reason": reason})
        elif envelope["to"] is None and self._is_replaced(answer_key[0], name):
            self._resolve(answer_key, {"kind": CONNECTION_CUT, "reason": f"{name} does not answer, and leads no more"})
        else:
            self._check_later(answer_key, envelope)

    def _is_replaced(self, number: int, name: str) -> bool:
        for session in self._sessions:
            if (local := session.state.members.get(number)) is not None:
                leader = session.state.get_group(local).leader
                is_silent = local.is_silent(read_boot_clock(), session.rules)
                return is_silent and leader is not None and leader.value != name
        return False

    def _resolve(self, answer_key: _AnswerKey, answer: MemberAnswerOrFailure) -> None:
        if (awaited := self._answers.pop(answer_key, None)) is not None:
            awaited.set_result(answer)

    def on_answer(self, connection: ControlConnection, key: str, answer: MemberAnswerOrFailure) -> None:
        self._resolve((connection.connection_id, key), answer)

    def on_connection_lost(self, connection: ControlConnection) -> None:
        for key in [key for key in self._answers if key[0] == connection.connection_id]:
            self._resolve(key, {"kind": CONNECTION_CUT, "reason": "the connection of the member has ended"})

    def _find_connection(self, envelope: DeliverRequest) -> ControlConnection | None:
        connections = (self._connections.get(number) for number in self._find_numbers(envelope))
        return next((each for each in connections if each is not None), None)

    def _find_numbers(self, envelope: DeliverRequest) -> list[int]:
        """Return the numbers of the receiver's connections, open or closed."""
        name = envelope["group"], envelope["receiver"]
        return [
            number
            for session in self._sessions
            for number in session.state.index.get(name, ())
            if (local := session.state.members[number]).has_joined and _identify(local.peer) == envelope["process"]
        ]


def _build_message(envelope: PeerEnvelope, *, to_leader: bool) -> IncomingMessageFields:
    message: IncomingMessageFields = {
        "key": envelope["key"],
        "sender": envelope["sender"],
        "is_repeat": envelope["is_repeat"],
        "timeout_s": envelope["timeout_s"],
        "until": envelope["until"],
        "to_leader": to_leader,
    }
    for name in ("body", "bytes"):
        if name in envelope:
            message[name] = envelope[name]
    if "trace" in envelope:
        message["trace"] = envelope["trace"]
    return message


def _identify(peer: PeerRecord) -> list[str | int]:
    """Return the values that identify a peer's process uniquely, even across groups of the same name."""
    return [peer.boot, peer.process.pid, peer.process.start_ticks]


def _has_lease(session: GroupSession, lease: int) -> bool:
    return session.state.lease is not None and session.state.lease.number == lease


def _explain_no_link(member: StoredMember, group: str) -> str:
    return (
        f"{member.peer.identifier} is on another host ({member.peer.machine or member.peer.host}), and messages "
        f"go there only with a cookie that all hosts share: Cluster({group!r}, ..., cookie_file='FILE')"
    )
