"""Builds the OpenTelemetry resource attributes that identify a member in its traces, metrics and logs.

https://opentelemetry.io/docs/specs/otel/resource/sdk/#specifying-resource-information-via-an-environment-variable and
https://opentelemetry.io/docs/specs/semconv/resource/#service say what they mean.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import quote

from quaestor_actors.core.member.process_tags import parse_agent_and_member

OTEL_ATTRIBUTES_VARIABLE: Final = "OTEL_RESOURCE_ATTRIBUTES"
_SERVICE_VARIABLE: Final = "OTEL_SERVICE_NAME"
"""It takes precedence over the attribute `service.name`."""
UNTRACED_VARIABLE: Final = "OTEL_PYTHON_GRPC_EXCLUDED_SERVICES"

_NEEDS_QUOTING: Final = re.compile(r"[^\w./~-]", re.ASCII)
_MEMBER_ATTRIBUTE: Final = "quaestor.member"
_OURS: Final = ("service.namespace", "service.instance.id", "host.name", _MEMBER_ATTRIBUTE, "quaestor.incarnation")
_UNTRACED_SERVICES: Final = (
    "grpc.health.v1.Health",
    "Quaestor.LoadReporting.LoadReportingGrpc",
    "xds.service.orca.v3.OpenRcaService",
)
"""Clusters, balancers and gRPC's clients call these all the time, and nobody searches traces for them.

Some of their methods would fail, because the interceptors for Python take every stream for a generator.
"""


def build_telemetry_variables(environment: Mapping[str, str], tag: str, *, host: str, instance: str) -> dict[str, str]:
    """Attributes that the environment already has stay. `instance` is a text that no other process has."""
    # The directory of the cluster, then what its supervisors write.
    directory, _, of_member = tag.rpartition("/agents/")
    agent, member = parse_agent_and_member(of_member)
    if not member:
        return {}
    given = environment.get(OTEL_ATTRIBUTES_VARIABLE, "")
    template, has_service_name = _build_attribute_template(given)
    values = (directory.rpartition("/")[2], instance, host, member, of_member.rsplit(" ", 2)[1])
    needs_quoting = _NEEDS_QUOTING.search("".join(values))
    named = {
        OTEL_ATTRIBUTES_VARIABLE: template.format(given, *(map(quote, values) if needs_quoting else values)),
        UNTRACED_VARIABLE: _add_untraced_services(environment.get(UNTRACED_VARIABLE, "")),
    }
    # An empty variable counts as unset.
    if not has_service_name and not environment.get(_SERVICE_VARIABLE):
        named[_SERVICE_VARIABLE] = agent
    return named


# A replacement waits for these functions, and their arguments seldom differ.
@lru_cache(maxsize=16)
def _build_attribute_template(given: str) -> tuple[str, bool]:
    """Return a format for the given attributes and the member's values, and whether the service is named already."""
    known = {item.partition("=")[0].strip() for item in given.split(",")}
    own = [f"{key}={{{number}}}" for number, key in enumerate(_OURS, 1) if key not in known]
    return ",".join(["{0}", *own] if given else own), "service.name" in known


@lru_cache(maxsize=16)
def _add_untraced_services(given: str) -> str:
    return ",".join(filter(None, dict.fromkeys((*given.split(","), *_UNTRACED_SERVICES))))


def strip_member_attributes(environment: Mapping[str, str]) -> Mapping[str, str]:
    """A cluster inherits them if a member of another cluster has launched it."""
    if OTEL_ATTRIBUTES_VARIABLE not in environment:
        return environment
    items = environment[OTEL_ATTRIBUTES_VARIABLE].split(",")
    if not any(item.startswith(f"{_MEMBER_ATTRIBUTE}=") for item in items):
        return environment
    left = ",".join(item for item in items if item.partition("=")[0].strip() not in _OURS)
    dropped = {OTEL_ATTRIBUTES_VARIABLE, _SERVICE_VARIABLE}
    others = {key: value for key, value in environment.items() if key not in dropped}
    return {**others, OTEL_ATTRIBUTES_VARIABLE: left} if left else others
