"""A host of a convention on one machine, with its own loopback address.

python -m unit.transport.tiny_hosts FOLDER ADDRESS PORT PEER...: prints a line for each change of another host.
"""

from __future__ import annotations

import sys
import time
from ipaddress import ip_network
from pathlib import Path
from typing import Any

from thespian.actors import Actor, ActorAddress, ActorSystemConventionUpdate
from unit.transport.tiny_system import COOKIE

from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.core.hosts.capabilities import CONNECTION_REFUSED_CAPABILITY
from quaestor_actors.transport import actor_system, settings
from quaestor_actors.transport.actor_system import ActorSystemConnection, format_address
from quaestor_actors.transport.settings import NetworkInterface


class Listener(Actor):
    """Notifies its creator of every change."""

    def receiveMessage(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case "listen":
                self.launcher = sender
                self.notifyOnSystemRegistrationChanges(True)  # noqa: FBT003 - Thespian's signature
            case ("capability", name, value):
                self.updateCapability(name, value)
            case ActorSystemConventionUpdate():
                peer = format_address(message.remoteAdminAddress)
                state = "there" if message.remoteAdded else "lost"
                state = "refuses" if message.remoteCapabilities.get(CONNECTION_REFUSED_CAPABILITY) else state
                self.send(self.launcher, (state, peer, message.remoteCapabilities.get("Tiny", "")))


def run(directory: Path, address: str, port: int, peers: tuple[str, ...]) -> None:
    """Run a host until standard input ends; each line from there becomes its capability."""
    accepted = (address, *(peer.partition(":")[0] for peer in peers))
    settings.configure_transport(
        cookie=COOKIE,
        log_path=directory / "system.log",
        pid_path=directory / "admin.pid",
        interface=NetworkInterface(address=address, allowed_networks=tuple(map(ip_network, accepted))),
        outlives_launcher=False,
    )
    adopt_orphans()
    system = actor_system.start_system(port, peers=peers)
    connection = ActorSystemConnection(system)
    listener = connection.create_actor(Listener)
    connection.send(listener, "listen")
    while True:
        match connection.receive(None, watch_fds=[0]):
            case (state, peer, tiny):
                sys.stdout.write(f"{time.monotonic():.3f} {state} {peer} {tiny}\n")
                sys.stdout.flush()
            case _:
                line = sys.stdin.readline()
                if not line:
                    break
                connection.send(listener, ("capability", "Tiny", line.strip()))
    system.shutdown()


if __name__ == "__main__":
    run(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), tuple(sys.argv[4:]))
