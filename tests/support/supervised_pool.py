"""The pool of `simple_pool.py`, with members that a supervisor starts and stops.

Real are also the agent's machine and its questions to the queues. This module stands in for the actors, and for
processes that end at once at their stop signal.
"""

import math
from functools import partial
from itertools import chain
from types import SimpleNamespace

from support.agent_story import by_name
from support.simple_pool import WAY_S, Member, World

from quaestor_actors.actors.agent.offer_requests import OfferRequests
from quaestor_actors.actors.agent.pool_requests import PoolRequests
from quaestor_actors.actors.messages.offers import OffersReply, merge_not_offered_reasons
from quaestor_actors.core.agent.state import (
    AgentSpecChanged,
    AgentStartRequested,
    AgentState,
    DeadlineCheckDue,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent, resume_agent
from quaestor_actors.core.balancing.objections import PublishedLocations, count_calls, find_objection
from quaestor_actors.core.member import state as facts
from quaestor_actors.core.pool_question import NO_ANSWER
from quaestor_actors.core.process_id import ProcessId

BALANCER_TIMEOUT_S = 1.5
"""How long the root waits for an answer."""


class Process(Member):
    def __init__(self, world, port):
        super().__init__(world, port, world.capacity)
        self.id = ProcessId(pid=port, start_ticks=7)
        self.spawned_at, self.ready_at, self.ended_at = world.now, world.now + world.load_s, math.inf
        self.deregistered_at = math.inf
        self.cut = []
        """The calls that it had when it ended."""


class Supervisor:
    """It is also the `AgentContext` of its requests."""

    parent, identity = None, SimpleNamespace(name="W", incarnation=1)

    def __init__(self, world, rules, count):
        self.world, self.rules, self.state, self.reasons = world, rules, AgentState(), set()
        spec = SimpleNamespace(agent_type="W", host_name="m", service_names=tuple(world.services))
        self.plan, self.env = SimpleNamespace(spec=spec, is_drained=False), SimpleNamespace(clock=lambda: world.now)
        self.specs = SimpleNamespace(list_registrations=lambda each, _: [world.processes[each.port].register("A")])
        self._timers, self.pools, self.offers = {}, PoolRequests(self), OfferRequests(self)
        self.feed(AgentSpecChanged(configured=by_name("first", count)), AgentStartRequested())
        self.pools.enable()
        self.offers.enable()

    def restart(self):
        alive = [each.member_id for each in self.state.all_processes if each.process]
        self.identity = SimpleNamespace(name="W", incarnation=self.identity.incarnation + 1)
        self._timers, self.pools, self.offers = {}, PoolRequests(self), OfferRequests(self)
        self._follow(*resume_agent(self.state, alive, self.world.now, self.rules, 0.5))
        self.pools.enable()
        self.offers.enable()

    def feed(self, *events):
        self._follow(*decide_agent(self.state, events, self.world.now, self.rules, 0.5))

    def tell(self, process, make_event, **fields):
        for each in [each for each in self.state.all_processes if each.process == process.id]:
            self.feed(ToMember(each.member_id, make_event(incarnation=each.incarnation, **fields)))

    def ask_soon(self):
        self.pools.ask_soon()

    def find_spec(self, _member):
        return self.plan.spec

    def call_at(self, function, time):
        def ring():
            if self._timers.get(function) == time:
                del self._timers[function]
                function()

        if time is not None and self._timers.get(function) != time:
            self._timers[function] = time
            self.world.at(time + 1e-9, ring)

    def send(self, _root, request):
        world, answers = self.world, {}

        def ask(address, balancer):
            view, traffic, queues = balancer.view, balancer.traffic, balancer.queues
            answers[address] = OffersReply(
                request_id=request.request_id,
                objections=tuple(find_objection(view, each, PublishedLocations()) for each in request.offer_queries),
                counted=count_calls(view, request.watched_addresses, traffic, queues.add_figures),
                pools=() if request.pool is None else queues.answer(request.pool),
            )
            if len(answers) == len(world.balancers):
                reply()

        def reply():
            pools = (answers[at].pools if at in answers else (NO_ANSWER,) for at in world.balancers)
            objections = (("", each.objections) for each in answers.values())
            message = OffersReply(
                request_id=request.request_id,
                objections=merge_not_offered_reasons(len(request.offer_queries), objections),
                counted=tuple(one for at, each in answers.items() for one in each.label_counts_with_source(at)),
                pools=tuple(chain.from_iterable(pools)),
            )
            world.at(world.now + WAY_S, self._read, message)

        for address, balancer in world.balancers.items():
            balancer.lane.call_later(WAY_S, ask, address, balancer)
        world.at(world.now + BALANCER_TIMEOUT_S, reply)

    def _read(self, reply):
        if answered := self.pools.read_reply(reply):
            self.feed(answered)
        elif events := self.offers.read_reply(reply):
            self.feed(*events)

    def _follow(self, state, effects):
        self.state = state
        self.reasons.update(each.reason for each in state.all_processes)
        for effect in effects:
            self._perform(effect)
        self.call_at(self._check_deadlines, state.next_deadline)
        self.pools.ask_if_due()
        self.offers.ask_if_due()

    def _check_deadlines(self):
        self.feed(DeadlineCheckDue())

    def _perform(self, effect):
        world, soon = self.world, partial(self.world.at, self.world.now + WAY_S)
        match effect:
            case facts.SpawnProcess():
                process = world.spawn()
                process.release = self.state.find_process(effect.member_id).fingerprint
                process.is_broken = process.release in world.broken_releases
                process.crashes_at_work = process.release in world.crashing_releases
                spawned = facts.ProcessSpawned(incarnation=effect.incarnation, process=process.id, port=process.port)
                world.at(world.now, self.feed, ToMember(effect.member_id, spawned))
                world.at(process.ready_at, self._finish_loading, process)
            case facts.RegisterMember():
                world.register(world.processes[effect.port])
            case facts.DeregisterMember():
                world.deregister(world.processes[effect.port])
            case facts.WatchIdle():
                member = next(each for each in self.state.all_processes if each.member_id == effect.member_id)
                soon(self._watch_idle, world.processes[member.port])
            case facts.TerminateProcess() if world.now < world.processes[effect.process.pid].lane.held_until:
                pass
            case facts.TerminateProcess() | facts.KillProcess():
                soon(self._end, world.processes[effect.process.pid], "killed by SIGTERM")

    def _finish_loading(self, process):
        if self.world.load_error:
            self._end(process, self.world.load_error)
        elif process.ended_at == math.inf:
            self.world.members.append(process)
            self.tell(process, facts.HealthReported, health=facts.Health.SERVING, detail="")

    def _watch_idle(self, process):
        if self.world.has_sdk and process.present and process.ended_at == math.inf:
            self.world.at(self.world.now + 0.1, self._watch_idle, process)
        else:
            self.tell(process, facts.ProcessBecameIdle, detail="no request", is_observed=self.world.has_sdk)

    def crash(self, process, signal="SIGSEGV"):
        self._end(process, f"killed by {signal}")

    def _end(self, process, reason):
        if process.ended_at == math.inf:
            process.ended_at, process.cut = self.world.now, [each.call for each in process.present]
            process.kill()
            self.world.members = [each for each in self.world.members if each is not process]
            self.tell(process, facts.ProcessExited, reason=reason)


class SupervisedWorld(World):
    def __init__(self, *, load_s, **shape):
        super().__init__(members=0, services=1, **shape)
        self.load_s, self.load_error, self.processes, self.supervisor = load_s, "", {}, None
        self._registered, self.broken_releases, self.crashing_releases = [], set(), set()

    @property
    def registered(self):
        return self._registered

    @property
    def alive(self):
        return [each for each in self.processes.values() if each.ended_at == math.inf]

    def supervise(self, rules, count):
        self.supervisor = Supervisor(self, rules, count)
        self.run(self.load_s + 1)
        return self.supervisor

    def on_demand(self, _service):
        self.at(self.now + WAY_S, self.supervisor.ask_soon)

    def spawn(self):
        process = Process(self, next(self._ports))
        self.processes[process.port] = process
        return process

    def register(self, process):
        if process not in self._registered:
            self._registered.append(process)
            process.deregistered_at = math.inf
            self._announce("add", process)

    def deregister(self, process):
        if process in self._registered:
            self._registered.remove(process)
            process.deregistered_at = self.now
            self._announce("remove", process)

    def _announce(self, change, process):
        """The registry is slower than the questions."""
        for balancer in self.balancers.values():
            balancer.lane.call_later(20 * WAY_S, getattr(balancer, change), process)
        for client in self.clients:
            client.reader.call_later(40 * WAY_S, client.learn_members)
