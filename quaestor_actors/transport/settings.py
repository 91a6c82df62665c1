"""The global transport settings of this process and its forked children: cookie, address, titles and log.

Thespian creates endpoints itself, in forked processes, and passes no arguments of ours. So the settings are global.

Who may talk to the actors changes while they run. The launcher writes that into memory that it shares with all of them.
So a change needs no message, and reaches an actor that is busy, or is being created.
"""

from __future__ import annotations

import logging
import mmap
import os
import pickle
import struct
import zlib
from collections.abc import Callable
from dataclasses import field, replace
from ipaddress import IPv4Network, IPv6Network
from pathlib import Path
from typing import Any

from thespian.system.utilis import thesplog_control

from quaestor_actors.transport.sealing import CLOCK_SKEW_S
from quaestor_actors.util.data_classes import dataclass

LOOPBACK = "127.0.0.1"

_HEADER = struct.Struct("=QII")
"""The number of the change, and the length and checksum of the value that follows."""

_CAPACITY_BYTES = 16 * 1024 * 1024
"""Room for far more hosts than a configuration file can list. Only the used pages take memory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    cookies: tuple[bytes, ...] = field(repr=False)
    """The first cookie seals frames, and each of them opens frames."""
    allowed_networks: tuple[IPv4Network | IPv6Network, ...] = ()
    """Without any, all may connect."""
    peer_admin_addresses: tuple[str, ...] = ()
    """Of the other hosts, each as `host:port`."""


class SharedAccess:
    """An `Access` that one process writes, and the processes that were forked from it read."""

    def __init__(self, access: Access) -> None:
        # No other process can open anonymous memory.
        self._memory = mmap.mmap(-1, _CAPACITY_BYTES)
        self._number, self._access = 0, access

    def write(self, access: Access) -> None:
        content = pickle.dumps(access)
        self._number, self._access = self._number + 1, access
        self._memory[_HEADER.size : _HEADER.size + len(content)] = content
        self._memory[: _HEADER.size] = _HEADER.pack(self._number, len(content), zlib.crc32(content))

    def read(self) -> Access:
        """Return the current value, or the previous one during a write. A lock could be left by a killed writer."""
        number, length, checksum = _HEADER.unpack_from(self._memory)
        if number != self._number:
            content = self._memory[_HEADER.size : _HEADER.size + length]
            if content and zlib.crc32(content) == checksum:
                self._access, self._number = pickle.loads(content), number  # noqa: S301 - from our own launcher
        return self._access


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkInterface:
    address: str = LOOPBACK
    allowed_networks: tuple[IPv4Network | IPv6Network, ...] = ()
    """Those of the `Access` at the start."""
    clock_skew_s: float = CLOCK_SKEW_S
    """The most by which the clocks of two hosts may differ."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransportSettings:
    access: SharedAccess
    read_cookies: Callable[[], tuple[bytes, ...]]
    """Returns those that open frames at this moment. The first one seals."""
    process_title: str
    log_path: Path | None
    pid_path: Path | None
    launcher_pid: int | None
    """The pid of the launcher whose exit also ends the actor system, or None if that keeps running."""
    sign_in: Callable[[], bool] | None
    interface: NetworkInterface

    @property
    def cookie(self) -> bytes:
        return self.read_cookies()[0]


_settings: TransportSettings | None = None


def configure_transport(
    *,
    cookie: bytes | Callable[[], tuple[bytes, ...]],
    title: str = "",
    log_path: Path | None = None,
    pid_path: Path | None = None,
    outlives_launcher: bool = True,
    sign_in: Callable[[], bool] | None = None,
    interface: NetworkInterface | None = None,
) -> None:
    """Set the process-wide transport settings, which forked actors inherit.

    Call this once, before the first endpoint opens.

    Args:
        cookie: The key to this system's actors; or, outside the launcher, a function for the current keys.
        title: How ps names the processes of the actor system, in front of what each of them is.
        log_path: The file for the actor system's standard output and error; None leaves both alone.
        pid_path: The file to which the administrator writes its pid and start time.
        outlives_launcher: Whether the actor system keeps running when this process is killed.
        sign_in: The administrator calls this in its own process, and ends if it returns False.
        interface: Where endpoints listen; None: on the loopback interface alone.
    """
    global _settings  # noqa: PLW0603 - see the module's docstring
    interface = interface or NetworkInterface()
    cookies = cookie() if callable(cookie) else (cookie,)
    access = SharedAccess(Access(cookies=cookies, allowed_networks=interface.allowed_networks))
    _settings = TransportSettings(
        access=access,
        read_cookies=cookie if callable(cookie) else lambda: access.read().cookies,
        process_title=title,
        log_path=log_path,
        pid_path=pid_path,
        launcher_pid=None if outlives_launcher else os.getpid(),
        sign_in=sign_in,
        interface=interface,
    )
    # Thespian reads this variable before it inspects the routes to find "its" address.
    os.environ["THESPIAN_BASE_IPADDR"] = _settings.interface.address
    # By default, Thespian's own log is a file of a fixed name in a directory that every user can write.
    if log_path is None:
        thesplog_control(logging.ERROR, False, 0)  # noqa: FBT003 - Thespian's signature
    else:
        os.environ["THESPLOG_FILE"] = str(log_path.with_name("thespian.log"))


def get_settings() -> TransportSettings:
    if _settings is None:
        raise RuntimeError("call configure() before the first endpoint opens")
    return _settings


def get_access() -> Access:
    return get_settings().access.read()


def update_access(**fields: Any) -> None:
    """Change fields of the `Access` in this process, and in all that were forked from it."""
    get_settings().access.write(replace(get_access(), **fields))
