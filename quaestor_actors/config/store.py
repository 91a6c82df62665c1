"""Reads the address, user and password of the etcd that holds the registry, from a KeyValueStore agent."""

from __future__ import annotations

import importlib.util
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.ports import is_same_host, normalize_host
from quaestor_actors.config.checks.private_file import FileNeed, read_private_file
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.core.configuration import CLUSTER_FILE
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

Endpoints = tuple[tuple[str, int], ...]


def check_etcd_hosts(agent: AgentSection, report: ConfigReport) -> None:
    section = agent.section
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
    is_default = agent.has_cookie_tls and section.entries["hosts"].key_place == agent.place
    if len(hosts) % 2 == 0 and not is_default:
        few = len(hosts) - 1
        message = f"{len(hosts)} hosts survive no more failures than {few}; name an odd number of hosts"
        report.warn(section.locate_key("hosts"), message)


def list_endpoints(agent: AgentSection) -> Endpoints:
    """Return the addresses of an external etcd.

    The addresses from `hostName` and `ports` come first, then those from `hosts` and `endpoints`. The default
    `hostName` is left out if only `hosts` or `endpoints` name addresses.
    """
    keys, entries = agent.keys, agent.section.entries
    ports = keys.ports or (DEFAULT_ETCD_PORT,)
    has_other_addresses = keys.hosts or keys.endpoints
    has_own_address = "hostName" in entries or ("ports" in entries and not keys.hosts)
    own = [(keys.host_name, port) for port in ports] if has_own_address or not has_other_addresses else []
    return deduplicate([*own, *((host, ports[0]) for host in keys.hosts), *keys.endpoints])


def deduplicate(addresses: Iterable[tuple[str, int]]) -> Endpoints:
    kept: dict[tuple[str, int], tuple[str, int]] = {}
    for host, port in addresses:
        kept.setdefault((normalize_host(host), port), (host, port))
    return tuple(kept.values())


def is_etcd_client_installed() -> bool:
    return importlib.util.find_spec("pyetcd") is not None


def build_store(agent: AgentSection, addresses: Endpoints, tls: ClientTls, context: LoadContext) -> StoreSpec:
    """Build the settings for connecting to etcd, whose `addresses` are tried in their order."""
    if not is_etcd_client_installed():
        message = f"the package etcd-sdk-python is missing; {advise_missing_extra('etcd', 'etcd-sdk-python')}"
        context.report.add_error(agent.place, message)
    password_file = _check_login(agent, context)
    return build_spec(StoreSpec, agent.keys, endpoints=addresses, tls=tls, password_file=password_file)


def _check_login(agent: AgentSection, context: LoadContext) -> str | None:
    """Check the user and the password, and return the absolute path of the password's file."""
    section, keys = agent.section, agent.keys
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
    need = FileNeed.MAY_BE_UNREACHABLE
    file = read_private_file(
        path, PASSWORD_FILE_RULES, need, place=place, report=report, max_bytes=MAX_PASSWORD_FILE_BYTES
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


def warn_of_unused_stores(
    stores: Iterable[tuple[PlaceInFile, StoreSpec]], used: StoreSpec, report: ConfigReport
) -> None:
    """Warn of etcd addresses in the balancer's file that the cluster does not use."""
    for place, store in stores:
        for host, port in store.endpoints:
            if not any(port == other_port and is_same_host(host, other) for other, other_port in used.endpoints):
                why = f"the {KEY_VALUE_STORE} agent of {CLUSTER_FILE} names the etcd to use"
                report.warn(place, f"{join_address(host, port)} is not used; {why}")
