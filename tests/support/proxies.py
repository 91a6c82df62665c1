"""Runs real proxies for the time of a test."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from testbed.waiting import wait_until

NGINX = """
daemon off;
user root;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    {blocks}
}}
"""


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def run_server(command: Sequence[str | Path], port: int) -> Iterator[None]:
    """Run a program, and begin the block when it listens."""
    with subprocess.Popen(command) as server:
        try:
            wait_until(lambda: is_listening(port), what=str(command[0]))
            yield
        finally:
            server.terminate()


def run_nginx(program: str, directory: Path, blocks: str, port: int) -> AbstractContextManager[None]:
    """Run nginx with these blocks in its section `http`."""
    (file := directory / "proxy.conf").write_text(NGINX.format(blocks=blocks))
    return run_server([program, "-p", directory, "-e", "stderr", "-c", file], port)
