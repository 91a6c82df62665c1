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
    BackoffFactor,
    Boolean,
    BooleanOrMapping,
    Capability,
    Capacity,
    CheckCount,
    ClassName,
    Command,
    Conditions,
    CpuCount,
    Domain,
    Endpoint,
    FileCount,
    FileName,
    Fraction,
    FrontendCount,
    HeaderName,
    HeaderValue,
    HostAddress,
    HostLabel,
    HostName,
    Hours,
    LeaseSeconds,
    MailAddress,
    Megabytes,
    MetadataKey,
    Name,
    Network,
    Password,
    Port,
    PositiveProcessCount,
    PositiveSeconds,
    ProcessCount,
    ReceiverName,
    RestartCount,
    RetryCount,
    RlimitName,
    RlimitValue,
    Schedule,
    ScopedServiceName,
    Seconds,
    ServiceName,
    ShutdownActionValue,
    SignalName,
    TimeZone,
    Umask,
    UrlPath,
    UserName,
    VariableName,
    WebAddress,
    XdsRetries,
    build_enum_validator,
)
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.restart import AutoShutdown, RestartType, Strategy
from quaestor_actors.core.spec import ADMIN_PORT, ApplyChanges, FailedChange, IncidentKind, MissedRuns, OverlappingRuns

StrategyValue = Annotated[Strategy, build_enum_validator(Strategy)]
AutoShutdownValue = Annotated[AutoShutdown, build_enum_validator(AutoShutdown)]


_IDENTIFIER_PATTERN = r"[A-Za-z_]\w*"
_DOTTED_NAME_PATTERN = rf"{_IDENTIFIER_PATTERN}(?:\.{_IDENTIFIER_PATTERN})*"
_RANKING_NAME_PATTERN = rf"{_IDENTIFIER_PATTERN}(?:[.-]\w+)*|{_DOTTED_NAME_PATTERN}:{_DOTTED_NAME_PATTERN}"


def _validate_ranking_name(text: str) -> str:
    if not re.fullmatch(_RANKING_NAME_PATTERN, text, re.ASCII):
        rule = "least_loaded, original, the name of an entry point or package.module:Class"
        raise PydanticCustomError("expected", "{what}", {"what": rule})
    return text


RankingName = Annotated[str, AfterValidator(_validate_ranking_name)]
"""The name of a ranking. Only its form is validated here; whether the ranking exists is checked later."""


class LogLevel(StrEnum):
    """The lowest level of messages that the cluster writes to its own log."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class SectionKeys(BaseModel):
    """The keys of one mapping in a configuration file."""

    model_config = ConfigDict(extra="forbid", frozen=True, strict=True, alias_generator=to_camel)

    @classmethod
    def list_key_names(cls) -> tuple[str, ...]:
        """Return the keys in the spelling of the files."""
        return tuple(str(info.alias) for info in cls.model_fields.values())

    @classmethod
    @cache
    def find_list_valued_keys(cls) -> frozenset[str]:
        """Return the keys that take a list, in the spelling of the files."""
        return frozenset(str(info.alias) for info in cls.model_fields.values() if get_origin(info.annotation) is tuple)

    def find_non_default_keys(self) -> frozenset[str]:
        """Return the keys whose values differ from their defaults, in the spelling of the files."""
        fields = type(self).model_fields
        return frozenset(
            str(info.alias)
            for name, info in fields.items()
            if getattr(self, name) != info.get_default(call_default_factory=True, validated_data={})
        )


class ClusterKeys(SectionKeys):
    """The keys of `clusterConfig`."""

    name: Name | None = None
    heart_beat_interval_seconds: PositiveSeconds = 30.0
    member_response_time_out_seconds: PositiveSeconds = 5.0
    member_max_shutdown_time_seconds: Seconds = 45.0
    member_max_startup_retries: RetryCount = 25
    strategy: StrategyValue = Strategy.ONE_FOR_ONE
    intensity: RestartCount = 0
    period_seconds: PositiveSeconds = 60.0
    auto_shutdown: AutoShutdownValue = AutoShutdown.NEVER
    ca_certificate_file: FileName | None = None
    log_level: Annotated[LogLevel, build_enum_validator(LogLevel)] = LogLevel.INFO
    apply_changes: Annotated[ApplyChanges, build_enum_validator(ApplyChanges)] = ApplyChanges.AUTOMATIC
    failed_change: Annotated[FailedChange, build_enum_validator(FailedChange)] = FailedChange.ROLL_BACK
    hosts: dict[HostLabel, dict[str, object]] = Field(default_factory=dict)
    """The hosts by name. Each value is read as `HostKeys`."""
    allowed_networks: tuple[Network, ...] = ()
    cookie_file: FileName | None = None
    etcd: BooleanOrMapping = None
    """The switch or the settings of the cluster's own etcd, read as `EtcdKeys`."""
    metrics: dict[str, object] | None = None
    """The settings of the metrics endpoint, read as `MetricsKeys`."""
    api: dict[str, object] | None = None
    """The settings of the HTTP API, read as `ApiKeys`."""
    notify: dict[ReceiverName, dict[str, object]] = Field(default_factory=dict)
    """The receivers of alerts by name. Each value is read as `NotifyKeys`."""
    actors: dict[ActorName, dict[str, object]] = Field(default_factory=dict)
    """The user's actors by name. Each value is read as `ActorKeys`."""


class ActorKeys(SectionKeys):
    """The keys of one of the `actors` of `clusterConfig`."""

    class_name: Annotated[ClassName | None, Field(alias="class")] = None
    settings: dict[str, object] = Field(default_factory=dict)
    hosts: tuple[HostName, ...] = ()
    requires: tuple[Capability, ...] = ()
    restart: Annotated[RestartType, build_enum_validator(RestartType)] = RestartType.PERMANENT
    intensity: RestartCount | None = None
    period_seconds: PositiveSeconds = 60.0
    essential: Boolean = False


class HostKeys(SectionKeys):
    """The keys of one of the `hosts` of `clusterConfig`."""

    address: HostAddress | None = None
    admin_port: Port = ADMIN_PORT
    capabilities: tuple[Capability, ...] = ()


class FloatingKeys(SectionKeys):
    """The keys of an agent's `floating`."""

    count: PositiveProcessCount = 1
    spread: Boolean = True
    prefer: tuple[HostName, ...] = ()


class EtcdKeys(SectionKeys):
    """The keys of `etcd` in `clusterConfig`."""

    hosts: tuple[HostName, ...] = ()
    port: Port = 2379
    peer_port: Port | None = None
    data_directory: FileName | None = None
    lease_ttl_seconds: LeaseSeconds = 10.0
    executable_path: FileName | None = None
    command_line_arguments: Arguments = ""


class MetricsKeys(SectionKeys):
    """The keys of `metrics` in `clusterConfig` or `loadBalancerConfig`."""

    port: Port | None = None
    host: HostName = "127.0.0.1"


class ApiKeys(SectionKeys):
    """The keys of `api` in `clusterConfig`."""

    port: Port | None = None
    host: HostName = "127.0.0.1"
    host_names: tuple[HostName, ...] = ()
    certificate: FileName | None = None
    private_key_file: FileName | None = None
    tokens_file: FileName | None = None


class NotifyKeys(SectionKeys):
    """The keys of one receiver in `notify` of `clusterConfig`."""

    program: Command = ""
    webhook: dict[str, object] | None = None
    """The settings of the webhook, read as `WebhookKeys`."""
    mail: dict[str, object] | None = None
    """The settings for mail, read as `MailKeys`."""
    secrets_file: FileName | None = None
    incidents: tuple[Annotated[IncidentKind, build_enum_validator(IncidentKind)], ...] = ()
    agents: tuple[Name, ...] = ()
    unhealthy_seconds: Seconds = 60.0


class WebhookKeys(SectionKeys):
    """The keys of a receiver's `webhook`."""

    url: WebAddress | None = None
    headers: dict[HeaderName, HeaderValue] = Field(default_factory=dict)
    body: object = None


class MailKeys(SectionKeys):
    """The keys of a receiver's `mail`."""

    host: HostName | None = None
    port: Port = 587
    sender: Annotated[MailAddress | None, Field(alias="from")] = None
    to: tuple[MailAddress, ...] = ()
    user: UserName | None = None
    password: Password = ""


class XdsKeys(SectionKeys):
    """The keys of `xds` in `loadBalancerConfig`."""

    port: Port | None = None


class DnsKeys(SectionKeys):
    """The keys of `dns` in `loadBalancerConfig`."""

    port: Port | None = None
    host: HostName = "127.0.0.1"
    domain: Domain = "quaestor"


class BalancingKeys(SectionKeys):
    """The keys of one of the `services` of `loadBalancerConfig`."""

    affinity_key: MetadataKey | None = None
    same_host_first: Boolean = False
    slow_start_seconds: Seconds = 0.0
    request_capacity: Capacity | None = None
    xds_retries: XdsRetries = 4


class AgentKeys(SectionKeys):
    """The keys of one of the `agents`, in either file."""

    agent_type: Name | None = None
    executable_path: FileName | None = None
    command_line_arguments: Arguments = ""
    environment_variables: dict[VariableName, str] = Field(default_factory=dict)
    env_file: tuple[FileName, ...] = ()
    process_count: ProcessCount = 1
    floating: dict[str, object] | None = None
    """The settings of a floating agent, read as `FloatingKeys`."""
    ports: tuple[Port, ...] = ()
    host_name: HostName = "localhost"
    use_tls: Annotated[Boolean, Field(alias="useTLS")] = False
    client_certificate: FileName | None = None
    client_private_key_file: FileName | None = None
    ca_certificate_file: FileName | None = None
    service_names: tuple[ServiceName, ...] = ()
    exclude_from_service_registry: Boolean = False
    cluster_shutdown_action: ShutdownActionValue = "none"

    startup_wait_seconds: PositiveSeconds = 8.0
    start_concurrency: PositiveProcessCount | None = None
    depends_on: Conditions = Field(default_factory=dict)

    restart: Annotated[RestartType, build_enum_validator(RestartType)] = RestartType.PERMANENT
    strategy: StrategyValue = Strategy.ONE_FOR_ONE
    intensity: RestartCount | None = None
    period_seconds: PositiveSeconds = 60.0
    auto_shutdown: AutoShutdownValue = AutoShutdown.NEVER
    significant: Boolean = False
    essential: Boolean = False
    backoff_initial_seconds: Seconds = 0.5
    backoff_factor: BackoffFactor = 2.0
    backoff_max_seconds: Seconds = 30.0
    backoff_jitter: Fraction = 0.1
    stable_seconds: Seconds = 30.0

    probe: Annotated[ProbeKind, build_enum_validator(ProbeKind)] = ProbeKind.GRPC
    probe_path: UrlPath = "/"
    probe_command: Command = ""
    probe_interval_seconds: PositiveSeconds | None = None
    probe_timeout_seconds: PositiveSeconds | None = None
    failure_threshold: CheckCount = 1
    max_busy_seconds: PositiveSeconds = 600.0

    stop_signal: SignalName = "SIGTERM"
    drain_seconds: Seconds = 10.0
    max_shutdown_time_seconds: Seconds | None = None

    recycling_interval_hours: Hours = 0.0
    recycling_memory_megabytes: Megabytes = 0
    max_unavailable: PositiveProcessCount = 1
    max_surge: ProcessCount | None = None
    never_run_twice: Boolean = False
    settle_seconds: Seconds = 5.0

    schedule: Schedule | None = None
    time_zone: TimeZone | None = None
    missed_runs: Annotated[MissedRuns, build_enum_validator(MissedRuns)] = MissedRuns.SKIP
    overlapping_runs: Annotated[OverlappingRuns, build_enum_validator(OverlappingRuns)] = OverlappingRuns.SKIP
    max_run_seconds: PositiveSeconds | None = None

    working_directory: FileName | None = None
    user: str | None = None
    umask: Umask | None = None
    rlimits: dict[RlimitName, RlimitValue] = Field(default_factory=dict)
    memory_limit_megabytes: Megabytes = 0
    cpu_limit: CpuCount = 0.0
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


class LoadBalancerKeys(SectionKeys):
    """The keys of `loadBalancerConfig`."""

    host_name: HostName = "localhost"
    port: Port = 5150
    frontends: FrontendCount = 1
    certificate: FileName | None = None
    private_key_file: FileName | None = None
    enforce_mutual_tls: Boolean = False
    ca_certificate_file: FileName | None = None
    service_response_timeout_seconds: PositiveSeconds = 2.0
    recently_used_timeout_seconds: Seconds = 5.0
    ranking: RankingName = "least_loaded"
    load_report_max_age_seconds: PositiveSeconds = 60.0
    metrics: dict[str, object] | None = None
    """The settings of the metrics endpoint, read as `MetricsKeys`."""
    xds: dict[str, object] | None = None
    """The settings of the xDS control plane, read as `XdsKeys`."""
    dns: dict[str, object] | None = None
    """The settings of the DNS server, read as `DnsKeys`."""
    services: dict[ScopedServiceName, dict[str, object]] = Field(default_factory=dict)
    """The balancing settings by service name. Each value is read as `BalancingKeys`."""


KEY_MODELS: Final = tuple(SectionKeys.__subclasses__())
"""The models of all mappings that have keys of their own."""
