"""A set-up of supervisord with ten programs moves in one command, and its programs run as they did."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from testbed.cluster import Cluster
from testbed.waiting import wait_until


def _expected(shop: Path) -> dict[str, list[str]]:
    """Return what the programs write down under supervisord 4.3, from its start to its stop."""
    usual = os.umask(0)
    os.umask(usual)

    def start(arguments: str = "<>", *, role: str = "shop", folder: Path = shop, umask: int = usual) -> str:
        return f"in {folder} with umask {umask:04o}, ROLE={role}, arguments {arguments}"

    stop = "stopped by TERM"
    return {
        "database": [start(f"<--data><{shop}/my data>", umask=0o077), "stopped by INT"],
        "cache": [start("<--share><80%>"), stop],
        "migrate": [start()],
        "web-1": [start("<--port><8001>", role="web, public", folder=shop / "bin"), stop],
        "web-2": [start("<--port><8002>", role="web, public", folder=shop / "bin"), stop],
        "proxy": [start("<--format><{level} $HOME *>"), "stopped by QUIT"],
        "worker": [start("<--queue><orders><--region><north>")] * 3 + [stop] * 3,
        "mailer": [start(), start(), stop],
        "indexer": [start(), start(), stop],
        "report": [start("<shop-report>")],
        "metrics": [start("<--label=metrics>", role="metrics"), stop],
    }


@pytest.mark.long
def test_ten_programs_run_as_under_supervisord(tmp_path: Path) -> None:
    shop, records = Path(shutil.copytree(Path(__file__).with_name("shop"), tmp_path / "shop")), tmp_path / "records"
    records.mkdir()
    cluster = Cluster(directory=tmp_path, worker_ports=(), balancer_port=0)
    cluster.environment_extra = {"RECORDS": str(records), "REGION": "north"}
    expected = _expected(shop)
    starts = {name: [line for line in lines if line.startswith("in ")] for name, lines in expected.items()}

    def written() -> dict[str, list[str]]:
        return {file.name: file.read_text().splitlines() for file in records.iterdir()}

    answer = cluster.run("import", str(shop / "supervisord.conf"), "-c", str(tmp_path), "--name", "test")
    assert answer.returncode == 0, answer.stderr
    assert "10 agents from 10 programs" in answer.stdout
    try:
        cluster.launch(wait_for=None)
        wait_until(lambda: written() == starts, what="all programs to start")
        assert cluster.stop() == 0
    finally:
        cluster.clean_up()
    assert written() == expected
