"""The child actors of a supervisor: carries out what `core.tree.child_actors` decides.

A pidfd on each actor's process reports its end. Thespian's own ChildActorExited is ignored: it may come before the
process has ended, twice, or for an address that is in use again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, assert_never

from thespian.actors import ActorAddress, ChildActorExited

from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.messages.supervision import (
    AskWhetherItWorks,
    CarriedAddress,
    CarriedEnded,
    Carry,
    Crashed,
    Discard,
    Identity,
    Ready,
    Stop,
    Stopped,
    Works,
)
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.tree import child_actors
from quaestor_actors.core.tree.child_actors import ActorState, ChildSpec, SupervisorState
from quaestor_actors.core.tree.hang_detection import ProcessActivity

WAKE_KEY = "children"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildPlan:
    """How to create one child: its specification, its class, and its first message for a given incarnation."""

    spec: ChildSpec
    actor_class: type[TreeActor]
    first_message: Callable[[int], Any]


class Children:
    """The child actors of one supervisor.

    The supervisor passes each message that it does not know to `handle`, and calls `wake` for the key WAKE_KEY. The
    callbacks notify it of changes.
    """

    def __init__(
        self,
        owner: ProcessActor,
        plans: Iterable[ChildPlan],
        *,
        former: Iterable[ChildPlan] = (),
        on_ready: Callable[[str, ActorAddress | CarriedAddress], None],
        on_change: Callable[[], None],
        on_stopped: Callable[[], None],
    ) -> None:
        """Prepare the children; `start` creates them. `former` ones are created only to stop leftover processes."""
        self._owner = owner
        plans, former = list(plans), list(former)
        self._plans = {plan.spec.name: plan for plan in (*former, *plans)}
        self._addresses: dict[str, ActorAddress | CarriedAddress] = {}
        self._processes: dict[str, WatchedProcess] = {}
        """The processes of the children that have one of their own."""
        self._on_ready = on_ready
        self._on_change = on_change
        self._on_stopped = on_stopped
        self.state: SupervisorState = child_actors.create(
            (plan.spec for plan in plans), former=(plan.spec for plan in former)
        )

    def start(self) -> None:
        """Create every child."""
        self._apply(child_actors.StartChildren())

    def stop(self, *, force: bool, with_leftovers: frozenset[str] = frozenset()) -> None:
        """Stop every child, in order; `on_stopped` follows.

        Args:
            force: whether members get no time to end by themselves.
            with_leftovers: children whose predecessors, under an earlier supervisor, may have left processes.
        """
        self._apply(child_actors.StopChildren(force=force, with_leftovers=with_leftovers))

    def wake(self) -> None:
        """Check the deadlines of the children, and what the processes of the late ones do."""
        outside, now = self._owner.outside, self._owner.outside.clock()
        overdue = {name: self._process_of(name) for name in child_actors.overdue(self.state, now)}
        # Hundreds of actors may share a process.
        processes = {process.process for process in overdue.values() if process is not None}
        found = {process: outside.activity_of(process) for process in processes}
        activities = {
            name: activity
            for name, process in overdue.items()
            if process is not None and (activity := found[process.process]) is not None
        }
        event = child_actors.ActorDeadlinePassed(
            activities=MappingProxyType(activities), supervisor_awake_s=outside.awake_s() if activities else 0.0
        )
        # An actor whose deadline has passed only since then was not looked at, and must not be judged.
        self._apply(event, now)

    def reconfigure(self, plans: Iterable[ChildPlan]) -> None:
        """Have these children from now on. Children that stay configured continue to run."""
        plans = list(plans)
        # The plan of a removed child stays: a new incarnation may still have to stop its processes.
        self._plans.update({plan.spec.name: plan for plan in plans})
        self._apply(child_actors.ChildrenReconfigured(specs=tuple(plan.spec for plan in plans)))

    def replace(self, name: str, reason: str) -> None:
        """Stop a child in order, and create its next incarnation with a new first message."""
        self._apply(child_actors.ReplaceChild(name=name, reason=reason))

    def broadcast(self, message: Any) -> None:
        """Send a message to every running child that has a process of its own."""
        for name in self._processes:
            if (address := self.address(name)) is not None:
                self._owner.send(address, message)

    def heard_from(self, name: str) -> None:
        """Take any message of a child for the answer that it owes: its answer may be behind hundreds of others."""
        child = self.state.children.get(name)
        if child is not None and child.owes_answer:
            self._apply(child_actors.ChildAnswered(name=name, incarnation=child.incarnation))

    def ask(self, name: str) -> None:
        """Ask a child now whether it works, unless it owes an answer already."""
        self._apply(child_actors.AnswerWanted(name=name))

    def activity(self, name: str) -> ProcessActivity | None:
        """Return what the process of a child does now; None: it has none."""
        watched = self._process_of(name)
        return None if watched is None else self._owner.outside.activity_of(watched.process)

    def address(self, name: str) -> ActorAddress | CarriedAddress | None:
        """Return the address of a running child, or None."""
        child = self.state.children.get(name)
        if child is None or child.state is not ActorState.RUNNING:
            return None
        return self._addresses[name]

    def handle(self, message: Any, sender: ActorAddress) -> bool:
        """Handle a message about the life of a child; return whether it was one."""
        match message:
            case Ready(identity=identity, pid=pid):
                self._ready(identity, pid, sender)
            case Crashed(identity=identity, reason=reason):
                crashed = child_actors.ChildCrashed(name=identity.name, incarnation=identity.incarnation, reason=reason)
                self._apply(crashed)
            case Stopped(identity=identity):
                self._apply(child_actors.ChildStopped(name=identity.name, incarnation=identity.incarnation))
            case Works(identity=identity):
                self._apply(child_actors.ChildAnswered(name=identity.name, incarnation=identity.incarnation))
            case CarriedEnded(identity=identity):
                self._apply(child_actors.ChildEnded(name=identity.name, incarnation=identity.incarnation))
            case ChildActorExited():
                return True
            case _:
                return False
        return True

    def _ready(self, identity: Identity, pid: int, sender: ActorAddress) -> None:
        self._apply(child_actors.ChildReady(name=identity.name, incarnation=identity.incarnation, pid=pid))
        child = self.state.children.get(identity.name)
        if child is None:
            # The child was removed, and the supervisor noticed its end before this message arrived.
            return
        if child.incarnation == identity.incarnation and child.state is ActorState.RUNNING:
            # The sender is the real address of the child's process; createActor returned only a placeholder.
            is_carried = bool(child.carrier)
            address = CarriedAddress(process=sender, name=identity.name) if is_carried else sender
            self._addresses[identity.name] = address
            self._on_ready(identity.name, address)

    def _exited(self, name: str, incarnation: int) -> None:
        ended = self._processes.pop(name)
        self._owner.unwatch(ended.pidfd)
        self._owner.outside.processes.forget(ended)
        self._apply(child_actors.ChildEnded(name=name, incarnation=incarnation))

    def _apply(self, event: child_actors.Event, now: float | None = None) -> None:
        now = self._owner.outside.clock() if now is None else now
        self.state, effects = child_actors.decide(self.state, event, now)
        self._on_change()
        for effect in effects:
            self._perform(effect)
        self._owner.wake_at(WAKE_KEY, child_actors.next_deadline(self.state))

    def _perform(self, effect: child_actors.Effect) -> None:
        match effect:
            case child_actors.CreateChild(name=name, incarnation=incarnation):
                self._create(name, incarnation)
            case child_actors.StopChild(name=name, force=force, removed=removed):
                self._owner.send(self._addresses[name], Stop(force=force, leaving=removed))
            case child_actors.AskChild(name=name):
                self._owner.send(self._addresses[name], AskWhetherItWorks())
            case child_actors.KillChild(name=name, incarnation=incarnation):
                self._kill(name, incarnation)
            case child_actors.AbandonChild(name=name, incarnation=incarnation):
                self._abandon(name, incarnation)
            case child_actors.GiveUp(reason=reason):
                raise GaveUpError(reason)
            case child_actors.ReportAllStopped():
                self._on_stopped()
            case _:
                assert_never(effect)

    def _process_of(self, name: str) -> WatchedProcess | None:
        return self._processes.get(self.state.children[name].carrier or name)

    def _create(self, name: str, incarnation: int) -> None:
        plan = self._plans[name]
        if plan.spec.carrier:
            self._have_carried(plan, incarnation)
            return
        self._addresses[name] = self._owner.createActor(plan.actor_class)
        outside = self._owner.outside
        started = outside.processes.watch_child(outside.newest_child_pid(self._owner))
        self._processes[name] = started
        self._owner.watch(started.pidfd, lambda: self._exited(name, incarnation))
        self._owner.send(self._addresses[name], plan.first_message(incarnation))

    def _have_carried(self, plan: ChildPlan, incarnation: int) -> None:
        name, process = plan.spec.name, self._addresses[plan.spec.carrier]
        own = self._owner.identity
        identity = Identity(cluster=own.cluster, name=name, incarnation=incarnation, log_level=own.log_level)
        self._addresses[name] = CarriedAddress(process=process, name=name)
        first_message = plan.first_message(incarnation)
        self._owner.post(process, Carry(identity=identity, actor_class=plan.actor_class, first_message=first_message))

    def _kill(self, name: str, incarnation: int) -> None:
        if isinstance(address := self._addresses.get(name), CarriedAddress):
            self._owner.log.warning("actor %s has to end at once: %s", name, self.state.children[name].reason)
            self._owner.post(address.process, Discard(name=name, incarnation=incarnation))
            return
        if process := self._processes.get(name):
            self._owner.log.warning("actor %s (pid %d) missed its deadline: killed", name, process.process.pid)
            self._owner.outside.processes.kill(process)

    def _abandon(self, name: str, incarnation: int) -> None:
        pid = self._processes[name].process.pid
        self._owner.log.warning(
            "actor %s (pid %d) was killed, and has not ended: the tree continues without it", name, pid
        )
        self._exited(name, incarnation)


class GaveUpError(Exception):
    """A supervisor could not keep its actors within the permitted intensity. It ends, and its own parent decides."""
