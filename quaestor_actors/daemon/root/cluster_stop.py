"""Stops the cluster at the request of the launcher or an operator, or because an agent has ended."""

from __future__ import annotations

from quaestor_actors.actors.messages.launcher import ClusterEnding
from quaestor_actors.actors.messages.supervision import ActorStopped
from quaestor_actors.actors.problems import find_last_failed_member
from quaestor_actors.core.states import ClusterPhase
from quaestor_actors.daemon.root.child_plans import NOTIFIER_ACTOR_NAME
from quaestor_actors.daemon.root.context import RootContext


def stop_because_agents_ended(root: RootContext, reason: str, *, has_failed: bool) -> None:
    """Stop the cluster because agents that it cannot run without have been given up or have finished."""
    root.log.warning("the cluster stops: %s", reason)
    root.launcher.send(ClusterEnding(reason=reason, has_failed=has_failed))
    stop_children(root, reason, force=False, has_failed=has_failed)


def stop_children(root: RootContext, reason: str, *, force: bool, has_failed: bool = False) -> None:
    """Stop all child actors in order, after the launcher has been told of the stop."""
    root.events.record_cluster_phase(ClusterPhase.STOPPING.value, reason)
    last = find_last_failed_member(root.members.values())
    ending = ClusterEnding(reason=reason, has_failed=has_failed, last_failed_member=last.member if last else "")
    root.children.send(NOTIFIER_ACTOR_NAME, ending)
    if root.floating is not None:
        root.floating.leave_cluster()
    root.children.stop(force=force, with_leftovers=root.plans.find_supervisors_with_members_to_stop())


def on_all_stopped(root: RootContext) -> None:
    """Tell the launcher that every child has stopped, and end the root."""
    root.events.record_cluster_phase(ClusterPhase.STOPPED.value, "every actor has stopped")
    root.launcher.send(ActorStopped(identity=root.identity))
    root.end()
