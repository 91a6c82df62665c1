"""Machines for tests of the peers daemon: each has a network, a name, a boot, a folder for its daemon, and a cookie.

Needs root, iproute2 and util-linux: `why_impossible` tells whether they are there.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

from testbed.groups import Groups, MemberProcess
from testbed.host_networks import HostNetworks, host_networks, why_impossible
from testbed.waiting import PATIENCE_S, wait_until

__all__ = ["PeerHost", "PeerHosts", "run_peer_hosts", "why_impossible"]

_BOOT = "/proc/sys/kernel/random/boot_id"
_MACHINE = f'hostname "$1" && mount --bind "$2" {_BOOT} && shift 2 && exec "$@"'


class PeerHost:
    """A machine. Its processes are those in its network."""

    def __init__(self, networks: HostNetworks, number: int, folder: Path, cookie: bytes) -> None:
        """Make its files, and start nothing."""
        self.number = number
        self.address = networks.addresses[number]
        self.cookie = folder / "cookie"
        """The file of its own copy."""
        self._networks = networks
        self._boot = folder / "boot_id"
        folder.mkdir()
        self.cookie.touch(mode=0o600)
        self.cookie.write_bytes(cookie)
        self._new_boot()
        name = f"host{number + 1}"
        self.prefix = (
            *networks.prefix(number),
            *("unshare", "--uts", "sh", "-c", _MACHINE, "sh", name, str(self._boot)),
        )
        """The words before a command that runs on this machine. The pid remains that of the command."""
        self.groups = Groups(folder / "peers", inside=self.prefix)
        """Its daemon, which can be asked from outside, too."""

    @property
    def folder(self) -> Path:
        """The folder of its daemon: `QUAESTOR_PEERS_DIR`."""
        return self.groups.folder

    def begin(self, identifier: str = "", *, group: str = "shop", **arguments: Any) -> MemberProcess:
        """Start a member, and do not wait for it: `expect(joined=...)` does.

        Args:
            identifier: its name; empty: that of the machine.
            group: the group to join.
            arguments: of `Cluster`. The cookie is that of this machine.
        """
        arguments = {"cookie_file": str(self.cookie), "timeout_s": PATIENCE_S, **arguments}
        return self.groups.begin(group, identifier or f"host{self.number + 1}", **arguments)

    def pids(self) -> list[int]:
        """Return all its processes."""
        found = subprocess.run(
            ["ip", "netns", "pids", self._networks.names[self.number]], capture_output=True, text=True, check=True
        )
        return list(map(int, found.stdout.split()))

    def cut(self) -> None:
        """Cut it off the network. Frames from and to it are dropped silently."""
        self._networks.pull(self.number)

    def plug(self) -> None:
        """Connect it again."""
        self._networks.plug(self.number)

    def block_port(self, port: int) -> None:
        """Refuse connections from it to a port of any machine."""
        rule = ("rule", "add", "ipproto", "tcp", "dport", str(port), "prohibit")
        subprocess.run(["ip", "-n", self._networks.names[self.number], *rule], check=True)

    def pause(self) -> None:
        """Pause all its processes."""
        paused: set[int] = set()
        # A process may start others until it is paused itself.
        while new := set(self.pids()) - paused:
            _signal(new, signal.SIGSTOP)
            paused |= new

    def resume(self) -> None:
        """Have all its processes go on."""
        _signal(self.pids(), signal.SIGCONT)

    def kill(self) -> None:
        """Cut its power: nobody on it notices the end of another process, and other machines get no sign of it."""
        self.cut()
        self.pause()
        self.end()

    def boot(self) -> None:
        """Give it power and the network again, after `kill`. The next member starts its daemon."""
        self._new_boot()
        self.plug()

    def wipe(self) -> None:
        """Remove the files of its daemon, as a new disk does. Its processes must have ended."""
        shutil.rmtree(self.folder, ignore_errors=True)

    def end(self) -> None:
        """End all its processes by force."""

        def have_ended() -> bool:
            left = self.pids()
            _signal(left, signal.SIGKILL)
            return not left

        wait_until(have_ended, what=f"the end of all processes of {self.address}")

    def _new_boot(self) -> None:
        self._boot.write_text(f"{uuid4()}\n")


class PeerHosts(Sequence[PeerHost]):
    """Machines on one switch. They share a cookie."""

    def __init__(self, networks: HostNetworks, folder: Path) -> None:
        """Make the machines."""
        self.addresses = networks.addresses
        """For the argument `hosts` of `Cluster`."""
        cookie = os.urandom(32)
        self._all = [
            PeerHost(networks, number, folder / f"host{number + 1}", cookie) for number in range(len(networks.names))
        ]

    def __getitem__(self, number: Any) -> Any:
        """Return a machine. They count from 0."""
        return self._all[number]

    def __len__(self) -> int:
        """Return how many machines there are."""
        return len(self._all)

    def start(self, **arguments: Any) -> list[MemberProcess]:
        """Start a member on each machine at once, and wait until all have joined."""
        members = [host.begin(**{"hosts": self.addresses, **arguments}) for host in self._all]
        for member in members:
            member.expect(joined=...)
        return members


@contextmanager
def run_peer_hosts(folder: Path, hosts: int = 3) -> Iterator[PeerHosts]:
    """Make machines, and end everything on them at the end of the block."""
    with host_networks(hosts) as networks:
        made = PeerHosts(networks, folder)
        try:
            yield made
        finally:
            for host in made:
                host.end()
                host.groups.end()


def _signal(pids: Sequence[int] | set[int], number: signal.Signals) -> None:
    for pid in pids:
        # It may have ended meanwhile.
        with suppress(ProcessLookupError):
            os.kill(pid, number)
