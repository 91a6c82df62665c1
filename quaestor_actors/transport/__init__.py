"""Transports messages between actors, hosts and programs, using Thespian with sealed frames over TCP.

`thespian_patches` has our changes to Thespian, `sealing` the seal, `cookie` the key, and `convention` the hosts.
"""

from __future__ import annotations

import socket
from importlib import import_module


def _import_without_name_lookups() -> None:
    """Import Thespian's `IPBase` module without the DNS lookups that it makes at import time.

    The project does not need them, and a name server that does not answer must not block a command.
    """
    lookups = socket.gethostname, socket.getfqdn
    socket.gethostname = socket.getfqdn = lambda *_: "localhost"
    try:
        import_module("thespian.system.transport.IPBase")
    finally:
        socket.gethostname, socket.getfqdn = lookups


_import_without_name_lookups()
