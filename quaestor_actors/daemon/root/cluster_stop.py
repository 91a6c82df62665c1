"""Stops the cluster at the request of the launcher or an operator, or because an agent has ended."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.launcher import ClusterEnding
from quaestor_actors.actors.messages.operator import EndReply, EndRequest
from quaestor_actors.actors.messages.supervision import ActorStopped
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.actors.problems import find_last_failed_member
from quaestor_actors.core.states import ClusterPhase
from quaestor_actors.daemon.root.child_plans import NOTIFIER_ACTOR_NAME, ChildActorPlanner
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.launcher_link import LauncherLink


class ClusterStopper:
    """Stops the cluster by announcing the stop, stopping the root's children, and then ending the root."""

    def __init__(
        self,
        owner: TreeActor,
        plans: ChildActorPlanner,
        children: ChildActors,
        launcher: LauncherLink,
        members: Mapping[str, MemberView],
        events: RootEventRecorder,
        floating_agents: FloatingAgentManager,
        *,
        end_all_members: Callable[[], None],
    ) -> None:
        """Store the root's components that take part in a stop.

        `end_all_members` makes the stop also end the members that are configured to outlive the cluster.
        """
        self._root_actor = owner
        self._child_actor_planner = plans
        self._child_actors = children
        self._launcher = launcher
        self._members = members
        self._events = events
        self._floating_agents = floating_agents
        self._mark_all_members_for_stopping = end_all_members

    def stop_on_request(self, request: EndRequest) -> EndReply:
        """Stop the cluster at an operator's request.

        If it is already stopping, the request has an effect only if it adds `force` or asks to stop all members.
        """
        if self._child_actors.state.is_stopping and not request.stops_all_members and not request.force:
            return EndReply(request_id=request.request_id)
        how = "killing members at once" if request.force else "stopping"
        reason = f"asked by `quaestor down`: {how}{', with all members' if request.stops_all_members else ''}"
        self._launcher.send(
            ClusterEnding(
                reason=reason, has_failed=False, stops_all_members=request.stops_all_members, force=request.force
            )
        )
        if request.stops_all_members:
            self._mark_all_members_for_stopping()
        self.stop_children(reason, force=request.force)
        return EndReply(request_id=request.request_id)

    def stop_because_agents_ended(self, reason: str, *, has_failed: bool) -> None:
        """Stop the cluster because agents that it cannot run without have been given up or have finished."""
        self._root_actor.log.warning("the cluster stops: %s", reason)
        self._launcher.send(ClusterEnding(reason=reason, has_failed=has_failed))
        self.stop_children(reason, force=False, has_failed=has_failed)

    def stop_children(self, reason: str, *, force: bool, has_failed: bool = False) -> None:
        """Stop all child actors in order, after the launcher has been told of the stop."""
        self._events.record_cluster_phase(ClusterPhase.STOPPING.value, reason)
        last = find_last_failed_member(self._members.values())
        ending = ClusterEnding(reason=reason, has_failed=has_failed, last_failed_member=last.member if last else "")
        self._child_actors.send(NOTIFIER_ACTOR_NAME, ending)
        self._floating_agents.leave_cluster()
        self._child_actors.stop(
            force=force, with_leftovers=self._child_actor_planner.find_supervisors_with_members_to_stop()
        )

    def on_all_stopped(self) -> None:
        """Tell the launcher that every child has stopped, and end the root."""
        self._events.record_cluster_phase(ClusterPhase.STOPPED.value, "every actor has stopped")
        self._launcher.send(ActorStopped(identity=self._root_actor.identity))
        self._root_actor.end()
