"""The last output of one member, and what it adds: from the files of this host, or from another host."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quaestor_actors.actors.hosts.record_replies import answer
from quaestor_actors.actors.messages.records import OutputReply, OutputRequest
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import ask_hosts, running_cluster
from quaestor_actors.operations.queries.records import log_directory_of

if TYPE_CHECKING:
    from quaestor_actors.adapters.output.member_output import OutputPosition, TimedLine

FIRST_LINES = 2000


@dataclass(slots=True, kw_only=True)
class MemberLog:
    """A reader of one member's output."""

    cluster: str
    member: str
    host: str
    """Another host; empty: this one, whose files are there also while the cluster does not answer."""
    _position: OutputPosition | None = field(default=None, init=False)

    def added(self) -> list[TimedLine]:
        """Return the lines since the last call; first the last ones that were there before.

        Raises:
            NotRunningError: the member's host does not answer, or the root of this one.
        """
        request = OutputRequest(
            request_id="",
            selectors=(self.member,),
            count=FIRST_LINES,
            positions=() if self._position is None else ((self.member, self._position),),
            asked_at=time.time(),
        )
        reply = self._ask(request) if self.host else answer(log_directory_of(self.cluster), request)
        if not isinstance(reply, OutputReply):
            raise NotRunningError(f"the host {self.host} does not answer")
        if not reply.outputs:
            return []
        output = reply.outputs[0]
        self._position = output.position
        # A host of an earlier version does not send times.
        times = output.times or (None,) * len(output.lines)
        return list(zip(times, output.lines, strict=True))

    def _ask(self, request: OutputRequest) -> object:
        _, answers = ask_hosts(running_cluster(self.cluster), {self.host: request})
        return answers.get(self.host)
