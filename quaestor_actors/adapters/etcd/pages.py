"""Fetches the pages that etcd serves over HTTP, such as its metrics.

`http.client` would load `ssl` and need a thread, which costs the peers daemon over 3 MB.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from quaestor_actors.core.location import UNIX_SOCKET_PREFIX, split_address

if TYPE_CHECKING:
    import ssl

MAX_PAGE_BYTES = 4_000_000
"""The metrics have about 150 KB."""


async def fetch_page(
    address: str, path: str, *, tls: ssl.SSLContext | None, timeout_s: float, max_bytes: int = MAX_PAGE_BYTES
) -> bytes | None:
    """Fetch the first bytes of an HTTP page with its headers, or return None if the status is not 200.

    Raises:
        OSError: there is no connection, or no answer in time.
    """
    async with asyncio.timeout(timeout_s):
        if address.startswith(UNIX_SOCKET_PREFIX):
            reader, writer = await asyncio.open_unix_connection(address.removeprefix(UNIX_SOCKET_PREFIX))
        else:
            reader, writer = await asyncio.open_connection(*split_address(address), ssl=tls)
        is_success = False
        try:
            # In HTTP 1.0 the content comes as it is, and ends with the connection.
            writer.write(f"GET {path} HTTP/1.0\r\n\r\n".encode())
            is_success = (await reader.readexactly(len(b"HTTP/1.0 200"))).endswith(b" 200")
            return await reader.readexactly(max_bytes) if is_success else None
        except asyncio.IncompleteReadError as end:
            return end.partial if is_success else None
        finally:
            writer.transport.abort()
