"""Hands each message of a service or a command to the session of its group: docs/peers-protocol.md."""

from __future__ import annotations

import logging
import socket
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from quaestor_actors.adapters.etcd.store_thread import Spawner
from quaestor_actors.adapters.machine.boot_clock import boot_id
from quaestor_actors.core.peers.joining import JoinRequest, UnusableMessageError, checked_metadata, read_join
from quaestor_actors.core.peers.peer import Peer
from quaestor_actors.core.peers.session_state import (
    Altered,
    HandOverAsked,
    Heard,
    Joining,
    LeavingGroup,
    StoppedLeading,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.revision_offset import to_revision
from quaestor_actors.peers import stores
from quaestor_actors.peers.background import in_background
from quaestor_actors.peers.connection import Connection
from quaestor_actors.peers.fields import (
    MAX_TEXT_BYTES,
    read_answer,
    read_change,
    read_follow,
    read_letter,
    read_number,
    read_place,
    read_question,
    read_text,
    read_value,
)
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.own_etcd import OwnEtcd
from quaestor_actors.peers.parts import Parts
from quaestor_actors.peers.session_updates import SessionUpdates
from quaestor_actors.peers.sessions import Sessions
from quaestor_actors.peers.stores import ChosenStore

if TYPE_CHECKING:
    from quaestor_actors.peers.links import Link

_ANSWERED = frozenset({"change", "hand_over", "write", "read", "ask", "tell", "follow", "set", "get"})
"""Messages of members whose faults are answered with `failed`. Any other fault ends the connection."""


class Requests:
    """Handles the messages of all connections."""

    def __init__(self, sessions: Sessions, etcd: OwnEtcd, parts: Parts, loop: Spawner) -> None:
        """Take the parts of the daemon that the messages are for."""
        self._sessions = sessions
        self._etcd = etcd
        self._parts = parts
        self._loop = loop
        self._updates = SessionUpdates(sessions, parts, loop)
        self._members: dict[int, GroupSession] = {}
        """The session of each connection that has asked to join."""
        self._log = logging.getLogger("daemon")

    def handle(self, connection: Connection, name: str, fields: object) -> None:
        """Handle a message."""
        session = self._members.get(connection.number)
        try:
            if not isinstance(fields, dict):
                raise UnusableMessageError(f"{name[:50]} must be an object")  # noqa: TRY301 - as the handlers do
            self._handle(session, connection, name, fields)
        except UnusableMessageError as error:
            if name in _ANSWERED and isinstance(fields, dict):
                connection.send({"failed": {"id": fields.get("id"), "kind": "input", "reason": str(error)}})
            else:
                connection.refuse("input", str(error))

    def lost(self, connection: Connection) -> None:
        """Note the end of a connection."""
        if (session := self._members.pop(connection.number, None)) is not None:
            self._parts.lost(connection)
            session.lost(connection)

    def _handle(
        self, session: GroupSession | None, connection: Connection, name: str, fields: Mapping[str, Any]
    ) -> None:
        match name:
            case "hand_over" if session is None:
                self._hand_over(connection, fields, read_text(fields, "group"))
            case "join" if session is None:
                request = read_join(fields)
                # The next messages wait until this one is handled.
                connection.hold()
                self._loop.spawn(self._join(connection, request))
            case "join":
                raise UnusableMessageError("this connection has joined already: open another one for another group")
            case _ if session is None:
                raise UnusableMessageError(f"{name[:50]} needs `join` before it")
            case _ if connection.number in session.state.locals:
                self._handle_member(session, connection, name, fields)
            case _:
                # The membership has just ended, and the reason is on its way.
                return

    def _handle_member(
        self, session: GroupSession, connection: Connection, name: str, fields: Mapping[str, Any]
    ) -> None:
        number = connection.number
        match name:
            case "alive":
                session.apply(Heard(number=number))
            case "stopped":
                # It may be the text of an error, of any length.
                token, why = read_number(fields, "token"), str(fields.get("why") or "")[:MAX_TEXT_BYTES]
                session.apply(StoppedLeading(number=number, token=to_revision(token, session.state.offset), why=why))
            case "leave":
                session.apply(LeavingGroup(number=number))
            case "change":
                session.apply(Altered(number=number, peer=_changed(session.state.locals[number].peer, fields)))
            case "hand_over":
                self._hand_over(connection, fields, session.state.locals[number].group)
            case "ask":
                self._parts.messages.ask(session, connection, read_question(fields))
            case "tell":
                self._parts.messages.tell(session, connection, read_letter(fields))
            case "answer":
                self._parts.messages.answered(connection, read_answer(fields))
            case _:
                self._handle_data(session, connection, name, fields)

    def _handle_data(self, session: GroupSession, connection: Connection, name: str, fields: Mapping[str, Any]) -> None:
        """Handle a message about the values of a group, or its shared states."""
        match name:
            case "write":
                session.write(
                    connection,
                    fields.get("id"),
                    read_text(fields, "key", is_needed=True),
                    value=read_value(fields),
                    token=read_number(fields, "token"),
                )
            case "read":
                session.read(connection, fields.get("id"), read_text(fields, "key", is_needed=True))
            case "follow":
                session.states.follow(connection, session.state.locals[connection.number].group, read_follow(fields))
            case "forget":
                session.states.forget(connection, fields.get("id"))
            case "set":
                session.write_state(connection, fields.get("id"), read_change(fields))
            case "get":
                session.read_state(connection, fields.get("id"), read_place(fields))
            case _:
                # A later version may send it.
                self._log.info("a service sends %r, which this version does not know", name[:50])

    async def resume(self, store: ChosenStore) -> None:
        """Go on to keep an etcd together with other hosts, although no member here needs it."""
        try:
            link = await self._parts.neighbours.link(store, "")
            self._sessions.open(store, "").link = link
        except UnusableMessageError as error:
            self._log.error("the other hosts must do without %s: %s", store.address, error)

    async def _join(self, connection: Connection, request: JoinRequest) -> None:
        """Have a process join, and go on with its next messages."""
        try:
            if request.hosts is not None:
                request = replace(request, hosts=await in_background(stores.with_this_host, request.hosts))
            if request.mark:
                await in_background(stores.fetch_cluster, request)
            store = stores.choose(request)
            # On a busy machine, opening the link can take longer than the lease lasts.
            self._sessions.renew_lease(store, request.group)
            here = "localhost" if store.is_own else await in_background(stores.address_here, request, store)
            link = await self._parts.neighbours.link(store, here) if store.cookie_file else None
            if connection.process is not None and not connection.is_closing:
                self._begin_joining(connection, connection.process, request, store, request.host or here, link)
        except UnusableMessageError as error:
            connection.refuse("input", str(error))
        finally:
            connection.release()

    def _begin_joining(
        self,
        connection: Connection,
        process: ProcessId,
        request: JoinRequest,
        store: ChosenStore,
        host: str,
        link: Link | None,
    ) -> None:
        session = self._sessions.open(store, request.group)
        session.link = link or session.link
        self._updates.follow(session, request)
        if store.is_own and (lack := self._etcd.start()):
            raise UnusableMessageError(lack)
        in_cluster = stores.host_in_cluster(request.mark)
        machine = socket.gethostname() if in_cluster is None else in_cluster.name
        peer = Peer(
            identifier=request.identifier or _default_identifier(request.mark, machine, process.pid),
            host=host,
            port=request.port,
            metadata=request.metadata,
            standby=request.standby,
            votes=request.votes,
            machine=machine,
            boot=boot_id(),
            process=process,
            since=time.time(),
            link="" if session.link is None else session.link.address,
        )
        located = tuple(replace(each, host_name=each.host_name or host) for each in stores.services_of(request))
        self._members[connection.number] = session
        session.apply(Joining(number=connection.number, group=request.group, peer=peer, services=located))

    def _hand_over(self, connection: Connection, fields: Mapping[str, Any], group: str) -> None:
        to = read_text(fields, "to")
        by = read_text(fields, "by") or f"pid {connection.process.pid if connection.process else 0}"
        request = read_number(fields, "id") if fields.get("id") is not None else 0
        for session in self._sessions:
            if group in session.state.groups:
                session.apply(HandOverAsked(number=connection.number, request=request, group=group, to=to, by=by))
                return
        raise UnusableMessageError(f"no member of {group!r} is here")


def _changed(peer: Peer, fields: Mapping[str, Any]) -> Peer:
    if "metadata" in fields:
        peer = replace(peer, metadata=checked_metadata(fields["metadata"]))
    standby = fields.get("standby", peer.standby)
    if not isinstance(standby, bool):
        raise UnusableMessageError("standby must be true or false")
    return replace(peer, standby=standby)


def _default_identifier(mark: str, machine: str, pid: int) -> str:
    """Return `Worker/2@HOST` for a member of a cluster, and `HOST-PID` for any other process."""
    member = stores.member_in(mark)
    return f"{member}@{machine}" if member else f"{machine}-{pid}"
