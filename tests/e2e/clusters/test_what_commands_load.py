"""What a command imports: each module takes a millisecond or so, and who asks at night waits for all of them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from testbed.cluster import Cluster
from testbed.waiting import wait_until

PROGRAM = """
import sys
from quaestor_actors.cli.main import main
try:
    main()
finally:
    print("\\n".join(sys.modules), file=sys.stderr)
"""


def loaded_by(cluster: Cluster, *arguments: str, handover: str = "off") -> set[str]:
    """Return the names of all modules that the process of a command has loaded when it ends."""
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM, *arguments],
        env={**cluster.environment, "QUAESTOR_HANDOVER": handover},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    return set(ended.stderr.split())


def test__status__loads_neither_grpc_nor_the_machines(shared: Cluster) -> None:
    loaded = loaded_by(shared, "status")
    assert "quaestor_actors.actors.messages.view" in loaded
    heavy = {"grpc", "yaml", "pydantic", "psutil"}
    assert heavy & loaded == set()
    # Neither by its own imports nor with what the root answers.
    ours = {name for name in loaded if name.startswith("quaestor_actors.")}
    assert {"quaestor_actors.core.tree.child_actors", "quaestor_actors.core.spec"} & ours == set()
    assert {"quaestor_actors.actors.messages.launcher", "quaestor_actors.cli.terminal.watch_mode"} & ours == set()
    # No cluster has left members, so nobody looks at every process of the machine.
    assert "quaestor_actors.adapters.members.membership" not in ours


def test__status_that_the_launcher_runs__loads_next_to_nothing_itself(shared: Cluster) -> None:
    def found() -> set[str] | None:
        loaded = loaded_by(shared, "status", handover="")
        # On a very busy machine the launcher may be too late, and the command runs in its own process.
        return None if "quaestor_actors.cli.dispatch" in loaded else loaded

    loaded = wait_until(found, what="the launcher to run a command") or set()
    assert {name for name in loaded if name.startswith("quaestor_actors.")} == {
        "quaestor_actors.cli",
        "quaestor_actors.cli.handover",
        "quaestor_actors.cli.main",
        "quaestor_actors.util",
        "quaestor_actors.util.process_stat",
        "quaestor_actors.util.system_calls",
    }
    assert {"click", "json", "socket"} & loaded == set()


LAUNCHER_PROGRAM = """
import os, sys
from pathlib import Path
from quaestor_actors.cli import launcher
from quaestor_actors.cli.commands import launch
from quaestor_actors.daemon.root.child_plans import preload_actor_modules
from quaestor_actors.transport.cookie_exchange import CookieReceiver

def read(directory):
    result = launch.read_cluster_config(directory)
    print(*sys.modules, flush=True)
    return result

spec = launch.ConfigurationReader(read, Path(sys.argv[1])).wait_for_result().spec
CookieReceiver()
print(*sys.modules)
preload_actor_modules(spec)
print(*sys.modules)
"""


def test__launcher_of_the_sample__loads_only_what_its_actors_need() -> None:
    """Every actor is a fork of the launcher, so it has all of these modules."""
    sample = Path(__file__).parents[3] / "conf"
    output = subprocess.check_output([sys.executable, "-c", LAUNCHER_PROGRAM, sample], text=True, timeout=60)
    reader, plain, with_grpc = (
        {name.removeprefix("quaestor_actors.") for name in line.split()} for line in output.splitlines()
    )
    assert ("pydantic" in reader, "grpc" in plain, "grpc" in with_grpc) == (True, False, True)
    assert {"cryptography.x509", "psutil", "tomllib", "grpc"} & reader == set()
    unneeded = {
        *("pydantic", "yaml", "psutil", "cronsim", "cryptography.x509", "cryptography.hazmat.backends.openssl"),
        *("config", "web", "peers", "adapters.xds", "adapters.dns", "adapters.keeper", "adapters.etcd.store"),
        *("actors.alerts", "actors.hosts", "actors.metrics", "actors.user_actor", "actors.agent.job_runs"),
        *("core.member.last_error", "core.secrets.masking", "adapters.connections.cookie_identity"),
    }
    assert unneeded & with_grpc == set()


def test__help__loads_no_verb(cluster: Cluster) -> None:
    ours = {name for name in loaded_by(cluster, "--help") if name.startswith("quaestor_actors.")}
    assert ours == {
        "quaestor_actors.cli",
        "quaestor_actors.cli.handover",
        "quaestor_actors.cli.main",
        "quaestor_actors.cli.dispatch",
        "quaestor_actors.errors",
        "quaestor_actors.operations",
        "quaestor_actors.operations.advice",
        "quaestor_actors.operations.exit_codes",
        "quaestor_actors.util",
        "quaestor_actors.util.process_stat",
        "quaestor_actors.util.system_calls",
    }
