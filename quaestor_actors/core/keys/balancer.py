"""The configuration keys of `loadBalancerConfig`.

A change to any of them replaces the balancer, but no member.
"""

# ruff: noqa: FBT003 - the first argument of a declaration is its default

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quaestor_actors.core.keys.cluster import MetricsKeys
from quaestor_actors.core.keys.declaration import ConfigKey, SectionKeys, ValueDisplayStyle
from quaestor_actors.core.keys.value_types import (
    Capacity,
    DnsDomain,
    FileName,
    FrontendCount,
    HostName,
    MetadataKey,
    NestedConfigSection,
    Port,
    PositiveSeconds,
    RankingName,
    ScopedServiceName,
    Seconds,
    XdsRetries,
)
from quaestor_actors.core.spec import (
    BalancerSpec,
    DnsSpec,
    ServiceSpec,
    XdsSpec,
)

_LISTEN_ADDRESS_DESCRIPTION: Final = "the address on which the [balancer](balancer.md) listens"


class XdsKeys(SectionKeys):
    """The keys of `xds` in `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, _LISTEN_ADDRESS_DESCRIPTION, default_text="5150", fills={XdsSpec: "port"}
    )


class DnsKeys(SectionKeys):
    """The keys of `dns` in `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, _LISTEN_ADDRESS_DESCRIPTION, default_text="5150", fills={DnsSpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1", "in `dns`: the address or host name to listen on", fills={DnsSpec: "host"}
    )
    domain: ConfigKey[DnsDomain] = ConfigKey(
        "quaestor", "in `dns`: the domain of the services", fills={DnsSpec: "domain"}
    )


class BalancingKeys(SectionKeys):
    """The keys of one of the `services` of `loadBalancerConfig`."""

    affinity_key: ConfigKey[MetadataKey | None] = ConfigKey(
        None,
        "in `services`: a metadata key. Calls with the same value go to the same member. It must not begin with "
        "`grpc-` or end with `-bin`",
        fills={ServiceSpec: "affinity_key"},
    )
    same_host_first: ConfigKey[bool] = ConfigKey(
        False,
        "in `services`: calls go to members on the client's host until those are full. Not together with `affinityKey`",
        fills={ServiceSpec: "same_host_first"},
    )
    slow_start_seconds: ConfigKey[Seconds] = ConfigKey(
        0.0,
        "in `services`: the time in which a new member's share of the calls grows to that of the others",
        fills={ServiceSpec: "slow_start_s"},
    )
    request_capacity: ConfigKey[Capacity | None] = ConfigKey(
        None,
        "in `services`: the capacity of each member that reports none. With it, `DiscoverTopServices` offers such "
        "members",
        fills={ServiceSpec: "request_capacity"},
    )
    xds_retries: ConfigKey[XdsRetries] = ConfigKey(
        4,
        "in `services`: how often an xDS client repeats a call at most, from 0 to 4",
        fills={ServiceSpec: "xds_retries"},
    )


class LoadBalancerKeys(SectionKeys):
    """The keys of `loadBalancerConfig`."""

    host_name: ConfigKey[HostName] = ConfigKey(
        "localhost", _LISTEN_ADDRESS_DESCRIPTION, fills={BalancerSpec: "host_name"}
    )
    port: ConfigKey[Port] = ConfigKey(5150, _LISTEN_ADDRESS_DESCRIPTION, fills={BalancerSpec: "port"})
    frontends: ConfigKey[FrontendCount] = ConfigKey(
        1,
        "the number of [processes that share the port](balancer.md#several-frontends), or `auto` for one per CPU",
        fills={BalancerSpec: "frontends"},
    )
    certificate: ConfigKey[FileName | None] = ConfigKey(
        None, "PEM files for [TLS](tls.md) from clients", fills={BalancerSpec: "certificate"}
    )
    private_key_file: ConfigKey[FileName | None] = ConfigKey(
        None, certificate.meaning, fills={BalancerSpec: "private_key_file"}
    )
    enforce_mutual_tls: ConfigKey[bool] = ConfigKey(
        False,
        "clients must present a certificate from a CA in `caCertificateFile`",
        fills={BalancerSpec: "enforce_mutual_tls"},
    )
    ca_certificate_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the CA certificates for clients and services, as PEM",
        default_text="the system's CAs",
        fills={BalancerSpec: "ca_certificate_file"},
    )
    service_response_timeout_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        2.0,
        "the balancer leaves out a location that takes longer to answer. It keeps a busy one if there is no other",
        fills={BalancerSpec: "response_timeout_s"},
    )
    recently_used_timeout_seconds: ConfigKey[Seconds] = ConfigKey(
        5.0,
        "a location that was handed out within this time ranks after others with the same load. With `original`, it "
        "ranks after all others",
        fills={BalancerSpec: "recently_used_timeout_s"},
    )
    ranking: ConfigKey[RankingName] = ConfigKey(
        "least_loaded",
        "the [order of locations](ranking.md): `least_loaded`, `original`, the name of an entry point, or "
        "`package.module:Class`",
        fills={BalancerSpec: "ranking"},
    )
    load_report_max_age_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        60.0, "a location's load is unknown if its last report is older", fills={BalancerSpec: "load_report_max_age_s"}
    )
    metrics: ConfigKey[NestedConfigSection | None] = ConfigKey(
        None, "as in [`clusterConfig`](#clusterconfig), for a balancer that runs alone", section=MetricsKeys
    )
    xds: ConfigKey[NestedConfigSection | None] = ConfigKey(
        None, "the port for [xDS clients](xds.md): `{port: 18000}`", fills={BalancerSpec: "xds"}, section=XdsKeys
    )
    dns: ConfigKey[NestedConfigSection | None] = ConfigKey(
        None, "the [DNS server](dns.md): `{port: 5353}`", fills={BalancerSpec: "dns"}, section=DnsKeys
    )
    services: ConfigKey[Mapping[ScopedServiceName, NestedConfigSection]] = ConfigKey(
        {},
        "[how single services are balanced](balancing.md), by name: `{Greeter: {slowStartSeconds: 30}}`. A service in"
        " the scope `prod` is `prod/Greeter`",
        fills={BalancerSpec: "services"},
        display=ValueDisplayStyle.BY_NAME,
        section=BalancingKeys,
    )
