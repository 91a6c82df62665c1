"""Ray Serve with the work of `web_worker.py`, in its own environment: ray_server.py PORT WORKERS ray|ray-queue."""

import asyncio
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import ray
from ray import serve
from ray.serve.config import DeploymentActorConfig, RequestRouterConfig
from ray.serve.experimental.capacity_queue import CapacityQueue
from starlette.requests import Request
from web_worker import work

_QUIET = {"enable_access_log": False}


class _Worker:
    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1)

    async def __call__(self, request: Request) -> dict[str, float]:
        return await self.work(await request.json())

    async def work(self, call: dict[str, float]) -> dict[str, float]:
        return await asyncio.wrap_future(self._thread.submit(work, call))


def _configure_queue() -> dict[str, Any]:
    limits = {"acquire_timeout_s": 15, "token_ttl_s": 5}
    return {
        "max_ongoing_requests": 1,
        "deployment_actors": [DeploymentActorConfig(name="queue", actor_class=CapacityQueue, init_kwargs=limits)],
        "request_router_config": RequestRouterConfig(
            request_router_class="ray.serve.experimental.capacity_queue_router:CapacityQueueRouter",
            request_router_kwargs={"capacity_queue_actor_name": "queue"},
        ),
    }


if __name__ == "__main__":
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("Ray probes the network, so it runs only where there is nothing but loopback")
    port, workers = map(int, sys.argv[1:3])
    ray.init(
        address="local",
        num_cpus=workers,
        num_gpus=0,
        include_dashboard=False,
        log_to_driver=False,
        _node_ip_address="127.0.0.1",
        _temp_dir=str(Path.cwd()),
    )
    if sys.argv[3] == "ray-queue":
        options = _configure_queue()
        serve.start(proxy_location="Disabled", logging_config=_QUIET)
    else:
        options = {}
        serve.start(http_options={"host": "127.0.0.1", "port": port}, logging_config=_QUIET)
    serve.run(serve.deployment(num_replicas=workers, logging_config=_QUIET, **options)(_Worker).bind())
    Path("address.new").write_text(ray.get_runtime_context().gcs_address)
    Path("address.new").rename("address")
    signal.pause()
