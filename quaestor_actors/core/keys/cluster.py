"""The keys of `clusterConfig`."""

# ruff: noqa: FBT003 - the first argument of a declaration is its default

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

from quaestor_actors.core.keys.declaration import ChangeEffect, ConfigKey, SectionKeys, ValueDisplayStyle
from quaestor_actors.core.keys.notify import NotifyKeys
from quaestor_actors.core.keys.value_types import (
    ActorName,
    Arguments,
    Capability,
    ClassName,
    FileName,
    HostAddress,
    HostLabel,
    HostName,
    LeaseSeconds,
    Name,
    Network,
    PageAddress,
    Port,
    PortRange,
    PositiveSeconds,
    ReceiverName,
    RestartCount,
    RetryCount,
    Seconds,
    Subsection,
    SubsectionOrBoolean,
)
from quaestor_actors.core.restart import AutoShutdown, Intensity, RestartType, Strategy
from quaestor_actors.core.spec import (
    ADMIN_PORT,
    ActorSpec,
    ApiSpec,
    ApplyChanges,
    ClusterSpec,
    FailedChange,
    HostSpec,
    MetricsSpec,
)


class LogLevel(StrEnum):
    """The lowest level of messages that the cluster writes to its own log."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class ActorKeys(SectionKeys):
    """The keys of one of the `actors` of `clusterConfig`."""

    class_name: ConfigKey[ClassName | None] = ConfigKey(
        None,
        "the actor's Python class, as `package.module:Class`",
        details="It is a subclass of `quaestor_actors.actor.Actor`. quaestor finds it in its own environment, in "
        "PYTHONPATH, or in the configuration's directory",
        name="class",
        default_text="required",
        fills={ActorSpec: "class_name"},
        effect=ChangeEffect.REPLACE,
    )
    settings: ConfigKey[Mapping[str, object]] = ConfigKey(
        {},
        "the keyword arguments with which quaestor creates an instance of the actor's class",
        fills={ActorSpec: "settings"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.SECRET_BY_NAME,
    )
    hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts that run the actor. Each of these hosts runs one instance",
        details="It needs `hosts` in `clusterConfig`",
        default_text="all hosts with the required capabilities",
        fills={ActorSpec: "hosts"},
    )
    requires: ConfigKey[tuple[Capability, ...]] = ConfigKey(
        (),
        "the `capabilities` that a host must have to run the actor, such as `[camera]`",
        details="The class may require further capabilities. The key needs `hosts` in `clusterConfig`",
        fills={ActorSpec: "requires"},
    )
    restart: ConfigKey[RestartType] = ConfigKey(
        RestartType.PERMANENT,
        "when quaestor restarts an actor that has stopped: `permanent` always, `transient` unless the actor has "
        "called `finish()`, and `temporary` never",
        fills={ActorSpec: "restart"},
    )
    intensity: ConfigKey[RestartCount | None] = ConfigKey(
        None,
        "the restart limit: the actor is given up if it needs more than `intensity` restarts within `periodSeconds`",
        default_text="no limit",
        fills={Intensity: "limit"},
    )
    period_seconds: ConfigKey[PositiveSeconds] = ConfigKey(60.0, intensity.meaning, fills={Intensity: "period_s"})
    essential: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the cluster stops on a host, with exit code 1, when the actor is given up there",
        fills={ActorSpec: "essential"},
    )


class HostKeys(SectionKeys):
    """The keys of one of the `hosts` of `clusterConfig`."""

    address: ConfigKey[HostAddress | None] = ConfigKey(
        None,
        "the IPv4 address at which the other hosts reach the host",
        default_text="required",
        fills={HostSpec: "address"},
        effect=ChangeEffect.REFUSE,
    )
    admin_port: ConfigKey[Port] = ConfigKey(
        ADMIN_PORT,
        "the [port](hosts.md#ports) on which the host's actors accept connections from other hosts and from commands",
        details="The host's peers daemon has that port plus 100",
        fills={HostSpec: "admin_port"},
        effect=ChangeEffect.REFUSE,
    )
    capabilities: ConfigKey[tuple[Capability, ...]] = ConfigKey(
        (),
        "labels of the host, such as `[camera, gpu]`. An [actor](#actors) can name them in `requires`",
        fills={HostSpec: "capabilities"},
    )


class EtcdKeys(SectionKeys):
    """The keys of `etcd` in `clusterConfig`."""

    hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts that run an etcd node. With more than five hosts, you must choose some",
        details="The other hosts only use etcd",
        default_text="all hosts, if there are at most five",
    )
    port: ConfigKey[Port] = ConfigKey(2379, "the port on which etcd serves its clients", effect=ChangeEffect.REPLACE)
    peer_port: ConfigKey[Port | None] = ConfigKey(
        None,
        "the port on which the etcd nodes connect to each other",
        default_text="`port` plus 1",
        effect=ChangeEffect.REPLACE,
    )
    data_directory: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the directory in which etcd [keeps its data](etcd.md#data)",
        details="It also holds this host's certificate",
        default_text="`/var/lib/quaestor/CLUSTER/etcd-PORT` for root",
        effect=ChangeEffect.REPLACE,
    )
    lease_ttl_seconds: ConfigKey[LeaseSeconds] = ConfigKey(
        10.0,
        "the time after which a lost host's lease in etcd expires. The host's locations then leave the registry, and "
        "its floating members move",
        details="It is from 2 to 3600",
    )
    executable_path: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the etcd program that the cluster runs",
        default_text="the [machine's etcd](etcd.md#versions)",
        effect=ChangeEffect.REPLACE,
    )
    command_line_arguments: ConfigKey[Arguments] = ConfigKey(
        "",
        "further arguments for etcd, which override the arguments that quaestor passes",
        details="An example is `--quota-backend-bytes=8000000000`",
        effect=ChangeEffect.REPLACE,
    )


class MetricsKeys(SectionKeys):
    """The keys of `metrics` in `clusterConfig` or `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port on which the metrics are served", default_text="required", fills={MetricsSpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1",
        "the address on which the metrics are served. The endpoint has no authentication",
        fills={MetricsSpec: "host"},
    )


class ApiKeys(SectionKeys):
    """The keys of `api` in `clusterConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "the port of the HTTP API and the web page", default_text="required", fills={ApiSpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1",
        "the address on which the API listens. Set `certificate` before you open the API to a network",
        fills={ApiSpec: "host"},
    )
    host_names: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "further host names by which clients may address the API in their requests",
        fills={ApiSpec: "host_names"},
    )
    url: ConfigKey[PageAddress | None] = ConfigKey(
        None,
        "the URL at which people open the web page. Alerts use it for their links",
        details="An example is `https://ops.example.org/quaestor/` behind a proxy. `quaestor api --page` also links "
        "to it, and its host counts as one of `hostNames`",
        default_text="the API's own address",
        fills={ApiSpec: "public_url"},
    )
    certificate: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the PEM files with the certificate and the private key that turn on [TLS](security.md#tls) for the API",
        fills={ApiSpec: "certificate"},
    )
    private_key_file: ConfigKey[FileName | None] = ConfigKey(
        None, certificate.meaning, fills={ApiSpec: "private_key_file"}
    )
    tokens_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a private file with the [tokens](api.md#tokens) by which clients of the API authenticate",
        fills={ApiSpec: "tokens_file"},
    )


class ClusterKeys(SectionKeys):
    """The keys of `clusterConfig`."""

    name: ConfigKey[Name | None] = ConfigKey(
        None,
        "the cluster's name. You pass it to `--cluster`, and it is part of the paths of the cluster's directories",
        default_text="required",
        fills={ClusterSpec: "name"},
        effect=ChangeEffect.REFUSE,
    )
    heart_beat_interval_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        30.0,
        "the time between two health checks of a member, for agents without `probeIntervalSeconds`",
        details="A gRPC server can also report each change of its health at once",
        fills={ClusterSpec: "heartbeat_interval_s"},
    )
    member_response_time_out_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        5.0,
        "how long a member has to answer a health check, for agents without `probeTimeoutSeconds`",
        fills={ClusterSpec: "response_timeout_s"},
    )
    member_max_shutdown_time_seconds: ConfigKey[Seconds] = ConfigKey(
        45.0,
        "how long a member has to exit after the stop signal, before it gets SIGKILL, for agents without "
        "`maxShutdownTimeSeconds`. 0 kills it at once",
        fills={ClusterSpec: "shutdown_deadline_s"},
    )
    member_max_startup_retries: ConfigKey[RetryCount] = ConfigKey(
        25,
        "the number of failed starts in a row after which quaestor [gives up](supervision.md#giving-up) a member, or "
        "`never`",
        fills={ClusterSpec: "startup_retries"},
        display=ValueDisplayStyle.LIMIT_OF_FAILURES,
    )
    member_ports: ConfigKey[PortRange | None] = ConfigKey(
        None,
        "the [range of ports](hosts.md#ports) from which members without fixed `ports` get their port, such as "
        "`20000-20999`",
        default_text="any free port",
        fills={ClusterSpec: "member_ports"},
    )
    strategy: ConfigKey[Strategy] = ConfigKey(
        Strategy.ONE_FOR_ONE,
        "which [other agents restart](supervision.md#strategies) when the cluster restarts an agent that was given "
        "up: no others (`one_for_one`), all others (`one_for_all`), or the later agents (`rest_for_one`)",
        fills={ClusterSpec: "strategy"},
    )
    intensity: ConfigKey[RestartCount] = ConfigKey(
        0,
        "the cluster restarts agents that were [given up](supervision.md#giving-up), at most `intensity` times within "
        "`periodSeconds`. With an `intensity` of 0, it does not restart them",
        fills={Intensity: "limit"},
    )
    period_seconds: ConfigKey[PositiveSeconds] = ConfigKey(60.0, intensity.meaning, fills={Intensity: "period_s"})
    auto_shutdown: ConfigKey[AutoShutdown] = ConfigKey(
        AutoShutdown.NEVER,
        "stops the cluster when any agent (`any_significant`) or every agent (`all_significant`) with "
        "`significant: true` has finished its work",
        details="The exit code is then 0",
        fills={ClusterSpec: "auto_shutdown"},
    )
    ca_certificate_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a PEM file with the [CA certificates](security.md#tls) by which quaestor verifies members that use TLS",
        default_text="the system's CAs",
    )
    log_level: ConfigKey[LogLevel] = ConfigKey(
        LogLevel.INFO,
        "the level of the cluster's own log: `debug`, `info`, `warning` or `error`",
        fills={ClusterSpec: "log_level"},
    )
    apply_changes: ConfigKey[ApplyChanges] = ConfigKey(
        ApplyChanges.AUTOMATIC,
        "when quaestor applies a [changed configuration file](changes.md): as soon as you save it (`automatic`), or "
        "only when you run `quaestor apply` (`manual`)",
        details="SIGHUP to the launcher also applies the file",
        fills={ClusterSpec: "apply_changes"},
    )
    failed_change: ConfigKey[FailedChange] = ConfigKey(
        FailedChange.ROLL_BACK,
        "what quaestor does when a [change fails](changes.md#when-a-change-fails): `roll_back` restores the last good "
        "configuration, and `pause` leaves all members as they are",
        fills={ClusterSpec: "failed_change"},
    )
    hosts: ConfigKey[Mapping[HostLabel, Subsection]] = ConfigKey(
        {},
        "the machines of the cluster, by name: `{a1: {address: 10.0.0.7}}`",
        default_text="this machine alone",
        fills={ClusterSpec: "hosts"},
        display=ValueDisplayStyle.BY_NAME,
        section=HostKeys,
    )
    allowed_networks: ConfigKey[tuple[Network, ...]] = ConfigKey(
        (),
        "further networks from which the actors accept connections, such as `10.0.0.0/24`",
        details="Single addresses are allowed too",
        default_text="only the hosts' addresses",
        fills={ClusterSpec: "allowed_networks"},
    )
    cookie_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the file with the [cookie](security.md#the-cookie), the secret that all hosts share",
        default_text="the cookie in `QUAESTOR_COOKIE`",
        fills={ClusterSpec: "cookie_file"},
        effect=ChangeEffect.REFUSE,
    )
    etcd: ConfigKey[SubsectionOrBoolean] = ConfigKey(
        None,
        "makes the cluster run [its own etcd](etcd.md). The value is `true`, or a mapping with [further keys](#etcd)",
        details="This etcd uses mutual TLS",
        section=EtcdKeys,
    )
    metrics: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "turns on the endpoint with [metrics for Prometheus](metrics.md): `{port: 9150}`",
        fills={ClusterSpec: "metrics"},
        section=MetricsKeys,
    )
    api: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "turns on the [HTTP API](#api) and the web page: `{port: 5180}`",
        fills={ClusterSpec: "api"},
        section=ApiKeys,
    )
    notify: ConfigKey[Mapping[ReceiverName, Subsection]] = ConfigKey(
        {},
        "the [receivers of alerts](#notify), by name",
        fills={ClusterSpec: "notify"},
        display=ValueDisplayStyle.BY_NAME,
        section=NotifyKeys,
    )
    actors: ConfigKey[Mapping[ActorName, Subsection]] = ConfigKey(
        {},
        "[your own actors](#actors), by name",
        details="A name begins with a letter, and must differ from each agent's name by more than its case",
        fills={ClusterSpec: "actors"},
        display=ValueDisplayStyle.BY_NAME,
        section=ActorKeys,
    )
