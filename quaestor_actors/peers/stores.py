"""Chooses the etcd of a group.

It is the etcd that the member names, or that of the member's cluster, or the peers daemon's own.
"""

from __future__ import annotations

import logging
import socket
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

from quaestor_actors.adapters.records import store_access, store_file
from quaestor_actors.adapters.records.runtime_directory import find_runtime_directory
from quaestor_actors.adapters.records.store_file import ClusterEtcdSettings, ClusterHost
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX, Location, join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.peers.join_request import Address, EtcdHosts, JoinRequest, UnusableMessageError
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.peers import own_etcd
from quaestor_actors.util.data_classes import dataclass

_COPY_LOCK = threading.Lock()
"""Several members may join at the same time, and each copies its cluster's files on its own thread."""


@dataclass(frozen=True, slots=True, eq=False)
class ChosenEtcd:
    """The etcd that a group uses: how to connect to it, and who runs it.

    The daemon opens one session for all instances that compare equal.
    """

    connection_spec: StoreSpec
    is_own: bool
    """Whether the peers daemon runs this etcd itself, for this machine alone."""
    own_address: Address | None = None
    """This host's address in a multi-host etcd, or None for any other kind of etcd."""
    hosts: EtcdHosts | None = None
    cookie_file: str = ""
    """The path of the cookie that secures messages between hosts, or "" if they send none."""
    is_run_by_cluster: bool = False
    """Whether the members' cluster runs this etcd itself, which guarantees settings that lose no data."""
    cluster: Path | None = None
    """The runtime directory of the cluster that configures this etcd, or None if no cluster does."""
    cluster_host: ClusterHost | None = None
    """This machine in the members' cluster, or None if that has no other hosts."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ChosenEtcd) and self._identity == other._identity

    def __hash__(self) -> int:
        return hash(self._identity)

    @property
    def _identity(self) -> tuple[object, ...]:
        # The etcd of a cluster stays the same, whatever its addresses and credentials become.
        return (
            (self.cluster, self.connection_spec.lease_ttl_s)
            if self.cluster
            else (self.connection_spec, self.is_own, self.own_address)
        )

    def is_same_etcd(self, other: ChosenEtcd) -> bool:
        """Return whether both seem to be the same etcd, so that members of one group may use either."""
        if self.hosts is not None and other.hosts is not None and self.hosts.names == other.hosts.names:
            # This machine stands for several hosts.
            return True
        return (self.is_own, self.own_address) == (other.is_own, other.own_address)

    @property
    def is_run_by_daemon(self) -> bool:
        """Whether the peers daemon runs this etcd, alone or together with other hosts."""
        return self.is_own or self.own_address is not None

    @property
    def address(self) -> str:
        """This host's `HOST:PORT` in a multi-host etcd, or "" for any other kind of etcd."""
        return "" if self.own_address is None else join_address(*self.own_address)

    @property
    def other_hosts(self) -> frozenset[str]:
        return frozenset() if self.hosts is None else self.hosts.names - {self.address}

    @property
    def name(self) -> str:
        if self.is_own:
            return "the peers daemon's own"
        if self.own_address is not None:
            return f"the peers daemon's own at {self.address}"
        return ", ".join(join_address(host, port) for host, port in self.connection_spec.endpoints)


def choose_etcd_for_group(request: JoinRequest) -> ChosenEtcd:
    """Raise `UnusableMessageError` if the member must name one."""
    if request.etcd_hosts is not None and request.etcd_hosts.own_address is not None:
        this = request.etcd_hosts.own_address
        spec = replace(build_multi_host_etcd_spec(this), lease_ttl_s=request.lease_s)
        return ChosenEtcd(
            spec, is_own=False, own_address=this, hosts=request.etcd_hosts, cookie_file=request.cookie_file
        )
    found = request.store or _find_cluster_etcd(request.environment_tag)
    if found is None:
        return ChosenEtcd(replace(own_etcd.STANDALONE_ETCD_SPEC, lease_ttl_s=request.lease_s), is_own=True)
    if found.user is not None and found.password_file is None:
        raise UnusableMessageError(
            f"etcd's user {found.user} needs a password: name its file in storePasswordFile of the cluster's "
            "configuration, or in etcd.password_file of this service"
        )
    _validate(found)
    cluster = _try_settings(request.environment_tag)
    host = None if cluster is None else cluster.this_host
    return ChosenEtcd(
        replace(found, lease_ttl_s=request.lease_s),
        is_own=False,
        cookie_file=request.cookie_file or ("" if host is None else host.cookie_file),
        is_run_by_cluster=cluster is not None and request.store is None and cluster.has_managed_etcd,
        cluster=find_runtime_directory(request.environment_tag) if request.store is None else None,
        cluster_host=host,
    )


def update_cluster_files_copy(request: JoinRequest) -> None:
    """Fetch a copy of a cluster's etcd access files, if the originals belong to another user.

    This may wait for the launcher, so the event loop must not call it.

    Raises:
        UnusableMessageError: the member needs the cluster's etcd, and there is not even an earlier copy.
    """
    directory = find_runtime_directory(request.environment_tag)
    if directory is None or not _is_foreign(directory):
        return
    try:
        with _COPY_LOCK:
            store_access.update_etcd_access_files(directory)
    except OperationError as error:
        if request.store is None and request.etcd_hosts is None and _try_settings(request.environment_tag) is None:
            raise _unknown_etcd(f"this user cannot read {directory}, and {error}") from error
        # Members keep running while their launcher is down.
        logging.getLogger("daemon").debug("the copy of %s stays as it is: %s", directory, error)


def build_multi_host_etcd_spec(this: Address) -> StoreSpec:
    """Return how to reach this host's member of a multi-host etcd, whose socket is in the daemon's directory."""
    return StoreSpec(endpoints=((f"{UNIX_SOCKET_PREFIX}localhost:{this[1]}", 0),))


def with_own_address(hosts: EtcdHosts) -> EtcdHosts:
    """Set `own_address` to that of this machine.

    This may wait for a DNS server, so the event loop must not call it.

    Raises:
        UnusableMessageError: no address is one of this machine, several are, or others cannot reach it there.
    """
    found = replace(hosts, own_address=hosts.own_address or _find_own_address(hosts.addresses))
    local_only = {each: address for each in hosts.addresses if (address := _resolve_local_only(each[0]))}
    if local_only and len(local_only) < len(hosts.addresses):
        (wrong, address), *_ = local_only.items()
        raise UnusableMessageError(
            f"the host {join_address(*wrong)} is {address} on this machine, where no other host reaches it: name its "
            "address in the network of the others, and look into /etc/hosts if it is a name"
        )
    return found


def _find_own_address(addresses: Sequence[Address]) -> Address:
    own = [each for each in addresses if _is_this_machine(each[0])]
    if len(own) == 1:
        return own[0]
    named = ", ".join(join_address(*each) for each in own or addresses)
    if own:
        raise UnusableMessageError(f"several hosts are this machine ({named}): say which one this is, with this_host")
    raise UnusableMessageError(f"no host is this machine ({named}): add its address to the hosts")


def _resolve_local_only(host: str) -> str:
    """Return a host's IP address if it is of no use to other machines, and otherwise ""."""
    try:
        found = [str(each[4][0]) for each in socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)]
    except OSError, UnicodeError:
        return ""
    return found[0] if all(map(_is_local_only, found)) else ""


def _is_this_machine(host: str) -> bool:
    try:
        found = socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM)
    except OSError, UnicodeError:
        return False
    for family, _, _, _, address in found:
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind(address)
            return True
    return False


def find_cluster_host(environment_tag: str) -> ClusterHost | None:
    """Return this machine's entry in a member's multi-host cluster, or None if it is in no such cluster."""
    cluster = _try_settings(environment_tag)
    return None if cluster is None else cluster.this_host


def list_own_services(request: JoinRequest) -> tuple[Location, ...]:
    """Return the services that a joining member names, except those that its cluster already registers."""
    cluster = _try_settings(request.environment_tag)
    agent = MemberName.parse(parse_member_name(request.environment_tag)).agent
    registered = frozenset() if cluster is None else cluster.services.get(agent, frozenset())
    return tuple(each for each in request.services if each.service_name not in registered)


def parse_member_name(environment_tag: str) -> str:
    """Return a name such as `Worker/2`, or "" if the process is no member of a cluster."""
    parts = environment_tag.rsplit(" ", 3)
    return parts[1] if len(parts) == 4 else ""  # noqa: PLR2004 - the format of environment tags


def _validate(spec: StoreSpec) -> None:
    """A relative path would be resolved in the daemon's working directory, not in the member's."""
    for host, _ in spec.endpoints:
        if not host.isprintable() or set(host) & set(" /@?#"):
            raise UnusableMessageError(f"etcd.endpoints has {host!r}; write HOST:PORT")
    tls = spec.tls
    for file in (tls.ca_certificate_file, tls.client_certificate, tls.client_private_key_file, spec.password_file):
        if file is not None and not (Path(file).is_absolute() and file.isprintable()):
            raise UnusableMessageError(f"etcd names the file {file!r}; write its whole path, beginning with /")


def _find_cluster_etcd(environment_tag: str) -> StoreSpec | None:
    """Return the etcd of the cluster that supervises a process, or None without a cluster or an etcd."""
    try:
        cluster = _read_settings(environment_tag)
    except OSError as error:
        raise _unknown_etcd(f"{error.filename}: {error.strerror}") from error
    if cluster is None:
        return None
    if not cluster.stores and cluster.has_other_hosts:
        raise UnusableMessageError(
            "this service's cluster has several hosts and no etcd, so each host would have a leader of its own: set "
            "etcd: true in its clusterConfig, or name an etcd in `etcd`"
        )
    return next(iter(cluster.stores), None)


def _unknown_etcd(reason: str) -> UnusableMessageError:
    return UnusableMessageError(
        f"the etcd of this service's cluster is unknown ({reason}): name it in `etcd`, or in QUAESTOR_ETCD"
    )


def _try_settings(environment_tag: str) -> ClusterEtcdSettings | None:
    """Unreadable settings are no error, because the member may name an etcd itself."""
    try:
        return _read_settings(environment_tag)
    except OSError:
        return None


def _read_settings(environment_tag: str) -> ClusterEtcdSettings | None:
    """Raise `OSError` if the cluster's file cannot be read, for example because it belongs to another user."""
    if (directory := find_runtime_directory(environment_tag)) is None:
        return None
    try:
        return store_file.read_cluster_etcd_settings(directory)
    except PermissionError:
        if copy := store_file.read_cluster_etcd_settings(
            store_access.build_copy_directory_path(directory), cookie_name=store_file.IDENTITY_FILE_NAME
        ):
            return copy
        raise


def _is_foreign(directory: Path) -> bool:
    try:
        store_file.read_cluster_etcd_settings(directory)
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def find_advertised_address(request: JoinRequest, store: ChosenEtcd) -> str:
    """Return the address at which group members on other hosts reach this machine.

    This may wait for a DNS server, so the event loop must not call it.
    """
    if store.own_address is not None:
        return store.own_address[0]
    if (host := find_cluster_host(request.environment_tag)) is not None:
        return host.address
    if request.host and not store.cookie_file:
        return request.host
    found = [each for endpoint in store.connection_spec.endpoints if (each := _find_source_address(*endpoint))]
    # Each machine may have a member of etcd, so that some endpoints are `localhost`.
    if routable_address := next((each for each in found if not _is_local_only(each)), ""):
        return routable_address
    if request.host and _is_this_machine(request.host):
        return request.host
    return next(iter(found), socket.gethostname())


def _find_source_address(host: str, port: int) -> str:
    """Return the local address from which this machine reaches a host, or "" if there is no route."""
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind, protocol) as probe:
            # This sends nothing. It only has the kernel choose the route.
            probe.connect(address)
            return str(probe.getsockname()[0])
    except OSError, UnicodeError:
        # There is no such name, or no route to it, or a part of it is longer than 63 characters.
        return ""


def _is_local_only(address: str) -> bool:
    found = ip_address(address.partition("%")[0])
    return found.is_loopback or found.is_unspecified
