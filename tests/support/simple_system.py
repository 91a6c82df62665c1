"""An actor system in one process, in which each actor has a simulated process and can be killed at any moment.

It uses Thespian's simpleSystemBase, and handles one message at a time, in a seeded order. That base does not support
watches, so this module finds the readable descriptors and notifies their actors. When an actor is killed, the actor and
all of its descendants disappear between two messages, or during one, and the watchers of the process are notified.
"""

from __future__ import annotations

import logging
import random
import resource
import signal
from collections.abc import Iterator
from typing import Any

from support.bystander import Bystander, member_of
from support.simple_environment import SimpleOutside, World
from support.simple_notes import Disk
from thespian.actors import ActorSystem, ChildActorExited, WatchMessage
from thespian.system.simpleSystemBase import PendingSend

from quaestor_actors.actors.agent.prober import ProberActor
from quaestor_actors.actors.agent.supervisor import AgentSupervisor
from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.actors.hosts.coordinator_actor import CoordinatorActor
from quaestor_actors.actors.messages.supervision import CarriedActorAddress, CarriedActorMessage, MessageBatch
from quaestor_actors.actors.registry.registry_actor import RegistryActor
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.testing.clock import FakeTimer
from quaestor_actors.testing.processes import FakeProcess

EXTERNAL = "System:ExternalRequester"
MOST_STEPS = 20_000
"""The largest number of steps without a change of the time. With more, the actors would never come to rest."""


class ActorKilled(BaseException):
    """The process of the running actor has been killed."""


class SimpleSystem:
    """Actors, their processes, and their undelivered messages."""

    def __init__(self, *, seed: int) -> None:
        self.world = World()
        self.clock, self.processes = self.world.clock, self.world.processes
        self.random = random.Random(seed)
        self.steps = 0
        self.bystander = Bystander()
        self.disk = Disk(bystander=self.bystander, may_die=self._may_die)
        self.splits_batches = True
        """Whether each message of a batch travels alone. If not, the bystander and `fates` miss these messages."""
        self.fates: dict[type, str] = {}
        """The fate of the next message of a class: `lost`, `doubled` or `held`."""
        self.dies_after: tuple[str, int] | None = None
        """The name of an actor that will be killed, and after how many more messages, starts and signals."""
        self._held: list[PendingSend] = []
        self._actors: dict[str, FakeProcess] = {}
        self._watched: dict[str, list[int]] = {}
        self._ran: dict[str, ProcessActor] = {}
        """The actor object of each process, also while it ends."""
        self._running = ""
        self._system = ActorSystem("simpleSystemBase", logDefs=False, transientUnique=True)
        self._base = self._system._systemBase
        self._base.actor_send = self._send
        self._base._callActorWithMessage = self._call
        self.processes.on_spawn = self._spawned
        self.processes.on_signal = self._signalled
        self.processes.on_look = self._may_die
        self._real = (TreeActor.env, logging.root.level, resource.getrlimit(resource.RLIMIT_NOFILE))
        TreeActor.env = SimpleOutside(
            clock=self.clock.now,
            boot_clock=self.clock.now,
            wall_clock=self.clock.wall_clock,
            random_fraction=self.random.random,
            processes=self.processes,
            ports=self.processes,
            get_newest_child_pid=self._newest_child_pid,
            measure_longest_cpu_wait_s=lambda pid: self.world.waited_s.get(pid, 0.0),
            set_title=lambda _title: None,
            log_to_stderr=lambda _level: None,
            substitutes={**self.world.substitutes(), AgentStateFile: self.disk.make_notes},
        )

    def close(self) -> None:
        """Restore the real outside world."""
        TreeActor.env, level, limits = self._real
        logging.root.setLevel(level)
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        self.world.close()

    @property
    def heard(self) -> list[Any]:
        """All messages to the outside of the system."""
        return list(getattr(self._base.actorRegistry[EXTERNAL].instance, "responses", ()))

    @property
    def spawned(self) -> list[FakeProcess]:
        """Every process of a member that was ever started."""
        return self.bystander.started

    @property
    def members(self) -> dict[str, list[FakeProcess]]:
        """All live processes that were started for members, by member."""
        found: dict[str, list[FakeProcess]] = {}
        for process in self.spawned:
            if process.is_alive:
                found.setdefault(member_of(process), []).append(process)
        return found

    @property
    def actors(self) -> dict[str, TreeActor]:
        """The live actors that have got their identity, by name."""
        found = [each for address in self._actors if hasattr(each := self._instance(address), "identity")]
        carried = {
            name: actor for each in found if isinstance(each, Carrier) for name, actor in each.carried_actors.items()
        }
        return {each.identity.name: each for each in found} | carried

    def address_of(self, name: str) -> Any:
        """Return the address of a live actor."""
        for address in self._actors:
            match self._instance(address):
                case Carrier() as carrier if name in carrier.carried_actors:
                    return CarriedActorAddress(carrier_address=carrier.myAddress, name=name)
                case ProcessActor() as actor if hasattr(actor, "identity") and actor.identity.name == name:
                    return actor.myAddress
        raise KeyError(name)

    def process_of_actor(self, name: str) -> FakeProcess:
        """Return the process in which an actor runs."""
        address = self.address_of(name)
        address = address.carrier_address if isinstance(address, CarriedActorAddress) else address
        return self._actors[address.actorAddressString]

    def create_actor(self, actor_class: type[ProcessActor]) -> Any:
        """Create a top-level actor, and return its address."""
        address = self._system.createActor(actor_class)
        self._new_process(address.actorAddressString)
        return address

    def lives(self, address: Any) -> bool:
        return address.actorAddressString in self._actors

    def send(self, address: Any, message: Any) -> None:
        """Send a message from outside, without delivering it yet."""
        if isinstance(address, CarriedActorAddress):
            message, address = CarriedActorMessage(name=address.name, message=message), address.carrier_address
        self._base._pendingSends.append(PendingSend(self._base.actorRegistry[EXTERNAL].address, message, address))

    def release_held(self) -> None:
        """Queue the held messages behind all others."""
        self._base._pendingSends.extend(self._held)
        self._held.clear()

    def kill(self, name: str) -> None:
        """Kill an actor and its descendants, between two messages."""
        self.processes.send(self.process_of_actor(name), signal.SIGKILL)
        self.remove_dead_actors()

    def hang(self, process: FakeProcess) -> None:
        """Suspend a process, as SIGSTOP does. A suspended actor handles no messages."""
        self.processes.send(process, signal.SIGSTOP)
        self.world.hung_at[process.start_ticks] = self.clock.now()

    def go_on(self, process: FakeProcess) -> None:
        self.processes.send(process, signal.SIGCONT)

    def pass_time(self, seconds: float) -> None:
        """Let time pass. Everything that is due meanwhile happens on time."""
        self.settle()
        self.clock.advance(seconds, at_due=self.settle)
        self.settle()

    def jump(self, seconds: float) -> None:
        """Suspend the machine for this long."""
        self.clock.jump(seconds)
        self.settle()

    def settle(self) -> None:
        """Run all steps that are possible without a change of the time."""
        before = self.steps
        while True:
            self._look()
            if not self.step():
                return
            while self.step():
                assert self.steps - before < MOST_STEPS, "the actors do not come to rest"

    def _look(self) -> None:
        self.world.look()

    def step(self) -> bool:
        """Run one random pending step; return whether there was any."""
        self.remove_dead_actors()
        choices: list[PendingSend | tuple[str, list[int]]] = [*self._deliverable(), *self._readable()]
        if not choices:
            return False
        self.steps += 1
        chosen = self.random.choice(choices)
        if isinstance(chosen, PendingSend):
            self._base._pendingSends.remove(chosen)
            assert chosen.attempts == 0, "a handler has raised an exception"
            self._base._runSingleSend(chosen)
        else:
            address, ready = chosen
            self.random.shuffle(ready)
            self._run(address, WatchMessage(ready), None)
        self.remove_dead_actors()
        self.bystander.check()
        return True

    # Pending steps

    def _deliverable(self) -> Iterator[PendingSend]:
        pairs = set()
        for each in self._base._pendingSends:
            # Only messages between the same two actors stay in order.
            pair = (each.sender.actorAddressString, each.toActor.actorAddressString)
            if pair not in pairs and not self._hangs(pair[1]):
                yield each
            pairs.add(pair)

    def _readable(self) -> Iterator[tuple[str, list[int]]]:
        readable = self.world.readable()
        if not readable:
            return
        for address, descriptors in self._watched.items():
            ready = [fd for fd in descriptors if fd in readable]
            if ready and self._instance(address) is not None and not self._hangs(address):
                yield address, ready

    def _hangs(self, address: str) -> bool:
        process = self._actors.get(address)
        return process is not None and process.hangs

    # Running actors

    def _instance(self, address: str) -> ProcessActor | None:
        reference = self._base.actorRegistry.get(address)
        return None if reference is None else reference.instance

    def _call(self, target: Any, sent: PendingSend, message: Any, sender: Any) -> None:
        self._run(target.address.actorAddressString, message, sender)
        if isinstance(sent.msg, ChildActorExited) and sent.msg.childAddress in target._yung:
            target._yung.remove(sent.msg.childAddress)

    def _run(self, address: str, message: Any, sender: Any) -> None:
        actor = self._instance(address)
        assert actor is not None
        self._running, self._ran[address] = address, actor
        try:
            watch = actor.receiveMessage(message, sender)
        except ActorKilled:
            self.processes.send(self._actors[address], signal.SIGKILL)
        else:
            self._watched[address] = [] if watch is None else list(watch.filenos)
        finally:
            self._running = ""

    def _new_process(self, address: str) -> int:
        self._actors[address] = self.processes.start("actor")
        return self._actors[address].pid

    def _newest_child_pid(self, owner: TreeActor) -> int:
        return self._new_process(owner._myRef._yung[-1].actorAddressString)

    def _send(self, sender: Any, receiver: Any, message: Any) -> None:
        if isinstance(message, MessageBatch) and self.splits_batches:
            # Each of them may be lost, late, or the last one before the end.
            for each in message.messages:
                self._send(sender, receiver, each)
            return
        self._may_die()
        content = message.message if isinstance(message, CarriedActorMessage) else message
        self.bystander.sees_message(sender.actorAddressString, content)
        pending = self._base._pendingSends
        match self.fates.pop(type(content), ""):
            case "lost":
                return
            case "held":
                self._held.append(PendingSend(sender, message, receiver))
                return
            case "doubled":
                pending.append(PendingSend(sender, message, receiver))
        pending.append(PendingSend(sender, message, receiver))

    def _spawned(self, process: FakeProcess) -> None:
        self.bystander.sees_start(process)
        self._may_die()

    def _signalled(self, process: FakeProcess, number: signal.Signals) -> None:
        self._may_die()
        self.bystander.sees_signal(self._running, process, number)

    def _may_die(self) -> None:
        actor = self._instance(self._running) if self._running else None
        if self.dies_after is None or actor is None or not hasattr(actor, "identity"):
            return
        name, left = self.dies_after
        if actor.identity.name == name or (isinstance(actor, Carrier) and name in actor.carried_actors):
            self.dies_after = (name, left - 1) if left else None
            if not left:
                raise ActorKilled

    # Killing actors

    def remove_dead_actors(self) -> None:
        """Remove actors whose process has ended, with their descendants."""
        known = self._base.actorRegistry
        going = [
            each for each, at in self._actors.items() if at.ending or getattr(known[each], "instance", None) is None
        ]
        for address in going:
            # An actor that ends by itself does so only when its messages are delivered.
            speaks = any(sent.sender.actorAddressString == address for sent in self._base._pendingSends)
            if address in self._actors and (self._actors[address].ending or not speaks):
                self._remove(address)

    def _remove(self, address: str) -> None:
        pending = self._base._pendingSends
        for each in [other for other in self._actors if other == address or other.startswith(f"{address}~")]:
            if (actor := self._ran.pop(each, None)) is not None:
                self._release(actor)
            if self._instance(each) is not None:
                # Its last messages may not have left the process.
                unsent = [sent for sent in pending if sent.sender.actorAddressString == each]
                lost = unsent[self.random.randint(0, len(unsent)) :]
                pending[:] = [sent for sent in pending if sent not in lost]
                self._base.actorRegistry[each].instance = None
            pending[:] = [sent for sent in pending if sent.toActor.actorAddressString != each]
            self.processes.exit(self._actors.pop(each))
            self._watched.pop(each, None)

    def _release(self, actor: ProcessActor) -> None:
        for timer in _timers(actor):
            timer.set(None)
        self.processes.close(*actor._handlers_by_fd)
        match actor:
            case Carrier():
                for each in actor.carried_actors.values():
                    if isinstance(each, AgentSupervisor) and hasattr(each, "processes"):
                        self.processes.disown(f"{each.state_path} ")
            case RegistryActor() if hasattr(actor, "_store"):
                actor._store.stop()
            case CoordinatorActor() if hasattr(actor, "_store_thread"):
                actor._store_thread.stop()
            case ProberActor() if hasattr(actor, "_idleness_watch"):
                for probes in actor._health_watches.values():
                    self.world.probes.remove(probes)  # type: ignore[arg-type]  # the outside has made a fake one
                self.world.idleness.remove(actor._idleness_watch)  # type: ignore[arg-type]  # likewise


def _timers(actor: ProcessActor) -> list[FakeTimer]:
    # The coordinator has a second timer, for its deadline by the boot clock.
    own: list[FakeTimer] = [actor._timer]  # type: ignore[list-item]  # the outside has made a fake one
    return [*own, actor._deadline_timer] if isinstance(actor, CoordinatorActor) else own  # type: ignore[list-item]  # likewise
