"""How the end of a member's connection is read when it is already there, together with the answer."""

import socket
import struct
from contextlib import closing

import pytest
import uvloop

from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.gateway.member_connection import BrokenAnswerError, MemberConnection


async def read_answer_without_length(*, closes, resets):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        location = ServiceLocation("Worker", *listener.getsockname())
        with closing(await MemberConnection.open("GET", location, None)) as connection:
            with listener.accept()[0] as member:
                member.sendall(b"HTTP/1.1 200 OK\r\n\r\nbody")
                if closes:
                    member.shutdown(socket.SHUT_WR)
                member.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
            await connection.read_head()
            return [await connection.read(), await connection.read()]


@pytest.mark.parametrize("resets", [False, True])
def test__ordinary_end__completes_the_answer__also_before_a_reset(resets):
    assert uvloop.run(read_answer_without_length(closes=True, resets=resets)) == [b"body", b""]


def test__reset__cuts_the_answer_off():
    with pytest.raises(BrokenAnswerError):
        uvloop.run(read_answer_without_length(closes=False, resets=True))
