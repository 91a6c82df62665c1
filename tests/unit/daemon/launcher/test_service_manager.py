"""When the launcher reports that the start of a cluster is complete."""

from __future__ import annotations

from support.listings import actor, member

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.tree.service_manager import ServiceManager

WORKER = AgentSpec(agent_type="Worker", executable="/bin/worker")
SPEC = ClusterSpec(name="demo", agents=(WORKER,), balancer=BalancerSpec())


def test__start__is_complete_once_members_serve_and_the_balancer_listens() -> None:
    reported: list[str] = []
    manager = ServiceManager({}, SPEC, Callbacks(), lambda: None, on_ready=reported.append)
    manager.on_tree_changed(TreeChanged(actors=(actor("balancer", "root", state="starting"),)))
    manager.on_tree_changed(TreeChanged(members=(member(1, "starting"),)))
    manager.on_tree_changed(TreeChanged(members=(member(1),)))
    assert reported == []
    manager.on_tree_changed(TreeChanged(actors=(actor("balancer", "root"),)))
    assert reported == ["1/1 members serving"]
    manager.notify_reloaded(SPEC)
    assert len(reported) == 1
