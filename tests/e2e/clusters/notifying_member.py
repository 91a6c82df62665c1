"""A member that stays connected to NOTIFY_SOCKET, and sends it each line of the pipe that its argument names.

A child sends the rest of a line that begins with `child`. After `hand over`, a child continues as the main process.
A second argument is a directory for chroot(2), which it calls before it connects.
"""

import os
import socket
import sys

with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify, open(sys.argv[1], "r+b", buffering=0) as orders:  # noqa: PTH123
    if len(sys.argv) > 2:
        os.chroot(sys.argv[2])
    notify.connect(os.environ["NOTIFY_SOCKET"].replace("@", "\0", 1))
    for order in iter(orders.readline, b"exit\n"):
        if order.startswith(b"child "):
            if os.fork():
                os.wait()
                continue
            notify.send(order.rstrip().removeprefix(b"child "))
            os.write(1, order)
            os._exit(0)
        if order == b"hand over\n":
            if child := os.fork():
                notify.send(b"MAINPID=%d" % child)
                os.write(1, order)
                os._exit(0)
            continue
        notify.send(order.rstrip().replace(b";", b"\n"))
        os.write(1, order)
