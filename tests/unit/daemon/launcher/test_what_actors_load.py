"""What a launcher loads: all actors are forked from it, and each of them carries every module."""

from __future__ import annotations

import subprocess
import sys

import pytest

PROGRAM = """
import sys
import quaestor_actors.cli.commands.launch, quaestor_actors.cli.launcher
from quaestor_actors.daemon.root.child_plans import preload_actor_modules
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, ClusterSpec

probe = ProbeSpec(kind=ProbeKind(sys.argv[1]))
agent = AgentSpec(agent_type="A", executable="/a", probe=probe, use_tls="tls" in sys.argv)
balancer = BalancerSpec() if "balancer" in sys.argv else None
preload_actor_modules(ClusterSpec(name="c", agents=(agent,), balancer=balancer))
print("\\n".join(sys.modules))
"""

NEVER = {
    "importlib.metadata",
    "pydantic",
    "yaml",
    "quaestor_actors.actors.hosts.coordinator_actor",
    "quaestor_actors.actors.hosts.hosts_actor",
    "quaestor_actors.actors.metrics.metrics_actor",
    "quaestor_actors.actors.user_actor",
    "quaestor_actors.adapters.etcd.store",
    "quaestor_actors.adapters.members.etcd_start",
    "quaestor_actors.adapters.records.term_file",
    "quaestor_actors.core.follower",
    "quaestor_actors.core.registry.registrar",
    "quaestor_actors.daemon.launcher.hosts",
    "quaestor_actors.daemon.root.floating_agents",
    "quaestor_actors.transport.convention",
}
"""Modules for the configuration, other hosts, etcd and so on."""

ALWAYS = {
    "quaestor_actors.core.etcd.": {"agent", "flags"},
    "quaestor_actors.core.hosts.": {"capabilities", "finding", "grants", "member_choice", "near_names", "selector"},
}
"""All that one machine loads of these packages. It tells whether an agent is an etcd, and has names and messages."""

GRPC = {"grpc", "google.protobuf"}
TLS = {"cryptography.x509"}


@pytest.mark.parametrize(
    ("needs", "expected"),
    [(["none"], set()), (["none", "balancer"], GRPC), (["grpc"], GRPC), (["grpc", "tls"], GRPC | TLS)],
)
def test__launcher__loads_only_what_its_cluster_needs(needs: list[str], expected: set[str]) -> None:
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM, *needs], capture_output=True, text=True, timeout=60, check=True
    )
    loaded = set(ended.stdout.split())
    assert "quaestor_actors.daemon.root.root" in loaded
    assert NEVER & loaded == set()
    for package, modules in ALWAYS.items():
        assert {name.removeprefix(package) for name in loaded if name.startswith(package)} <= modules
    assert (GRPC | TLS) & loaded == expected
