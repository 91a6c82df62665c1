"""The configuration keys of `loadBalancerConfig`.

A change to any of them replaces the balancer, but no member. A gateway is the exception: it is an agent.
"""

# ruff: noqa: FBT003 - the first argument of a declaration is its default

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.keys.cluster import MetricsKeys
from quaestor_actors.core.keys.declaration import ConfigKey, SectionKeys, ValueDisplayStyle
from quaestor_actors.core.keys.value_types import (
    CallCount,
    Capacity,
    DnsDomain,
    FileName,
    FrontendCount,
    HostName,
    Megabytes,
    MetadataKey,
    Port,
    PositiveSeconds,
    RankingName,
    ScopedServiceName,
    Seconds,
    Subsection,
    XdsRetries,
)
from quaestor_actors.core.spec import (
    BYTES_PER_MEGABYTE,
    BalancerSpec,
    DnsSpec,
    ServiceSpec,
    XdsSpec,
)

_LISTEN_ADDRESS_DESCRIPTION: Final = "the address on which the [balancer](balancing.md) listens"


class XdsKeys(SectionKeys):
    """The keys of `xds` in `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port for xDS clients", default_text="required", fills={XdsSpec: "port"}
    )


class DnsKeys(SectionKeys):
    """The keys of `dns` in `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port for DNS queries", default_text="required", fills={DnsSpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey("127.0.0.1", "the address to listen on", fills={DnsSpec: "host"})
    domain: ConfigKey[DnsDomain] = ConfigKey("quaestor", "the domain of the services", fills={DnsSpec: "domain"})


class GatewayKeys(SectionKeys):
    """The keys of `gateway` in one of the `services`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port for HTTP callers", default_text="required", fills={GatewaySpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey("127.0.0.1", "the gateway's address", fills={GatewaySpec: "host"})
    max_wait_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        300.0,
        "a request that has waited so long for a member gets 504",
        details="The agent's `maxCallSeconds` limits its time at the member",
        fills={GatewaySpec: "max_wait_s"},
    )
    max_body_megabytes: ConfigKey[Megabytes] = ConfigKey(
        2_000,
        "a request with a larger body gets 413. 0: no limit",
        fills={GatewaySpec: "max_body_bytes"},
        unit=BYTES_PER_MEGABYTE,
        is_zero_unset=True,
    )


class BalancingKeys(SectionKeys):
    """The keys of one of the `services` of `loadBalancerConfig`."""

    queue: ConfigKey[bool] = ConfigKey(
        False,
        "calls wait in [one queue](balancing.md#the-queue) until a member has a free slot",
        details="It cannot be combined with `affinityKey`, `sameHostFirst` or several `frontends`",
        fills={ServiceSpec: "has_queue"},
    )
    max_waiting_calls: ConfigKey[CallCount] = ConfigKey(
        1_000,
        "how many calls of one client [may wait](balancing.md#who-is-next) in the queue, and how many clients",
        details="From 1 to 100,000. Further calls fail at once. Background calls do not count",
        fills={ServiceSpec: "max_waiting_calls"},
    )
    gateway: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "a [gateway](http.md#the-gateway) by which HTTP callers use the queue: `{port: 8000}`",
        section=GatewayKeys,
    )
    affinity_key: ConfigKey[MetadataKey | None] = ConfigKey(
        None,
        "a metadata key. Calls with the same value go to the same member",
        details="It must not begin with `grpc-` or end with `-bin`",
        fills={ServiceSpec: "affinity_key"},
    )
    same_host_first: ConfigKey[bool] = ConfigKey(
        False,
        "calls go to members on the client's host until those are full",
        details="It cannot be combined with `affinityKey`",
        fills={ServiceSpec: "same_host_first"},
    )
    slow_start_seconds: ConfigKey[Seconds] = ConfigKey(
        0.0,
        "the time in which a new member reaches its full share of the calls",
        fills={ServiceSpec: "slow_start_s"},
    )
    request_capacity: ConfigKey[Capacity | None] = ConfigKey(
        None,
        "the capacity of each member that reports none",
        details="With it, `DiscoverTopServices` offers such members",
        fills={ServiceSpec: "request_capacity"},
    )
    xds_retries: ConfigKey[XdsRetries] = ConfigKey(
        4,
        "how often an xDS client repeats a call at most, from 0 to 4",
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
        "the number of [balancer processes](balancing.md#several-frontends), or `auto` for one per CPU",
        details="They share the port",
        fills={BalancerSpec: "frontends"},
    )
    certificate: ConfigKey[FileName | None] = ConfigKey(
        None, "PEM files for [TLS](security.md#tls) from clients", fills={BalancerSpec: "certificate"}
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
        "the balancer leaves out a location that takes longer to answer",
        details="It keeps a busy one if there is no other",
        fills={BalancerSpec: "response_timeout_s"},
    )
    recently_used_timeout_seconds: ConfigKey[Seconds] = ConfigKey(
        5.0,
        "how long a location ranks lower after a client has got it",
        details="It ranks after others with the same load, and with `ranking: original` after all others",
        fills={BalancerSpec: "recently_used_timeout_s"},
    )
    ranking: ConfigKey[RankingName] = ConfigKey(
        "least_loaded",
        "the [order of locations](balancing.md#ranking): `least_loaded`, `original`, or a plug-in",
        details="A plug-in is the name of an entry point, or `package.module:Class`",
        fills={BalancerSpec: "ranking"},
    )
    load_report_max_age_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        60.0, "a location's load is unknown if its last report is older", fills={BalancerSpec: "load_report_max_age_s"}
    )
    metrics: ConfigKey[Subsection | None] = ConfigKey(
        None, "as in [`clusterConfig`](#clusterconfig), for a balancer that runs alone", section=MetricsKeys
    )
    xds: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "the control plane for [xDS clients](xds.md): `{port: 18000}`",
        fills={BalancerSpec: "xds"},
        section=XdsKeys,
    )
    dns: ConfigKey[Subsection | None] = ConfigKey(
        None, "the [DNS server](dns.md): `{port: 5353}`", fills={BalancerSpec: "dns"}, section=DnsKeys
    )
    services: ConfigKey[Mapping[ScopedServiceName, Subsection]] = ConfigKey(
        {},
        "[how single services are balanced](balancing.md), by `NAME` or `SCOPE/NAME`",
        details="An example is `{Greeter: {slowStartSeconds: 30}}`. `check` warns of a name that no agent offers. "
        "With etcd, other clusters may offer it, so `check` warns only if the name resembles one of an "
        "agent's services",
        fills={BalancerSpec: "services"},
        display=ValueDisplayStyle.BY_NAME,
        section=BalancingKeys,
    )
