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
    NestedConfigSection,
    NestedConfigSectionOrBoolean,
    Network,
    PageAddress,
    Port,
    PortRange,
    PositiveSeconds,
    ReceiverName,
    RestartCount,
    RetryCount,
    Seconds,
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
        "`package.module:Class`, a subclass of `quaestor_actors.actor.Actor`. quaestor finds it in its own "
        "environment, in PYTHONPATH, or in the configuration's directory",
        name="class",
        default_text="required",
        fills={ActorSpec: "class_name"},
        effect=ChangeEffect.REPLACE,
    )
    settings: ConfigKey[Mapping[str, object]] = ConfigKey(
        {},
        "the keyword arguments of the class",
        fills={ActorSpec: "settings"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.SECRET_BY_NAME,
    )
    hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts that run the actor, one on each. It needs `hosts` in `clusterConfig`",
        default_text="all with the required capabilities",
        fills={ActorSpec: "hosts"},
    )
    requires: ConfigKey[tuple[Capability, ...]] = ConfigKey(
        (),
        "the capabilities that a host needs, such as `[camera]`, besides those that the class requires. It needs "
        "`hosts` in `clusterConfig`",
        fills={ActorSpec: "requires"},
    )
    restart: ConfigKey[RestartType] = ConfigKey(
        RestartType.PERMANENT,
        "when the actor restarts: `permanent` always, `transient` except after `finish()`, `temporary` never",
        fills={ActorSpec: "restart"},
    )
    intensity: ConfigKey[RestartCount | None] = ConfigKey(
        None,
        "the cluster gives the actor up after more than this many restarts within the period",
        default_text="no limit",
        fills={Intensity: "limit"},
    )
    period_seconds: ConfigKey[PositiveSeconds] = ConfigKey(60.0, intensity.meaning, fills={Intensity: "period_s"})
    essential: ConfigKey[bool] = ConfigKey(
        False,
        "the cluster stops on this host with exit code 1 if the actor is given up",
        fills={ActorSpec: "essential"},
    )


class HostKeys(SectionKeys):
    """The keys of one of the `hosts` of `clusterConfig`."""

    address: ConfigKey[HostAddress | None] = ConfigKey(
        None,
        "in a host: the IPv4 address at which the other hosts reach it",
        default_text="required",
        fills={HostSpec: "address"},
        effect=ChangeEffect.REFUSE,
    )
    admin_port: ConfigKey[Port] = ConfigKey(
        ADMIN_PORT,
        "in a host: the [port](ports.md) of its actors. Its peers daemon has that port plus 100",
        fills={HostSpec: "admin_port"},
        effect=ChangeEffect.REFUSE,
    )
    capabilities: ConfigKey[tuple[Capability, ...]] = ConfigKey(
        (),
        "in a host: labels that [actors](#actors) may require, such as `[camera, gpu]`",
        fills={HostSpec: "capabilities"},
    )


class EtcdKeys(SectionKeys):
    """The keys of `etcd` in `clusterConfig`."""

    hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the names of the hosts that run etcd. The others only use it",
        default_text="all hosts, if there are at most five",
    )
    port: ConfigKey[Port] = ConfigKey(2379, "the port for clients", effect=ChangeEffect.REPLACE)
    peer_port: ConfigKey[Port | None] = ConfigKey(
        None,
        "the port at which the members of etcd reach each other",
        default_text="`port` plus 1",
        effect=ChangeEffect.REPLACE,
    )
    data_directory: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the [directory](etcd.md#data) with etcd's data and this host's certificate",
        default_text="`/var/lib/quaestor/CLUSTER/etcd-PORT` for root",
        effect=ChangeEffect.REPLACE,
    )
    lease_ttl_seconds: ConfigKey[LeaseSeconds] = ConfigKey(
        10.0, "the time after which the entries of a lost host vanish, from 2 to 3600"
    )
    executable_path: ConfigKey[FileName | None] = ConfigKey(
        None, "the program", default_text="the [machine's etcd](etcd.md#versions)", effect=ChangeEffect.REPLACE
    )
    command_line_arguments: ConfigKey[Arguments] = ConfigKey(
        "",
        "further arguments, such as `--quota-backend-bytes=8000000000`. They override the derived ones",
        effect=ChangeEffect.REPLACE,
    )


class MetricsKeys(SectionKeys):
    """The keys of `metrics` in `clusterConfig` or `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(
        None, "in `metrics`: the port", default_text="required", fills={MetricsSpec: "port"}
    )
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1",
        "in `metrics`: the address or host name to listen on. The endpoint has no authentication",
        fills={MetricsSpec: "host"},
    )


class ApiKeys(SectionKeys):
    """The keys of `api` in `clusterConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(None, "the port", default_text="required", fills={ApiSpec: "port"})
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1",
        "the address or host name to listen on. Set a certificate before you open it to a network",
        fills={ApiSpec: "host"},
    )
    host_names: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "further names by which clients reach it. It refuses requests with other names",
        fills={ApiSpec: "host_names"},
    )
    url: ConfigKey[PageAddress | None] = ConfigKey(
        None,
        "the address at which people open the page, such as `https://ops.example.org/quaestor/` behind a proxy. "
        "[Alerts](alerts.md#links) and `quaestor api --page` link to it, and its host counts as one of `hostNames`",
        default_text="the API's own address",
        fills={ApiSpec: "public_url"},
    )
    certificate: ConfigKey[FileName | None] = ConfigKey(
        None, "PEM files for [TLS](tls.md)", fills={ApiSpec: "certificate"}
    )
    private_key_file: ConfigKey[FileName | None] = ConfigKey(
        None, certificate.meaning, fills={ApiSpec: "private_key_file"}
    )
    tokens_file: ConfigKey[FileName | None] = ConfigKey(
        None, "a private file with the [tokens of clients](api.md#tokens)", fills={ApiSpec: "tokens_file"}
    )


class ClusterKeys(SectionKeys):
    """The keys of `clusterConfig`."""

    name: ConfigKey[Name | None] = ConfigKey(
        None,
        "the cluster's name in commands and paths",
        default_text="required",
        fills={ClusterSpec: "name"},
        effect=ChangeEffect.REFUSE,
    )
    heart_beat_interval_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        30.0,
        "the interval of health checks. gRPC servers also push each change at once",
        fills={ClusterSpec: "heartbeat_interval_s"},
    )
    member_response_time_out_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        5.0, "the deadline of one health check", fills={ClusterSpec: "response_timeout_s"}
    )
    member_max_shutdown_time_seconds: ConfigKey[Seconds] = ConfigKey(
        45.0, "the time from the stop signal to SIGKILL; 0 kills at once", fills={ClusterSpec: "shutdown_deadline_s"}
    )
    member_max_startup_retries: ConfigKey[RetryCount] = ConfigKey(
        25,
        "the cluster gives a member up after this many failed starts in a row",
        fills={ClusterSpec: "startup_retries"},
    )
    member_ports: ConfigKey[PortRange | None] = ConfigKey(
        None,
        "the [range](ports.md#ports-of-members) from which members without `ports` get theirs, such as `20000-20999`",
        default_text="any free port",
        fills={ClusterSpec: "member_ports"},
    )
    strategy: ConfigKey[Strategy] = ConfigKey(
        Strategy.ONE_FOR_ONE,
        "the agents that restart with one that gave up: `one_for_one` none, `one_for_all` all, `rest_for_one` those "
        "after it",
        fills={ClusterSpec: "strategy"},
    )
    intensity: ConfigKey[RestartCount] = ConfigKey(
        0,
        "the cluster restarts an agent that gave up, unless more than this many gave up within the period",
        fills={Intensity: "limit"},
    )
    period_seconds: ConfigKey[PositiveSeconds] = ConfigKey(60.0, intensity.meaning, fills={Intensity: "period_s"})
    auto_shutdown: ConfigKey[AutoShutdown] = ConfigKey(
        AutoShutdown.NEVER,
        "stops the cluster with exit code 0 when `any_significant` or `all_significant` agents have done their work",
        fills={ClusterSpec: "auto_shutdown"},
    )
    ca_certificate_file: ConfigKey[FileName | None] = ConfigKey(
        None, "the CA certificates for members, as PEM; see [TLS](tls.md)", default_text="the system's CAs"
    )
    log_level: ConfigKey[LogLevel] = ConfigKey(
        LogLevel.INFO,
        "the level of the cluster's own log: `debug`, `info`, `warning` or `error`",
        fills={ClusterSpec: "log_level"},
    )
    apply_changes: ConfigKey[ApplyChanges] = ConfigKey(
        ApplyChanges.AUTOMATIC,
        "when a [changed file](changes.md) takes effect: `automatic` when you save it, `manual` at `quaestor apply` "
        "or SIGHUP",
        fills={ClusterSpec: "apply_changes"},
    )
    failed_change: ConfigKey[FailedChange] = ConfigKey(
        FailedChange.ROLL_BACK,
        "the reaction to a [failed change](changes.md#when-a-change-fails): `roll_back` restores the last good "
        "configuration, `pause` leaves all members as they are",
        fills={ClusterSpec: "failed_change"},
    )
    hosts: ConfigKey[Mapping[HostLabel, NestedConfigSection]] = ConfigKey(
        {},
        "the machines of the cluster, by name: `{a1: {address: 10.0.0.7}}`",
        default_text="this machine alone",
        fills={ClusterSpec: "hosts"},
        display=ValueDisplayStyle.BY_NAME,
        section=HostKeys,
    )
    allowed_networks: ConfigKey[tuple[Network, ...]] = ConfigKey(
        (),
        "further addresses or networks that may connect to the actors, such as `10.0.0.0/24`",
        default_text="the hosts alone",
        fills={ClusterSpec: "allowed_networks"},
    )
    cookie_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the file with the secret that all hosts share",
        default_text="`QUAESTOR_COOKIE`",
        fills={ClusterSpec: "cookie_file"},
        effect=ChangeEffect.REFUSE,
    )
    etcd: ConfigKey[NestedConfigSectionOrBoolean] = ConfigKey(
        None,
        "`true` gives the cluster [its own etcd](etcd.md), with mutual TLS. A mapping has [its keys](#etcd)",
        section=EtcdKeys,
    )
    metrics: ConfigKey[NestedConfigSection | None] = ConfigKey(
        None,
        "the endpoint for [Prometheus](metrics.md): `{port: 9150}`",
        fills={ClusterSpec: "metrics"},
        section=MetricsKeys,
    )
    api: ConfigKey[NestedConfigSection | None] = ConfigKey(
        None, "the [HTTP API](#api): `{port: 5180}`", fills={ClusterSpec: "api"}, section=ApiKeys
    )
    notify: ConfigKey[Mapping[ReceiverName, NestedConfigSection]] = ConfigKey(
        {},
        "the [receivers of alerts](#notify), by name",
        fills={ClusterSpec: "notify"},
        display=ValueDisplayStyle.BY_NAME,
        section=NotifyKeys,
    )
    actors: ConfigKey[Mapping[ActorName, NestedConfigSection]] = ConfigKey(
        {},
        "[your own actors](#actors), by name",
        fills={ClusterSpec: "actors"},
        display=ValueDisplayStyle.BY_NAME,
        section=ActorKeys,
    )
