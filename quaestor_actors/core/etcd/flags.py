"""The arguments that start an etcd as a member of a cluster that the configuration describes.

Source: etcd 3.5, "Configuration options" and "Clustering Guide" (static). The `initial-` arguments count only until the
member has data; later it knows its cluster from its data.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Final

from quaestor_actors.core.location import join_address
from quaestor_actors.util.data_classes import dataclass

ETCD_VARIABLE_PREFIX: Final = "ETCD_"
"""Such variables set etcd's flags. etcd refuses a flag that is set both by a variable and by an argument."""

START_RECORD_FILE: Final = "started"
"""The name of the file that the keeper writes at each start, next to etcd's data."""
CA_CERTIFICATE_FILE: Final = "cookie-tls/authority.pem"
HOST_CERTIFICATE_FILE: Final = "cookie-tls/host.pem"
"""This host's certificate and key. With `clusterConfig.etcd`, both files are below the data directory."""

GENERATED_FLAGS: Final = (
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
"""The names of the etcd flags that `build_etcd_arguments` generates, in order."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdListener:
    """One of the two addresses on which an etcd listens: for clients, or for peers."""

    advertised_host: str
    listen_address: str
    """The IP address to listen on; etcd accepts no names here."""
    port: int
    use_tls: bool = False

    @property
    def listen_url(self) -> str:
        return f"{self._scheme}://{join_address(self.listen_address, self.port)}"

    @property
    def advertised_url(self) -> str:
        return self.url_at(self.advertised_host)

    def url_at(self, host: str) -> str:
        return f"{self._scheme}://{join_address(host, self.port)}"

    @property
    def _scheme(self) -> str:
        return "https" if self.use_tls else "http"


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdMember:
    """One member of an etcd cluster in which all members use the same ports."""

    client_listener: EtcdListener
    peer_listener: EtcdListener
    all_member_hosts: tuple[str, ...]
    """The hosts of all members, this one included, by the names that peers use."""
    data_directory: str
    token: str
    """A text that distinguishes this etcd cluster from an earlier one at the same addresses."""


def build_etcd_arguments(member: EtcdMember) -> tuple[str, ...]:
    clients, peers = member.client_listener, member.peer_listener
    # A member's name is its client address, because that is what people search for in lists of members.
    cluster = (f"{join_address(host, clients.port)}={peers.url_at(host)}" for host in member.all_member_hosts)
    values = (
        join_address(peers.advertised_host, clients.port),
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
    return tuple(f"--{flag}={value}" for flag, value in zip(GENERATED_FLAGS, values, strict=True))


def has_generated_arguments(arguments: Sequence[str]) -> bool:
    """Return whether etcd's arguments begin with those that `build_etcd_arguments` generates."""
    first = arguments[: len(GENERATED_FLAGS)]
    return tuple(word.partition("=")[0].removeprefix("--") for word in first) == GENERATED_FLAGS


def strip_other_members(arguments: str) -> str:
    """Return a generated command line with only its own member in `--initial-cluster`, and any other one unchanged."""
    try:
        words = shlex.split(arguments)
    except ValueError:
        return arguments
    if not has_generated_arguments(words):
        return arguments
    flags = parse_flags(words[: len(GENERATED_FLAGS)])
    return arguments.replace(flags["initial-cluster"], f"{flags['name']}={flags['initial-advertise-peer-urls']}", 1)


def overrides_initial_state(arguments: Sequence[str]) -> bool:
    """Return whether the user has said, after the generated arguments, whether etcd founds a cluster or joins one."""
    return "initial-cluster-state" in parse_flags(arguments[len(GENERATED_FLAGS) :])


def build_tls_arguments(data_directory: str) -> tuple[str, ...]:
    """Make etcd require mutual TLS of clients and peers, with certificates that are derived from the cookie."""
    values = {
        "trusted-ca-file": CA_CERTIFICATE_FILE,
        "cert-file": HOST_CERTIFICATE_FILE,
        "key-file": HOST_CERTIFICATE_FILE,
    }
    words = ("client-cert-auth=true", *(f"{flag}={data_directory}/{file}" for flag, file in values.items()))
    return tuple(f"--{side}{word}" for side in ("", "peer-") for word in words)


def uses_cookie_certificates(flags: Mapping[str, str]) -> bool:
    """Return whether the flags are those of `build_tls_arguments`."""
    return flags.get("trusted-ca-file") == f"{flags.get('data-dir')}/{CA_CERTIFICATE_FILE}"


def parse_flags(arguments: Iterable[str]) -> dict[str, str]:
    """Return the values of flags, by their names without dashes. Of repeated flags, the last one counts."""
    flags = {}
    for word, following in pairwise([*arguments, ""]):
        name, is_whole, value = word.partition("=")
        if name.startswith("-"):
            flags[name.lstrip("-")] = value if is_whole else following
    return flags


def convert_variable_to_flag(variable: str) -> str | None:
    if not variable.startswith(ETCD_VARIABLE_PREFIX):
        return None
    return variable.removeprefix(ETCD_VARIABLE_PREFIX).lower().replace("_", "-")


def drop_foreign_etcd_variables(arguments: Sequence[str], environment: Mapping[str, str]) -> Mapping[str, str]:
    """Return an environment without the `ETCD_` variables that are meant for another etcd.

    An etcd with the arguments of `build_etcd_arguments` gets none of them: a single one, such as ETCD_WAL_DIR, may lead
    it to the data of another etcd. Any other etcd gets the variables whose flags are not among its arguments.
    """
    flags, is_ours = parse_flags(arguments), has_generated_arguments(arguments)
    return {
        name: value
        for name, value in environment.items()
        if (flag := convert_variable_to_flag(name)) is None or not (is_ours or flag in flags)
    }
