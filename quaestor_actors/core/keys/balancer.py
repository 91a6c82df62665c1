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
    FreePath,
    FrontendCount,
    HeaderName,
    HostName,
    Megabytes,
    MetadataKey,
    ModelName,
    PathPrefix,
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
    CallOrder,
    DnsSpec,
    ServiceSpec,
    XdsSpec,
)

_LISTEN_ADDRESS_DESCRIPTION: Final = "the address and the port on which the [balancer](balancing.md) listens"


class XdsKeys(SectionKeys):
    """The keys of `xds` in `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port on which the balancer serves xDS clients", default_text="required", fills={XdsSpec: "port"}
    )


class DnsKeys(SectionKeys):
    """The keys of `dns` in `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port on which the balancer answers DNS queries", default_text="required", fills={DnsSpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1", "the address on which the balancer listens for DNS queries", fills={DnsSpec: "host"}
    )
    domain: ConfigKey[DnsDomain] = ConfigKey(
        "quaestor",
        "the DNS domain of the services. With the default, the service `web` has the name `web.quaestor`",
        fills={DnsSpec: "domain"},
    )


class GatewayKeys(SectionKeys):
    """The keys of `gateway` in one of the `services`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port on which the gateway serves HTTP clients", default_text="required", fills={GatewaySpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1",
        "the address on which the gateway listens",
        details="The services that share a port need the same",
        fills={GatewaySpec: "host"},
    )
    models: ConfigKey[tuple[ModelName, ...]] = ConfigKey(
        (),
        "on a [shared port](routes.md), the service gets the requests whose body names one of these as its `model`",
        fills={GatewaySpec: "models"},
    )
    path_prefix: ConfigKey[PathPrefix | None] = ConfigKey(
        None,
        "on a [shared port](routes.md), the service gets the requests whose path begins so, such as `/ocr`",
        details="With `/`, or without this key and `models`, the service gets the requests that no other takes",
    )
    strip_prefix: ConfigKey[bool] = ConfigKey(
        False, "if true, the members get the path without `pathPrefix`", fills={GatewaySpec: "strips_prefix"}
    )
    max_wait_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        300.0,
        "how long a request may wait for a free member. After that time, the gateway responds with status 504",
        details="The agent's `maxCallSeconds` limits the request's time at the member",
        default_text="300, or a minute more than `maxCallSeconds` if that is longer",
        fills={GatewaySpec: "max_wait_s"},
    )
    max_body_megabytes: ConfigKey[Megabytes] = ConfigKey(
        2_000,
        "the largest request body that the gateway accepts. A larger request gets status 413. 0 means no limit",
        fills={GatewaySpec: "max_body_bytes"},
        unit=BYTES_PER_MEGABYTE,
        is_zero_unset=True,
    )
    caller_header: ConfigKey[HeaderName | None] = ConfigKey(
        None,
        "a request header, such as `Authorization`, whose value tells the clients of one address apart",
        details="The value may be a secret. Logs and listings show only a digest of it",
        fills={GatewaySpec: "caller_header"},
    )
    max_spool_megabytes: ConfigKey[Megabytes] = ConfigKey(
        10_000,
        "the disk space that the gateway may use for the service's [bodies and responses](http.md#bodies-and-streams)",
        details="With 0, the gateway writes nothing to disk",
        fills={GatewaySpec: "max_spool_bytes"},
        unit=BYTES_PER_MEGABYTE,
    )
    free_paths: ConfigKey[tuple[FreePath, ...]] = ConfigKey(
        (),
        "the paths whose GET and HEAD [take no slot](http.md#requests-that-take-no-slot), such as `/v1/models`",
        details="For another method, write `POST /tokenize`. A path that ends with `*` stands for all paths with that "
        "beginning",
        fills={GatewaySpec: "free_paths"},
    )
    cancel_on_disconnect: ConfigKey[bool] = ConfigKey(
        False,
        "the same as the service's `cancelOnDisconnect`",
    )
    retry_when_not_ready: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the gateway [repeats a request](http.md#members-that-are-not-ready) that a member has turned away "
        "at once, because it still loads, or has only just finished a call",
        details="Set it only for a server that has then changed nothing",
    )
    is_async: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the gateway [stores a request](stored-requests.md) that has the header `Prefer: respond-async`, and "
        "its client fetches the response later",
        name="async",
        fills={GatewaySpec: "is_async"},
    )
    keep_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        86_400.0,
        "how long a stored request may wait, and how long it is [kept after its end](stored-requests.md#limits)",
        fills={GatewaySpec: "keep_s"},
    )
    max_stored_megabytes: ConfigKey[Megabytes] = ConfigKey(
        10_000,
        "the disk space of the service's stored requests and their responses, on each host. Further ones get 503",
        fills={GatewaySpec: "max_stored_bytes"},
        unit=BYTES_PER_MEGABYTE,
    )


class BalancingKeys(SectionKeys):
    """The keys of one of the `services` of `loadBalancerConfig`."""

    queue: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the service's calls wait in [one queue](queue.md) until a member has a free slot",
        details="It cannot be combined with `affinityKey`, `sameHostFirst` or several `frontends`",
        fills={ServiceSpec: "has_queue"},
    )
    order: ConfigKey[CallOrder] = ConfigKey(
        CallOrder.FIRST_COME,
        "which waiting call is next: `firstCome` for the oldest, or `shortestFirst` to "
        "[let short calls pass long ones](queue.md#short-calls-first)",
        fills={ServiceSpec: "order"},
    )
    max_waiting_calls: ConfigKey[CallCount] = ConfigKey(
        1_000,
        "how many calls of one client [may wait](queue.md#limiting-the-number-of-waiting-calls) in the queue, and "
        "also how many clients may have waiting calls. Further calls fail at once",
        details="It is from 1 to 100,000. Background calls do not count",
        fills={ServiceSpec: "max_waiting_calls"},
    )
    cancel_on_disconnect: ConfigKey[bool] = ConfigKey(
        False,
        "if true, a member is told [when a caller leaves](queue.md#when-a-caller-leaves), and then gets its next call",
        details="Set it only for a server that then stops its work",
        fills={ServiceSpec: "cancels_on_disconnect"},
    )
    bad_input_seconds: ConfigKey[Seconds] = ConfigKey(
        600,
        "for how long the queue [refuses a request](bad-inputs.md) that has crashed or hung two processes",
        details="With 0, the queue refuses no such request, and holds back no repeat and no caller",
        fills={ServiceSpec: "bad_input_s"},
    )
    queue_hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts that [may have the service's queue](pool-hosts.md#which-host-has-the-queue), best first",
        details="Another host has the queue only while none of these can",
        default_text="all hosts",
        fills={ServiceSpec: "queue_hosts"},
    )
    gateway: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "turns on a [gateway](http.md), a proxy through which HTTP clients use the service's queue: `{port: 8000}`",
        section=GatewayKeys,
    )
    affinity_key: ConfigKey[MetadataKey | None] = ConfigKey(
        None,
        "a key of the calls' gRPC metadata, such as `session-id`. Calls with the same value for this key go to the "
        "same member",
        details="The key must not begin with `grpc-` or end with `-bin`",
        fills={ServiceSpec: "affinity_key"},
    )
    same_host_first: ConfigKey[bool] = ConfigKey(
        False,
        "if true, calls go to the members on the client's own host, until those members are full",
        details="It cannot be combined with `affinityKey`",
        fills={ServiceSpec: "same_host_first"},
    )
    slow_start_seconds: ConfigKey[Seconds] = ConfigKey(
        0.0,
        "the time over which a new member's share of the calls grows to a full share. 0 gives it a full share at once",
        fills={ServiceSpec: "slow_start_s"},
    )
    request_capacity: ConfigKey[Capacity | None] = ConfigKey(
        None,
        "the number of calls that a member can work on at once, for members that do not report their capacity. "
        "Without this key, quaestor assumes 1 with a queue, and 4 without",
        details="`DiscoverTopServices` offers members without load reports only if this key is set",
        fills={ServiceSpec: "request_capacity"},
    )
    xds_retries: ConfigKey[XdsRetries] = ConfigKey(
        0,
        "above 0, it declares all calls of xDS clients idempotent, and allows each so many [retries](xds.md#retries), "
        "up to 4",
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
        "the number of [balancer processes](balancing.md#several-balancer-processes), or `auto` for one process per "
        "CPU",
        details="The processes share the port",
        fills={BalancerSpec: "frontends"},
    )
    certificate: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the PEM files with the certificate and the private key that turn on [TLS](security.md#tls) between clients "
        "and the balancer",
        fills={BalancerSpec: "certificate"},
    )
    private_key_file: ConfigKey[FileName | None] = ConfigKey(
        None, certificate.meaning, fills={BalancerSpec: "private_key_file"}
    )
    enforce_mutual_tls: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the balancer accepts only clients that present a certificate from a CA in `caCertificateFile`",
        fills={BalancerSpec: "enforce_mutual_tls"},
    )
    ca_certificate_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a PEM file with the CA certificates by which the balancer verifies clients and servers",
        default_text="the system's CAs",
        fills={BalancerSpec: "ca_certificate_file"},
    )
    service_response_timeout_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        2.0,
        "how long a server has to respond to the balancer. The balancer stops offering a server that takes longer",
        details="The balancer keeps offering a busy server if the service has no other",
        fills={BalancerSpec: "response_timeout_s"},
    )
    recently_used_timeout_seconds: ConfigKey[Seconds] = ConfigKey(
        5.0,
        "how long a location ranks lower after the balancer has given it to a client",
        details="The location ranks after other locations with the same load. With `ranking: original`, it ranks "
        "after all other locations",
        fills={BalancerSpec: "recently_used_timeout_s"},
    )
    ranking: ConfigKey[RankingName] = ConfigKey(
        "least_loaded",
        "how the balancer [orders the locations](balancing.md#ranking) that it returns: `least_loaded`, `original`, "
        "or a plug-in",
        details="A plug-in is the name of an entry point, or `package.module:Class`",
        fills={BalancerSpec: "ranking"},
    )
    load_report_max_age_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        60.0,
        "how long a load report stays valid. If a location's last report is older, its load counts as unknown",
        fills={BalancerSpec: "load_report_max_age_s"},
    )
    metrics: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "turns on the metrics of a balancer that runs without a cluster. It has the same keys as `metrics` in "
        "[`clusterConfig`](#clusterconfig)",
        section=MetricsKeys,
    )
    xds: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "turns on the control plane for [xDS clients](xds.md): `{port: 18000}`",
        fills={BalancerSpec: "xds"},
        section=XdsKeys,
    )
    dns: ConfigKey[Subsection | None] = ConfigKey(
        None, "turns on the [DNS server](dns.md): `{port: 5353}`", fills={BalancerSpec: "dns"}, section=DnsKeys
    )
    services: ConfigKey[Mapping[ScopedServiceName, Subsection]] = ConfigKey(
        {},
        "the [balancing settings](balancing.md) of individual services. Each key is a service's name, as `NAME` or "
        "`SCOPE/NAME`",
        details="An example is `{Greeter: {slowStartSeconds: 30}}`. `check` warns of a name that no agent offers. "
        "With etcd, other clusters may offer it, so `check` warns only if the name resembles one of an "
        "agent's services",
        fills={BalancerSpec: "services"},
        display=ValueDisplayStyle.BY_NAME,
        section=BalancingKeys,
    )
