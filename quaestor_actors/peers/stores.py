"""Chooses the etcd of a group: the one that the member names, that of its cluster, or the daemon's own."""

from __future__ import annotations

import logging
import socket
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import ip_address
from pathlib import Path

from quaestor_actors.adapters.records import store_access, store_file
from quaestor_actors.adapters.records.store_file import ClusterHost, ClusterStores
from quaestor_actors.core.location import UNIX_SCHEME, Location, join_address
from quaestor_actors.core.peers.joining import Address, Hosts, JoinRequest, UnusableMessageError
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.peers import own_etcd

_COPYING = threading.Lock()
"""Members join at the same time, each on a thread."""


@dataclass(frozen=True, slots=True, eq=False)
class ChosenStore:
    """An etcd. Equal ones share a session."""

    spec: StoreSpec
    is_own: bool
    """The daemon itself keeps it, for this machine alone."""
    this: Address | None = None
    """The address of this host among those that keep it together; None: they do not."""
    hosts: Hosts | None = None
    cookie_file: str = ""
    """The secret with which hosts send each other messages; empty: they do not."""
    is_managed: bool = False
    """The cluster of its members has started it, in such a way that it loses no data."""
    cluster: Path | None = None
    """The runtime directory of the cluster that names it; None: no cluster does."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ChosenStore) and self._identity == other._identity

    def __hash__(self) -> int:
        return hash(self._identity)

    @property
    def _identity(self) -> tuple[object, ...]:
        # The etcd of a cluster stays the same, whatever its addresses and credentials become.
        return (self.cluster, self.spec.lease_ttl_s) if self.cluster else (self.spec, self.is_own, self.this)

    def is_shared_with(self, other: ChosenStore) -> bool:
        """Return whether members of one group may use both: they are the same etcd, as far as that is known."""
        if self.hosts is not None and other.hosts is not None and self.hosts.names == other.hosts.names:
            # This machine stands for several hosts.
            return True
        return (self.is_own, self.this) == (other.is_own, other.this)

    @property
    def is_kept(self) -> bool:
        """Whether the daemon keeps it."""
        return self.is_own or self.this is not None

    @property
    def address(self) -> str:
        """The address of this host among those that keep it together; empty: they do not."""
        return "" if self.this is None else join_address(*self.this)

    @property
    def others(self) -> frozenset[str]:
        """The addresses of the hosts that keep it together with this one."""
        return frozenset() if self.hosts is None else self.hosts.names - {self.address}

    @property
    def name(self) -> str:
        """Its address, for people."""
        if self.is_own:
            return "the peers daemon's own"
        if self.this is not None:
            return f"the peers daemon's own at {self.address}"
        return ", ".join(join_address(host, port) for host, port in self.spec.endpoints)


def choose(request: JoinRequest) -> ChosenStore:
    """Return the etcd for a member.

    Raises:
        UnusableMessageError: the member must name one; the text says why.
    """
    if request.hosts is not None and request.hosts.this is not None:
        this = request.hosts.this
        spec = replace(spec_of_hosts(this), lease_ttl_s=request.lease_s)
        return ChosenStore(spec, is_own=False, this=this, hosts=request.hosts, cookie_file=request.cookie_file)
    found = request.store or _of_cluster(request.mark)
    if found is None:
        return ChosenStore(replace(own_etcd.SPEC, lease_ttl_s=request.lease_s), is_own=True)
    if found.user is not None and found.password_file is None:
        raise UnusableMessageError(
            f"etcd's user {found.user} needs a password: name its file in storePasswordFile of the cluster's "
            "configuration, or in etcd.password_file of this service"
        )
    _check_names(found)
    cluster = _cluster_if_readable(request.mark)
    host = None if cluster is None else cluster.host
    return ChosenStore(
        replace(found, lease_ttl_s=request.lease_s),
        is_own=False,
        cookie_file=request.cookie_file or ("" if host is None else host.cookie_file),
        is_managed=cluster is not None and request.store is None and cluster.keeps_etcd,
        cluster=_find_directory(request.mark) if request.store is None else None,
    )


def fetch_cluster(request: JoinRequest) -> None:
    """Update the copy of the files of a member's cluster, if that belongs to another user.

    This may wait for the launcher, so the event loop must not call it.

    Raises:
        UnusableMessageError: the member needs the cluster's etcd, and there is not even an earlier copy.
    """
    directory = _find_directory(request.mark)
    if directory is None or not _is_of_other_user(directory):
        return
    try:
        with _COPYING:
            store_access.update_copy(directory)
    except OperationError as error:
        if request.store is None and request.hosts is None and _cluster_if_readable(request.mark) is None:
            raise _explain_unknown_etcd(f"this user cannot read {directory}, and {error}") from error
        # Members run on while their launcher is down.
        logging.getLogger("daemon").debug("the copy of %s stays as it is: %s", directory, error)


def spec_of_hosts(this: Address) -> StoreSpec:
    """Return the way to the etcd that this host keeps with others. The socket is relative to the daemon's folder."""
    return StoreSpec(endpoints=((f"{UNIX_SCHEME}localhost:{this[1]}", 0),))


def with_this_host(hosts: Hosts) -> Hosts:
    """Return the hosts with the address of this machine among them.

    This may wait for a DNS server, so the event loop must not call it.

    Raises:
        UnusableMessageError: no address is one of this machine, several are, or others cannot reach it there.
    """
    found = replace(hosts, this=hosts.this or _this_among(hosts.addresses))
    inner = {each: address for each in hosts.addresses if (address := _inner_address(each[0]))}
    if inner and len(inner) < len(hosts.addresses):
        (wrong, address), *_ = inner.items()
        raise UnusableMessageError(
            f"the host {join_address(*wrong)} is {address} on this machine, where no other host reaches it: name its "
            "address in the network of the others, and look into /etc/hosts if it is a name"
        )
    return found


def _this_among(addresses: Sequence[Address]) -> Address:
    own = [each for each in addresses if _is_here(each[0])]
    if len(own) == 1:
        return own[0]
    named = ", ".join(join_address(*each) for each in own or addresses)
    if own:
        raise UnusableMessageError(f"several hosts are this machine ({named}): say which one this is, with this_host")
    raise UnusableMessageError(f"no host is this machine ({named}): add its address to the hosts")


def _inner_address(host: str) -> str:
    """Return the address of a host if no other machine can use that; else an empty text."""
    try:
        found = [str(each[4][0]) for each in socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)]
    except (OSError, UnicodeError):
        return ""
    return found[0] if all(map(_is_inner, found)) else ""


def _is_here(host: str) -> bool:
    """Return whether a host is this machine: only then can a socket have one of its addresses."""
    try:
        found = socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM)
    except (OSError, UnicodeError):
        return False
    for family, _, _, _, address in found:
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind(address)
            return True
    return False


def host_in_cluster(mark: str) -> ClusterHost | None:
    """Return this machine as a member's cluster of several hosts knows it; None: the member is in no such cluster."""
    cluster = _cluster_if_readable(mark)
    return None if cluster is None else cluster.host


def services_of(request: JoinRequest) -> tuple[Location, ...]:
    """Return the services to register for a member: those that its agent in a cluster does not register."""
    cluster = _cluster_if_readable(request.mark)
    agent = member_in(request.mark).rpartition("/")[0]
    registered = frozenset() if cluster is None else cluster.services.get(agent, frozenset())
    return tuple(each for each in request.services if each.service_name not in registered)


def member_in(mark: str) -> str:
    """Return the name that a member of a cluster has there, such as `Worker/2`; empty: it is no such member."""
    parts = mark.rsplit(" ", 3)
    return parts[1] if len(parts) == 4 else ""  # noqa: PLR2004 - as marks are made


def _check_names(spec: StoreSpec) -> None:
    """Refuse names that would mean something else to the daemon, or nothing."""
    for host, _ in spec.endpoints:
        if not host.isprintable() or set(host) & set(" /@?#"):
            raise UnusableMessageError(f"etcd.endpoints has {host!r}; write HOST:PORT")
    tls = spec.tls
    for file in (tls.ca_certificate_file, tls.client_certificate, tls.client_private_key_file, spec.password_file):
        if file is not None and not (Path(file).is_absolute() and file.isprintable()):
            raise UnusableMessageError(f"etcd names the file {file!r}; write its whole path, beginning with /")


def _of_cluster(mark: str) -> StoreSpec | None:
    """Return the etcd of the cluster that keeps a process running; None: there is no such cluster, or it has none."""
    try:
        cluster = _cluster_of(mark)
    except OSError as error:
        raise _explain_unknown_etcd(f"{error.filename}: {error.strerror}") from error
    if cluster is None:
        return None
    if not cluster.stores and cluster.has_other_hosts:
        raise UnusableMessageError(
            "this service's cluster has several hosts and no etcd, so each host would have a leader of its own: set "
            "etcd: true in its clusterConfig, or name an etcd in `etcd`"
        )
    return next(iter(cluster.stores), None)


def _explain_unknown_etcd(reason: str) -> UnusableMessageError:
    return UnusableMessageError(
        f"the etcd of this service's cluster is unknown ({reason}): name it in `etcd`, or in QUAESTOR_ETCD"
    )


def _cluster_if_readable(mark: str) -> ClusterStores | None:
    """Return what is known about the cluster of a member that may have named an etcd itself."""
    try:
        return _cluster_of(mark)
    except OSError:
        return None


def _cluster_of(mark: str) -> ClusterStores | None:
    """Return what is known about the cluster in a member's mark.

    Raises:
        OSError: its file cannot be read, for example because it belongs to another user.
    """
    if (directory := _find_directory(mark)) is None:
        return None
    try:
        return store_file.read(directory)
    except PermissionError:
        if copy := store_file.read(store_access.locate_copy(directory), cookie_name=store_file.IDENTITY_NAME):
            return copy
        raise


def _find_directory(mark: str) -> Path | None:
    """Return the runtime directory of the cluster in a member's mark."""
    path, found, _ = mark.partition("/agents/")
    return Path(path) if found else None


def _is_of_other_user(directory: Path) -> bool:
    try:
        store_file.read(directory)
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def address_here(request: JoinRequest, store: ChosenStore) -> str:
    """Return the address of this machine for the members of a group elsewhere.

    This may wait for a DNS server, so the event loop must not call it.
    """
    if store.this is not None:
        return store.this[0]
    if (host := host_in_cluster(request.mark)) is not None:
        return host.address
    if request.host and not store.cookie_file:
        return request.host
    found = [each for endpoint in store.spec.endpoints if (each := _address_towards(*endpoint))]
    # Each machine may have a member of etcd, so that some endpoints are `localhost`.
    if outer := next((each for each in found if not _is_inner(each)), ""):
        return outer
    if request.host and _is_here(request.host):
        return request.host
    return next(iter(found), socket.gethostname())


def _address_towards(host: str, port: int) -> str:
    """Return the address of this machine by which it reaches another one; empty: it does not."""
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind, protocol) as probe:
            # This sends nothing. It only has the kernel choose the way.
            probe.connect(address)
            return str(probe.getsockname()[0])
    except (OSError, UnicodeError):
        # There is no such name, or no way to it, or a part of it is longer than 63 characters.
        return ""


def _is_inner(address: str) -> bool:
    """Return whether an address means another machine elsewhere."""
    found = ip_address(address.partition("%")[0])
    return found.is_loopback or found.is_unspecified
