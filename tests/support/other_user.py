"""Unix sockets whose peer the kernel reports as another user. Only root can make them."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

NOBODY = 65534

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


def connect_as_other(client: socket.socket, path: Path) -> None:
    """Connect to a socket of the test. Its mode is widened first, so that only the server's own check can refuse."""
    path.chmod(0o666)
    # The descriptor leads past the private directories.
    descriptor = os.open(path, os.O_PATH)
    try:
        _call_as_other(client, f"connect('/proc/self/fd/{descriptor}')", descriptor)
    finally:
        os.close(descriptor)
    client.settimeout(10)


def listen_as_other(server: socket.socket, path: Path) -> None:
    """Listen at a path."""
    directory = os.open(path.parent, os.O_PATH)
    try:
        # The path itself may be too long for an address.
        server.bind(f"/proc/self/fd/{directory}/{path.name}")
    finally:
        os.close(directory)
    _call_as_other(server, "listen()")


def _call_as_other(shared: socket.socket, call: str, *descriptors: int) -> None:
    """The kernel records the user of the process that calls `connect` or `listen`."""
    program = f"import os, _socket; os.setuid({NOBODY}); _socket.socket(fileno={shared.fileno()}).{call}"
    subprocess.run([sys.executable, "-I", "-S", "-c", program], pass_fds=(shared.fileno(), *descriptors), check=True)
