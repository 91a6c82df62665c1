"""Run a cluster from Python, without a configuration file.

from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.launcher import run_cluster

spec = ClusterSpec(name="demo", agents=(AgentSpec(agent_type="Worker", executable="/opt/demo/worker"),))
raise SystemExit(run_cluster(spec))
"""

from __future__ import annotations

from quaestor_actors.cli.launcher import Narrator, run_cluster
from quaestor_actors.core.spec import ClusterSpec

__all__ = ["ClusterSpec", "Narrator", "run_cluster"]
