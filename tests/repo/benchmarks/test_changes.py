"""What the benchmark of changes changes, and what it says of its calls."""

from __future__ import annotations

from pathlib import Path

import pytest
from changes import Case, describe_agents, judged
from testbed.cluster import Cluster


@pytest.mark.parametrize("name", ["migration", "bad rename", "bad scale down"])
def test__new_configuration__differs_and_passes_the_check(tmp_path: Path, name: str) -> None:
    """Otherwise a bad change would be refused, and look like one that clients have not noticed."""
    case = Case(change=name, hosts=1, members=2, ports="fixed")
    first, new = (describe_agents(case, (5001, 5002), tmp_path, is_new=is_new) for is_new in (False, True))
    assert first != new
    host = Cluster(directory=tmp_path, worker_ports=(), balancer_port=0)
    host.write(new)
    checked = host.run("check", "-c", str(tmp_path))
    assert checked.returncode == 0, checked.stderr


def test__calls__the_longest_pause_includes_the_time_before_the_first_response_and_after_the_last() -> None:
    assert judged([(0.0, 3.0, ""), (1.0, 4.0, ""), (2.0, 5.0, "")]).longest_pause_s == 3.0
    assert judged([(0.0, 1.0, ""), (1.0, 2.0, ""), (2.0, 7.0, "gone")]).longest_pause_s == 5.0


def test__calls__a_failure_is_a_lost_call_and_no_response() -> None:
    calls = judged([(0.0, 1.0, ""), (1.0, 2.0, "gone"), (2.0, 3.0, "gone"), (3.0, 4.0, "")])
    assert str(calls) == "2 of 4"
    assert calls.longest_pause_s == 3.0
