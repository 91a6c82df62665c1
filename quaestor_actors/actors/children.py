"""Creates, watches and stops a supervisor's child actors, as `core.tree.child_actors` decides.

A pidfd on each actor's process reports its end. Thespian's own ChildActorExited is ignored: it may come before the
process has ended, twice, or for an address that is in use again.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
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
from quaestor_actors.core.tree.child_actors import ChildActor, ChildSpec
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildPlan:
    spec: ChildSpec
    actor_class: type[TreeActor]
    first_message: Callable[[int], object]
    """Builds it for an incarnation."""


class GaveUpError(Exception):
    """Ends a supervisor whose actors need more restarts than its intensity allows."""


class ChildActors:
    """The owner passes each message that it does not know to `receive`."""

    def __init__(
        self,
        owner: ProcessActor,
        *,
        on_ready: Callable[[str, ActorAddress | CarriedActorAddress], None],
        on_change: Callable[[], None],
        on_removed: Callable[[str], None],
        on_all_stopped: Callable[[], None],
        awaits_callers: Callable[[str], bool],
    ) -> None:
        self._owner, self._awaits_callers = owner, awaits_callers
        self._on_ready, self._on_change = on_ready, on_change
        self._on_removed, self._on_all_stopped = on_removed, on_all_stopped
        self.state = child_actors.create_supervisor_state(())
        self._plans: dict[str, ChildPlan] = {}
        self._addresses: dict[str, ActorAddress | CarriedActorAddress] = {}
        self._processes: dict[str, WatchedProcess] = {}
        """Of the children that do not run in a carrier."""
        self._heartbeats: dict[str, Heartbeat] = {}

    def get(self, name: str) -> ChildActor | None:
        return self.state.children.get(name)

    def find_address(self, name: str, *, or_stopping: bool = False) -> ActorAddress | CarriedActorAddress | None:
        """Return None unless the child is running."""
        child = self.state.children.get(name)
        states = (ActorState.RUNNING, ActorState.STOPPING) if or_stopping else (ActorState.RUNNING,)
        return self._addresses.get(name) if child is not None and child.state in states else None

    def list_addresses(self, names: Iterable[str]) -> list[ActorAddress | CarriedActorAddress]:
        return [address for name in names if (address := self.find_address(name)) is not None]

    def send(self, name: str, message: object) -> None:
        """Send a message to a child if it is running."""
        if (address := self.find_address(name)) is not None:
            self._owner.send(address, message)

    def broadcast(self, message: object) -> None:
        """Send a message to each running child that has a process of its own."""
        for name in self._processes:
            self.send(name, message)

    def read_activity(self, name: str) -> ProcessActivity | None:
        watched = self._find_process(name)
        return None if watched is None else self._owner.env.read_activity(watched.process)

    def _find_process(self, name: str) -> WatchedProcess | None:
        return self._processes.get(self.state.children[name].carrier or name)

    # Events

    def start(self, plans: Sequence[ChildPlan], *, removed: Sequence[ChildPlan]) -> None:
        self._plans = {plan.spec.name: plan for plan in (*removed, *plans)}
        specs = (plan.spec for plan in plans)
        self.state = child_actors.create_supervisor_state(specs, removed=(plan.spec for plan in removed))
        self._decide(child_actors.StartChildren())

    def stop(self, *, force: bool, actors_with_orphans: frozenset[str]) -> None:
        self._decide(child_actors.StopChildren(force=force, actors_with_orphans=actors_with_orphans))

    def reconfigure(self, plans: Sequence[ChildPlan], unchanged: Container[str]) -> None:
        # The plan of a removed child stays: a new incarnation may still have to stop its members.
        self._plans.update({plan.spec.name: plan for plan in plans})
        self._decide(child_actors.ChildrenReconfigured(specs=tuple(plan.spec for plan in plans), unchanged=unchanged))

    def replace(self, name: str, reason: str) -> None:
        self._decide(child_actors.ReplaceChild(name=name, reason=reason))

    def ping(self, name: str) -> None:
        self._decide(child_actors.PingRequested(name=name))

    def record_sign_of_life(self, name: str) -> None:
        """Take any message as the answer to a ping. The real one may be queued behind hundreds of others."""
        child = self.state.children.get(name)
        if child is not None and child.owes_answer:
            self._decide(child_actors.ChildAnswered(name=name, incarnation=child.incarnation))

    def receive(self, message: object, sender: ActorAddress) -> bool:
        """Handle a message about a child's life, and return whether it was one."""
        match message:
            case ActorReady(identity=child):
                self._decide(child_actors.ChildReady(name=child.name, incarnation=child.incarnation, pid=message.pid))
                self._learn_address(child, sender)
            case ActorCrashed(identity=child, reason=reason):
                self._decide(child_actors.ChildCrashed(name=child.name, incarnation=child.incarnation, reason=reason))
            case ActorStopped(identity=child):
                self._decide(child_actors.ChildStopped(name=child.name, incarnation=child.incarnation))
            case LivenessReply(identity=child):
                self._decide(child_actors.ChildAnswered(name=child.name, incarnation=child.incarnation))
            case CarriedActorEnded(identity=child):
                self._decide(child_actors.ChildEnded(name=child.name, incarnation=child.incarnation))
            case _:
                return isinstance(message, ChildActorExited)
        return True

    def _learn_address(self, identity: ActorIdentity, sender: ActorAddress) -> None:
        """Take the real address of a child's process. `createActor` has returned only a placeholder."""
        # A removed child is unknown if its end was noticed before its message.
        child = self.get(name := identity.name)
        if child is not None and child.incarnation == identity.incarnation and child.state is ActorState.RUNNING:
            self._addresses[name] = CarriedActorAddress(carrier_address=sender, name=name) if child.carrier else sender
            self._on_ready(name, self._addresses[name])

    def _on_exit(self, name: str, incarnation: int) -> None:
        watched = self._processes.pop(name)
        self._owner.unwatch(watched.pidfd)
        self._owner.env.processes.forget(watched)
        if (heartbeat := self._heartbeats.pop(name, None)) is not None:
            self._owner.unwatch(heartbeat.fd)
            heartbeat.close()
        self._decide(child_actors.ChildEnded(name=name, incarnation=incarnation))

    def _on_deadline(self) -> None:
        env, now = self._owner.env, self._owner.env.clock()
        suspects = child_actors.list_suspects(self.state, now)
        processes = {name: watched.process for name in suspects if (watched := self._find_process(name))}
        # Hundreds of actors may share a process.
        samples = {process: env.read_activity(process) for process in set(processes.values())}
        activities = {name: sample for name, process in processes.items() if (sample := samples[process])}
        busy_s = env.measure_own_busy_s() if activities else 0.0
        waiting = frozenset(filter(self._awaits_callers, suspects))
        passed = child_actors.ActorDeadlinePassed(
            activities=activities, supervisor_busy_s=busy_s, awaiting_callers=waiting
        )
        # An actor whose deadline has passed only since `now` was not checked, and must not be judged.
        self._decide(passed, now)

    def _decide(self, event: child_actors.Event, now: float | None = None) -> None:
        before = self.state.children
        self.state, effects = child_actors.decide(self.state, event, self._owner.env.clock() if now is None else now)
        self._on_change()
        for name in self.state.children.list_changed_names(before):
            if name not in self.state.children:
                del self._plans[name]
                self._addresses.pop(name, None)
                self._on_removed(name)
        for effect in effects:
            self._perform(effect)
        self._owner.call_at(self._on_deadline, child_actors.compute_next_deadline(self.state))

    # Effects

    def _perform(self, effect: child_actors.Effect) -> None:
        match effect:
            case child_actors.CreateChild():
                plan = self._plans[effect.name]
                create = self._create_in_carrier if plan.spec.carrier else self._create_process
                create(plan, effect.incarnation)
            case child_actors.StopChild():
                stop = StopActor(force=effect.force, is_removed=effect.is_removed)
                self._owner.send(self._addresses[effect.name], stop)
            case child_actors.PingChild():
                self._owner.send(self._addresses[effect.name], LivenessCheck())
            case child_actors.KillChild():
                self._kill(effect.name, effect.incarnation)
            case child_actors.AbandonChild():
                self._abandon(effect.name, effect.incarnation)
            case child_actors.GiveUp():
                raise GaveUpError(effect.reason)
            case child_actors.ReportAllStopped():
                self._on_all_stopped()
            case _:
                assert_never(effect)

    def _create_process(self, plan: ChildPlan, incarnation: int) -> None:
        owner, name = self._owner, plan.spec.name
        with pass_to_forked_actor(*([self._watch_heartbeat(name)] if plan.spec.needs_pings else [])):
            self._addresses[name] = owner.createActor(plan.actor_class)
        watched = self._processes[name] = owner.env.processes.watch_child(owner.env.get_newest_child_pid(owner))
        owner.watch(watched.pidfd, lambda: self._on_exit(name, incarnation))
        owner.send(self._addresses[name], plan.first_message(incarnation))

    def _watch_heartbeat(self, name: str) -> Heartbeat:
        env = self._owner.env
        heartbeat = self._heartbeats[name] = env.create_adapter(Heartbeat, child_actors.HEARTBEAT_TIMEOUT_S)

        def on_overdue() -> None:
            heartbeat.renew(env.clock())
            self.ping(name)

        heartbeat.renew(env.clock())
        self._owner.watch(heartbeat.fd, on_overdue)
        return heartbeat

    def _create_in_carrier(self, plan: ChildPlan, incarnation: int) -> None:
        name, carrier, own = plan.spec.name, self._addresses[plan.spec.carrier], self._owner.identity
        identity = ActorIdentity(cluster=own.cluster, name=name, incarnation=incarnation, log_level=own.log_level)
        self._addresses[name] = CarriedActorAddress(carrier_address=carrier, name=name)
        first_message = plan.first_message(incarnation)
        create = CreateCarriedActor(identity=identity, actor_class=plan.actor_class, first_message=first_message)
        self._owner.send_batched(carrier, create)

    def _kill(self, name: str, incarnation: int) -> None:
        if isinstance(address := self._addresses.get(name), CarriedActorAddress):
            self._owner.log.warning("actor %s has to end at once: %s", name, self.state.children[name].reason)
            discard = DiscardCarriedActor(name=name, incarnation=incarnation)
            self._owner.send_batched(address.carrier_address, discard)
        elif watched := self._processes.get(name):
            self._owner.log.warning("actor %s (pid %d) missed its deadline: killed", name, watched.process.pid)
            self._owner.env.processes.kill(watched)

    def _abandon(self, name: str, incarnation: int) -> None:
        log, pid = self._owner.log, self._processes[name].process.pid
        log.warning("actor %s (pid %d) was killed, and has not ended: the tree continues without it", name, pid)
        self._on_exit(name, incarnation)
