"""The web application. `POST /orders` takes an order, and `GET /slow` takes two seconds."""

import json
import os
import time
from collections.abc import Callable
from typing import Any

from shop import RELEASE, database, sign
from tasks import write_receipt


def application(request: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    """Answer a request, as WSGI defines it."""
    answer = {"release": RELEASE.name, "master": os.getppid(), "worker": os.getpid(), "signature": sign("shop")}
    item = request["wsgi.input"].read().decode(errors="replace")
    status = "200 OK"
    match request["REQUEST_METHOD"], request["PATH_INFO"]:
        case _, "/":
            pass
        case "GET", "/slow":
            time.sleep(2)
        case "POST", "/orders":
            answer["order"] = database.rpush("orders", item)
            write_receipt.delay(answer["order"])
        case _:
            status = "404 Not Found"
    body = f"{json.dumps(answer)}\n".encode()
    start_response(status, [("Content-Type", "application/json"), ("Content-Length", str(len(body)))])
    return [body]
