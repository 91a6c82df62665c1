"""A `Child` that calls `ray_server.py` through a handle, which needs no proxy. It runs in Ray's environment."""

import os
import time
from pathlib import Path

import ray
from ray import serve
from ray.exceptions import RayError

from balancing.due_calls import TIMEOUT_S, make_calls

if __name__ == "__main__":
    address = Path(os.environ["HOME"], "address")
    while not address.exists():
        time.sleep(0.1)
    ray.init(address=address.read_text(), _node_ip_address="127.0.0.1", log_to_driver=False)
    handle = serve.get_app_handle("default").work
    make_calls(lambda work_s: handle.remote({"work_s": work_s}).result(timeout_s=TIMEOUT_S), (RayError, TimeoutError))
