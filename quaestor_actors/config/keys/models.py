"""Every key of the two configuration files: its type and its default.

These models live only between YAML and the frozen specifications of `quaestor_actors.core.spec`. Every key has a
default: the checks find a required key that is missing, because they know its place in the file.
"""

from __future__ import annotations

import re
from enum import StrEnum
from functools import cache
from typing import Annotated, Final, get_origin

from pydantic import AfterValidator, BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel
from pydantic_core import PydanticCustomError

from quaestor_actors.config.keys.value_rules import (
    ActorName,
    Arguments,
    Capability,
    Capacity,
    Checks,
    ClassName,
    Command,
    Conditions,
    Domain,
    Endpoint,
    Factor,
    FileCount,
    FileName,
    FrontendCount,
    HeaderName,
    HeaderValue,
    HostAddress,
    HostLabel,
    HostName,
    Hours,
    LeaseSeconds,
    Limit,
    LimitName,
    MailAddress,
    Megabytes,
    MetadataKey,
    Name,
    Network,
    Part,
    Password,
    Period,
    Port,
    ProcessCount,
    Processors,
    ReceiverName,
    Restarts,
    Retries,
    Schedule,
    ScopedServiceName,
    Seconds,
    ServiceName,
    ShutdownWord,
    SignalName,
    SomeProcesses,
    Switch,
    TimeZone,
    Truth,
    Umask,
    UrlPath,
    UserName,
    VariableName,
    WebAddress,
    XdsRetries,
    word_of,
)
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.restart import AutoShutdown, RestartType, Strategy
from quaestor_actors.core.spec import ADMIN_PORT, ApplyChanges, FailedChange, IncidentKind, MissedRuns, OverlappingRuns

StrategyWord = Annotated[Strategy, word_of(Strategy)]
AutoShutdownWord = Annotated[AutoShutdown, word_of(AutoShutdown)]


_NAME = r"[A-Za-z_]\w*"
_RANKING_NAMES = rf"{_NAME}(?:[.-]\w+)*|{_NAME}(?:\.{_NAME})*:{_NAME}(?:\.{_NAME})*"


def _ranking_name(text: str) -> str:
    if not re.fullmatch(_RANKING_NAMES, text, re.ASCII):
        rule = "least_loaded, original, the name of an entry point or package.module:Class"
        raise PydanticCustomError("expected", "{what}", {"what": rule})
    return text


RankingName = Annotated[str, AfterValidator(_ranking_name)]
"""The rule checks the form of the name. Whether the ranking exists is checked later."""


class LogLevel(StrEnum):
    """The lowest level of messages that the cluster writes to its own log."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class Keys(BaseModel):
    """The keys of one mapping in a configuration file."""

    model_config = ConfigDict(extra="forbid", frozen=True, strict=True, alias_generator=to_camel)

    @classmethod
    def names(cls) -> tuple[str, ...]:
        """Return the keys in the spelling of the files."""
        return tuple(str(info.alias) for info in cls.model_fields.values())

    @classmethod
    @cache
    def lists(cls) -> frozenset[str]:
        """Return the keys that take a list, in the spelling of the files."""
        return frozenset(str(info.alias) for info in cls.model_fields.values() if get_origin(info.annotation) is tuple)

    def changed_keys(self) -> frozenset[str]:
        """Return the keys whose values differ from their defaults, in the spelling of the files."""
        fields = type(self).model_fields
        return frozenset(
            str(info.alias)
            for name, info in fields.items()
            if getattr(self, name) != info.get_default(call_default_factory=True, validated_data={})
        )


class ClusterKeys(Keys):
    """`clusterConfig`."""

    name: Name | None = None
    heart_beat_interval_seconds: Period = 30.0
    member_response_time_out_seconds: Period = 5.0
    member_max_shutdown_time_seconds: Seconds = 45.0
    member_max_startup_retries: Retries = 25
    strategy: StrategyWord = Strategy.ONE_FOR_ONE
    intensity: Restarts = 0
    period_seconds: Period = 60.0
    auto_shutdown: AutoShutdownWord = AutoShutdown.NEVER
    ca_certificate_file: FileName | None = None
    log_level: Annotated[LogLevel, word_of(LogLevel)] = LogLevel.INFO
    apply_changes: Annotated[ApplyChanges, word_of(ApplyChanges)] = ApplyChanges.AUTOMATIC
    failed_change: Annotated[FailedChange, word_of(FailedChange)] = FailedChange.ROLL_BACK
    hosts: dict[HostLabel, dict[str, object]] = Field(default_factory=dict)
    """Each value is read as `HostKeys`."""
    allowed_networks: tuple[Network, ...] = ()
    cookie_file: FileName | None = None
    etcd: Switch = None
    """Read as `EtcdKeys`."""
    metrics: dict[str, object] | None = None
    """Read as `MetricsKeys`."""
    api: dict[str, object] | None = None
    """Read as `ApiKeys`."""
    notify: dict[ReceiverName, dict[str, object]] = Field(default_factory=dict)
    """Each value is read as `NotifyKeys`."""
    actors: dict[ActorName, dict[str, object]] = Field(default_factory=dict)
    """Each value is read as `ActorKeys`."""


class ActorKeys(Keys):
    """One of the `actors` of `clusterConfig`."""

    class_name: Annotated[ClassName | None, Field(alias="class")] = None
    settings: dict[str, object] = Field(default_factory=dict)
    hosts: tuple[HostName, ...] = ()
    requires: tuple[Capability, ...] = ()
    restart: Annotated[RestartType, word_of(RestartType)] = RestartType.PERMANENT
    intensity: Restarts | None = None
    period_seconds: Period = 60.0
    essential: Truth = False


class HostKeys(Keys):
    """One of the `hosts` of `clusterConfig`."""

    address: HostAddress | None = None
    admin_port: Port = ADMIN_PORT
    capabilities: tuple[Capability, ...] = ()


class FloatingKeys(Keys):
    """`floating` of an agent."""

    count: SomeProcesses = 1
    spread: Truth = True
    prefer: tuple[HostName, ...] = ()


class EtcdKeys(Keys):
    """`etcd` of `clusterConfig`."""

    hosts: tuple[HostName, ...] = ()
    port: Port = 2379
    peer_port: Port | None = None
    data_directory: FileName | None = None
    lease_ttl_seconds: LeaseSeconds = 10.0
    executable_path: FileName | None = None
    command_line_arguments: Arguments = ""


class MetricsKeys(Keys):
    """`metrics` of `clusterConfig` or `loadBalancerConfig`."""

    port: Port | None = None
    host: HostName = "127.0.0.1"


class ApiKeys(Keys):
    """`api` of `clusterConfig`."""

    port: Port | None = None
    host: HostName = "127.0.0.1"
    host_names: tuple[HostName, ...] = ()
    certificate: FileName | None = None
    private_key_file: FileName | None = None
    tokens_file: FileName | None = None


class NotifyKeys(Keys):
    """One of the receivers in `notify` of `clusterConfig`."""

    program: Command = ""
    webhook: dict[str, object] | None = None
    """Read as `WebhookKeys`."""
    mail: dict[str, object] | None = None
    """Read as `MailKeys`."""
    secrets_file: FileName | None = None
    incidents: tuple[Annotated[IncidentKind, word_of(IncidentKind)], ...] = ()
    agents: tuple[Name, ...] = ()
    unhealthy_seconds: Seconds = 60.0


class WebhookKeys(Keys):
    """`webhook` of a receiver."""

    url: WebAddress | None = None
    headers: dict[HeaderName, HeaderValue] = Field(default_factory=dict)
    body: object = None


class MailKeys(Keys):
    """`mail` of a receiver."""

    host: HostName | None = None
    port: Port = 587
    sender: Annotated[MailAddress | None, Field(alias="from")] = None
    to: tuple[MailAddress, ...] = ()
    user: UserName | None = None
    password: Password = ""


class XdsKeys(Keys):
    """`xds` of `loadBalancerConfig`."""

    port: Port | None = None


class DnsKeys(Keys):
    """`dns` of `loadBalancerConfig`."""

    port: Port | None = None
    host: HostName = "127.0.0.1"
    domain: Domain = "quaestor"


class BalancingKeys(Keys):
    """One of the `services` of `loadBalancerConfig`."""

    affinity_key: MetadataKey | None = None
    same_host_first: Truth = False
    slow_start_seconds: Seconds = 0.0
    request_capacity: Capacity | None = None
    xds_retries: XdsRetries = 4


class AgentKeys(Keys):
    """One of `agents`, in either file."""

    agent_type: Name | None = None
    executable_path: FileName | None = None
    command_line_arguments: Arguments = ""
    environment_variables: dict[VariableName, str] = Field(default_factory=dict)
    env_file: tuple[FileName, ...] = ()
    process_count: ProcessCount = 1
    floating: dict[str, object] | None = None
    """Read as `FloatingKeys`."""
    ports: tuple[Port, ...] = ()
    host_name: HostName = "localhost"
    use_tls: Annotated[Truth, Field(alias="useTLS")] = False
    client_certificate: FileName | None = None
    client_private_key_file: FileName | None = None
    ca_certificate_file: FileName | None = None
    service_names: tuple[ServiceName, ...] = ()
    exclude_from_service_registry: Truth = False
    cluster_shutdown_action: ShutdownWord = "none"

    startup_wait_seconds: Period = 8.0
    start_concurrency: SomeProcesses | None = None
    depends_on: Conditions = Field(default_factory=dict)

    restart: Annotated[RestartType, word_of(RestartType)] = RestartType.PERMANENT
    strategy: StrategyWord = Strategy.ONE_FOR_ONE
    intensity: Restarts | None = None
    period_seconds: Period = 60.0
    auto_shutdown: AutoShutdownWord = AutoShutdown.NEVER
    significant: Truth = False
    essential: Truth = False
    backoff_initial_seconds: Seconds = 0.5
    backoff_factor: Factor = 2.0
    backoff_max_seconds: Seconds = 30.0
    backoff_jitter: Part = 0.1
    stable_seconds: Seconds = 30.0

    probe: Annotated[ProbeKind, word_of(ProbeKind)] = ProbeKind.GRPC
    probe_path: UrlPath = "/"
    probe_command: Command = ""
    probe_interval_seconds: Period | None = None
    probe_timeout_seconds: Period | None = None
    failure_threshold: Checks = 1
    max_busy_seconds: Period = 600.0

    stop_signal: SignalName = "SIGTERM"
    drain_seconds: Seconds = 10.0
    max_shutdown_time_seconds: Seconds | None = None

    recycling_interval_hours: Hours = 0.0
    recycling_memory_megabytes: Megabytes = 0
    max_unavailable: SomeProcesses = 1
    max_surge: ProcessCount | None = None
    never_run_twice: Truth = False
    settle_seconds: Seconds = 5.0

    schedule: Schedule | None = None
    time_zone: TimeZone | None = None
    missed_runs: Annotated[MissedRuns, word_of(MissedRuns)] = MissedRuns.SKIP
    overlapping_runs: Annotated[OverlappingRuns, word_of(OverlappingRuns)] = OverlappingRuns.SKIP
    max_run_seconds: Period | None = None

    working_directory: FileName | None = None
    user: str | None = None
    umask: Umask | None = None
    rlimits: dict[LimitName, Limit] = Field(default_factory=dict)
    memory_limit_megabytes: Megabytes = 0
    cpu_limit: Processors = 0.0
    log_max_megabytes: Megabytes = 10
    log_files: FileCount = 5

    endpoints: tuple[Endpoint, ...] = ()
    hosts: tuple[HostName, ...] = ()
    peer_port: Port | None = None
    data_directory: FileName | None = None
    lease_ttl_seconds: LeaseSeconds = 10.0
    store_user: UserName | None = None
    store_password_file: FileName | None = None


PROBE_KEYS: Final = {"probePath": ProbeKind.HTTP, "probeCommand": ProbeKind.EXEC}
"""The keys that belong to one kind of health check."""

JOB_KEYS: Final = frozenset({"timeZone", "missedRuns", "overlappingRuns", "maxRunSeconds"})
"""The keys of an agent that need `schedule`. A one-off step may have `maxRunSeconds` too."""

SERVICE_KEYS: Final = frozenset(
    {
        *("processCount", "ports", "serviceNames", "excludeFromServiceRegistry", "hostName"),
        *("useTLS", "clientCertificate", "clientPrivateKeyFile", "caCertificateFile"),
        *("probe", "probePath", "probeCommand", "probeIntervalSeconds", "probeTimeoutSeconds"),
        *("failureThreshold", "maxBusySeconds", "startupWaitSeconds", "startConcurrency", "drainSeconds"),
        *("restart", "strategy", "intensity", "periodSeconds", "autoShutdown", "significant", "essential"),
        *("backoffInitialSeconds", "backoffFactor", "backoffMaxSeconds", "backoffJitter", "stableSeconds"),
        *("recyclingIntervalHours", "recyclingMemoryMegabytes", "maxUnavailable", "maxSurge", "settleSeconds"),
        "neverRunTwice",
    }
)
"""The keys of an agent that have no meaning beside `schedule`."""


class LoadBalancerKeys(Keys):
    """`loadBalancerConfig`."""

    host_name: HostName = "localhost"
    port: Port = 5150
    frontends: FrontendCount = 1
    certificate: FileName | None = None
    private_key_file: FileName | None = None
    enforce_mutual_tls: Truth = False
    ca_certificate_file: FileName | None = None
    service_response_timeout_seconds: Period = 2.0
    recently_used_timeout_seconds: Seconds = 5.0
    ranking: RankingName = "least_loaded"
    load_report_max_age_seconds: Period = 60.0
    metrics: dict[str, object] | None = None
    """Read as `MetricsKeys`."""
    xds: dict[str, object] | None = None
    """Read as `XdsKeys`."""
    dns: dict[str, object] | None = None
    """Read as `DnsKeys`."""
    services: dict[ScopedServiceName, dict[str, object]] = Field(default_factory=dict)
    """Each value is read as `BalancingKeys`."""


KINDS: Final = tuple(Keys.__subclasses__())
"""The models of all mappings that have keys of their own."""
