"""The resource attributes that name a member, as OpenTelemetry's own SDK reads them."""

from __future__ import annotations

import pytest
from opentelemetry.sdk.resources import OTELResourceDetector

from quaestor_actors.core.member.telemetry import (
    UNTRACED_VARIABLE,
    build_telemetry_variables,
    strip_member_attributes,
)

MARK = "/run/user/7/quaestor/größe, 1=2/agents/Order Worker.json Order Worker/2 7 5161"
NAMED = {
    "service.name": "Order Worker",
    "service.namespace": "größe, 1=2",
    "service.instance.id": "one",
    "host.name": "a1",
    "quaestor.member": "Order Worker/2",
    "quaestor.incarnation": "7",
}


def named(environment: dict[str, str]) -> dict[str, str]:
    return {**environment, **build_telemetry_variables(environment, MARK, host="a1", instance="one")}


@pytest.mark.parametrize(
    ("given", "changed"),
    [
        ({}, {}),
        ({"OTEL_RESOURCE_ATTRIBUTES": "", "OTEL_SERVICE_NAME": ""}, {}),
        ({"OTEL_SERVICE_NAME": "shop"}, {"service.name": "shop"}),
        (
            {"OTEL_RESOURCE_ATTRIBUTES": "service.name=shop, host.name = b%201"},
            {"service.name": "shop", "host.name": "b 1"},
        ),
        ({"OTEL_RESOURCE_ATTRIBUTES": "deployment.environment=test"}, {"deployment.environment": "test"}),
    ],
)
def test__member__is_named_and_the_users_own_values_win(
    monkeypatch: pytest.MonkeyPatch, given: dict[str, str], changed: dict[str, str]
) -> None:
    for name, value in named(given).items():
        monkeypatch.setenv(name, value)
    assert OTELResourceDetector().detect().attributes == NAMED | changed


def test__services_of_the_cluster__are_excluded_beside_those_of_the_user() -> None:
    own = named({})[UNTRACED_VARIABLE]
    assert own.startswith("grpc.health.v1.Health,")
    assert named({UNTRACED_VARIABLE: "shop.Prices"})[UNTRACED_VARIABLE] == f"shop.Prices,{own}"
    assert named(named({}))[UNTRACED_VARIABLE] == own


def test__cluster_that_a_member_has_launched__does_not_have_its_name() -> None:
    users_own = {"OTEL_RESOURCE_ATTRIBUTES": "deployment.environment=test", "PATH": "/bin"}
    assert users_own.items() <= strip_member_attributes(named(users_own)).items()
    assert strip_member_attributes(named({})).keys() == {UNTRACED_VARIABLE}
    users_own = {"OTEL_RESOURCE_ATTRIBUTES": "service.namespace=shop", "OTEL_SERVICE_NAME": "shop"}
    assert strip_member_attributes(users_own) == users_own
