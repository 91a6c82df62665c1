"""An HTTP server that sleeps for one request at a time, and knows nothing of quaestor: web_worker.py PORT [RELEASE].

It listens on $WORKER_ADDRESS, or on loopback. $WORKER_SLOWNESS multiplies the time of all work. If it has several
numbers, the workers take them in the order of their starts. The release `exits` does not start, and `fails` answers
each call with 500.
"""

from __future__ import annotations

import json
import os
import select
import signal
import sys
import threading
import time
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import takewhile
from pathlib import Path

_in_use, _spoiled = threading.Lock(), threading.Event()
_STARTS = Path(os.environ.get("WORKER_STARTS", os.devnull))


class SpoiledError(Exception):
    """An earlier call has left this process unable to work."""


def load() -> None:
    """Note this process in the file $WORKER_STARTS, if there is one, and take $WORKER_LOAD_S seconds."""
    with _STARTS.open("a", encoding="ascii") as starts:
        print(os.getpid(), file=starts)
    time.sleep(float(os.environ.get("WORKER_LOAD_S", "0")))


@cache
def _find_slowness() -> float:
    choices = os.environ.get("WORKER_SLOWNESS", "1").split()
    earlier = list(takewhile(lambda pid: int(pid) != os.getpid(), _STARTS.read_text(encoding="ascii").split()))
    return float(choices[len(earlier) % len(choices)])


def work(call: dict[str, float]) -> dict[str, float]:
    """Do what every contender's workers do. A call with `spoils` is the last one that this process answers."""
    if _spoiled.is_set():
        raise SpoiledError
    if call.get("spoils"):
        _spoiled.set()
    if call.get("crashes"):
        signal.raise_signal(signal.SIGSEGV)
    began = time.monotonic()
    time.sleep(call["work_s"] * _find_slowness())
    return {"pid": os.getpid(), "began": began, "ended": time.monotonic()}


class _Handler(BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1

    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self, body: bytes = b"", status: int = 200) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        """The call is the last line of the body, so an incomplete upload causes no work."""
        call = json.loads(self.rfile.read(int(self.headers["Content-Length"])).rpartition(b"\n")[2])
        if "tokens" in call:
            self._stream(call["tokens"], call["token_s"])
            return
        try:
            with _in_use:
                done = work(call)
        except SpoiledError:
            self.do_GET(status=500)
        else:
            self.do_GET(json.dumps(done).encode())

    def _stream(self, tokens: int, token_s: float) -> None:
        """Stop when the caller hangs up, as the servers of language models do."""
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        with _in_use:
            for _ in range(tokens):
                if select.select([self.connection], [], [], token_s)[0]:
                    return
                self.wfile.write(b"6\r\ntoken\n\r\n")
                self.wfile.flush()
        self.wfile.write(b"0\r\n\r\n")

    def do_PUT(self) -> None:
        size, expected = 0, int(self.headers["Content-Length"])
        while size < expected and (piece := self.rfile.read(min(expected - size, 100_000))):
            size += len(piece)
        self.do_GET(b"%d" % size)


if __name__ == "__main__":
    if sys.argv[2:] == ["exits"]:
        sys.exit("this release does not start")
    if sys.argv[2:] == ["fails"]:
        _spoiled.set()
    load()
    ThreadingHTTPServer((os.environ.get("WORKER_ADDRESS", "127.0.0.1"), int(sys.argv[1])), _Handler).serve_forever()
