"""Two servers on one port."""

import socket
from contextlib import ExitStack

import pytest
from testbed.waiting import PATIENCE_S

from quaestor_actors.worker.shared_port import route_to_successor


@pytest.mark.parametrize("is_elder", [False, True])
def test__successor__gets_all_new_connections(is_elder):
    with ExitStack() as stack:
        elder = stack.enter_context(socket.create_server(("127.0.0.1", 0), reuse_port=True))
        younger = stack.enter_context(socket.create_server(address := elder.getsockname(), reuse_port=True))
        route_to_successor(address[1], is_elder=is_elder)
        (successor := elder if is_elder else younger).settimeout(PATIENCE_S)
        for _ in range(20):
            client = stack.enter_context(socket.create_connection(address))
            connection, peer = successor.accept()
            connection.close()
            assert peer == client.getsockname()
