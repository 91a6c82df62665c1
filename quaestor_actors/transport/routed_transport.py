"""Makes Thespian's TCP transport reach the endpoints of other hosts through their administrators; see `routing`.

An endpoint that accepts routed connections says so in an attribute of its address, which travels with the address.
Connections to an address without it are direct.
"""

from __future__ import annotations

import errno
import logging
import socket
from abc import abstractmethod
from typing import Any

from thespian.actors import ActorAddress
from thespian.system.transport import SendStatus
from thespian.system.transport import TCPTransport as stock  # noqa: N813 - a module, not a class

from quaestor_actors.transport import routing

log = logging.getLogger("transport")


class RoutedTCPTransport(stock.TCPTransport):  # type: ignore[misc]  # Thespian has no type information
    """The three sides of a routed connection: its sender, the administrator, and the receiving endpoint."""

    socket: Any
    _is_router = False

    def enable_routing(self, admin_uid: int) -> None:
        """Let other hosts reach this endpoint through the administrator, or route if this is the administrator."""
        own, admin = self.myAddress.addressDetails, self._adminAddr.addressDetails.sockname
        if own.sockname == admin:
            self._is_router, own.router_uid = True, admin_uid
        elif not hasattr(own, "router_port"):
            try:
                routed = routing.RoutedListener(admin, str(own.sockname[1]), admin_uid=admin_uid)
            except OSError as error:
                log.warning("other hosts reach port %d only directly, not by adminPort: %s", own.sockname[1], error)
            else:
                self.socket, own.router_port = routing.ListenerPair(self.socket, routed), admin[1]

    def accept_routing(self, admin: ActorAddress) -> None:
        """Enable routing in a client program, if the address from which the administrator has answered offers it."""
        if hasattr(admin.addressDetails, "router_uid"):
            self.enable_routing(admin.addressDetails.router_uid)

    @abstractmethod
    def _log_refusal(self, connection: Any, error: Exception) -> None:
        """Log that a connection was refused."""

    # The administrator

    def _handleReadableIncoming(self, incoming: Any, has_exclusive_flag: Any = False) -> Any:  # noqa: N802, FBT002 - Thespian's signature
        if not (self._is_router and _asks_for_route(incoming)):
            return super()._handleReadableIncoming(incoming, has_exclusive_flag)
        try:
            # The sender waits for the answer, so nothing follows the line.
            received = incoming.socket.recv(routing.MAX_REQUEST_BYTES)
            request = incoming.routing_request = getattr(incoming, "routing_request", b"") + received
            if received and b"\n" not in request and len(request) < routing.MAX_REQUEST_BYTES:
                return incoming
            routing.route_connection(incoming.socket, request)
        except OSError as error:
            self._log_refusal(incoming.socket, error)
        incoming.socket.close()
        return None

    # The sender

    def _next_XMIT_1(self, intent: Any) -> Any:  # noqa: N802 - Thespian's name
        """Begin to connect, to the target's administrator if the target is on another machine."""
        target = intent.targetAddr.addressDetails
        intent.awaits_route = (
            hasattr(target, "router_port")
            and target.sockname[0] != self.myAddress.addressDetails.sockname[0]
            and target not in self._openSockets
        )
        if not intent.awaits_route:
            return super()._next_XMIT_1(intent)
        intent.socket = self.new_socket(socket.socket, *target.socketArgs)
        intent.socket.settimeout(0)
        intent.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        intent.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        error = intent.socket.connect_ex((target.sockname[0], target.router_port))
        if error not in {0, errno.EINPROGRESS}:
            status = SendStatus.DeadTarget if error == errno.ECONNREFUSED else SendStatus.Failed
            return self._finishIntent(intent, status)
        intent.stage, intent.amtSent = self._XMITStepSendData, 0
        return True

    def _next_XMIT_2(self, intent: Any) -> Any:  # noqa: N802 - Thespian's name
        """Send the message, or first the request line."""
        if not intent.awaits_route:
            return super()._next_XMIT_2(intent)
        try:
            intent.socket.send(routing.format_request(str(intent.targetAddr.addressDetails.sockname[1])))
        except OSError as error:
            return self._on_route_error(intent, error)
        # Thespian's loop waits for input only at this stage.
        intent.stage = self._XMITStepWaitForAck
        return True

    def _next_XMIT_4(self, intent: Any) -> Any:  # noqa: N802 - Thespian's name
        """Read the acknowledgement, or first the administrator's answer."""
        if not intent.awaits_route:
            return super()._next_XMIT_4(intent)
        try:
            answer = intent.socket.recv(1)
        except OSError as error:
            return self._on_route_error(intent, error)
        if answer == routing.NO_LISTENER:
            return self._finishIntent(intent, SendStatus.DeadTarget)
        intent.awaits_route = False
        intent.stage = self._XMITStepSendData if answer == routing.ROUTED else self._XMITStepRetry
        return self._nextTransmitStep(intent)

    def _on_route_error(self, intent: Any, error: OSError) -> Any:
        if isinstance(error, BlockingIOError):
            return True
        if isinstance(error, ConnectionRefusedError):
            # Actors end with their administrator.
            return self._finishIntent(intent, SendStatus.DeadTarget)
        intent.stage = self._XMITStepRetry
        return self._nextTransmitStep(intent)


def _asks_for_route(incoming: Any) -> bool:
    """Return whether a connection begins with a request line, and not with a frame."""
    if hasattr(incoming, "routing_request"):
        return True
    if incoming.fromAddress.addressDetails is not None or not incoming._rData.is_empty():  # noqa: SLF001 - no public way
        return False
    try:
        return bool(incoming.socket.recv(1, socket.MSG_PEEK) == routing.REQUEST_PREFIX)
    except OSError:
        # Thespian's own read handles that.
        return False
