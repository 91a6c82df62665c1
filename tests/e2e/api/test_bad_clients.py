"""Clients that send nothing, or too slowly, or are too many, end neither the server nor the answers to others."""

from __future__ import annotations

import socket
from contextlib import ExitStack

import psutil
import pytest
from testbed.api_cluster import ApiClient
from testbed.cluster import Cluster
from testbed.waiting import wait_until

from quaestor_actors.web.api.server import MAX_CLIENTS


def connect(api: ApiClient) -> socket.socket:
    return socket.create_connection(("127.0.0.1", api.port), timeout=60)


def is_closed(client: socket.socket) -> bool:
    """Return whether the server has closed a connection, after it has done so or has answered."""
    try:
        return client.recv(1) == b""
    except ConnectionResetError:
        return True


def test__more_clients_than_files__server_goes_on(cluster: Cluster, api: ApiClient) -> None:
    process = psutil.Process(cluster.actor_pid("api"))
    before = process.rlimit(psutil.RLIMIT_NOFILE)
    process.rlimit(psutil.RLIMIT_NOFILE, (40, before[1]))
    with ExitStack() as opened:
        for _ in range(60):
            opened.enter_context(connect(api))
        wait_until(lambda: process.num_fds() >= 39)
    process.rlimit(psutil.RLIMIT_NOFILE, before)
    assert api.get("/v1/status").status == 200
    assert cluster.actor_pid("api") == process.pid


@pytest.mark.long
def test__too_many_clients__are_turned_away_at_once(api: ApiClient) -> None:
    with ExitStack() as opened:
        clients = [opened.enter_context(connect(api)) for _ in range(MAX_CLIENTS)]
        last = opened.enter_context(connect(api))
        assert is_closed(last)
        clients[0].sendall(b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert clients[0].recv(12) == b"HTTP/1.1 401"


@pytest.mark.long
def test__requests_that_never_end__are_given_up(api: ApiClient) -> None:
    begun = (
        b"",
        b"GET /v1/status HTTP/1.1\r\nHost: ",
        b"POST /v1/stop HTTP/1.1\r\nHost: localhost\r\nContent-Length: 60000\r\n\r\n{",
    )
    with ExitStack() as opened:
        clients = [opened.enter_context(connect(api)) for _ in begun]
        for client, data in zip(clients, begun, strict=True):
            client.sendall(data)

        def are_closed() -> bool:
            for client in list(clients):
                try:
                    client.sendall(b"x")
                except OSError:
                    clients.remove(client)
            return not clients

        wait_until(are_closed, what="the server to close the connections")
