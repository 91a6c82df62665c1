"""Hosts whose wall clocks differ are one cluster all the same."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from testbed.host_cluster import PATIENCE_S, HostCluster, make_hosts, see, start_hosts
from testbed.waiting import wait_until

from quaestor_actors.chaos.clock import AdjustableClock

_AS_IT_SAYS = (
    "import sys; from quaestor_actors.chaos.clock import install_wall_clock; "
    "install_wall_clock(sys.argv.pop(1)); del sys.argv[0]; "
    "from quaestor_actors.cli.main import main; main()"
)


def clock_of(host: HostCluster, folder: Path) -> AdjustableClock:
    """Give all processes of a host a wall clock of their own."""
    clock = AdjustableClock(folder / f"{host.host}.clock")
    host.prefix = (sys.executable, "-c", _AS_IT_SAYS, str(clock.path))
    return clock


@pytest.mark.long
@pytest.mark.timeout(400)
def test__clock_of_one_host_is_wrong__hosts_know_and_command_each_other(tmp_path: Path) -> None:
    hosts = make_hosts(tmp_path)
    first, second, _ = hosts
    clock = clock_of(second, tmp_path)
    # A machine without a battery for its clock boots with such a time.
    clock.set_offset(-3600.0)
    try:
        start_hosts(hosts)
        for ahead_s in (0.0, 3600.0, -60.0):
            clock.set_offset(ahead_s)
            for asked, other in ((first, second), (second, first)):
                before = asked.members()[f"Sleeper/1@{other.host}"]["pid"]
                answer = asked.run("restart", f"Sleeper/1@{other.host}")
                assert answer.returncode == 0, answer.stderr
                assert asked.members()[f"Sleeper/1@{other.host}"]["pid"] != before
            wait_until(lambda: see([first], second, "joined"), PATIENCE_S, "the host with the wrong clock to be known")
            for verb in ("events", "logs"):
                assert "Sleeper/1@a2" in first.run(verb, "--since", "10m").stdout
                assert "Sleeper/1@a2" not in first.run(verb, "--until", "10m").stdout
    finally:
        for host in hosts:
            host.clean_up()
