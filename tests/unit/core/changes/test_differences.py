"""The values that differ between two specifications, as people and programs get them."""

from __future__ import annotations

import pickle
from dataclasses import replace
from typing import Any

import pytest

from quaestor_actors.core.changes.differences import ValueChange, describe_changes, diff_specs
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.restart import Intensity, RestartType
from quaestor_actors.core.spec import UNLIMITED, AgentSpec, Condition, OutputSpec, RecyclingSpec, RestartSpec

WORKER = AgentSpec(agent_type="Worker", executable="/bin/worker")
LONG = "--host 0.0.0.0 --config /etc/shop/production/app.yml --workers 2 --log-level info --timeout 30 --name shop"


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"startup_deadline_s": 20.0}, "startupWaitSeconds: 8 -> 20"),
        ({"startup_deadline_s": 0.5}, "startupWaitSeconds: 8 -> 0.5"),
        ({"output": OutputSpec(max_bytes=0)}, "logMaxMegabytes: 10 -> 0"),
        (
            {"recycling": RecyclingSpec(interval_s=5400.0, memory_bytes=512_000_000)},
            "recyclingIntervalHours: 0 -> 1.5; recyclingMemoryMegabytes: 0 -> 512",
        ),
        ({"umask": 0o27}, "umask: not set -> 027"),
        ({"rlimits": (("core", UNLIMITED),)}, "rlimits.core: not set -> unlimited"),
        ({"depends_on": (("Store", Condition.STARTED),)}, "dependsOn.Store: not set -> started"),
        ({"essential": True}, "essential: false -> true"),
        ({"ports": (5161, 5162, 5163, 5170)}, "ports: not set -> 5161-5163, 5170"),
        ({"service_names": ("Shop", "Cart")}, "serviceNames: not set -> Shop, Cart"),
        (
            {"restart": RestartSpec(type=RestartType.TRANSIENT, intensity=Intensity(limit=3, period_s=60.0))},
            "restart: permanent -> transient; intensity: not set -> 3; periodSeconds: not set -> 60",
        ),
        ({"arguments": "one\ntwo\x1b[2J"}, r"commandLineArguments: not set -> one\ntwo\x1b[2J"),
    ],
)
def test__change__has_the_name_and_unit_of_the_configuration(changes: dict[str, Any], text: str) -> None:
    assert describe_changes(diff_specs(WORKER, replace(WORKER, **changes))) == text


@pytest.mark.parametrize(
    ("after", "text"),
    [
        (LONG.replace("workers 2", "workers 4"), "… --workers 2 … -> … --workers 4 …"),
        (LONG.replace("production", "test"), "… --config /etc/shop/production… -> … --config /etc/shop/test…"),
        (
            LONG.replace("workers 2", "workers 4").replace("shop", "cart"),
            "… --config /etc/shop… --workers 2 … --name shop -> … --config /etc/cart… --workers 4 … --name cart",
        ),
        (f"{LONG} --fast", "… -> … --fast"),
        (LONG.replace("--workers 2 ", ""), "… --workers 2 … -> …"),
        (LONG.replace("production/app", "production/test"), "… --config …/app.yml … -> … --config …/test.yml …"),
        ("x" * 1000, f"{LONG} -> {'x' * 200}…"),
    ],
)
def test__long_value__is_cut_to_the_parts_that_differ(after: str, text: str) -> None:
    old, new = (replace(WORKER, arguments=arguments) for arguments in (LONG, after))
    changes = diff_specs(old, new)
    assert changes == (("commandLineArguments", LONG, after),)
    assert describe_changes(changes) == f"commandLineArguments: {text}"


def test__environment__shows_names_alone() -> None:
    old = replace(WORKER, environment=(("KEPT", "1"), ("LEVEL", "info"), ("OLD", "2")))
    new = replace(WORKER, environment=(("KEPT", "1"), ("LEVEL", "debug"), ("TOKEN", "3")), umask=0)
    changes = diff_specs(old, new)
    assert (
        describe_changes(changes)
        == "environmentVariables: LEVEL changed, OLD removed, TOKEN added; umask: not set -> 000"
    )
    assert changes[:3] == (
        ("environmentVariables.LEVEL", "***", "*** (new)"),
        ("environmentVariables.OLD", "***", None),
        ("environmentVariables.TOKEN", None, "*** (new)"),
    )


def test__secrets_in_commands__are_hidden() -> None:
    new = replace(WORKER, arguments="--token S3", probe=ProbeSpec(command="curl http://u:S3@h", path="/?token=S3"))
    assert "S3" not in repr(diff_specs(WORKER, new))


def test__changes__are_plain_data_for_processes_of_other_versions() -> None:
    new = replace(WORKER, arguments="-v", restart=RestartSpec(type=RestartType.TEMPORARY), environment=(("A", "b"),))
    changes: tuple[ValueChange, ...] = diff_specs(WORKER, new)
    assert len(changes) == 3
    assert b"quaestor" not in pickle.dumps(changes)
