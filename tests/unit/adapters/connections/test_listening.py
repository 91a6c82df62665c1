"""A server stops while clients connect. With grpcio 1.78, some of these stops crash its process."""

import subprocess
import sys

STOP_OFTEN = """
import asyncio, socket, struct
import grpc
from quaestor_actors.adapters.connections.listening import listen

async def stop_often():
    for _ in range(500):
        server = grpc.aio.server()
        port = listen(server, host_name="127.0.0.1", port=0, certificate=None)
        await server.start()
        for _ in range(4):
            with socket.create_connection(("127.0.0.1", port)) as client:
                # A reset, or the kernel keeps all these ports from other tests for a minute.
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await server.stop(None)

asyncio.run(stop_often())
"""


def test__stop_while_clients_connect__does_not_crash_the_process(tmp_path):
    subprocess.run([sys.executable, "-c", STOP_OFTEN], cwd=tmp_path, check=True, timeout=120)
