"""The global transport settings of this process and its forked children: cookie, address, titles and log.

Thespian creates endpoints itself, in forked processes, and passes no arguments of ours. So the settings are global.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from dataclasses import replace
from ipaddress import IPv4Network, IPv6Network
from pathlib import Path
from typing import Any

from thespian.system.utilis import thesplog_control

from quaestor_actors.transport.access import SharedAccess, TransportAccess
from quaestor_actors.transport.sealing import CLOCK_SKEW_S
from quaestor_actors.util.data_classes import dataclass

LOOPBACK = "127.0.0.1"


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkInterface:
    """The address that this host's endpoints listen on, and the networks that may connect."""

    address: str = LOOPBACK
    allowed_networks: tuple[IPv4Network | IPv6Network, ...] = ()
    """The networks that may connect at the start, or an empty tuple to allow all networks."""
    clock_skew_s: float = CLOCK_SKEW_S
    """The maximum difference between the clocks of different hosts, in seconds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransportSettings:
    """The process-wide settings of the actor transport, as set by `configure_transport`."""

    access: SharedAccess
    read_cookies: Callable[[], tuple[bytes, ...]]
    """The function that returns the cookies that open frames at this moment. The first one seals."""
    process_title: str
    log_path: Path | None
    pid_path: Path | None
    launcher_pid: int | None
    """The pid of the launcher whose exit also ends the actor system, or None if that keeps running."""
    admin_startup_check: Callable[[], bool] | None
    interface: NetworkInterface

    @property
    def cookie(self) -> bytes:
        """The cookie that seals frames at this moment."""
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
    access = SharedAccess(TransportAccess(cookies=cookies, allowed_networks=interface.allowed_networks))
    _settings = TransportSettings(
        access=access,
        read_cookies=cookie if callable(cookie) else lambda: access.read().cookies,
        process_title=title,
        log_path=log_path,
        pid_path=pid_path,
        launcher_pid=None if outlives_launcher else os.getpid(),
        admin_startup_check=sign_in,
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
    """Return the process-wide transport settings.

    Raises:
        RuntimeError: `configure_transport` was not called.
    """
    if _settings is None:
        raise RuntimeError("call configure() before the first endpoint opens")
    return _settings


def get_access() -> TransportAccess:
    """Return the current cookies, allowed networks and other hosts."""
    return get_settings().access.read()


def update_access(**fields: Any) -> None:
    """Change fields of the `TransportAccess` in this process, and in all that were forked from it."""
    get_settings().access.write(replace(get_access(), **fields))
