"""HTTP servers that know nothing of quaestor, and a real balancer that queues for them."""

from __future__ import annotations

import hashlib
import json
import os
import select
import socket
import struct
import threading
import time
from contextlib import ExitStack, closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from support.grpc_servers import registration
from support.running_balancer import RunningBalancer
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.tally import Row
from quaestor_actors.core.pool_question import PoolQuestion
from quaestor_actors.core.spec import ServiceSpec


class _Handler(BaseHTTPRequestHandler):
    """The first part of the path says what happens. `/raw` answers with the request's body, which is a whole answer."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def answer(self):
        member, kind = self.server, self.path.strip("/").partition("/")[0]
        member.requests.append(self.path)
        self.close_connection = True
        with suppress(OSError, ValueError):
            getattr(self, f"answer_{kind}", self.answer_echo)()
        member.ended.append(self.path)

    do_GET = do_HEAD = do_POST = do_PUT = do_OPTIONS = answer  # noqa: N815 - http.server's names

    def read_body(self):
        if self.headers["Transfer-Encoding"]:
            while size := int(self.rfile.readline(), 16):
                yield self.rfile.read(size + 2)[:-2]
            self.rfile.readline()
        left = int(self.headers["Content-Length"] or 0)
        while left and (piece := self.rfile.read(min(left, 65_536))):
            left -= len(piece)
            yield piece

    def answer_echo(self, status=200, s_per_byte=0):
        digest, size = hashlib.sha256(), 0
        for piece in self.read_body():
            digest.update(piece)
            size += len(piece)
        self.server.body_sizes.append(size)
        time.sleep(size * s_per_byte)
        seen = {"port": self.server.port, "target": self.requestline.split()[1], "sha256": digest.hexdigest()}
        body = json.dumps({**seen, "headers": dict(self.headers)}).encode()
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body * (self.command != "HEAD"))

    def answer_status(self):
        self.answer_echo(int(self.path[-3:]))

    def answer_hold(self):
        self.server.released.wait(PATIENCE_S)
        self.answer_echo()

    def answer_sized(self):
        """Work for a millisecond for each byte."""
        self.answer_echo(s_per_byte=0.001)

    def answer_drop(self):
        list(self.read_body())

    def answer_crash(self):
        """Like a member that ends at `released`, and whose successor is sound."""
        if self.server.released.is_set():
            self.answer_echo()
        self.server.released.wait(PATIENCE_S)

    def answer_early(self):
        self.wfile.write(b"HTTP/1.1 401 Who\r\nContent-Length: 3\r\n\r\nwho")
        self.reset()

    def answer_reset(self):
        self.answer_raw()
        self.reset()

    def reset(self):
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        os.close(self.connection.detach())

    def answer_raw(self):
        self.wfile.write(b"".join(self.read_body()))

    def answer_tokens(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while not self.server.released.is_set():
            self.wfile.write(b"6\r\ntoken\n\r\n")
            time.sleep(0.01)
        self.wfile.write(b"0\r\n\r\n")

    def answer_deaf(self):
        """Stream, and work on until `released` whatever becomes of the connection."""
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n6\r\ntoken\n\r\n")
        self.server.released.wait(PATIENCE_S)
        self.wfile.write(b"0\r\n\r\n")

    def answer_dying(self):
        """Close the port, and then the connection, as the end of a process does."""
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\nhalf")
        self.server.close()

    def answer_bare(self):
        """Send a status together with the end of the connection, and then be slow to take the next connection."""
        self.server.shutdown()
        self.connection.send(b"HTTP/1.0 %b OK\r\n\r\n" % self.path[-3:].encode(), socket.MSG_MORE)
        self.connection.shutdown(socket.SHUT_WR)

    def answer_quiet(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: hello\n\n")
        self.answer_watching()

    def answer_done(self):
        """End the body some time after the last event, which comes in two chunks."""
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\ndata: [DO\r\n5\r\nNE]\n\n\r\n")
        select.select([self.connection], [], [], 0.2)
        self.wfile.write(b"0\r\n\r\n")

    def answer_stuck(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        self.server.released.wait(PATIENCE_S)

    def answer_watching(self):
        """Work until the connection closes."""
        select.select([self.connection], [], [], PATIENCE_S)

    def answer_loading(self):
        """`/loading/503` has that status until `released`."""
        self.answer_echo(200 if self.server.released.is_set() else int(self.path[-3:]))

    def answer_overworked(self):
        time.sleep(0.3)
        self.answer_status()

    def answer_tidying(self):
        self.answer_echo(409 if self.server.requests.count(self.path) == 1 else 200)

    def answer_page(self):
        """Allow one origin."""
        self.server.requests[-1] = f"{self.command} {self.path}"
        allowed = "Access-Control-Allow-Origin: http://good\r\nAccess-Control-Allow-Headers: Content-Type"
        self.wfile.write(f"HTTP/1.1 200 OK\r\n{allowed}\r\nContent-Length: 0\r\n\r\n".encode())

    def answer_later(self):
        self.server.released.wait(PATIENCE_S)
        self.answer_zeros()

    def answer_working(self):
        """Its path is `/working/SECONDS/MEGABYTES`."""
        time.sleep(float(self.path.split("/")[2]))
        self.answer_zeros()

    def answer_zeros(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        for _ in range(int(self.path.rpartition("/")[2])):
            self.wfile.write(bytes(1_000_000))


class WebMember(ThreadingHTTPServer):
    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.port, self.requests, self.ended = self.server_address[1], [], []
        self.released, self.body_sizes, self.connections = threading.Event(), [], 0
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()

    def verify_request(self, *_):
        self.connections += 1
        return True

    def handle_error(self, *_):
        """The balancer's checks end their connections early."""

    def close(self):
        self.shutdown()
        self.server_close()
        self.released.set()


def build_question(**changes):
    question = PoolQuestion(
        agent="Worker",
        host="127.0.0.1",
        services=("Worker",),
        serving=(),
        closed=(),
        shared=(),
        max_call_s=None,
        is_on_demand=False,
        is_on_trial=False,
        starting=0,
        resting=0,
        failure="",
        has_given_up=False,
    )
    return question | changes


class WebPool(ExitStack):
    """The service `Worker`, or several services that have so many members each."""

    def __init__(self, members=1, *, balancer=None, names=("Worker",), **service):
        super().__init__()
        specs = [ServiceSpec(**{"name": name, "has_queue": True, "request_capacity": 1, **service}) for name in names]
        self.running = self.enter_context(closing(RunningBalancer(services=tuple(specs), **balancer or {})))
        self.address = f"127.0.0.1:{self.running.port}"
        self.members = [self.enter_context(closing(WebMember())) for _ in range(members * len(names))]
        registered = [registration(each.port, service=names[at // members]) for at, each in enumerate(self.members)]
        self.addresses = tuple(each.location.address for each in registered)
        self.running.register(*registered)
        if specs[0].has_queue:
            self.running.expect_offered(*registered)

    def find_overruns(self, *, max_call_s):
        """Ask as the members' supervisor does. The balancer then also tells the callers of the stuck requests."""
        return self.ask(max_call_s=max_call_s).overruns

    def ask(self, **changes):
        (answer,) = self.running.balancer.ask_pools(build_question(**{"serving": self.addresses, **changes}))
        return answer

    def replace_blocked(self):
        """Stand in for the supervisor, and give a new process to each member that the queue asks one for."""
        wait_until(lambda: WebPool.ask(self).blocked, what="a member that needs a new process")
        self.running.register(*(registration(each.port, incarnation=2) for each in self.members))

    def expect_waiting(self, count):
        def count_waiting():
            return sum(waiting for _, waiting, _ in self.running.balancer.measure_queues())

        wait_until(lambda: count_waiting() == count, what=f"{count} waiting calls")

    def expect_results(self, **counts):
        def count_results():
            (report,) = self.running.balancer.report_services()
            return {each.value: count for each in CallResult if (count := Row(report["totals"]).count_calls(each))}

        wait_until(lambda: count_results() == counts, what=f"the results {counts}")
