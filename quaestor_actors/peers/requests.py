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
from quaestor_actors.peers.background import run_in_daemon_thread
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.fields import (
    MAX_KEY_OR_NAME_BYTES,
    read_integer_field,
    read_member_answer,
    read_member_request_fields,
    read_one_way_message_fields,
    read_state_change,
    read_state_key,
    read_state_subscription_fields,
    read_text_field,
    read_value_field,
)
from quaestor_actors.peers.group_session import DaemonEtcdSession
from quaestor_actors.peers.host_drain import HostDrainFollower
from quaestor_actors.peers.own_etcd import DaemonManagedEtcd
from quaestor_actors.peers.parts import LazyDaemonComponents
from quaestor_actors.peers.session_updates import SessionUpdater
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.stores import ChosenEtcd

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from quaestor_actors.cluster.protocol import MessageFromDaemon, RequestFailedFields, WriteSucceededFields
    from quaestor_actors.peers.links import PeersDaemonLink
    from quaestor_actors.util.json_types import Json, JsonObject

_MESSAGES_ALLOWED_TO_FAIL = frozenset({"change", "hand_over", "write", "read", "ask", "tell", "follow", "set", "get"})
"""The names of the messages whose errors are answered with `failed`.

An error in any other message closes the connection.
"""


class RequestDispatcher:
    """Dispatches the messages that arrive on the peers daemon's control connections."""

    def __init__(
        self, sessions: SessionPool, etcd: DaemonManagedEtcd, components: LazyDaemonComponents, loop: TaskSpawner
    ) -> None:
        """Store the components of the daemon that handle the messages."""
        self._sessions = sessions
        self._etcd = etcd
        self._daemon_components = components
        self._loop = loop
        self._session_updater = SessionUpdater(sessions, components, loop)
        self._drain_follower = HostDrainFollower(sessions, loop)
        self._sessions_by_connection: dict[int, DaemonEtcdSession] = {}
        """The session of each connection that has asked to join."""
        self._log = logging.getLogger("daemon")

    def handle(self, connection: ControlConnection, name: str, fields: object) -> None:
        """Dispatch one message from a connection, and report an unusable message to its sender."""
        session = self._sessions_by_connection.get(connection.connection_id)
        try:
            if not isinstance(fields, dict):
                raise UnusableMessageError(f"{name[:50]} must be an object")  # noqa: TRY301 - as the handlers do
            self._dispatch(session, connection, name, fields)
        except UnusableMessageError as error:
            if name in _MESSAGES_ALLOWED_TO_FAIL and isinstance(fields, dict):
                connection.send({"failed": {"id": fields.get("id"), "kind": "input", "reason": str(error)}})
            else:
                connection.refuse("input", str(error))

    def on_connection_lost(self, connection: ControlConnection) -> None:
        """Tell the session and the components that a connection has closed."""
        if (session := self._sessions_by_connection.pop(connection.connection_id, None)) is not None:
            self._daemon_components.on_connection_lost(connection)
            session.on_connection_lost(connection)

    def _dispatch(
        self, session: DaemonEtcdSession | None, connection: ControlConnection, name: str, fields: JsonObject
    ) -> None:
        match name:
            case "hand_over" if session is None:
                self._request_leader_handover(connection, fields, read_text_field(fields, "group"))
            case "join" if session is None:
                request = parse_join_request(fields)
                # The next messages wait until this one is handled.
                connection.pause_messages()
                self._loop.spawn(self._handle_join_request(connection, request))
            case "join":
                raise UnusableMessageError("this connection has joined already: open another one for another group")
            case _ if session is None:
                raise UnusableMessageError(f"{name[:50]} needs `join` before it")
            case _ if connection.connection_id in session.session_state.local_members:
                self._handle_member_message(session, connection, name, fields)
            case _:
                # The membership has just ended, and the reason is on its way.
                return

    def _handle_member_message(
        self, session: DaemonEtcdSession, connection: ControlConnection, name: str, fields: JsonObject
    ) -> None:
        number = connection.connection_id
        match name:
            case "alive":
                session.apply_event(HeartbeatReceived(number=number))
            case "stopped":
                # It may be the text of an error, of any length.
                token, why = read_integer_field(fields, "token"), str(fields.get("why") or "")[:MAX_KEY_OR_NAME_BYTES]
                session.apply_event(
                    StoppedLeading(
                        number=number,
                        token=to_etcd_revision(token, session.session_state.fencing_token_offset),
                        why=why,
                    )
                )
            case "leave":
                session.apply_event(LeaveRequested(number=number))
            case "change":
                session.apply_event(
                    PeerUpdated(
                        number=number,
                        peer=_apply_peer_changes(session.session_state.local_members[number].peer_record, fields),
                    )
                )
            case "hand_over":
                self._request_leader_handover(connection, fields, session.session_state.local_members[number].group)
            case "ask":
                self._daemon_components.message_router.send_request(
                    session, connection, read_member_request_fields(fields)
                )
            case "tell":
                self._daemon_components.message_router.send_one_way(
                    session, connection, read_one_way_message_fields(fields)
                )
            case "answer":
                self._daemon_components.message_router.on_answer(connection, *read_member_answer(fields))
            case _:
                self._handle_data_message(session, connection, name, fields)

    def _handle_data_message(
        self, session: DaemonEtcdSession, connection: ControlConnection, name: str, fields: JsonObject
    ) -> None:
        """Handle a message that reads, writes or watches a group's stored values or shared states."""
        local, request = session.session_state.local_members[connection.connection_id], fields.get("id")
        answer = partial(session.answer_when_done, connection, request)
        match name:
            case "write":
                key, value = read_text_field(fields, "key", is_required=True), read_value_field(fields)
                answer(session.write_value(local, request, key, value=value, token=read_integer_field(fields, "token")))
            case "read":
                answer(session.read_value(local, request, read_text_field(fields, "key", is_required=True)))
            case "follow":
                session.shared_state_server.subscribe_member(
                    connection, local.group, read_state_subscription_fields(fields)
                )
            case "forget":
                session.shared_state_server.cancel_request(connection, request)
            case "set":
                change = read_state_change(fields)
                answer(_build_write_outcome(session.shared_state_server.write(connection, local, change), request))
            case "get":
                wanted = read_state_key(fields)
                answer(session.shared_state_server.read(local.group, request, wanted))
            case _:
                # A later version may send it.
                self._log.info("a service sends %r, which this version does not know", name[:50])

    async def resume_shared_etcd(self, store: ChosenEtcd) -> None:
        """Start this host's process of a multi-host etcd again, for the sake of group members on other hosts."""
        try:
            link = await self._daemon_components.host_link_manager.open_link(store, "")
            self._sessions.get_or_create_session(store, "").link_to_other_daemons = link
        except UnusableMessageError as error:
            self._log.error("the other hosts must do without %s: %s", store.address, error)

    async def _handle_join_request(self, connection: ControlConnection, request: JoinRequest) -> None:
        """Join a process to its group, then resume handling its messages."""
        try:
            if request.etcd_hosts is not None:
                request = replace(
                    request, etcd_hosts=await run_in_daemon_thread(stores.with_own_address, request.etcd_hosts)
                )
            if request.environment_tag:
                await run_in_daemon_thread(stores.update_cluster_files_copy, request)
            store = stores.choose_etcd_for_group(request)
            # On a busy machine, opening the link can take longer than the lease lasts.
            self._sessions.resume_saved_lease(store, request.group)
            here = (
                "localhost"
                if store.is_own
                else await run_in_daemon_thread(stores.find_advertised_address, request, store)
            )
            link = await self._daemon_components.host_link_manager.open_link(store, here) if store.cookie_file else None
            if connection.client_process is not None and not connection.is_closing:
                self._begin_joining(connection, connection.client_process, request, store, request.host or here, link)
        except UnusableMessageError as error:
            connection.refuse("input", str(error))
        finally:
            connection.resume_messages()

    def _begin_joining(
        self,
        connection: ControlConnection,
        process: ProcessId,
        request: JoinRequest,
        store: ChosenEtcd,
        host: str,
        link: PeersDaemonLink | None,
    ) -> None:
        session = self._sessions.get_or_create_session(store, request.group)
        session.link_to_other_daemons = link or session.link_to_other_daemons
        self._session_updater.track_session(session, request)
        if store.is_own and (start_error := self._etcd.start()):
            raise UnusableMessageError(start_error)
        in_cluster = stores.find_cluster_host(request.environment_tag)
        machine = socket.gethostname() if in_cluster is None else in_cluster.name
        peer = PeerRecord(
            identifier=request.identifier or _build_default_identifier(request.environment_tag, machine, process.pid),
            host=host,
            port=request.port,
            metadata=request.metadata,
            standby=request.standby,
            is_in_election=request.votes,
            machine=machine,
            boot=read_boot_id(),
            process=process,
            since=time.time(),
            daemon_address="" if session.link_to_other_daemons is None else session.link_to_other_daemons.address,
        )
        peer = self._drain_follower.track_member(connection.connection_id, request, peer)
        locations = tuple(
            replace(each, host_name=each.host_name or host) for each in stores.list_services_to_register(request)
        )
        self._sessions_by_connection[connection.connection_id] = session
        session.apply_event(
            JoinRequested(number=connection.connection_id, group=request.group, peer=peer, services=locations)
        )

    def _request_leader_handover(self, connection: ControlConnection, fields: JsonObject, group: str) -> None:
        to = read_text_field(fields, "to")
        by = read_text_field(fields, "by") or f"pid {connection.client_process.pid if connection.client_process else 0}"
        request = read_integer_field(fields, "id") if fields.get("id") is not None else 0
        for session in self._sessions:
            if group in session.session_state.groups:
                session.apply_event(
                    HandOverRequested(
                        number=connection.connection_id, request_number=request, group=group, to=to, requester=by
                    )
                )
                return
        raise UnusableMessageError(f"no member of {group!r} is here")


def _apply_peer_changes(peer: PeerRecord, fields: JsonObject) -> PeerRecord:
    if "metadata" in fields:
        peer = replace(peer, metadata=validate_metadata(fields["metadata"]))
    standby = fields.get("standby", peer.standby)
    if not isinstance(standby, bool):
        raise UnusableMessageError("standby must be true or false")
    return replace(peer, standby=standby)


def _build_default_identifier(environment_tag: str, machine: str, pid: int) -> str:
    """Return `Worker/2@HOST` for a member of a cluster, and `HOST-PID` for any other process."""
    member = stores.parse_member_name(environment_tag)
    return f"{member}@{machine}" if member else f"{machine}-{pid}"


async def _build_write_outcome(
    answer: Awaitable[WriteSucceededFields | RequestFailedFields], request: Json
) -> MessageFromDaemon:
    found = await answer
    if "kind" in found:
        return {"failed": {**found, "id": request}}
    return {"written": {**found, "id": request}}
