"""An actor system with one test actor, in its own process: python -m unit.transport.tiny_system FOLDER PORT."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Any

from unit.transport.tiny_actors import Parent

from quaestor_actors.transport import actor_system, settings
from quaestor_actors.transport.actor_system import ActorSystemConnection, format_address

COOKIE = b"c" * 32


@dataclass(frozen=True)
class TinySystem:
    """A running actor system with one actor."""

    admin_port: int
    admin_pid: int
    parent_address: str
    directory: Path


def launch(directory: Path, port: int) -> None:
    """Start the system, print its actor's address, and shut it down when standard input ends."""
    settings.configure_transport(
        cookie=COOKIE,
        log_path=directory / "system.log",
        pid_path=directory / "admin.pid",
        interface=settings.NetworkInterface(allowed_networks=(ip_network(settings.LOOPBACK),)),
    )
    system = actor_system.start_system(port)
    address = system.createActor(Parent)
    sys.stdout.write(format_address(address) + "\n")
    sys.stdout.flush()
    sys.stdin.read()
    system.shutdown()


if __name__ == "__main__":
    launch(Path(sys.argv[1]), int(sys.argv[2]))


def ask_actor(
    connection: ActorSystemConnection, address: Any, message: object, *, timeout_s: float, match: Callable[[Any], bool]
) -> Any:
    """Send a message, and return the first reply that satisfies `match`, or None on timeout."""
    deadline = time.monotonic() + timeout_s
    connection.send(address, message)
    while (remaining := deadline - time.monotonic()) > 0:
        answer = connection.receive(remaining)
        if answer is not None and match(answer):
            return answer
    return None
