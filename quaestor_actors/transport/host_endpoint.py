"""The network address, ports and cookie with which this host's actors take part in the cluster."""

from __future__ import annotations

import os
from dataclasses import field
from ipaddress import IPv4Address, IPv4Network, IPv6Network, ip_network
from pathlib import Path

from quaestor_actors.adapters.records.cookie_file import COOKIE_FILE_NAME
from quaestor_actors.adapters.records.runtime_directory import ActorSystemRecord
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.spec import ClusterSpec, HostSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.transport.cookie import load_cookie, load_or_create_cookie
from quaestor_actors.transport.settings import LOOPBACK, NetworkInterface
from quaestor_actors.util import ports, running_code
from quaestor_actors.util.data_classes import dataclass

MAX_HOST_CLOCK_SKEW_S = 10.0
"""The most by which the clocks of two hosts may differ.

NTP keeps clocks within milliseconds. The value also limits replay attacks: a recorded frame is accepted again only
within this time, and only by an endpoint that has started since on the same address and port.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostEndpoint:
    name: str = ""
    """Empty on the only host."""
    configured_name: str = ""
    """The only host may have one, too."""
    interface: NetworkInterface = field(default_factory=NetworkInterface)
    admin_port: int | None = None
    """None for any free port."""
    peer_admin_addresses: tuple[str, ...] = ()
    """Of the other hosts, each as `host:port`."""
    cookie_file: str | None = None
    """Without one, the cookie is in the environment, or in a file that a single host creates itself."""

    def obtain_cookie(self, directory: Path) -> bytes:
        """Load the cookie, or create it in the runtime directory if this is the only host. Raise an OperationError."""
        if not self.name:
            return load_or_create_cookie(directory / COOKIE_FILE_NAME)
        if self.cookie_file is None and COOKIE_VARIABLE not in os.environ:
            raise OperationError(
                "several hosts need a cookie that is the same on all of them: name its file in cookieFile, or set "
                f"{COOKIE_VARIABLE}"
            )
        return load_cookie(Path(self.cookie_file or directory / COOKIE_FILE_NAME))

    def build_system_record(
        self, admin_port: int, root_address: str, *, configuration: str | None, logs: Path
    ) -> ActorSystemRecord:
        """Return the record by which commands reach the actor system. `configuration` is the leading file."""
        return ActorSystemRecord(
            admin_port=admin_port,
            root_address=root_address,
            configuration=configuration,
            address=self.interface.address,
            cookie_file=self.cookie_file,
            host=self.name,
            configured_as=self.configured_name,
            log_directory=str(logs.absolute()),
            quaestor_installation=running_code.get_running_installation(),
        )

    def choose_thespian_admin_port(self) -> int:
        return self.admin_port or ports.free_port(self.interface.address)


def build_host_endpoint(spec: ClusterSpec) -> HostEndpoint:
    """Raise an OperationError if the cluster has several hosts, and the specification does not name this one."""
    if not spec.has_other_hosts:
        return HostEndpoint(configured_name=spec.host)
    own = next((host for host in spec.hosts if host.name == spec.host), None)
    if own is None:
        raise OperationError(f"{spec.host!r} is none of the hosts of {spec.name}: set `host` to the name of this one")
    return HostEndpoint(
        name=own.name,
        configured_name=own.name,
        interface=NetworkInterface(
            address=own.address, allowed_networks=_list_networks(spec, own), clock_skew_s=MAX_HOST_CLOCK_SKEW_S
        ),
        admin_port=own.admin_port,
        peer_admin_addresses=tuple(f"{host.address}:{host.admin_port}" for host in spec.hosts if host is not own),
        cookie_file=None if COOKIE_VARIABLE in os.environ else spec.cookie_file,
    )


def _list_networks(spec: ClusterSpec, own: HostSpec) -> tuple[IPv4Network | IPv6Network, ...]:
    texts = [*(host.address for host in spec.hosts), *spec.allowed_networks]
    if IPv4Address(own.address).is_loopback:
        # A machine uses this address when it connects to any of its loopback addresses.
        texts.append(LOOPBACK)
    return tuple(dict.fromkeys(ip_network(text) for text in texts))
