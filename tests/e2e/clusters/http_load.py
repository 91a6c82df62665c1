"""Steady HTTP requests from clients that never retry, and the real programs that answer them."""

from __future__ import annotations

import os
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest
from testbed.waiting import PATIENCE_S, wait_until

PATH = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"], "/usr/sbin"))


def require_programs(*names: str) -> None:
    """Skip the test unless the programs are in `PATH`."""
    if missing := [name for name in names if shutil.which(name, path=PATH) is None]:
        pytest.skip(f"missing: {', '.join(missing)}; .ci/run installs them")


@dataclass(frozen=True)
class Client:
    """Sends the same request again and again, with a pause after each answer."""

    method: str = "GET"
    path: str = "/"
    pause_s: float = 0.03
    keeps_alive: bool = True


@dataclass(frozen=True)
class Exchange:
    """One request, with its answer or its failure."""

    client: Client
    sent_at: float
    body: bytes = b""
    failure: str = ""


@dataclass
class Load:
    """The requests so far, in the order of their ends."""

    exchanges: list[Exchange] = field(default_factory=list)

    @property
    def failed(self) -> list[Exchange]:
        """The requests that got no answer, or another status than 200."""
        return [each for each in self.exchanges if each.failure]

    def wait_for_answers(self, count: int) -> list[bytes]:
        """Return the bodies of at least so many good answers to requests that are sent from now on."""
        now, first = time.monotonic(), len(self.exchanges)

        def collect() -> list[bytes]:
            bodies = [each.body for each in self.exchanges[first:] if each.sent_at > now and not each.failure]
            return bodies if len(bodies) >= count else []

        return wait_until(collect, what=f"{count} answers")


def send_request(client: Client, connection: HTTPConnection) -> Exchange:
    """Send one request. It opens the connection anew only if an answer or a failure has closed it."""
    sent_at = time.monotonic()
    try:
        headers = {} if client.keeps_alive else {"Connection": "close"}
        connection.request(client.method, client.path, b"tea" if client.method == "POST" else None, headers)
        response = connection.getresponse()
        body = response.read()
    except (OSError, HTTPException) as error:
        connection.close()
        return Exchange(client, sent_at, failure=repr(error))
    return Exchange(client, sent_at, body, "" if response.status == 200 else f"status {response.status}")


@contextmanager
def run_load(port: int, *clients: Client) -> Iterator[Load]:
    """Run each client on a thread until the block ends."""
    load, ended = Load(), threading.Event()

    def run(client: Client) -> None:
        with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
            while not ended.wait(client.pause_s):
                load.exchanges.append(send_request(client, connection))

    threads = [threading.Thread(target=run, args=(client,)) for client in clients]
    for thread in threads:
        thread.start()
    try:
        yield load
    finally:
        ended.set()
        for thread in threads:
            thread.join()
