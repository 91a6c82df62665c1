"""The metrics of groups of services, for a page that must not wait for a peers daemon that hangs."""

from __future__ import annotations

import asyncio
import json

from quaestor_actors.cluster.door import MAX_LINE_BYTES, SOCKET_NAME, short_address
from quaestor_actors.core.metrics.exposition import exposition
from quaestor_actors.core.metrics.groups import group_families

PATIENCE_S = 0.5
"""How long the daemon may take to answer a question; usually it takes a millisecond."""


class ShownGroups:
    """Asks the daemon one question at a time. If it hangs, only the first page has to wait."""

    def __init__(self, folder: str) -> None:
        """Take the folder of the daemon."""
        self._folder = folder
        self._question: asyncio.Task[str] | None = None
        self._waits_until = 0.0

    async def page(self) -> str:
        """Return the metrics of all groups; empty: the daemon has ended, or it hangs."""
        now = asyncio.get_running_loop().time()
        if self._question is None or self._question.done():
            self._question = asyncio.create_task(self._ask())
            self._waits_until = now + PATIENCE_S
        done, _ = await asyncio.wait({self._question}, timeout=max(0.0, self._waits_until - now))
        return "".join(each.result() for each in done)

    async def _ask(self) -> str:
        try:
            with short_address(self._folder, SOCKET_NAME) as address:
                reader, writer = await asyncio.open_unix_connection(address, limit=MAX_LINE_BYTES)
        except OSError:
            return ""
        try:
            writer.write(b'{"show":{}}\n')
            answer = json.loads(await reader.readline())
        except (OSError, ValueError):
            # The daemon has ended before it could answer.
            return ""
        finally:
            writer.close()
        return exposition(group_families(answer["shown"])) if "shown" in answer else ""
