"""Publishes the state of the supervision tree, in full on request and as changes to subscribers."""

from __future__ import annotations

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.actors.tree_versions import VersionedTree
from quaestor_actors.core.tree import silence
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import PROBER_ACTOR_NAME, SUPERVISOR_CARRIER_ACTOR_NAME
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.updates import TreeSubscribers
from quaestor_actors.daemon.root.view import TreeViewBuilder


class TreePublisher:
    """Answers status requests, and sends changes of the tree's state to subscribers and the coordinator."""

    def __init__(
        self,
        owner: TreeActor,
        children: ChildActors,
        view: TreeViewBuilder,
        followers: TreeSubscribers,
        order: AgentStartOrder,
        floating_agents: FloatingAgentManager,
    ) -> None:
        self._root_actor = owner
        self._child_actors = children
        self._root_status_view = view
        self._tree_subscribers = followers
        self._agent_start_order = order
        self._floating_agents = floating_agents
        self._versions = VersionedTree()
        self._status_requests: list[tuple[StatusRequest, ActorAddress]] = []
        """The status requests that wait while the root pings the process in which the supervisors run.

        They are answered when that process has replied, or when the ping has timed out.
        """

    def queue_status_request(self, request: StatusRequest, sender: ActorAddress) -> None:
        """Queue a status request, and ping the supervisors' carrier and the prober to check that they work.

        The request is answered only after the pings, so that the reply does not show outdated states from a hanging
        actor as current.
        """
        self._status_requests.append((request, sender))
        for name in (SUPERVISOR_CARRIER_ACTOR_NAME, PROBER_ACTOR_NAME):
            child = self._child_actors.state.children.get(name)
            if child is not None and silence.is_ping_due(child, self._root_actor.env.clock()):
                self._child_actors.check_liveness(name)

    def answer_status_requests(self) -> None:
        """Answer the queued status requests, unless a ping of the carrier or the prober is still pending."""
        if self._status_requests and not self._root_status_view.is_liveness_ping_pending:
            requests, self._status_requests, tree = self._status_requests, [], self._build_tree_view()
            for request, sender in requests:
                self._root_actor.send(sender, self._versions.answer(request, tree))

    def add_subscriber(self, name: str, address: ActorAddress) -> None:
        """Subscribe a child actor to the tree's changes, and send it the current state in full."""
        self._tree_subscribers.add_child(name, address)
        self._root_actor.send(address, StatusReply(request_id="", tree=self._build_tree_view()))

    def publish_changes(self) -> None:
        """Send the subscribers and the coordinator the changes of the tree since the last call."""
        self._tree_subscribers.notify(self._root_status_view.detect_silent_actors())
        self._floating_agents.notify_coordinator(self._root_status_view.members)
        self._tree_subscribers.notify(
            self._root_status_view.collect_actor_and_agent_changes(self._agent_start_order.cluster_agents_state)
        )

    def _build_tree_view(self) -> TreeView:
        return self._root_status_view.build_tree_view(
            self._agent_start_order.cluster_agents_state, self._floating_agents.view
        )
