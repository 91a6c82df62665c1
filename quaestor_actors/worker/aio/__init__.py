"""The asyncio version of the server library `quaestor_actors.worker`.

`ServiceLoad` and `CancellableRequests` serve both kinds of servers.
"""

from quaestor_actors.worker.aio.counting import CountRequests
from quaestor_actors.worker.aio.server import LoadReporter, WorkerServer

__all__ = ["CountRequests", "LoadReporter", "WorkerServer"]
