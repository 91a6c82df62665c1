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
        "the actor's class, as `package.module:Class`",
        details="It is a subclass of `quaestor_actors.actor.Actor`. quaestor finds it in its own environment, in "
        "PYTHONPATH, or in the configuration's directory",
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
        "the hosts that run the actor, one on each",
        details="It needs `hosts` in `clusterConfig`",
        default_text="all with the required capabilities",
        fills={ActorSpec: "hosts"},
    )
    requires: ConfigKey[tuple[Capability, ...]] = ConfigKey(
        (),
        "the capabilities that a host needs, such as `[camera]`",
        details="The class may require further ones. It needs `hosts` in `clusterConfig`",
        fills={ActorSpec: "requires"},
    )
    restart: ConfigKey[RestartType] = ConfigKey(
        RestartType.PERMANENT,
        "`permanent` always restarts, `transient` except after `finish()`, `temporary` never",
        fills={ActorSpec: "restart"},
    )
    intensity: ConfigKey[RestartCount | None] = ConfigKey(
        None,
        "the actor is given up after more than this many restarts within the period",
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
        "the IPv4 address at which the other hosts reach it",
        default_text="required",
        fills={HostSpec: "address"},
        effect=ChangeEffect.REFUSE,
    )
    admin_port: ConfigKey[Port] = ConfigKey(
        ADMIN_PORT,
        "the [port](hosts.md#ports) of the host's actors",
        details="Its peers daemon has that port plus 100",
        fills={HostSpec: "admin_port"},
        effect=ChangeEffect.REFUSE,
    )
    capabilities: ConfigKey[tuple[Capability, ...]] = ConfigKey(
        (),
        "labels that [actors](#actors) may require, such as `[camera, gpu]`",
        fills={HostSpec: "capabilities"},
    )


class EtcdKeys(SectionKeys):
    """The keys of `etcd` in `clusterConfig`."""

    hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts that run etcd",
        details="The others only use it",
        default_text="all hosts, if there are at most five",
    )
    port: ConfigKey[Port] = ConfigKey(2379, "the port for clients", effect=ChangeEffect.REPLACE)
    peer_port: ConfigKey[Port | None] = ConfigKey(
        None,
        "the port between etcd's members",
        default_text="`port` plus 1",
        effect=ChangeEffect.REPLACE,
    )
    data_directory: ConfigKey[FileName | None] = ConfigKey(
        None,
        "etcd's [data directory](etcd.md#data)",
        details="It also holds this host's certificate",
        default_text="`/var/lib/quaestor/CLUSTER/etcd-PORT` for root",
        effect=ChangeEffect.REPLACE,
    )
    lease_ttl_seconds: ConfigKey[LeaseSeconds] = ConfigKey(
        10.0, "the time after which a lost host's entries vanish", details="It is from 2 to 3600"
    )
    executable_path: ConfigKey[FileName | None] = ConfigKey(
        None, "the program", default_text="the [machine's etcd](etcd.md#versions)", effect=ChangeEffect.REPLACE
    )
    command_line_arguments: ConfigKey[Arguments] = ConfigKey(
        "",
        "further arguments, which override quaestor's own",
        details="An example is `--quota-backend-bytes=8000000000`",
        effect=ChangeEffect.REPLACE,
    )


class MetricsKeys(SectionKeys):
    """The keys of `metrics` in `clusterConfig` or `loadBalancerConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(None, "the port", default_text="required", fills={MetricsSpec: "port"})
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1",
        "the address to listen on. The endpoint has no authentication",
        fills={MetricsSpec: "host"},
    )


class ApiKeys(SectionKeys):
    """The keys of `api` in `clusterConfig`."""

    port: ConfigKey[Port | None] = ConfigKey(None, "the port", default_text="required", fills={ApiSpec: "port"})
    host: ConfigKey[HostName] = ConfigKey(
        "127.0.0.1",
        "the address to listen on. Set a certificate before you open it to a network",
        fills={ApiSpec: "host"},
    )
    host_names: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "further host names that the API accepts in requests",
        fills={ApiSpec: "host_names"},
    )
    url: ConfigKey[PageAddress | None] = ConfigKey(
        None,
        "the address at which people open the page, for links in alerts",
        details="An example is `https://ops.example.org/quaestor/` behind a proxy. `quaestor api --page` also links "
        "to it, and its host counts as one of `hostNames`",
        default_text="the API's own address",
        fills={ApiSpec: "public_url"},
    )
    certificate: ConfigKey[FileName | None] = ConfigKey(
        None, "PEM files for [TLS](security.md#tls)", fills={ApiSpec: "certificate"}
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
        "the time between two health checks",
        details="gRPC servers also push each change at once",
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
        "a member is given up after this many failed starts in a row, or `never`",
        fills={ClusterSpec: "startup_retries"},
        display=ValueDisplayStyle.LIMIT_OF_FAILURES,
    )
    member_ports: ConfigKey[PortRange | None] = ConfigKey(
        None,
        "the [range](hosts.md#ports) for members without `ports`, such as `20000-20999`",
        default_text="any free port",
        fills={ClusterSpec: "member_ports"},
    )
    strategy: ConfigKey[Strategy] = ConfigKey(
        Strategy.ONE_FOR_ONE,
        "the agents that [restart with one that gave up](supervision.md#strategies)",
        details="`one_for_one` restarts no other, `one_for_all` all others, and `rest_for_one` those after it",
        fills={ClusterSpec: "strategy"},
    )
    intensity: ConfigKey[RestartCount] = ConfigKey(
        0,
        "how many times within the period the cluster restarts agents that gave up",
        fills={Intensity: "limit"},
    )
    period_seconds: ConfigKey[PositiveSeconds] = ConfigKey(60.0, intensity.meaning, fills={Intensity: "period_s"})
    auto_shutdown: ConfigKey[AutoShutdown] = ConfigKey(
        AutoShutdown.NEVER,
        "stops the cluster when `any_significant` or `all_significant` agents have done their work",
        details="The exit code is then 0",
        fills={ClusterSpec: "auto_shutdown"},
    )
    ca_certificate_file: ConfigKey[FileName | None] = ConfigKey(
        None, "the [CA certificates](security.md#tls) for members, as PEM", default_text="the system's CAs"
    )
    log_level: ConfigKey[LogLevel] = ConfigKey(
        LogLevel.INFO,
        "the level of the cluster's own log: `debug`, `info`, `warning` or `error`",
        fills={ClusterSpec: "log_level"},
    )
    apply_changes: ConfigKey[ApplyChanges] = ConfigKey(
        ApplyChanges.AUTOMATIC,
        "`automatic` applies a [changed file](changes.md) when you save it, `manual` at `quaestor apply`",
        details="SIGHUP also applies it",
        fills={ClusterSpec: "apply_changes"},
    )
    failed_change: ConfigKey[FailedChange] = ConfigKey(
        FailedChange.ROLL_BACK,
        "what follows a [failed change](changes.md#when-a-change-fails): `roll_back` or `pause`",
        details="`roll_back` restores the last good configuration, and `pause` leaves all members as they are",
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
        "further networks that may connect to the actors, such as `10.0.0.0/24`",
        details="Single addresses are allowed too",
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
    etcd: ConfigKey[SubsectionOrBoolean] = ConfigKey(
        None,
        "`true`, or [further keys](#etcd), for the cluster's [own etcd](etcd.md)",
        details="It uses mutual TLS",
        section=EtcdKeys,
    )
    metrics: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "the endpoint for [Prometheus](metrics.md): `{port: 9150}`",
        fills={ClusterSpec: "metrics"},
        section=MetricsKeys,
    )
    api: ConfigKey[Subsection | None] = ConfigKey(
        None, "the [HTTP API](#api): `{port: 5180}`", fills={ClusterSpec: "api"}, section=ApiKeys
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
