"""The clients of docs/reference/clients.md and examples/python_api, with the manual's server in a cluster."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.documented_programs import EXAMPLES, REFERENCE, read_programs
from testbed.cluster import ROOT, WORKER, Cluster
from testbed.waiting import wait_until

STUBS = ROOT / "tests" / "unit" / "worker" / "greeter"


@pytest.mark.long
def test__clients__call_and_find_the_service(cluster: Cluster, tmp_path: Path) -> None:
    service = tmp_path / "service.py"
    server, _ = read_programs(REFERENCE / "servers.md")
    service.write_text(f"import sys\n{server.replace('5161', 'int(sys.argv[2])')}")
    config = tmp_path / "quaestor.cluster.config.yml"
    config.write_text(config.read_text().replace(str(WORKER), str(service)).replace("[Worker]", "[Greeter]"))
    cluster.environment_extra["PYTHONPATH"] = str(STUBS)
    cluster.launch()

    def said(program: str) -> str:
        text = program.replace("5150", str(cluster.balancer_port)).replace('"Worker"', '"Greeter"')
        run = subprocess.run(
            [sys.executable, "-c", text],
            env={**os.environ, "PYTHONPATH": str(STUBS)},
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )
        return run.stdout

    (call,) = read_programs(REFERENCE / "clients.md", "Calling a service")
    (call_with_asyncio,) = read_programs(REFERENCE / "clients.md", "Calling a service with asyncio")
    (find,) = read_programs(EXAMPLES, "The client of quaestor-mini-cluster")
    assert wait_until(lambda: said(call), what="an answer") == "Hello you\n"
    assert wait_until(lambda: said(call_with_asyncio), what="an answer with asyncio") == "Hello you\n"
    wait_until(lambda: len(said(find).splitlines()) == len(cluster.worker_ports), what="all locations")
