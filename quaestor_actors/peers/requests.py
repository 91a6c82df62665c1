"""Dispatches each message from a service or a command to the session of its group.

The messages are described in docs/internals/peers-protocol.md.
"""

from __future__ import annotations

import logging
import socket
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.peers.join_request import (
    JoinRequest,
    UnusableMessageError,
    parse_join_request,
    validate_metadata,
)
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.session_state import (
    HandOverRequested,
    HeartbeatReceived,
    JoinRequested,
    LeaveRequested,
    PeerUpdated,
    StoppedLeading,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.revision_offset import to_etcd_revision
from quaestor_actors.peers import stores
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.fields import (
    MAX_KEY_BYTES,
    read_answer,
    read_ask,
    read_follow,
    read_get,
    read_integer,
    read_set,
    read_tell,
    read_text,
    read_value,
)
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.own_etcd import DaemonManagedEtcd
from quaestor_actors.peers.parts import LazyParts
from quaestor_actors.peers.session_updates import DrainFollower, SessionUpdater
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.util.background import run_in_thread

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from quaestor_actors.cluster.protocol import MessageFromDaemon, RequestFailedFields, WriteSucceededFields
    from quaestor_actors.peers.links import Link
    from quaestor_actors.util.json_types import Json, JsonObject

_MAY_FAIL = frozenset({"change", "hand_over", "write", "read", "ask", "tell", "follow", "set", "get"})
"""An error in one of these messages is answered with `failed`. In any other, it closes the connection."""


class RequestDispatcher:
    def __init__(self, sessions: SessionPool, etcd: DaemonManagedEtcd, parts: LazyParts, loop: TaskSpawner) -> None:
        self._sessions = sessions
        self._etcd = etcd
        self._parts = parts
        self._loop = loop
        self._updater = SessionUpdater(sessions, parts, loop)
        self._drains = DrainFollower(sessions, loop)
        self._joined: dict[int, GroupSession] = {}
        """The session of each connection that has asked to join."""
        self._log = logging.getLogger("daemon")

    def handle(self, connection: ControlConnection, name: str, fields: object) -> None:
        session = self._joined.get(connection.connection_id)
        try:
            if not isinstance(fields, dict):
                raise UnusableMessageError(f"{name[:50]} must be an object")  # noqa: TRY301 - as the handlers do
            self._dispatch(session, connection, name, fields)
        except UnusableMessageError as error:
            if name in _MAY_FAIL and isinstance(fields, dict):
                connection.send({"failed": {"id": fields.get("id"), "kind": "input", "reason": str(error)}})
            else:
                connection.refuse("input", str(error))

    def on_connection_lost(self, connection: ControlConnection) -> None:
        if (session := self._joined.pop(connection.connection_id, None)) is not None:
            self._parts.on_connection_lost(connection)
            session.on_connection_lost(connection)

    def _dispatch(
        self, session: GroupSession | None, connection: ControlConnection, name: str, fields: JsonObject
    ) -> None:
        match name:
            case "hand_over" if session is None:
                self._hand_over(connection, fields, read_text(fields, "group"))
            case "join" if session is None:
                request = parse_join_request(fields)
                # The next messages wait until this one is handled.
                connection.pause_messages()
                self._loop.spawn(self._join(connection, request))
            case "join":
                raise UnusableMessageError("this connection has joined already: open another one for another group")
            case _ if session is None:
                raise UnusableMessageError(f"{name[:50]} needs `join` before it")
            case _ if connection.connection_id in session.state.members:
                self._serve_member(session, connection, name, fields)
            case _:
                # The membership has just ended, and the reason is on its way.
                return

    def _serve_member(
        self, session: GroupSession, connection: ControlConnection, name: str, fields: JsonObject
    ) -> None:
        number = connection.connection_id
        match name:
            case "alive":
                session.handle(HeartbeatReceived(number=number))
            case "stopped":
                # It may be the text of an error, of any length.
                token, why = read_integer(fields, "token"), str(fields.get("why") or "")[:MAX_KEY_BYTES]
                session.handle(
                    StoppedLeading(number=number, token=to_etcd_revision(token, session.state.offset), why=why)
                )
            case "leave":
                session.handle(LeaveRequested(number=number))
            case "change":
                session.handle(PeerUpdated(number=number, peer=_change(session.state.members[number].peer, fields)))
            case "hand_over":
                self._hand_over(connection, fields, session.state.members[number].group)
            case "ask":
                self._parts.router.ask(session, connection, read_ask(fields))
            case "tell":
                self._parts.router.tell(session, connection, read_tell(fields))
            case "answer":
                self._parts.router.on_answer(connection, *read_answer(fields))
            case _:
                self._serve_data(session, connection, name, fields)

    def _serve_data(self, session: GroupSession, connection: ControlConnection, name: str, fields: JsonObject) -> None:
        """Handle a message that reads, writes or watches a group's stored values or shared states."""
        local, request = session.state.members[connection.connection_id], fields.get("id")
        answer = partial(session.answer, connection, request)
        match name:
            case "write":
                key, value = read_text(fields, "key", is_required=True), read_value(fields)
                answer(session.write_value(local, request, key, value=value, token=read_integer(fields, "token")))
            case "read":
                answer(session.read_value(local, request, read_text(fields, "key", is_required=True)))
            case "follow":
                session.states.subscribe_member(connection, local.group, read_follow(fields))
            case "forget":
                session.states.cancel(connection, request)
            case "set":
                change = read_set(fields)
                answer(_report_write(session.states.write(connection, local, change), request))
            case "get":
                wanted = read_get(fields)
                answer(session.states.read(local.group, request, wanted))
            case _:
                # A later version may send it.
                self._log.info("a service sends %r, which this version does not know", name[:50])

    async def resume_etcd(self, store: ChosenEtcd) -> None:
        """Start this host's process of a multi-host etcd again, for the sake of group members on other hosts."""
        try:
            link = await self._parts.neighbours.open_link(store, "")
            self._sessions.open(store, "").link = link
        except UnusableMessageError as error:
            self._log.error("the other hosts must do without %s: %s", store.address, error)

    async def _join(self, connection: ControlConnection, request: JoinRequest) -> None:
        try:
            if request.etcd_hosts is not None:
                request = replace(request, etcd_hosts=await run_in_thread(stores.with_own_address, request.etcd_hosts))
            if request.environment_tag:
                await run_in_thread(stores.update_cluster_files_copy, request)
            store = stores.choose_etcd_for_group(request)
            # On a busy machine, opening the link can take longer than the lease lasts.
            self._sessions.resume_lease(store, request.group)
            here = "localhost" if store.is_own else await run_in_thread(stores.find_advertised_address, request, store)
            link = await self._parts.neighbours.open_link(store, here) if store.cookie_file else None
            if connection.process is not None and not connection.is_closing:
                self._add_member(connection, connection.process, request, store, request.host or here, link)
        except UnusableMessageError as error:
            connection.refuse("input", str(error))
        finally:
            connection.resume_messages()

    def _add_member(
        self,
        connection: ControlConnection,
        process: ProcessId,
        request: JoinRequest,
        store: ChosenEtcd,
        host: str,
        link: Link | None,
    ) -> None:
        session = self._sessions.open(store, request.group)
        session.link = link or session.link
        self._updater.track(session, request)
        if store.is_own and (start_error := self._etcd.start()):
            raise UnusableMessageError(start_error)
        in_cluster = stores.find_cluster_host(request.environment_tag)
        machine = socket.gethostname() if in_cluster is None else in_cluster.name
        peer = PeerRecord(
            identifier=request.identifier or _choose_identifier(request.environment_tag, machine, process.pid),
            host=host,
            port=request.port,
            metadata=request.metadata,
            standby=request.standby,
            is_in_election=request.votes,
            machine=machine,
            boot=read_boot_id(),
            process=process,
            since=time.time(),
            daemon_address="" if session.link is None else session.link.address,
        )
        peer = self._drains.track(connection.connection_id, request, peer)
        locations = tuple(replace(each, host_name=each.host_name or host) for each in stores.list_own_services(request))
        self._joined[connection.connection_id] = session
        session.handle(
            JoinRequested(number=connection.connection_id, group=request.group, peer=peer, services=locations)
        )

    def _hand_over(self, connection: ControlConnection, fields: JsonObject, group: str) -> None:
        to = read_text(fields, "to")
        by = read_text(fields, "by") or f"pid {connection.process.pid if connection.process else 0}"
        request = read_integer(fields, "id") if fields.get("id") is not None else 0
        for session in self._sessions:
            if group in session.state.groups:
                session.handle(
                    HandOverRequested(
                        number=connection.connection_id, request_number=request, group=group, to=to, requester=by
                    )
                )
                return
        raise UnusableMessageError(f"no member of {group!r} is here")


def _change(peer: PeerRecord, fields: JsonObject) -> PeerRecord:
    if "metadata" in fields:
        peer = replace(peer, metadata=validate_metadata(fields["metadata"]))
    standby = fields.get("standby", peer.standby)
    if not isinstance(standby, bool):
        raise UnusableMessageError("standby must be true or false")
    return replace(peer, standby=standby)


def _choose_identifier(environment_tag: str, machine: str, pid: int) -> str:
    """Return `Worker/2@HOST` for a member of a cluster, and `HOST-PID` for any other process."""
    member = stores.parse_member_name(environment_tag)
    return f"{member}@{machine}" if member else f"{machine}-{pid}"


async def _report_write(
    answer: Awaitable[WriteSucceededFields | RequestFailedFields], request: Json
) -> MessageFromDaemon:
    found = await answer
    if "kind" in found:
        return {"failed": {**found, "id": request}}
    return {"written": {**found, "id": request}}
