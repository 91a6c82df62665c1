"""A network for each host of a test and for this machine, on a switch that can drop and delay frames.

Needs root, iproute2 and /dev/net/tun. Devices and namespaces end with the block. Tests
have to end their own processes.
"""

from __future__ import annotations

import fcntl
import json
import os
import struct
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

_numbers = count()
_SWITCH = Path(__file__).with_name("frame_switch.py")
_TUN = "/dev/net/tun"
_TUNSETIFF = 0x400454CA
_IFF_TAP, _IFF_NO_PI = 0x0002, 0x1000

HERE = "here"
"""This machine, on which the store runs."""


class SwitchedNetworks:
    """The namespaces of hosts, by name. `address` returns the address of each."""

    def __init__(self, hosts: Iterable[str], seed: int) -> None:
        self._mark = f"q{os.getpid()}t{next(_numbers)}"
        # A parallel run of the tests creates its own networks.
        self._subnet = f"10.{150 + os.getpid() % 50}.{os.getpid() // 50 % 250}"
        self._ports = {name: port for port, name in enumerate((*hosts, HERE))}
        self._seed = seed
        self._switch: subprocess.Popen[str] | None = None
        self._cut: frozenset[tuple[str, str]] = frozenset()
        self._loss = 0.0
        self._delays_s = dict.fromkeys(self._ports, 0.0)

    def address(self, name: str) -> str:
        return f"{self._subnet}.{self._ports[name] + 1}"

    def prefix(self, name: str) -> tuple[str, ...]:
        """Return a command prefix that runs a command in the network of a host."""
        return () if name == HERE else ("ip", "netns", "exec", self._namespace(name))

    def cut(self, ways: Iterable[tuple[str, str]]) -> None:
        """Drop frames on these ways too, each from one host to another."""
        self._cut |= frozenset(ways)
        self._tell()

    def lose(self, probability: float) -> None:
        """Drop frames at random."""
        self._loss = probability
        self._tell()

    def delay(self, name: str, round_trip_s: float) -> None:
        """Put a host so far from all others, or back with 0. The distances of two hosts add up.

        Each way takes half of the time, and up to 1 ms more.
        """
        self._delays_s[name] = round_trip_s / 2
        self._tell()

    def heal(self) -> None:
        """Deliver all frames again. Delays stay."""
        self._cut, self._loss = frozenset(), 0.0
        self._tell()

    def separate(self, name: str, others: Iterable[str]) -> None:
        """Drop frames between a host and others, in both directions."""
        self.cut(way for other in others for way in ((name, other), (other, name)))

    def isolate(self, *names: str) -> None:
        """Disconnect these hosts."""
        for name in names:
            self.separate(name, self._ports)

    def make(self) -> None:
        devices = [self._make(name) for name in self._ports]
        try:
            self._switch = subprocess.Popen(
                [sys.executable, "-S", "-E", _SWITCH, str(self._seed), *map(str, devices)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                pass_fds=devices,
                # Ctrl+C does not reach it. It ends with its input.
                process_group=0,
            )
        finally:
            # The devices end with the last process that has them open.
            for device in devices:
                os.close(device)
        self._tell()

    def remove(self) -> None:
        if self._switch is not None:
            self._switch.communicate(timeout=30)
        for name in self._ports:
            with suppress(subprocess.CalledProcessError):
                if name != HERE:
                    _ip("netns", "delete", self._namespace(name))

    def _namespace(self, name: str) -> str:
        return f"{self._mark}{name}"

    def _make(self, name: str) -> int:
        device, address = f"{self._mark}{self._ports[name]}", f"{self.address(name)}/24"
        descriptor = os.open(_TUN, os.O_RDWR | os.O_CLOEXEC)
        fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH22x", device.encode(), _IFF_TAP | _IFF_NO_PI))
        if name == HERE:
            _ip("address", "add", address, "dev", device)
            _ip("link", "set", device, "up")
            return descriptor
        namespace = self._namespace(name)
        _ip("netns", "add", namespace)
        _ip("link", "set", device, "netns", namespace)
        _ip("-n", namespace, "address", "add", address, "dev", device)
        _ip("-n", namespace, "link", "set", device, "up")
        _ip("-n", namespace, "link", "set", "lo", "up")
        return descriptor

    def _tell(self) -> None:
        assert self._switch is not None
        assert self._switch.stdin is not None
        assert self._switch.stdout is not None
        cut = [(self._ports[source], self._ports[target]) for source, target in self._cut]
        told = {"cut": cut, "loss": self._loss, "delays": list(self._delays_s.values())}
        self._switch.stdin.write(json.dumps(told) + "\n")
        self._switch.stdin.flush()
        assert self._switch.stdout.readline() == "done\n"


@contextmanager
def switched_networks(*hosts: str, seed: int = 1) -> Iterator[SwitchedNetworks]:
    """Create the networks, and remove them at the end of the block."""
    networks = SwitchedNetworks(hosts, seed)
    try:
        networks.make()
        yield networks
    finally:
        networks.remove()


def why_impossible() -> str:
    """Return why this machine cannot create such networks; empty if it can."""
    if os.geteuid() != 0:
        return "only root can make network namespaces"
    if not os.access(_TUN, os.R_OK | os.W_OK):
        return f"there is no {_TUN}"
    try:
        with switched_networks("try"):
            return ""
    except FileNotFoundError:
        return "there is no iproute2"
    except (OSError, subprocess.CalledProcessError) as error:
        return f"network namespaces with TAP devices cannot be made here: {getattr(error, 'stderr', '') or error}"


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True, timeout=30)
