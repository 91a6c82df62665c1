"""Reads the sections of the built-in servers: `api`, `metrics`, `xds` and `dns`.

Each reader returns the server's specification, and the claim of its port.
"""

from __future__ import annotations

import shlex
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from quaestor_actors.config.checks.certificate import check_server_tls
from quaestor_actors.config.checks.ports import PortClaim
from quaestor_actors.config.checks.private_file import FileNeed, read_private_file
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.core.access.api_access import describe_unknown_agents
from quaestor_actors.core.keys.balancer import DnsKeys, LoadBalancerKeys, XdsKeys
from quaestor_actors.core.keys.cluster import ApiKeys, ClusterKeys, MetricsKeys
from quaestor_actors.core.keys.declaration import SectionKeys
from quaestor_actors.core.spec import ApiSpec, DnsSpec, MetricsSpec, XdsSpec
from quaestor_actors.util.installation import advise_missing_extra
from quaestor_actors.util.paths import make_absolute
from quaestor_actors.util.secret_file import PRIVATE_FILE_RULES

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

KeysT = TypeVar("KeysT", bound=SectionKeys)


def read_server(
    section: ConfigSection[Any],
    key: str,
    kind: type[KeysT],
    report: ConfigReport,
    *,
    port: int,
    packages: tuple[str, ...] = (),
) -> ConfigSection[KeysT] | None:
    """Return the section under `key`, or None if it is absent or unusable.

    `port` is an example for the error message. The extra that brings the `packages` is named like the key.
    """
    if (inner := section.read_inner(key, kind, report)) is None:
        return None
    inner.require("port", f"write {{port: {port}}}, or another free port", report)
    is_usable = not inner.invalid_keys and check_packages(key, packages, section.entries[key].key_place, report)
    return inner if is_usable else None


def check_packages(extra: str, packages: Sequence[str], place: PlaceInFile, report: ConfigReport) -> bool:
    """Return whether all are installed. A start that tolerates a lack continues without the key at `place`."""
    for package in packages:
        try:
            distribution(package)
        except PackageNotFoundError:
            report.add_lack(place, f"the package {package} is missing; {advise_missing_extra(extra, package)}")
            return False
    return True


def read_metrics(
    section: ConfigSection[ClusterKeys] | ConfigSection[LoadBalancerKeys], report: ConfigReport
) -> tuple[MetricsSpec | None, tuple[PortClaim, ...]]:
    inner = read_server(section, "metrics", MetricsKeys, report, port=9150)
    if inner is None or inner.keys.port is None:
        return None, ()
    place = inner.locate_key("port")
    claim = PortClaim(owner="the metrics", host_name=inner.keys.host, port=inner.keys.port, place=place)
    return build_spec(MetricsSpec, inner.keys, port=inner.keys.port), (claim,)


def read_xds(
    section: ConfigSection[LoadBalancerKeys], report: ConfigReport
) -> tuple[XdsSpec | None, tuple[PortClaim, ...]]:
    inner = read_server(section, "xds", XdsKeys, report, port=18000, packages=("xds-protos",))
    if inner is None or inner.keys.port is None:
        return None, ()
    claim = PortClaim(
        owner="xds", host_name=section.keys.host_name, port=inner.keys.port, place=inner.locate_key("port")
    )
    return build_spec(XdsSpec, inner.keys, port=inner.keys.port), (claim,)


def read_dns(
    section: ConfigSection[LoadBalancerKeys], report: ConfigReport
) -> tuple[DnsSpec | None, tuple[PortClaim, ...]]:
    inner = read_server(section, "dns", DnsKeys, report, port=5353, packages=("dnspython",))
    if inner is None or inner.keys.port is None:
        return None, ()
    keys = inner.keys
    claim = PortClaim(owner="dns", host_name=keys.host, port=inner.keys.port, place=inner.locate_key("port"))
    return build_spec(DnsSpec, keys, port=inner.keys.port), (claim,)


def read_api(
    cluster: ConfigSection[ClusterKeys], *, names: Sequence[str], directory: Path, report: ConfigReport
) -> tuple[ApiSpec | None, tuple[PortClaim, ...]]:
    """`names` are those of the agents and the users' actors, to which tokens may be limited."""
    section = read_server(cluster, "api", ApiKeys, report, port=5180, packages=("uvicorn",))
    if section is None or section.keys.port is None:
        return None, ()
    keys = section.keys
    certificate, key = check_server_tls(section, directory=directory, report=report)
    spec = build_spec(
        ApiSpec,
        keys,
        port=section.keys.port,
        host_names=_list_host_names(keys),
        certificate=certificate,
        private_key_file=key,
        tokens_file=_check_tokens(section, names, directory, report),
    )
    return spec, (PortClaim(owner="the API", host_name=keys.host, port=spec.port, place=section.locate_key("port")),)


def _list_host_names(keys: ApiKeys) -> tuple[str, ...]:
    name = urlsplit(keys.url or "").hostname
    return keys.host_names if name is None or name in keys.host_names else (*keys.host_names, name)


def _check_tokens(
    section: ConfigSection[ApiKeys], names: Sequence[str], directory: Path, report: ConfigReport
) -> str | None:
    """Check the file of tokens, and return its absolute path."""
    if section.keys.tokens_file is None:
        return None
    path, place = make_absolute(directory / section.keys.tokens_file), section.locate_key("tokensFile")
    to_make = f'make one with: (umask 077; echo "deploy-bot operate $(openssl rand -hex 32)" > {shlex.quote(path)})'
    file = read_private_file(
        path, PRIVATE_FILE_RULES, FileNeed.MAY_NOT_ANSWER, hint=to_make, place=place, report=report
    )
    if file is not None:
        try:
            # An error would refuse every change that removes an agent, and the next launch.
            for message in describe_unknown_agents(file.content, names):
                report.warn(place, f"{path}: {message}")
        except ValueError as error:
            report.add_error(place, f"{path}: {error}")
    return path
