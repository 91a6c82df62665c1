"""Detects that a malformed request has crashed an asyncio gRPC server.

The owner of the server then replaces it.

Before grpcio 1.86, the server's main loop decodes the path of each request as UTF-8 and does not handle the error. The
server then closes its port. The error appears only at the event loop's exception handler, because no caller awaits the
task.
"""

from __future__ import annotations

import traceback

_GRPC_MAIN_LOOP_NAME = "_server_main_loop"


def is_server_killed_by_request(error: BaseException | None) -> bool:
    """Return whether an unhandled error on the event loop means that a request crashed a gRPC server."""
    if not isinstance(error, UnicodeDecodeError):
        return False
    names = (frame.f_code.co_name for frame, _ in traceback.walk_tb(error.__traceback__))
    return any(name.endswith(_GRPC_MAIN_LOOP_NAME) for name in names)
