"""The threads on which an asyncio `WorkerServer` runs plain methods, if it is given none."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
import uvloop
from testbed.waiting import PATIENCE_S

from quaestor_actors.worker import ServiceLoad, aio

CAPACITY = 40
"""More than the threads of asyncio's own executor."""


async def call_at_once(method, count, prepare):
    """Return the answers of some calls of a method. `prepare` runs after the server was made."""
    methods = {
        "Unary": grpc.unary_unary_rpc_method_handler(lambda *_: method()),
        "Stream": grpc.unary_stream_rpc_method_handler(lambda *_: (method() for _ in range(1))),
    }
    handlers = [grpc.method_handlers_generic_handler("W", methods)]
    server = aio.WorkerServer(
        port=0, loads={"W": ServiceLoad(request_capacity=CAPACITY)}, handlers=handlers
    ).grpc_server
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    await prepare()

    def call():
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            names = ["Unary", "Stream"] * (count // 2)
            calls = [channel.unary_stream(f"/W/{name}")(b"", timeout=PATIENCE_S) for name in names]
            return {response for each in calls for response in each}

    try:
        with ThreadPoolExecutor(1) as caller:
            return await asyncio.get_running_loop().run_in_executor(caller, call)
    finally:
        await server.stop(None)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test__default_executor_of_the_program__runs_the_methods(run):
    async def set_executor():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1, "model"))

    def name_thread():
        return threading.current_thread().name.encode()

    assert run(call_at_once(name_thread, 4, set_executor)) == {b"model_0"}


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("prepare", [lambda: asyncio.sleep(0), lambda: asyncio.to_thread(int)], ids=["unused", "used"])
def test__executor_that_the_loop_makes__does_not_limit_the_capacity(run, prepare):
    everybody = threading.Barrier(CAPACITY, timeout=PATIENCE_S)
    places = run(call_at_once(lambda: b"%d" % everybody.wait(), CAPACITY, prepare))
    assert len(places) == CAPACITY
