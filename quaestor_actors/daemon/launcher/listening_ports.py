"""Checks that the ports on which a cluster will listen are free, before anything is started."""

from __future__ import annotations

import errno
import socket
import time
from collections.abc import Iterator

from quaestor_actors.core.spec import BalancerSpec, ClusterSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.transport.host_endpoint import HostEndpoint, build_host_endpoint
from quaestor_actors.util import ports

RELEASE_TIMEOUT_S = 1.0
"""How long a balancer may take to release a port that it has just stopped using."""
_FIRST_UNPRIVILEGED_PORT = 1024


def check_ports(spec: ClusterSpec, endpoint: HostEndpoint, timeout_s: float) -> None:
    """Check the ports of the actors, the balancer, the metrics and the API. A predecessor gets the timeout to end.

    Raises:
        ConflictError: another process listens on one of them.
        OperationError: the address of the actors does not belong to this machine, a connection has a port, or this
            user may not use one.
    """
    if endpoint.admin_port is not None:
        _check_admin_port(endpoint, endpoint.admin_port, timeout_s)
    for owned in _balancer_ports(spec.balancer):
        _check_port(*owned, timeout_s)
    for owner, key, part in (("the metrics'", "metrics", spec.metrics), ("the API's", "api", spec.api)):
        if part is not None:
            subject, other = f"{owner} port {part.port} on {part.host}", f"another port of {key} in the configuration"
            _await_port(part.host, part.port, timeout_s, subject=subject, alternative=other)


def check_new_balancer_ports(running: ClusterSpec, spec: ClusterSpec) -> None:
    """Check the ports that a change gives the balancer, as `check_ports` does. Without one it could not start again."""
    current_ports = {(host, port) for _, host, port in _balancer_ports(running.balancer)}
    # Their members may end by the same change.
    of_members = {port for agent in running.agents for port in agent.ports}
    for owner, host, port in _balancer_ports(spec.balancer):
        if (host, port) not in current_ports and port not in of_members:
            _check_port(owner, host, port, RELEASE_TIMEOUT_S)


def check_new_admin_port(running: ClusterSpec, spec: ClusterSpec) -> None:
    """Check the address and the port of the actors, as `check_ports` does, if a lone host gets other hosts."""
    if not running.has_other_hosts and (endpoint := build_host_endpoint(spec)).admin_port is not None:
        _check_admin_port(endpoint, endpoint.admin_port, 0.0)


def _check_port(owner: str, host: str, port: int, timeout_s: float) -> None:
    subject = f"{owner} port {port}"
    _await_port(host, port, timeout_s, subject=subject, alternative="another port in loadBalancerConfig")
    if _is_denied(host, port):
        why = "needs root, like all below 1024" if port < _FIRST_UNPRIVILEGED_PORT else "is forbidden to this user"
        raise OperationError(f"{subject} {why}: set another port in loadBalancerConfig")


def _balancer_ports(balancer: BalancerSpec | None) -> Iterator[tuple[str, str, int]]:
    """Yield the owner, the host and the number of each."""
    if balancer is None:
        return
    yield "the balancer's", balancer.host_name, balancer.port
    if balancer.xds is not None:
        yield "the xds", balancer.host_name, balancer.xds.port
    if balancer.dns is not None:
        yield "the dns", balancer.dns.host, balancer.dns.port


def _is_denied(host: str, port: int) -> bool:
    try:
        for family, address in ports.resolve_addresses(host):
            ports.try_to_bind(family, address, port)
    except OSError as error:
        return error.errno == errno.EACCES
    return False


def _check_admin_port(endpoint: HostEndpoint, port: int, timeout_s: float) -> None:
    """Check that the actor system can listen at the address and port where the other hosts expect it."""
    address = endpoint.interface.address
    try:
        ports.try_to_bind(socket.AF_INET, address, 0)
    except OSError as error:
        if error.errno != errno.EADDRNOTAVAIL:
            raise
        raise OperationError(
            f"{address}, the address of {endpoint.name}, does not belong to this machine: correct hosts, or name this "
            "host with --host"
        ) from error
    subject = f"the port {port} of the actors of {endpoint.name}"
    _await_port(address, port, timeout_s, subject=subject, alternative="another adminPort in hosts")


def _await_port(host: str, port: int, timeout_s: float, *, subject: str, alternative: str) -> None:
    """Wait until a port is free. The actors of a killed tree need a moment to end.

    In an error, `subject` names the port, and `alternative` what the user can set instead.

    Raises:
        ConflictError: another process still listens on it after the timeout.
        OperationError: a connection still has it, so a later start may succeed.
    """
    give_up_at = time.monotonic() + timeout_s
    while ports.is_taken(host, port):
        if time.monotonic() >= give_up_at:
            holder = ports.holder_of(port, host_name=host)
            if holder.is_server:
                raise ConflictError(f"{subject} is taken by {holder}: end that process, or set {alternative}")
            raise OperationError(f"{subject} is taken by {holder}: try again when it is free, or set {alternative}")
        time.sleep(0.01)
