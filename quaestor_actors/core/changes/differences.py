"""The values that differ between two specifications, under the names and in the units of the configuration files."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import MISSING, Field, dataclass, fields, is_dataclass, replace
from difflib import SequenceMatcher
from enum import Enum
from itertools import groupby
from typing import Any, Final

from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.restart import Backoff, Intensity
from quaestor_actors.core.secrets.configuration_masking import (
    MASK,
    NEW_MASK,
    is_base64_key_tail,
    mask_secrets_in_change,
)
from quaestor_actors.core.spec import (
    BYTES_PER_MEGABYTE,
    KEY_VALUE_STORE,
    SECONDS_PER_HOUR,
    UNLIMITED,
    ActorSpec,
    AgentSpec,
    ApiSpec,
    BalancerSpec,
    ClusterSpec,
    DnsSpec,
    Floating,
    HostSpec,
    JobSpec,
    MailSpec,
    MetricsSpec,
    OutputSpec,
    ReceiverSpec,
    RecyclingSpec,
    RestartSpec,
    ServiceSpec,
    StopSpec,
    StoreSpec,
    WebhookSpec,
    XdsSpec,
)

PlainValue = str | int | float | tuple[str | int, ...] | None
ValueChange = tuple[str, PlainValue, PlainValue]
"""A key of the configuration files, and its value before and after; None: it is not set. `MASK` replaces secrets."""

_MAX_UNABRIDGED_LENGTH: Final = 30
"""The length up to which a text is shown whole."""
_MAX_EQUAL_PART_LENGTH: Final = 12
"""The length up to which the equal parts of longer texts are shown."""
_MAX_TEXT_LENGTH: Final = 200

_TEXT_PART_PATTERN: Final = re.compile(r"\s+|/?[^\s/]+|/")
"""The parts of a text that differ or not: words, and the steps of a path."""


@dataclass(frozen=True, slots=True)
class _Secret:
    value: object


class _CommandLine(str):
    """A text that may contain passwords."""

    __slots__ = ()


def _wrap_secrets(values: Iterable[tuple[str, object]] | Mapping[str, object]) -> dict[str, _Secret]:
    return {name: _Secret(value) for name, value in dict(values).items()}


def _wrap_env_file_variables(variables: Iterable[tuple[str, str]]) -> dict[str, _Secret]:
    named = [(name, value) for name, value in variables if not is_base64_key_tail(name, value)]
    rests = tuple(sorted({*variables} - {*named}))
    return _wrap_secrets([*named, *([(MASK, rests)] if rests else [])])


def _format_rlimits(limits: Iterable[tuple[str, int]]) -> dict[str, str | int]:
    return {name: "unlimited" if limit == UNLIMITED else limit for name, limit in limits}


def _index_by_type(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    """Return agents by name; the second one of a type is `Worker[1]`."""
    named: dict[str, AgentSpec] = {}
    for agent in agents:
        alike = sum(each.agent_type == agent.agent_type for each in named.values())
        named[f"{agent.agent_type}[{alike}]" if alike else agent.agent_type] = agent
    return named


def _index_static_agents(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    # These have no processes: their count is derived from their ports.
    return _index_by_type(replace(agent, process_count=1) for agent in agents)


def _index_stores(stores: Sequence[StoreSpec]) -> dict[str, StoreSpec]:
    return {f"{KEY_VALUE_STORE}[{at}]" if at else KEY_VALUE_STORE: store for at, store in enumerate(stores)}


def _simplify_number(value: float) -> float:
    return int(value) if value == int(value) else value


def _to_hours(seconds: float) -> float:
    return _simplify_number(seconds / SECONDS_PER_HOUR)


def _to_megabytes(number: int) -> float:
    return _simplify_number(number / BYTES_PER_MEGABYTE)


KeyMapping = str | tuple[str, Callable[[Any], Any]] | None

CONFIG_KEYS_BY_FIELD: Final[Mapping[type, Mapping[str, KeyMapping]]] = {
    ClusterSpec: {
        "name": "name",
        "hosts": ("hosts", lambda hosts: {host.name: host for host in hosts}),
        "host": "--host",
        "allowed_networks": "allowedNetworks",
        "cookie_file": "cookieFile",
        "heartbeat_interval_s": "heartBeatIntervalSeconds",
        "response_timeout_s": "memberResponseTimeOutSeconds",
        "shutdown_deadline_s": "memberMaxShutdownTimeSeconds",
        "startup_retries": "memberMaxStartupRetries",
        "strategy": "strategy",
        "intensity": "",
        "auto_shutdown": "autoShutdown",
        "log_level": "logLevel",
        "apply_changes": "applyChanges",
        "failed_change": "failedChange",
        "agents": ("", _index_by_type),
        "actors": ("actors", lambda actors: {actor.name: actor for actor in actors}),
        "balancer": "loadBalancerConfig",
        "static_agents": ("", _index_static_agents),
        "stores": ("", _index_stores),
        "metrics": "metrics",
        "api": "api",
        "notify": ("notify", lambda receivers: {receiver.name: receiver for receiver in receivers}),
    },
    HostSpec: {"name": None, "address": "address", "admin_port": "adminPort", "capabilities": "capabilities"},
    MetricsSpec: {"port": "port", "host": "host"},
    ApiSpec: {
        "port": "port",
        "host": "host",
        "host_names": "hostNames",
        "certificate": "certificate",
        "private_key_file": "privateKeyFile",
        "tokens_file": "tokensFile",
    },
    ReceiverSpec: {
        "name": None,
        "program": ("program", lambda words: _CommandLine(shlex.join(words))),
        "webhook": "webhook",
        "mail": "mail",
        "secrets_file": "secretsFile",
        "incidents": "incidents",
        "agents": "agents",
        "unhealthy_s": "unhealthySeconds",
    },
    # Addresses of webhooks are secrets, as those of Slack.
    WebhookSpec: {"url": ("url", _Secret), "headers": ("headers", _wrap_secrets), "body": ("body", _Secret)},
    MailSpec: {"host": "host", "port": "port", "sender": "from", "to": "to", "user": "user", "password": "password"},
    StoreSpec: {
        "endpoints": ("endpoints", lambda endpoints: tuple(join_address(*each) for each in endpoints)),
        "use_tls": "useTLS",
        "tls": "",
        "user": "storeUser",
        "password_file": "storePasswordFile",
        "lease_ttl_s": "leaseTtlSeconds",
    },
    ClientTls: {
        "ca_certificate_file": "caCertificateFile",
        "client_certificate": "clientCertificate",
        "client_private_key_file": "clientPrivateKeyFile",
    },
    AgentSpec: {
        "agent_type": None,
        "executable": "executablePath",
        "arguments": ("commandLineArguments", _CommandLine),
        "environment": ("environmentVariables", _wrap_secrets),
        "process_count": "processCount",
        "hosts": "hosts",
        "floating": "floating",
        "numbers": None,
        "tokens": None,
        "ports": "ports",
        "host_name": "hostName",
        "use_tls": "useTLS",
        "tls": "",
        "service_names": "serviceNames",
        "working_directory": "workingDirectory",
        "user": "user",
        "umask": ("umask", "{:03o}".format),
        "rlimits": ("rlimits", _format_rlimits),
        "output": "",
        "probe": "",
        "startup_deadline_s": "startupWaitSeconds",
        "start_concurrency": "startConcurrency",
        "depends_on": ("dependsOn", dict),
        "restart": "",
        "stop": "",
        "recycling": "",
        "essential": "essential",
        "significant": "significant",
        "exclude_from_registry": "excludeFromServiceRegistry",
        "shutdown_action": "clusterShutdownAction",
        "memory_limit_bytes": ("memoryLimitMegabytes", _to_megabytes),
        "cpu_limit": "cpuLimit",
        "release": "release",
        "secrets": ("envFile", _wrap_env_file_variables),
        "missing_env_file": "missing envFile",
        "job": "",
        "never_run_twice": "neverRunTwice",
        "max_run_s": "maxRunSeconds",
    },
    JobSpec: {
        "schedule": "schedule",
        "time_zone": "timeZone",
        "missed": "missedRuns",
        "overlapping": "overlappingRuns",
        "max_run_s": "maxRunSeconds",
    },
    Floating: {"agent": None, "count": "count", "spread": "spread", "prefer": "prefer"},
    OutputSpec: {"max_bytes": ("logMaxMegabytes", _to_megabytes), "files": "logFiles"},
    ProbeSpec: {
        "kind": "probe",
        "path": ("probePath", _CommandLine),
        "command": ("probeCommand", _CommandLine),
        "interval_s": "probeIntervalSeconds",
        "timeout_s": "probeTimeoutSeconds",
        "failure_threshold": "failureThreshold",
        "busy_s": "maxBusySeconds",
    },
    RestartSpec: {
        "type": "restart",
        "strategy": "strategy",
        "intensity": "",
        "backoff": "",
        "auto_shutdown": "autoShutdown",
    },
    Intensity: {"limit": "intensity", "period_s": "periodSeconds"},
    Backoff: {
        "initial_s": "backoffInitialSeconds",
        "factor": "backoffFactor",
        "cap_s": "backoffMaxSeconds",
        "jitter": "backoffJitter",
        "stable_s": "stableSeconds",
    },
    StopSpec: {"signal": "stopSignal", "drain_s": "drainSeconds", "deadline_s": "maxShutdownTimeSeconds"},
    RecyclingSpec: {
        "interval_s": ("recyclingIntervalHours", _to_hours),
        "memory_bytes": ("recyclingMemoryMegabytes", _to_megabytes),
        "max_unavailable": "maxUnavailable",
        "max_surge": "maxSurge",
        "settle_s": "settleSeconds",
    },
    ActorSpec: {
        "name": None,
        "class_name": "class",
        "folder": "folder",
        "settings": ("settings", _wrap_secrets),
        "hosts": "hosts",
        "requires": "requires",
        "restart": "restart",
        "intensity": "",
        "essential": "essential",
        "release": "release",
    },
    BalancerSpec: {
        "host_name": "hostName",
        "port": "port",
        "frontends": "frontends",
        "certificate": "certificate",
        "private_key_file": "privateKeyFile",
        "enforce_mutual_tls": "enforceMutualTls",
        "ca_certificate_file": "caCertificateFile",
        "response_timeout_s": "serviceResponseTimeoutSeconds",
        "recently_used_timeout_s": "recentlyUsedTimeoutSeconds",
        "ranking": "ranking",
        "load_report_max_age_s": "loadReportMaxAgeSeconds",
        "xds": "xds",
        "dns": "dns",
        "agents": ("", _index_static_agents),
        "services": ("services", lambda services: {service.name: service for service in services}),
    },
    ServiceSpec: {
        "name": None,
        "affinity_key": "affinityKey",
        "same_host_first": "sameHostFirst",
        "slow_start_s": "slowStartSeconds",
        "request_capacity": "requestCapacity",
        "xds_retries": "xdsRetries",
    },
    XdsSpec: {"port": "port"},
    DnsSpec: {"port": "port", "host": "host", "domain": "domain"},
}
"""The key for each field of a specification, and a function that turns its value into the one of the file.

An empty key: the keys of the field's own fields stand beside the others. None: the value is in no file. `release` and
`folder` are no keys either, but people know them: the directory behind a link, and the one with the configuration.
"""


def diff_specs(
    old: Any, new: Any, *, without: Container[str] = (), only: Container[str] | None = None
) -> tuple[ValueChange, ...]:
    """Return the values that differ between two specifications of one class.

    Args:
        old: the previous one.
        new: the new one.
        without: fields that do not count.
        only: the fields that count; None: all.
    """
    chosen = (each for each in fields(new) if each.name not in without and (only is None or each.name in only))
    return tuple(change for each in chosen for change in _diff_field("", each, old, new))


def _diff_field(path: str, field: Field[Any], old: Any, new: Any) -> Iterator[ValueChange]:
    """Yield the changes in one field of two specifications; one of them may be None."""
    if not field.compare or (key := CONFIG_KEYS_BY_FIELD[type(old if new is None else new)][field.name]) is None:
        return
    before, after = (_get_default(field) if spec is None else getattr(spec, field.name) for spec in (old, new))
    if before == after:
        return
    name, translated = (key, None) if isinstance(key, str) else key
    if translated is not None:
        before, after = (None if value is None else translated(value) for value in (before, after))
    yield from _diff_values(".".join(filter(None, (path, name))), before, after)


def _get_default(field: Field[Any]) -> Any:
    if field.default_factory is not MISSING:
        return field.default_factory()
    return None if field.default is MISSING else field.default


def _diff_values(path: str, before: Any, after: Any) -> Iterator[ValueChange]:
    one = before if after is None else after
    if before == after:
        return
    if isinstance(one, _Secret):
        yield path, None if before is None else MASK, None if after is None else NEW_MASK
    elif isinstance(one, _CommandLine):
        yield path, *mask_secrets_in_change(before or "", after or "")
    elif isinstance(one, Mapping):
        before, after = before or {}, after or {}
        for name in {**before, **after}:
            yield from _diff_values(f"{path}.{name}" if path else name, before.get(name), after.get(name))
    elif is_dataclass(one):
        for field in fields(one):
            yield from _diff_field(path, field, before, after)
    else:
        yield path, _to_plain_value(before), _to_plain_value(after)


def _to_plain_value(value: Any) -> PlainValue:
    """Return a value that processes of every version can read."""
    if isinstance(value, float):
        return _simplify_number(value)
    plain: PlainValue = value.value if isinstance(value, Enum) else value
    return plain


def describe_changes(changes: Iterable[ValueChange]) -> str:
    """Return changes as a text for people. Of long values it has only the parts that differ."""
    texts = []
    for mapping, group in groupby(changes, key=_find_secret_mapping):
        if mapping:
            names = ", ".join(
                f"{key.removeprefix(mapping + '.')} {_describe_secret_change(*values)}" for key, *values in group
            )
            texts.append(f"{mapping}: {names}")
        else:
            texts += [
                f"{key}: {_format_difference(_format_value(before), _format_value(after))}"
                for key, before, after in group
            ]
    return "; ".join(texts)


def _find_secret_mapping(change: ValueChange) -> str:
    """Return the key of the mapping that has a changed secret, e.g. `environmentVariables`; empty: it is no secret."""
    key, before, after = change
    return key.rpartition(".")[0] if {before, after} <= {None, MASK, NEW_MASK} else ""


def _describe_secret_change(before: PlainValue, after: PlainValue) -> str:
    if before is None:
        return "added"
    return "removed" if after is None else "changed"


def _format_value(value: PlainValue) -> str:
    match value:
        case bool():
            return "true" if value else "false"
        case None | "" | ():
            return "not set"
        case (int(), *_):
            return format_ranges(int(each) for each in value)
        case tuple():
            return ", ".join(map(str, value))
        case _:
            text = str(value)
            return text if text.isprintable() else "".join(map(_escape_unprintable, text))


def _escape_unprintable(character: str) -> str:
    return character if character.isprintable() else character.encode("unicode_escape").decode()


def format_ranges(numbers: Iterable[int]) -> str:
    """Return numbers as a short text: `1-3, 7`."""
    found: list[list[int]] = []
    for number in numbers:
        if found and number == found[-1][-1] + 1:
            found[-1][1:] = [number]
        else:
            found.append([number])
    return ", ".join("-".join(map(str, each)) for each in found)


def _format_difference(before: str, after: str) -> str:
    if max(len(before), len(after)) > _MAX_UNABRIDGED_LENGTH:
        before, after = _abridge_equal_parts(before, after)
    return f"{before} -> {after}"


def _abridge_equal_parts(before: str, after: str) -> tuple[str, str]:
    """Return two texts without most of their equal parts. The name of an option stays before its value."""
    old, new = _TEXT_PART_PATTERN.findall(before), _TEXT_PART_PATTERN.findall(after)
    abridged = ["", ""]
    for tag, start, end, new_start, new_end in SequenceMatcher(None, old, new).get_opcodes():
        parts = "".join(old[start:end]), "".join(new[new_start:new_end])
        if tag == "equal" and len(parts[0]) > _MAX_EQUAL_PART_LENGTH:
            space = " " if start and old[start].isspace() else ""
            # A space, or nothing, follows a complete word.
            is_begun = "".join((*old[end : end + 1], *new[new_end : new_end + 1])).strip()
            parts = (space + (_extract_context(old[start:end]) if is_begun else "…"),) * 2
        abridged = [text + part for text, part in zip(abridged, parts, strict=True)]
    before, after = (text.replace("… …", "…") for text in abridged)
    return _truncate_text(before), _truncate_text(after)


def _truncate_text(text: str) -> str:
    return text if len(text) <= _MAX_TEXT_LENGTH else f"{text[:_MAX_TEXT_LENGTH]}…"


def _extract_context(equal: Sequence[str]) -> str:
    """Return the end of equal parts that helps to understand the difference behind them: `… --db postgres:/`."""
    word = next((at for at in range(len(equal), 0, -1) if equal[at - 1].isspace()), 0)
    option = word - 2 if word > 1 and equal[word - 2].startswith("-") else word
    begun = "".join(equal[word:])
    if len(begun) > _MAX_EQUAL_PART_LENGTH:
        begun = "…"
        if option == word:
            return begun
    return f"{'… ' if option else ''}{''.join(equal[option:word])}{begun}"
