"""Run a cluster from Python, without a configuration file.

from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.launcher import run_cluster

spec = ClusterSpec(name="demo", agents=(AgentSpec(agent_type="Worker", executable="/opt/demo/worker"),))
raise SystemExit(run_cluster(spec))
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.cli.launcher import run_launcher
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.daemon.launcher.console import Console
from quaestor_actors.daemon.launcher.narrator import Narrator

if TYPE_CHECKING:
    from quaestor_actors.cli.command_server import CommandRunner

__all__ = ["ClusterSpec", "Narrator", "run_cluster"]


def run_cluster(
    spec: ClusterSpec,
    *,
    environ: Mapping[str, str] | None = None,
    console: Console | None = None,
    source: ConfigurationSource | None = None,
    ready: Callable[[str], None] | None = None,
) -> int:
    """Run a cluster in the foreground until SIGTERM or SIGINT, and return the exit code.

    Args:
        spec: the cluster's specification.
        environ: inherited by the members; default: the environment of this process.
        console: gets a line for each change; default: lines on standard error.
        source: reads a new specification after a file has changed, and at SIGHUP; default: the specification is fixed.
        ready: called once with the state, when all members serve or the longest start-up deadline is over.

    Raises:
        ConflictError: this cluster runs already.
        OperationError: the actor system cannot be started, or this machine refuses a system call that it needs.
    """
    return run_launcher(
        spec, load_runner=_import_command_runner, environ=environ, console=console, source=source, ready=ready
    )


def _import_command_runner() -> CommandRunner:
    # The launcher itself needs neither click nor the commands.
    from quaestor_actors.cli.dispatch import DISPATCHER  # noqa: PLC0415

    return DISPATCHER
