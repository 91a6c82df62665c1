"""A tree that hangs: the guardian notices, and members that must end with the cluster still end."""

from __future__ import annotations

import re
import signal
from dataclasses import replace
from pathlib import Path

import psutil
import pytest
from testbed.processes import is_alive
from unit.daemon.launcher.small_launcher import DEADLINE_S, Launcher, launched

from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, ShutdownAction, StopSpec

KEPT = AgentSpec(
    agent_type="Kept",
    executable="/bin/sleep",
    arguments="1000",
    probe=ProbeSpec(kind=ProbeKind.NONE),
    stop=StopSpec(drain_s=0.0),
)
ENDED = replace(KEPT, agent_type="Ended two", process_count=2, shutdown_action=ShutdownAction.KILL)
SMALL = ClusterSpec(name="small", agents=(KEPT, ENDED), shutdown_deadline_s=0.0)


def members(launcher: Launcher) -> dict[str, psutil.Process]:
    """Return the present processes of its members by their names, from its output."""
    launcher.expect("all 3 members serve")
    pids = dict(re.findall(r"([EK][a-z ]+/[0-9]) +serving .*, pid ([0-9]+)", launcher.printed))
    return {name: psutil.Process(int(pid)) for name, pid in pids.items()}


@pytest.mark.long
@pytest.mark.parametrize(("who", "named"), [("root", "root actor"), ("actor system", "actor system")])
def test__tree_that_hangs__is_replaced_and_members_stay(tmp_path: Path, who: str, named: str) -> None:
    with launched(tmp_path, SMALL) as launcher:
        before = members(launcher)
        launcher.actor(who).suspend()
        launcher.expect(f"the {named} does not answer any more: starting the tree again")
        before["Ended two/1"].kill()
        launcher.expect("Ended two/1  serving", times=2)
        after = members(launcher)
        assert (after["Kept/1"], after["Ended two/2"]) == (before["Kept/1"], before["Ended two/2"])
        launcher.send(signal.SIGTERM)
        assert launcher.process.wait(DEADLINE_S) == 0
        assert [is_alive(after[name]) for name in ("Kept/1", "Ended two/1", "Ended two/2")] == [True, False, False]
        after["Kept/1"].kill()


@pytest.mark.long
@pytest.mark.parametrize("who", ["root", "agents"])
@pytest.mark.before_release
def test__tree_that_hangs_at_the_end__leaves_no_member_that_must_end(tmp_path: Path, who: str) -> None:
    with launched(tmp_path, SMALL) as launcher:
        before = members(launcher)
        launcher.actor(who).suspend()
        launcher.send(signal.SIGTERM)
        launcher.expect("SIGTERM: stopping")
        launcher.send(signal.SIGTERM)
        assert launcher.process.wait(DEADLINE_S) == 0
        assert [is_alive(before[name]) for name in ("Kept/1", "Ended two/1", "Ended two/2")] == [True, False, False]
        before["Kept/1"].kill()
