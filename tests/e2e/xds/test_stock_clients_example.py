"""examples/stock_clients: a reader copies the commands of its README, and they work."""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path

import pytest
from e2e.xds.xds_callers import envoy, node_modules
from support.followed_page import follow, shell
from testbed.cluster import ROOT
from testbed.ports import free_port

EXAMPLE = ROOT / "examples" / "stock_clients"


@pytest.mark.long
def test__readme__calls_one_service_from_python_node_and_http(tmp_path: Path) -> None:
    folder = tmp_path / "example"
    shutil.copytree(EXAMPLE, folder)
    shutil.copytree(node_modules(), folder / "node_modules", symlinks=True)
    ports = {port: str(free_port()) for port in ("5150", "18000", "8080")}
    for file in [*folder.glob("*.yml"), *folder.glob("*.yaml")]:
        file.write_text(re.sub("|".join(ports), lambda found: ports[found[0]], file.read_text()))
    environment = {
        **os.environ,
        "PATH": os.pathsep.join((str(Path(sys.executable).parent), str(envoy().parent), os.environ["PATH"])),
    }
    # Another Envoy may run on this machine.
    given = {**ports, "pip install": "true", "envoy -c": "envoy --use-dynamic-base-id -c"}
    with shell(folder, environment, state=tmp_path) as opened:
        try:
            outputs = dict(follow(EXAMPLE / "README.md", opened, folder=folder, given=given))
        finally:
            opened.run("kill $(jobs -p)")
    for command in ("python client.py", "node client.js"):
        assert len(set(re.findall(r"process (\d+)", outputs[command]))) == 3
