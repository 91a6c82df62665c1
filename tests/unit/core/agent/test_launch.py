"""The fingerprints of what members are started with: a member that an earlier version started is not restarted."""

from __future__ import annotations

from dataclasses import MISSING, fields, replace

import pytest

from quaestor_actors.core.agent import launch
from quaestor_actors.core.agent.launch import (
    LAUNCH_SPEC_FIELD_NAMES,
    LaunchSpec,
    build_launch_spec,
    compute_launch_fingerprints,
)
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.spec import AgentSpec, Floating

PLAIN = AgentSpec(agent_type="Worker", executable="/bin/worker")
FULL = AgentSpec(
    agent_type="Worker",
    executable="/opt/demo/worker",
    arguments="--port {Port} 'a b'",
    environment=(("A", "1"), ("B", "{HostName}")),
    working_directory="/srv",
    user="nobody",
    umask=0o27,
    rlimits=(("nofile", 1024), ("core", -1)),
    host_name="w1.example.com",
)
FLOATING = replace(FULL, process_count=3, floating=Floating(agent="Worker", count=3), numbers=(1, 3), tokens=(17, 42))


@pytest.mark.parametrize(
    ("agent", "recorded"),
    [
        (PLAIN, {"Worker/1": "d946c80fe0d779e1427f4fb9117988af"}),
        (AgentSpec(agent_type="Worker"), {"Worker/1": "5a47f1cf3deafa0d7581314f63d4a9bd"}),
        (
            replace(FULL, process_count=2, ports=(5161, 5162)),
            {"Worker/1": "af49024a0f8d321c26c93d304e49f062", "Worker/2": "d6258f927b7e97b19ac43acba5e4cf80"},
        ),
        (replace(FULL, release="/srv/releases/7"), {"Worker/1": "1775a6a8136987a384227a214ee9cc3d"}),
        (FLOATING, {"Worker/1": "5864fc8cdf0fb30c006646c1d08d6789", "Worker/3": "0c2bdd02ab0111528351405a9a245fc8"}),
        (replace(PLAIN, probe=ProbeSpec(kind=ProbeKind.NOTIFY)), {"Worker/1": "1d04e6a558d3972b4b5abe1f8faddcc3"}),
    ],
    ids=["plain", "built in", "full", "release", "floating", "notify"],
)
def test__fingerprint__is_the_one_that_state_files_hold(agent: AgentSpec, recorded: dict[str, str]) -> None:
    assert compute_launch_fingerprints(agent) == recorded


def test__new_field__changes_the_fingerprint_only_where_it_is_set(monkeypatch: pytest.MonkeyPatch) -> None:
    spec = build_launch_spec(PLAIN, 1)
    monkeypatch.setattr(launch, "_HASHED_WITHOUT_NAME", frozenset())
    with_release = replace(spec, release="/srv/1")
    assert spec.fingerprint == "d946c80fe0d779e1427f4fb9117988af"
    assert with_release.fingerprint != spec.fingerprint
    # The name tells two new fields with the same value apart.
    assert replace(spec, token=1).fingerprint != replace(spec, release=1).fingerprint  # type: ignore[arg-type]


def test__fields__that_are_new__have_a_default() -> None:
    needed = [each.name for each in fields(LaunchSpec) if each.default is MISSING]
    assert needed == [
        "agent_type",
        "executable",
        "arguments",
        "environment",
        "working_directory",
        "user",
        "umask",
        "rlimits",
        "host_name",
        "port",
    ]


def test__started_with__names_fields_of_an_agent() -> None:
    assert {each.name for each in fields(AgentSpec)} >= LAUNCH_SPEC_FIELD_NAMES


def test__launch_spec__has_exactly_the_fields_of_keys_that_replace_members() -> None:
    own = {each.name for each in fields(LaunchSpec)} - {"port", "token", "control_group", "number", "member_value"}
    own -= {"has_notify_socket", "watchdog_s", "only_main_may_notify", "is_notify_socket_abstract", "main_pid"}
    assert own == LAUNCH_SPEC_FIELD_NAMES - {"ports", "member_values"}, (
        "a key with ChangeEffect.REPLACE and a field of LaunchSpec need each other"
    )


def test__secrets__are_in_no_log() -> None:
    assert "A" in dict(build_launch_spec(FULL, 1).environment)
    assert "environment" not in repr(build_launch_spec(FULL, 1))
