"""Runs a gateway until SIGTERM. Running launchers start this module by its name, so it must not move."""

from __future__ import annotations

import logging
import resource
import sys
from logging.handlers import QueueHandler, QueueListener
from queue import SimpleQueue

import uvloop

from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway.server import serve
from quaestor_actors.util import records

if __name__ == "__main__":
    # The log may lie on a disk that hangs.
    lines = SimpleQueue[logging.LogRecord]()
    logging.basicConfig(format="%(asctime)s %(message)s", handlers=[QueueHandler(lines)])
    # Each waiting request has a connection.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    try:
        with QueueListener(lines, logging.StreamHandler()):
            uvloop.run(serve([records.loads(GatewaySpec, each) for each in sys.argv[1:]]))
    except OperationError as error:
        sys.exit(f"error: {error}")
