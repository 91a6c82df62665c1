"""Makes this host leave its cluster, when another host removes it."""

from __future__ import annotations

from collections.abc import Callable

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.actors.messages.joining import LeaveRequest
from quaestor_actors.actors.messages.operator import EndRequest
from quaestor_actors.adapters.joining.etcd_flag import set_removal_flag
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.event_source import EventSource


class LeaveHandler(EventSource):
    """Handles `LeaveRequest`."""

    def __init__(
        self,
        get_spec: Callable[[], ClusterSpec],
        send_to_root: Callable[[object], None],
        print_line: Callable[[str], None],
    ) -> None:
        """Store the launcher's functions."""
        self._get_spec, self._send_to_root, self._print_line = get_spec, send_to_root, print_line

    def handle_request(self, request: LauncherRequest, reply: Callable[[MaintenanceReply], None], /) -> None:
        """Keep this host's etcd from joining again, or stop the cluster."""
        if not isinstance(request, LeaveRequest):
            return
        if request.should_stop:
            self._print_line(f"{request.by} removes this host from the cluster")
            reply(MaintenanceReply(request_id=request.request_id))
            self._send_to_root(EndRequest(request_id="", stops_all_members=True))
            return
        refusal = ""
        try:
            set_removal_flag(self._get_spec(), is_removed=True)
        except OSError as error:
            refusal = f"it cannot record its removal: {error}; run `quaestor down` there"
        reply(MaintenanceReply(request_id=request.request_id, refusal=refusal))
