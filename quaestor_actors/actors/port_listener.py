"""Opens the listening port of an actor's HTTP server, and retries while the port is taken."""

from __future__ import annotations

from collections.abc import Callable

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.supervision import ListenStatusReported
from quaestor_actors.errors import ConflictError, OperationError

RETRY_INTERVAL_S = 5.0


class PortListener:
    def __init__(self, owner: TreeActor, start: Callable[[], None], address: str) -> None:
        """`start` makes the server listen at the URL `address`, or raises a ConflictError or an OperationError."""
        self._owner, self._start, self._address = owner, start, address
        self._last_error: str | None = None

    def listen(self) -> None:
        """Try until it works, and report each new outcome to the parent."""
        owner, error = self._owner, ""
        try:
            self._start()
        except (ConflictError, OperationError) as failure:
            error = str(failure)
            owner.call_in(self.listen, RETRY_INTERVAL_S)
        if error == self._last_error:
            return
        self._last_error = error
        if error:
            owner.log.error("%s", error)
        else:
            owner.log.info("listening at %s", self._address)
        owner.send(owner.parent, ListenStatusReported(name=owner.identity.name, address=self._address, error=error))
