"""Changed settings of services reach every frontend of the running balancer."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from support.simple_tree import agent, cluster, simple_tree

from quaestor_actors.core.spec import BalancerSpec, ServiceSpec


def test__changed_services__replace_each_frontend_and_no_member(tmp_path: Path) -> None:
    before = BalancerSpec(frontends=2)
    after = replace(before, services=(ServiceSpec(name="Worker", slow_start_s=30.0),))
    with simple_tree(tmp_path, cluster(agent(), balancer=before)) as tree:
        tree.pass_time(1.0)
        members = tree.pids
        tree.reload(replace(tree.spec, balancer=after))
        tree.pass_time(60.0)
        assert [each._spec for each in tree.world.balancers] == [before, before, after, after]
        assert tree.pids == members
