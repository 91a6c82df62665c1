"""Fetches the metrics of groups from the peers daemon, without waiting for a daemon that hangs."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

from quaestor_actors.cluster.control_socket import CONTROL_SOCKET_NAME, MAX_LINE_BYTES, open_unix_socket_address
from quaestor_actors.core.metrics.exposition import render_metrics
from quaestor_actors.core.metrics.groups import build_group_metric_families

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import MessageFromDaemon

QUERY_TIMEOUT_S = 0.5
"""Usually the daemon answers in a millisecond."""


class GroupMetricsClient:
    """Makes one query at a time.

    If the daemon hangs, the first caller waits for the timeout. Later callers get an empty result at once, until that
    query ends.
    """

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._query: asyncio.Task[str] | None = None
        self._deadline = 0.0

    async def fetch_metrics(self) -> str:
        """Return the metrics of all groups, or an empty string if the peers daemon has ended or hangs."""
        now = asyncio.get_running_loop().time()
        if self._query is None or self._query.done():
            self._query = asyncio.create_task(self._ask())
            self._deadline = now + QUERY_TIMEOUT_S
        done, _ = await asyncio.wait({self._query}, timeout=max(0.0, self._deadline - now))
        return "".join(each.result() for each in done)

    async def _ask(self) -> str:
        try:
            with open_unix_socket_address(self._directory, CONTROL_SOCKET_NAME) as address:
                reader, writer = await asyncio.open_unix_connection(address, limit=MAX_LINE_BYTES)
        except OSError:
            return ""
        try:
            writer.write(b'{"show":{}}\n')
            answer: MessageFromDaemon = json.loads(await reader.readline())
        except OSError, ValueError:
            # The daemon has ended before it could answer.
            return ""
        finally:
            writer.close()
        return render_metrics(build_group_metric_families(answer["shown"])) if "shown" in answer else ""
