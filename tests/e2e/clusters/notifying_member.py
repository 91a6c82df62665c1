"""A member that stays connected to NOTIFY_SOCKET, and sends it each line of the pipe that its argument names."""

import os
import socket
import sys

with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify, open(sys.argv[1], "r+b", buffering=0) as orders:  # noqa: PTH123
    notify.connect(os.environ["NOTIFY_SOCKET"].replace("@", "\0", 1))
    for order in iter(orders.readline, b"exit\n"):
        notify.send(order.rstrip().replace(b";", b"\n"))
        os.write(1, order)
