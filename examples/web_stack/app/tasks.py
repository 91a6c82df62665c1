"""The tasks of the Celery worker."""

import os
import socket
import time

from celery import Celery, signals
from shop import REDIS_URL, RELEASE, database, sign

app = Celery(broker=REDIS_URL)

# Without its key, a worker must fail at its start. Once it is ready, it takes real tasks.
sign("")


@app.task
def write_receipt(order: int) -> None:
    """Write the receipt of an order, slowly. Celery does not repeat a task that is cut off."""
    time.sleep(3)
    database.xadd("receipts", {"order": order, "release": RELEASE.name, "signature": sign(str(order))})


@signals.worker_ready.connect
def report_ready(**_: object) -> None:
    """Say by systemd's protocol that the worker takes tasks, which Celery does not do by itself."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
            supervisor.sendto(b"READY=1", "\0" + address[1:] if address.startswith("@") else address)
