"""Creates, watches and stops a supervisor's child actors, as `core.tree.child_actors` decides.

A pidfd on each actor's process reports its end. Thespian's own ChildActorExited is ignored: it may come before the
process has ended, twice, or for an address that is in use again.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from types import MappingProxyType
from typing import assert_never

from thespian.actors import ActorAddress, ChildActorExited

from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.messages.supervision import (
    ActorCrashed,
    ActorIdentity,
    ActorReady,
    ActorStopped,
    CarriedActorAddress,
    CarriedActorEnded,
    CreateCarriedActor,
    DiscardCarriedActor,
    LivenessCheck,
    LivenessReply,
    StopActor,
)
from quaestor_actors.adapters.machine.heartbeat import Heartbeat, pass_to_forked_actor
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree import child_actors
from quaestor_actors.core.tree.child_actors import ChildSpec, SupervisorState
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildActorPlan:
    """Everything that a parent actor needs to create one child actor.

    That is the child's supervision settings, its class, and `first_message`, a function that builds its start message
    for a given incarnation.
    """

    spec: ChildSpec
    actor_class: type[TreeActor]
    first_message: Callable[[int], object]


class ChildActors:
    """Creates, watches and stops the child actors of one parent actor.

    The parent passes each message that it does not know to `handle_lifecycle_message`. Callbacks notify the parent of
    changes.
    """

    def __init__(
        self,
        owner: ProcessActor,
        *,
        on_ready: Callable[[str, ActorAddress | CarriedActorAddress], None],
        on_change: Callable[[], None],
        on_removed: Callable[[str], None],
        on_stopped: Callable[[], None],
    ) -> None:
        """Begin without children; `start` creates them."""
        self._parent_actor = owner
        self._plans: dict[str, ChildActorPlan] = {}
        self._addresses: dict[str, ActorAddress | CarriedActorAddress] = {}
        self._processes: dict[str, WatchedProcess] = {}
        """The processes of the children that do not run in a carrier, by name."""
        self._heartbeats: dict[str, Heartbeat] = {}
        """The heartbeats of those processes that are pinged when they stand still, by name."""
        self._on_ready = on_ready
        self._on_change = on_change
        self._on_removed = on_removed
        self._on_all_children_stopped = on_stopped
        self.state: SupervisorState = child_actors.create_supervisor_state(())

    def start(self, plans: Sequence[ChildActorPlan], *, previous: Sequence[ChildActorPlan]) -> None:
        """Create all child actors.

        `previous` has the plans of children that are no longer configured. They are created only to stop the processes
        that they left running.
        """
        self._plans = {plan.spec.name: plan for plan in (*previous, *plans)}
        self.state = child_actors.create_supervisor_state(
            (plan.spec for plan in plans), removed_specs=(plan.spec for plan in previous)
        )
        self._apply_event(child_actors.StartChildren())

    def stop(self, *, force: bool, with_leftovers: frozenset[str] = frozenset()) -> None:
        """Stop all child actors in order, and call `on_stopped` when they have stopped.

        Args:
            force: whether members get no time to end by themselves.
            with_leftovers: children whose predecessors, under an earlier supervisor, may have left processes.
        """
        self._apply_event(child_actors.StopChildren(force=force, actors_with_orphans=with_leftovers))

    def _check_deadlines(self) -> None:
        """Check which child actors have missed a deadline, and read the activity of their processes."""
        env, now = self._parent_actor.env, self._parent_actor.env.clock()
        overdue = {name: self._find_process(name) for name in child_actors.list_overdue_children(self.state, now)}
        # Hundreds of actors may share a process.
        processes = {process.process for process in overdue.values() if process is not None}
        found = {process: env.read_activity(process) for process in processes}
        activities = {
            name: activity
            for name, process in overdue.items()
            if process is not None and (activity := found[process.process]) is not None
        }
        event = child_actors.ActorDeadlinePassed(
            activities=MappingProxyType(activities),
            supervisor_busy_time_s=env.measure_own_busy_s() if activities else 0.0,
        )
        # An actor whose deadline has passed only since `now` was not checked, and must not be judged.
        self._apply_event(event, now)

    def reconfigure(self, plans: Sequence[ChildActorPlan], unchanged_names: Container[str]) -> None:
        """Replace the set of child actors by these and the unchanged ones, leaving those that stay running."""
        # The plan of a removed child stays: a new incarnation may still have to stop its processes.
        self._plans.update({plan.spec.name: plan for plan in plans})
        self._apply_event(
            child_actors.ChildrenReconfigured(specs=tuple(plan.spec for plan in plans), unchanged_names=unchanged_names)
        )

    def replace_child(self, name: str, reason: str) -> None:
        """Stop a child gracefully, and create its next incarnation with a new first message."""
        self._apply_event(child_actors.ReplaceChild(name=name, reason=reason))

    def send(self, name: str, message: object) -> None:
        """Send a message to a child if it runs."""
        if (address := self.find_address(name)) is not None:
            self._parent_actor.send(address, message)

    def broadcast(self, message: object) -> None:
        """Send a message to every running child that has a process of its own."""
        for name in self._processes:
            self.send(name, message)

    def record_sign_of_life(self, name: str) -> None:
        """Treat a message from a child as its answer to a pending liveness check.

        The real answer may be queued behind hundreds of other messages.
        """
        child = self.state.children.get(name)
        if child is not None and child.has_unanswered_ping:
            self._apply_event(child_actors.ChildAnswered(name=name, incarnation=child.incarnation))

    def check_liveness(self, name: str) -> None:
        """Send a liveness check to a child now, unless an earlier check is still unanswered."""
        self._apply_event(child_actors.PingRequested(name=name))

    def read_child_cpu_activity(self, name: str) -> ProcessActivity | None:
        """Return the current activity of a child's process, or None if it has no process."""
        watched = self._find_process(name)
        return None if watched is None else self._parent_actor.env.read_activity(watched.process)

    def find_address(self, name: str) -> ActorAddress | CarriedActorAddress | None:
        """Return the address of a running child, or None."""
        child = self.state.children.get(name)
        if child is None or child.state is not ActorState.RUNNING:
            return None
        return self._addresses[name]

    def list_addresses(self, names: Iterable[str]) -> list[ActorAddress | CarriedActorAddress]:
        """Return the addresses of the named children that are running."""
        return [address for name in names if (address := self.find_address(name)) is not None]

    def handle_lifecycle_message(self, message: object, sender: ActorAddress) -> bool:
        """Handle a child's lifecycle message, and return whether the message was of that kind."""
        match message:
            case ActorReady(identity=identity, pid=pid):
                self._on_child_ready(identity, pid, sender)
            case ActorCrashed(identity=identity, reason=reason):
                crashed = child_actors.ChildCrashed(name=identity.name, incarnation=identity.incarnation, reason=reason)
                self._apply_event(crashed)
            case ActorStopped(identity=identity):
                self._apply_event(child_actors.ChildStopped(name=identity.name, incarnation=identity.incarnation))
            case LivenessReply(identity=identity):
                self._apply_event(child_actors.ChildAnswered(name=identity.name, incarnation=identity.incarnation))
            case CarriedActorEnded(identity=identity):
                self._apply_event(child_actors.ChildEnded(name=identity.name, incarnation=identity.incarnation))
            case ChildActorExited():
                return True
            case _:
                return False
        return True

    def _on_child_ready(self, identity: ActorIdentity, pid: int, sender: ActorAddress) -> None:
        self._apply_event(child_actors.ChildReady(name=identity.name, incarnation=identity.incarnation, pid=pid))
        child = self.state.children.get(identity.name)
        if child is None:
            # The child was removed, and the supervisor noticed its end before this message arrived.
            return
        if child.incarnation == identity.incarnation and child.state is ActorState.RUNNING:
            # The sender is the real address of the child's process; createActor returned only a placeholder.
            is_carried = bool(child.carrier_name)
            address = CarriedActorAddress(carrier_address=sender, name=identity.name) if is_carried else sender
            self._addresses[identity.name] = address
            self._on_ready(identity.name, address)

    def _on_child_exited(self, name: str, incarnation: int) -> None:
        ended = self._processes.pop(name)
        self._parent_actor.unwatch(ended.pidfd)
        self._parent_actor.env.processes.forget(ended)
        if (heartbeat := self._heartbeats.pop(name, None)) is not None:
            self._parent_actor.unwatch(heartbeat.fd)
            heartbeat.close()
        self._apply_event(child_actors.ChildEnded(name=name, incarnation=incarnation))

    def _apply_event(self, event: child_actors.Event, now: float | None = None) -> None:
        now = self._parent_actor.env.clock() if now is None else now
        before = self.state.children
        self.state, effects = child_actors.decide(self.state, event, now)
        self._on_change()
        for name in self.state.children.list_changed_names(before):
            if name not in self.state.children:
                del self._plans[name]
                self._addresses.pop(name, None)
                self._on_removed(name)
        for effect in effects:
            self._perform_effect(effect)
        self._parent_actor.call_at(self._check_deadlines, child_actors.compute_next_deadline(self.state))

    def _perform_effect(self, effect: child_actors.Effect) -> None:
        match effect:
            case child_actors.CreateChild(name=name, incarnation=incarnation):
                self._create_child(name, incarnation)
            case child_actors.StopChild(name=name, force=force, is_removed_from_config=removed):
                self._parent_actor.send(self._addresses[name], StopActor(force=force, is_removed_for_good=removed))
            case child_actors.PingChild(name=name):
                self._parent_actor.send(self._addresses[name], LivenessCheck())
            case child_actors.KillChild(name=name, incarnation=incarnation):
                self._kill_child(name, incarnation)
            case child_actors.TreatKilledChildAsEnded(name=name, incarnation=incarnation):
                self._abandon_child(name, incarnation)
            case child_actors.GiveUpSupervision(reason=reason):
                raise GaveUpError(reason)
            case child_actors.ReportAllStopped():
                self._on_all_children_stopped()
            case _:
                assert_never(effect)

    def _find_process(self, name: str) -> WatchedProcess | None:
        return self._processes.get(self.state.children[name].carrier_name or name)

    def _create_child(self, name: str, incarnation: int) -> None:
        plan = self._plans[name]
        if plan.spec.carrier_name:
            self._create_in_carrier(plan, incarnation)
            return
        with pass_to_forked_actor(*([self._watch_heartbeat(name)] if plan.spec.needs_pings else [])):
            self._addresses[name] = self._parent_actor.createActor(plan.actor_class)
        env = self._parent_actor.env
        started = env.processes.watch_child(env.get_newest_child_pid(self._parent_actor))
        self._processes[name] = started
        self._parent_actor.watch(started.pidfd, lambda: self._on_child_exited(name, incarnation))
        self._parent_actor.send(self._addresses[name], plan.first_message(incarnation))

    def _watch_heartbeat(self, name: str) -> Heartbeat:
        env = self._parent_actor.env
        heartbeat = self._heartbeats[name] = env.create_adapter(Heartbeat, child_actors.HEARTBEAT_TIMEOUT_S)

        def ping() -> None:
            heartbeat.renew(env.clock())
            self.check_liveness(name)

        heartbeat.renew(env.clock())
        self._parent_actor.watch(heartbeat.fd, ping)
        return heartbeat

    def _create_in_carrier(self, plan: ChildActorPlan, incarnation: int) -> None:
        name, process = plan.spec.name, self._addresses[plan.spec.carrier_name]
        own = self._parent_actor.identity
        identity = ActorIdentity(cluster=own.cluster, name=name, incarnation=incarnation, log_level=own.log_level)
        self._addresses[name] = CarriedActorAddress(carrier_address=process, name=name)
        first_message = plan.first_message(incarnation)
        self._parent_actor.queue_message_for_batch(
            process, CreateCarriedActor(identity=identity, actor_class=plan.actor_class, first_message=first_message)
        )

    def _kill_child(self, name: str, incarnation: int) -> None:
        if isinstance(address := self._addresses.get(name), CarriedActorAddress):
            self._parent_actor.log.warning(
                "actor %s has to end at once: %s", name, self.state.children[name].state_reason
            )
            self._parent_actor.queue_message_for_batch(
                address.carrier_address, DiscardCarriedActor(name=name, incarnation=incarnation)
            )
            return
        if process := self._processes.get(name):
            self._parent_actor.log.warning("actor %s (pid %d) missed its deadline: killed", name, process.process.pid)
            self._parent_actor.env.processes.kill(process)

    def _abandon_child(self, name: str, incarnation: int) -> None:
        pid = self._processes[name].process.pid
        self._parent_actor.log.warning(
            "actor %s (pid %d) was killed, and has not ended: the tree continues without it", name, pid
        )
        self._on_child_exited(name, incarnation)


class GaveUpError(Exception):
    """Raised when a supervisor's actors need more restarts than its restart intensity allows.

    The supervisor ends, and its own parent decides what happens next.
    """
