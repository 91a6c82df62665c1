"""Reads one member's last and new output: from the files of this host, or from another host."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quaestor_actors.actors.hosts.record_replies import answer_request
from quaestor_actors.actors.messages.records import OutputReply, OutputRequest
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.queries.records import find_log_directory

if TYPE_CHECKING:
    from quaestor_actors.adapters.output.member_output import OutputPosition, TimedLine

MAX_RECENT_LINES = 2000


@dataclass(slots=True, kw_only=True)
class MemberLogReader:
    cluster: str
    member: str
    host: str
    """Empty for this host, whose files can be read even while the cluster does not answer."""
    _position: OutputPosition | None = field(default=None, init=False)

    def read_new_lines(self) -> list[TimedLine]:
        """Return the log lines written since the last call, or the most recent lines on the first call.

        Raises:
            NotRunningError: the member's host does not answer, or the root of this one.
        """
        request = OutputRequest(
            request_id="",
            selectors=(self.member,),
            count=MAX_RECENT_LINES,
            positions=() if self._position is None else ((self.member, self._position),),
            asked_at=time.time(),
        )
        reply = self._ask_host(request) if self.host else answer_request(find_log_directory(self.cluster), request)
        if not isinstance(reply, OutputReply):
            raise NotRunningError(f"the host {self.host} does not answer")
        if not reply.outputs:
            return []
        output = reply.outputs[0]
        self._position = output.position
        return list(zip(output.times, output.lines, strict=True))

    def _ask_host(self, request: OutputRequest) -> object:
        _, answers = find_running_cluster(self.cluster).ask_hosts({self.host: request})
        return answers.get(self.host)
