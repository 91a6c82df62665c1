"""The arguments that start an etcd as a member of a cluster that the configuration describes.

Source: etcd 3.5, "Configuration options" and "Clustering Guide" (static). The `initial-` arguments count only until the
member has data; later it knows its cluster from its data.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from quaestor_actors.core.etcd.faults import UNATTENDED
from quaestor_actors.core.location import join_address

PREFIX: Final = "ETCD_"
"""The beginning of environment variables that set flags. etcd refuses a flag that an argument sets, too."""

STARTED_FILE: Final = "started"
"""The keeper writes it at each start, beside etcd's data."""
AUTHORITY_FILE: Final = "cookie-tls/authority.pem"
HOST_FILE: Final = "cookie-tls/host.pem"
"""The certificate of this host, with its key. Both are below the data directory, where `clusterConfig.etcd` is set."""

DERIVED: Final = (
    "name",
    "data-dir",
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-token",
    "initial-cluster-state",
)
"""The flags of `etcd_arguments`, in order."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdListener:
    """One of the two addresses on which an etcd listens: for clients, or for peers."""

    host: str
    """The host by the name that others use."""
    address: str
    """The IP address to listen on; etcd accepts no names here."""
    port: int
    use_tls: bool = False

    @property
    def listen_url(self) -> str:
        """The URL on which it listens."""
        return f"{self._scheme}://{join_address(self.address, self.port)}"

    @property
    def advertised_url(self) -> str:
        """The URL that others use."""
        return self.url_on(self.host)

    def url_on(self, host: str) -> str:
        """Return the URL of the same listener on another host."""
        return f"{self._scheme}://{join_address(host, self.port)}"

    @property
    def _scheme(self) -> str:
        return "https" if self.use_tls else "http"


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdMember:
    """One member of an etcd cluster in which all members use the same ports."""

    clients: EtcdListener
    peers: EtcdListener
    hosts: tuple[str, ...]
    """The hosts of all members, this one included, by the names that peers use."""
    data_directory: str
    token: str
    """Distinguishes this etcd cluster from an earlier one at the same addresses."""


def etcd_arguments(member: EtcdMember) -> tuple[str, ...]:
    """Return the arguments that start an etcd as this member."""
    clients, peers = member.clients, member.peers
    cluster = (f"{_name(host, clients.port)}={peers.url_on(host)}" for host in member.hosts)
    values = (
        _name(peers.host, clients.port),
        member.data_directory,
        clients.listen_url,
        clients.advertised_url,
        peers.listen_url,
        peers.advertised_url,
        ",".join(cluster),
        member.token,
        # The keeper adds the arguments that really count, at each start.
        "new",
    )
    # Flag and value in one word, because a value may begin with a dash.
    return tuple(f"--{flag}={value}" for flag, value in zip(DERIVED, values, strict=True))


def is_derived(arguments: Sequence[str]) -> bool:
    """Return whether arguments begin with those of `etcd_arguments`."""
    return tuple(word.partition("=")[0].removeprefix("--") for word in arguments[: len(DERIVED)]) == DERIVED


def chooses_own_start(arguments: Sequence[str]) -> bool:
    """Return whether the user's arguments, behind the derived ones, say whether etcd founds a cluster or joins one."""
    return "initial-cluster-state" in flags_of(arguments[len(DERIVED) :])


def without_careful_arguments(arguments: Sequence[str]) -> tuple[str, ...]:
    """Return derived arguments without those of `careful_arguments`, which the configuration puts behind them."""
    derived, rest = tuple(arguments[: len(DERIVED)]), tuple(arguments[len(DERIVED) :])
    return derived + (rest[len(UNATTENDED) :] if rest[: len(UNATTENDED)] == UNATTENDED else rest)


def build_tls_arguments(data_directory: str) -> tuple[str, ...]:
    """Return the arguments with which etcd requires a certificate from the cookie, of clients and of peers."""
    values = {"trusted-ca-file": AUTHORITY_FILE, "cert-file": HOST_FILE, "key-file": HOST_FILE}
    words = ("client-cert-auth=true", *(f"{flag}={data_directory}/{file}" for flag, file in values.items()))
    return tuple(f"--{side}{word}" for side in ("", "peer-") for word in words)


def has_cookie_tls(flags: Mapping[str, str]) -> bool:
    """Return whether flags are those of `build_tls_arguments`."""
    return flags.get("trusted-ca-file") == f"{flags.get('data-dir')}/{AUTHORITY_FILE}"


def flags_of(arguments: Iterable[str]) -> dict[str, str]:
    """Return the values of flags, by their names without dashes. Of repeated flags, the last one counts."""
    flags = {}
    for word, following in pairwise([*arguments, ""]):
        name, is_whole, value = word.partition("=")
        if name.startswith("-"):
            flags[name.lstrip("-")] = value if is_whole else following
    return flags


def flag_of(variable: str) -> str | None:
    """Return the flag that an environment variable sets, or None."""
    return variable.removeprefix(PREFIX).lower().replace("_", "-") if variable.startswith(PREFIX) else None


def without_variables_of_others(arguments: Sequence[str], environment: Mapping[str, str]) -> Mapping[str, str]:
    """Return an environment without the `ETCD_` variables that are meant for another etcd.

    An etcd with the arguments of `etcd_arguments` gets none of them: a single one, such as ETCD_WAL_DIR, may lead it to
    the data of another etcd. Any other etcd gets the variables whose flags are not among its arguments.
    """
    flags, is_ours = flags_of(arguments), is_derived(arguments)
    return {
        name: value
        for name, value in environment.items()
        if (flag := flag_of(name)) is None or not (is_ours or flag in flags)
    }


def _name(host: str, port: int) -> str:
    """Return the name of a member: its address for clients, which people look for in lists of members."""
    return join_address(host, port)
