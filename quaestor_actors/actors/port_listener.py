"""Opens the listening port of an actor's HTTP server, and retries while the port is taken."""

from __future__ import annotations

from collections.abc import Callable

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.supervision import ListenStatusReported
from quaestor_actors.errors import ConflictError, OperationError

LISTEN_RETRY_S = 5.0
"""The time between two attempts to listen on a port that is taken."""


class PortListener:
    """Makes an actor's HTTP server listen on its port, and retries while the port is taken.

    It reports each change of the outcome to the actor's parent.
    """

    def __init__(self, owner: TreeActor, start: Callable[[], None], address: str) -> None:
        """Create the listener without opening the port.

        The actor must call `listen` when it starts.

        Args:
            owner: the actor.
            start: makes the server listen; raises a ConflictError or an OperationError if that is impossible.
            address: the URL at which the server answers.
        """
        self._owning_actor = owner
        self._start_server = start
        self._address = address
        self._last_error: str | None = None

    def listen(self) -> None:
        """Try to open the server's port, and report the outcome to the parent actor if it has changed."""
        problem = ""
        try:
            self._start_server()
        except (ConflictError, OperationError) as error:
            problem = str(error)
            self._owning_actor.call_in(self.listen, LISTEN_RETRY_S)
        if problem == self._last_error:
            return
        self._last_error = problem
        if problem:
            self._owning_actor.log.error("%s", problem)
        else:
            self._owning_actor.log.info("listening at %s", self._address)
        name = self._owning_actor.identity.name
        self._owning_actor.send(
            self._owning_actor.parent, ListenStatusReported(name=name, address=self._address, error=problem)
        )
