"""Reads the address, user and password of the etcd that holds the registry, from a KeyValueStore agent."""

from __future__ import annotations

import importlib.util
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.ports import is_same_host, normalize_host_name
from quaestor_actors.config.checks.private_file import SecretFileRequirement, read_private_file
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.core.environment import STORE_PASSWORD_VARIABLE, STORE_USER_VARIABLE
from quaestor_actors.core.etcd.password_file import MAX_PASSWORD_FILE_BYTES, parse_password
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.spec import KEY_VALUE_STORE, StoreSpec
from quaestor_actors.util.installation import advise_missing_extra
from quaestor_actors.util.paths import make_absolute
from quaestor_actors.util.secret_file import PASSWORD_FILE_RULES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

DEFAULT_ETCD_PORT: Final = 2379
"""The default client port of etcd; registered with IANA as `etcd-client`."""

ETCD_CLIENT_KEYS: Final = frozenset({"endpoints", "hosts", "leaseTtlSeconds", "storeUser", "storePasswordFile"})
"""The keys of a `KeyValueStore` agent that say how clients connect to etcd.

Only such an agent has these keys.
"""

ETCD_MEMBER_KEYS: Final = frozenset({"peerPort", "dataDirectory"})
"""The keys of a `KeyValueStore` agent that configure the etcd process that the cluster starts.

Only such an agent has these keys.
"""

HostPortPairs = tuple[tuple[str, int], ...]


def reject_misplaced_etcd_keys(agent: AgentSection, report: ConfigReport, *, may_be_pinned: bool = False) -> None:
    """Report an error for each etcd-only key on an agent that is not a `KeyValueStore`.

    With `may_be_pinned`, the key `hosts` is allowed, because other agents use it to choose their hosts.
    """
    if agent.agent_type in {"", KEY_VALUE_STORE}:
        return
    is_nearly_etcd = agent.agent_type.lower() == KEY_VALUE_STORE.lower()
    hint = f" (did you mean the agent type {KEY_VALUE_STORE}?)" if is_nearly_etcd else ""
    entries = agent.parsed_section.entries
    misplaced = (ETCD_CLIENT_KEYS | ETCD_MEMBER_KEYS) - ({"hosts"} if may_be_pinned and not is_nearly_etcd else set())
    for key in misplaced & entries.keys():
        report.add_error(entries[key].key_place, f"only a {KEY_VALUE_STORE} agent has this key{hint}; remove it")


def check_etcd_hosts(agent: AgentSection, report: ConfigReport) -> None:
    """Report errors in the `hosts` of an etcd agent, and warn if their number is even.

    The errors are duplicate hosts, and several ports together with `hosts`.
    """
    section = agent.parsed_section
    hosts = section.keys.hosts
    if not hosts:
        return
    first: dict[str, str] = {}
    for at, host in enumerate(hosts):
        if host.lower() in first:
            report.add_error(section.entries["hosts"].locate_item(at), f"{host} is named twice; remove one")
        first.setdefault(host.lower(), host)
    if len(section.keys.ports) > 1:
        report.add_error(
            section.locate_key("ports"), "with hosts there is one port, the same on all hosts; remove the others"
        )
    # `clusterConfig.etcd` takes all hosts, so that the loss of a disk loses no data.
    is_default = agent.uses_cookie_derived_tls and section.entries["hosts"].key_place == agent.agent_name_position
    if len(hosts) % 2 == 0 and not is_default:
        few = len(hosts) - 1
        message = f"{len(hosts)} hosts survive no more failures than {few}; name an odd number of hosts"
        report.warn(section.locate_key("hosts"), message)


def list_external_etcd_addresses(agent: AgentSection) -> HostPortPairs:
    """Return the host and port of each endpoint of an external etcd.

    The addresses from `hostName` and `ports` come first, then those from `hosts` and `endpoints`. The default
    `hostName` is left out if only `hosts` or `endpoints` name addresses.
    """
    keys, entries = agent.parsed_section.keys, agent.parsed_section.entries
    ports = keys.ports or (DEFAULT_ETCD_PORT,)
    has_other_addresses = keys.hosts or keys.endpoints
    has_own_address = "hostName" in entries or ("ports" in entries and not keys.hosts)
    own = [(keys.host_name, port) for port in ports] if has_own_address or not has_other_addresses else []
    return deduplicate_addresses([*own, *((host, ports[0]) for host in keys.hosts), *keys.endpoints])


def deduplicate_addresses(addresses: Iterable[tuple[str, int]]) -> HostPortPairs:
    """Return host and port pairs without duplicates, compared as text without DNS lookups."""
    kept: dict[tuple[str, int], tuple[str, int]] = {}
    for host, port in addresses:
        kept.setdefault((normalize_host_name(host), port), (host, port))
    return tuple(kept.values())


def is_address_among(address: tuple[str, int], others: Iterable[tuple[str, int]]) -> bool:
    """Return whether a host and port are in a list, compared as text without DNS lookups."""
    return any(address[1] == port and is_same_host(address[0], host) for host, port in others)


def is_etcd_client_installed() -> bool:
    """Return whether the client package for etcd is installed."""
    return importlib.util.find_spec("pyetcd") is not None


def build_etcd_store_spec(
    agent: AgentSection, addresses: HostPortPairs, tls: ClientTls, context: LoadContext
) -> StoreSpec:
    """Build the settings for connecting to the etcd that a `KeyValueStore` agent describes.

    Everything that prevents its use is reported.

    Args:
        agent: the agent as the file gives it.
        addresses: the addresses of etcd's members, in the order of attempts.
        tls: the certificates for connections to them.
        context: its environment may hold the user and the password.
    """
    if not is_etcd_client_installed():
        message = f"the package etcd-sdk-python is missing; {advise_missing_extra('etcd', 'etcd-sdk-python')}"
        context.report.add_error(agent.agent_name_position, message)
    return build_spec(
        StoreSpec,
        agent.parsed_section.keys,
        endpoints=addresses,
        tls=tls,
        password_file=_check_etcd_credentials(agent, context),
    )


def _check_etcd_credentials(agent: AgentSection, context: LoadContext) -> str | None:
    """Validate etcd's user and password settings, and return the password file's path or None.

    The path is absolute.
    """
    section, keys = agent.parsed_section, agent.parsed_section.keys
    environ, report = context.environ, context.report
    if section.invalid_keys & {"storeUser", "storePasswordFile"}:
        return None
    if keys.store_password_file is None:
        if keys.store_user is not None and not environ.get(STORE_PASSWORD_VARIABLE):
            message = f"needs storePasswordFile, or {STORE_PASSWORD_VARIABLE} in the environment"
            report.add_error(section.locate_key("storeUser"), message)
        return None
    place = section.locate_key("storePasswordFile")
    if keys.store_user is None and not environ.get(STORE_USER_VARIABLE):
        report.add_error(place, f"needs storeUser, or {STORE_USER_VARIABLE} in the environment")
    path = make_absolute(context.directory / keys.store_password_file)
    _check_password_file(path, place=place, report=report)
    return path


def _check_password_file(path: str, *, place: PlaceInFile, report: ConfigReport) -> None:
    file = read_private_file(
        path,
        PASSWORD_FILE_RULES,
        SecretFileRequirement.MAY_BE_UNREACHABLE,
        place=place,
        report=report,
        max_bytes=MAX_PASSWORD_FILE_BYTES,
    )
    if file is None:
        return
    try:
        password = parse_password(file.content).strip()
    except UnicodeDecodeError:
        report.add_error(place, f"{path} is not UTF-8 text; save it as UTF-8")
        return
    if not password:
        report.add_error(place, f"the first line of {path} is empty; write the password there")


def warn_of_ignored_balancer_etcds(
    stores: Iterable[tuple[PlaceInFile, StoreSpec]],
    *,
    used_stores: Iterable[StoreSpec],
    used_stores_file: str,
    report: ConfigReport,
) -> None:
    """Warn of etcd addresses in the balancer's file that the cluster does not use."""
    known = [address for store in used_stores for address in store.endpoints]
    for place, store in stores:
        for host, port in store.endpoints:
            if not is_address_among((host, port), known):
                why = f"the {KEY_VALUE_STORE} agent of {used_stores_file} names the etcd to use"
                report.warn(place, f"{join_address(host, port)} is not used; {why}")
