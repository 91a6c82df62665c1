"""A simulated host: its clock, its coordinator actor, its agents and their processes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, assert_never

from support.simulated_etcd import NO_ANSWER, Call, SimEtcdStore

from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.hosts import coordination
from quaestor_actors.core.hosts.coordination import CoordinationEffect, Event, KillFloatingMembers
from quaestor_actors.core.hosts.grants import (
    FloatingMemberGrant,
    HostLease,
    HostLeaving,
    HostOneOffSteps,
    MemberMove,
    OneOffRunAnswer,
    OneOffRunOutcome,
    OneOffRunRequest,
    OneOffRunResult,
    RunningMembersChanged,
)
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import LeaseNotFoundError, StoreError, WatchBatch
from quaestor_actors.core.store_requests import (
    ChangeStore,
    ClockAdvanced,
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    LeaseConfirmed,
    LeaseGone,
    LeaseRequestFailed,
    ListAllKeys,
    ListKeysForConsistencyCheck,
    ListOrWatchFailed,
    RevokeLease,
    TransactionFailed,
    WatchKeys,
)

if TYPE_CHECKING:
    from unit.core.coordination_world import World

KILL_S = 0.2
"""The longest time from a kill to the end of the process."""
MESSAGE_S = 0.02
"""The longest delay of messages between actors of one host, and of the notice that a process has ended."""
SUCCESSION_S = 0.05
"""The longest time until a dead actor has a successor."""
LIFE_S = 1.0
"""The shortest life of an actor."""
ENDED_S = KILL_S + SUCCESSION_S + 4 * MESSAGE_S
"""The time after the end of a host's term when nothing may float on it any more. Agents may have restarted members."""
START_S, STOP_S = 0.5, 1.0
RPC_S, WRITE_S = 2.0, 1.0
"""The deadline of requests."""
EFFECTS_PER_S = 100

STEP = Slot("Migrate", 1)
STEP_S = 3.0
"""How long a run of this one-off step takes. It fails if its digest begins with `bad`."""

MACHINE, TREE, ACTOR = 1, 2, 3
"""The part of a host whose end cancels a scheduled event."""


@dataclass(slots=True, eq=False)
class Process:
    """A process of a floating member. It serves some time after its start."""

    slot: Slot
    token: int
    ready_at: float
    is_stopping: bool = False
    has_ended: bool = False
    digest: str = ""
    """Of a run of the one-off step."""
    outcome: OneOffRunOutcome = OneOffRunOutcome.FAILED


@dataclass(slots=True, eq=False)
class Tail:
    """An established watch."""

    number: int
    position: int
    told_at: float = 0.0


class Machine:
    """A host with its coordinator actor, its agents and their processes. While it is paused, none of them executes."""

    def __init__(self, world: World, name: str, rate: float) -> None:
        self.world, self.name, self.rate = world, name, rate
        self.ids = [0, 0, 0]
        self.is_up = self.is_paused = self.is_cut = self.is_noisy = False
        self.excused_until = self.lives_until = 0.0
        self.tail: Tail | None = None
        self.leases: set[int] = set()
        self.effects: Counter[int] = Counter()
        self.boot()

    def boot(self) -> None:
        """Boot the machine, and start the cluster."""
        self.began_at, self.uptime_s = self.world.now, self.world.random.uniform(1, 1000)
        self.is_up, self.is_paused, self.is_leaving = True, False, False
        self.waiting: list[Callable[[], None]] = []
        self.allowed: dict[Slot, int] = {}
        self.processes: dict[Slot, Process] = {}
        self.applied_grant, self.told_at = 0, 0.0
        self.moves: dict[Slot, MemberMove] = {}
        self.steps, self.answer = (
            HostOneOffSteps(),
            OneOffRunAnswer(run_request_number=0, outcome=OneOffRunOutcome.RUNNING, host=""),
        )
        self._start_actor(term=None, granted={})

    def halt(self) -> None:
        """Lose power."""
        self.ids[0] += 1
        self.is_up = self.is_paused = False
        self.tail = None
        for process in self.processes.values():
            process.has_ended = True
        self.processes = {}

    def clock(self) -> float:
        return self.uptime_s + (self.world.now - self.began_at) * self.rate

    def after(self, delay_s: float, do: Callable[[], None], *, dies_with: int) -> None:
        ids = self.ids[:dies_with]

        def step() -> None:
            if ids == self.ids[:dies_with]:
                if self.is_paused:
                    self.waiting.append(step)
                else:
                    do()

        self.world.after(delay_s, step)

    def pause(self) -> None:
        self.is_paused = True

    def resume(self) -> None:
        """Execute again, beginning with all events of the pause.

        An exception to the invariant: processes execute until they are killed, even if others run the members.
        """
        self.is_paused = False
        self.excused_until = self.world.now + ENDED_S
        self.world.after(ENDED_S, self.world.check)
        waiting, self.waiting = self.waiting, []
        for step in waiting:
            step()

    def executing(self) -> list[Process]:
        return [each for each in self.processes.values() if not each.has_ended and not self.is_paused]

    # The coordinator actor

    def _start_actor(self, *, term: HostLease | None, granted: dict[Slot, int]) -> None:
        self.ids[2] += 1
        self.has_actor, self.lives_until = True, self.world.now + LIFE_S
        self.tail = None
        self.under_way: dict[int, float] = {}
        self.dies_after: int | None = None
        self.wake_number = 0
        patience_s = min(WRITE_S, self.world.rules[self.name].ttl_s / 5)
        self.etcd = SimEtcdStore(keep_alive_timeout_s=patience_s, on_close=self.break_watch)
        self.state = coordination.create_coordination_state(now=self.clock(), term=term, granted_tokens=granted)
        self.on(HostLeaving() if self.is_leaving else ClockAdvanced())
        self._report()

    def lose_actor(self, *, keeps_file: bool, with_tree: bool = False) -> None:
        """Let the coordinator actor die, or all actors; successors follow soon. They do not die again for a while."""
        if self.world.now < self.lives_until:
            return
        self.has_actor, self.lives_until = False, self.world.now + LIFE_S
        self.ids[2] += 1
        self.tail = None
        term, granted = (
            (self.state.lease_with_expiry, dict(self.state.fencing_token_by_granted_member))
            if keeps_file
            else (None, {})
        )
        if with_tree:
            # New agents adopt the live processes, and know of no grant.
            self.ids[1] += 1
            self.processes = {slot: each for slot, each in self.processes.items() if not each.has_ended}
            self.allowed = {slot: each.token for slot, each in self.processes.items() if not each.is_stopping}
            self.applied_grant = 0
        start = partial(self._start_actor, term=term, granted=granted)
        self.after(self.world.random.uniform(0, SUCCESSION_S), start, dies_with=ACTOR)

    def leave(self) -> None:
        """Stop the floating members in order, and leave."""
        self.is_leaving = True
        self._tell(partial(self.on, HostLeaving()), dies_with=ACTOR)

    def on(self, event: Event) -> None:
        if not self.has_actor:
            return
        rules, now, executing = self.world.rules[self.name], self.clock(), self.executing()
        self.state, effects = coordination.decide(self.state, event, now, rules)
        self.effects[int(self.world.now)] += len(effects)
        assert self.effects[int(self.world.now)] <= EFFECTS_PER_S, "too busy"
        dies_after = None if self.world.now < self.lives_until else self.dies_after
        for effect in effects[:dies_after]:
            self._perform(effect)
        if dies_after is not None:
            self.lose_actor(keeps_file=True)
            return
        if answers := coordination.answer_one_off_step_requests(self.state, rules):
            self._tell(partial(self._take_answer, answers[STEP]), dies_with=TREE)
        if executing and not coordination.may_run_members(self.state, now, rules):
            self._end_all_soon(executing)
        self.wake_number += 1
        wake_at = coordination.find_next_deadline(self.state, now, rules)
        assert wake_at is None or wake_at > now
        has_left = self.is_leaving and self.state.lease_with_expiry is None
        assert has_left or wake_at is not None or self.under_way, "nothing will ever happen"
        if wake_at is not None:
            wake = partial(self._wake, self.wake_number)
            self.after((wake_at - now) / self.rate + 1e-6, wake, dies_with=ACTOR)

    def _wake(self, number: int) -> None:
        if number == self.wake_number:
            self.on(ClockAdvanced())

    def _end_all_soon(self, processes: list[Process]) -> None:
        before = (*self.ids, self.excused_until, self.is_paused)

        def check() -> None:
            if before == (*self.ids, self.excused_until, self.is_paused):
                assert all(each.has_ended for each in processes), "it runs without being entitled"

        self.world.after(ENDED_S, check)

    def _perform(self, effect: CoordinationEffect) -> None:
        world = self.world
        match effect:
            case GrantLease(ttl_s=ttl_s):
                self._ask(partial(world.grant, self, ttl_s), LeaseRequestFailed(reason="no answer"), WRITE_S)
            case KeepLeaseAlive(lease=lease):
                self._keep_alive(lease, self.etcd.keep_alive(lease), None)
            case RevokeLease(lease=lease):
                self._ask(partial(world.revoke, self, lease), None, WRITE_S)
            case ListAllKeys(number=number) | ListKeysForConsistencyCheck(number=number):
                self.tail = None if isinstance(effect, ListAllKeys) else self.tail
                answer = KeysListed if isinstance(effect, ListAllKeys) else KeysListedForConsistencyCheck
                failed = ListOrWatchFailed(number=number, reason="no answer")
                self._ask(partial(world.listed, answer, number), failed, RPC_S)
            case WatchKeys(number=number):
                self.tail = None
                failed = ListOrWatchFailed(number=number, reason="no answer")
                self._ask(partial(world.watched, effect), failed, RPC_S, tail=Tail(number, effect.from_revision))
            case ChangeStore():
                transact = partial(world.transact, self, effect, self.state.follower.revision, world.rules[self.name])
                self._ask(transact, TransactionFailed(number=effect.number, reason="no answer"), WRITE_S)
            case FloatingMemberGrant():
                self._tell(partial(self._apply_grant, effect), dies_with=TREE)
            case KillFloatingMembers(slots=slots):
                for process in [each for slot, each in self.processes.items() if slot in slots]:
                    self.after(world.random.uniform(0, KILL_S), partial(self._end, process), dies_with=MACHINE)
            case _:
                assert_never(effect)

    def _keep_alive(self, lease: int, keeping: Coroutine[Any, Any, float], answer: Any) -> None:
        """Continue `EtcdStore.keep_alive` until its next call."""
        try:
            call = keeping.throw(answer) if isinstance(answer, Exception) else keeping.send(answer)
        except StopIteration as done:
            self.on(LeaseConfirmed(lease=lease, ttl_s=done.value))
        except LeaseNotFoundError:
            self.on(LeaseGone(lease=lease))
        except StoreError as error:
            self.on(LeaseRequestFailed(reason=str(error)))
        else:
            self._call(call, partial(self._keep_alive, lease, keeping))

    def _call(self, call: Call, go_on: Callable[[Any], None]) -> None:
        there_s, back_s = self.world.fate(self, call.timeout_s)
        number, ids = next(self.world.numbers), list(self.ids)

        def answer(said: Any) -> None:
            if self.under_way.pop(number, None) is not None:
                go_on(said)

        def take_effect() -> None:
            if self._is_cut_off(ids[0]):
                return
            said = self.world.answer(call)
            if said is not None and ids == self.ids and not self.is_cut:
                self.after(back_s, partial(answer, said), dies_with=ACTOR)

        self.under_way[number] = self.world.now + call.timeout_s
        self.after(call.timeout_s, partial(answer, NO_ANSWER), dies_with=ACTOR)
        self.world.after(there_s, take_effect)

    def _is_cut_off(self, boot: int, *, needs: str | None = None) -> bool:
        """Return whether a request has no effect; `needs`: the server that has to answer it."""
        is_hung = needs is not None and needs == self.world.hung
        return self.world.store.is_away or is_hung or (self.is_cut and boot == self.ids[0])

    def _ask(
        self,
        do: Callable[[], Event | None],
        failed: Event | None,
        limit_s: float,
        *,
        tail: Tail | None = None,
    ) -> None:
        """Send a request to the store. The world's fate decides whether it takes effect, and whether it is answered."""
        there_s, back_s = self.world.fate(self, limit_s)
        number, boot = next(self.world.numbers), self.ids[0]
        ids, server = list(self.ids), self.etcd.server

        def answer(event: Event, era: int) -> None:
            if self.under_way.pop(number, None) is None:
                return
            self._leave_hung(server, has_failed=event is failed)
            if tail is not None and isinstance(event, KeyChangesReceived):
                store = self.world.store
                if era != self.world.era or store.is_away or self.is_cut or tail.position < store.oldest:
                    assert failed is not None
                    event = failed
                elif tail.number == self.state.follower.list_or_watch_request_id:
                    self.tail = tail
            self.on(event)
            self.world.spread()

        def take_effect() -> None:
            if self._is_cut_off(boot, needs=server):
                return
            event = do()
            self.world.spread()
            self.world.check()
            if event is not None and ids == self.ids and not self.is_cut:
                self.after(back_s, partial(answer, event, self.world.era), dies_with=ACTOR)

        if failed is not None:
            self.under_way[number] = self.world.now + limit_s
            self.after(limit_s, partial(answer, failed, self.world.era), dies_with=ACTOR)
        self.world.after(there_s, take_effect)

    def _leave_hung(self, server: str, *, has_failed: bool) -> None:
        if has_failed and server == self.world.hung == self.etcd.server:
            self.etcd.leave()

    def hear(self, batch: WatchBatch) -> None:
        """Let the watch deliver a batch, after its earlier ones."""
        tail, world = self.tail, self.world
        assert tail is not None
        lag_s = world.random.uniform(0.001, 1.0 if self.is_noisy else 0.01)
        tail.told_at = max(tail.told_at, world.now + lag_s)
        event = KeyChangesReceived(number=tail.number, batch=batch)
        self.after(tail.told_at - world.now, partial(self._heard, tail, event), dies_with=ACTOR)

    def _heard(self, tail: Tail, event: KeyChangesReceived) -> None:
        if self.tail is tail or self.world.random.random() < 0.5:
            self.on(event)

    def break_watch(self) -> None:
        """Lose the connection, which the host notices some time later."""
        if self.tail is not None:
            failed = ListOrWatchFailed(number=self.tail.number, reason="broken")
            self.tail = None
            self.after(self.world.random.uniform(0, RPC_S), partial(self.on, failed), dies_with=ACTOR)

    # Agents

    def crash(self) -> None:
        """Let all processes crash."""
        for process in list(self.processes.values()):
            self._end(process)

    def move(self, slot: Slot, host: str, state: MovedMemberState | None = None) -> None:
        """Ask for the move of a member that may run here. The request is never taken back."""
        self.moves[slot] = MemberMove(host=host, token=self.allowed[slot], state=state)
        self.world.requested_moves.add((slot, self.allowed[slot], host))
        self._report()

    def _tell(self, do: Callable[[], None], *, dies_with: int) -> None:
        self.told_at = max(self.told_at, self.world.now + self.world.random.uniform(0, MESSAGE_S))
        self.after(self.told_at - self.world.now, do, dies_with=dies_with)

    def _report(self) -> None:
        event = RunningMembersChanged(
            running_members=frozenset(self.processes),
            applied_grant=self.applied_grant,
            steps=self.steps,
            moves=dict(self.moves),
        )
        self._tell(partial(self.on, event), dies_with=ACTOR)

    def _apply_grant(self, grant: FloatingMemberGrant) -> None:
        self.applied_grant, self.allowed = grant.number, dict(grant.token_by_member)
        if STEP in self.steps.configured_step_members and (token := self.allowed.pop(STEP, None)) is not None:
            self._run_step(token, grant.one_off_digest_by_fencing_token.get(token))
        for slot, process in self.processes.items():
            if self.allowed.get(slot) != process.token and not process.is_stopping and not process.digest:
                process.is_stopping = True
                delay_s = self.world.random.uniform(0, STOP_S)
                self.after(delay_s, partial(self._end, process), dies_with=MACHINE)
        self._start_allowed()
        self._report()

    def _start_allowed(self) -> None:
        for slot in sorted(self.allowed.keys() - self.processes.keys()):
            process = Process(slot, self.allowed[slot], ready_at=self.world.now + START_S)
            self.processes[slot] = process
            self.world.started(self, process)

    def _end(self, process: Process) -> None:
        if not process.has_ended:
            process.has_ended = True
            self.after(self.world.random.uniform(0, MESSAGE_S), partial(self._seen, process), dies_with=TREE)

    def _seen(self, process: Process) -> None:
        if self.processes.get(process.slot) is process:
            del self.processes[process.slot]
            if process.digest:
                self._note_result(process)
            self._start_allowed()
            self._report()

    # The one-off step

    def need(self, digest: str, *, previous: str = "", is_forced: bool = False) -> None:
        """Wait for a run of the step; `answer` gets the result."""
        request = OneOffRunRequest(
            number=self.answer.run_request_number + 1,
            digest=digest,
            previous_spec_digest=previous,
            is_rerun_forced=is_forced,
        )
        self.answer = OneOffRunAnswer(run_request_number=request.number, outcome=OneOffRunOutcome.RUNNING, host="")
        self.steps = replace(
            self.steps, configured_step_members=frozenset({STEP}), pending_run_requests={STEP: request}
        )
        self._report()

    def _take_answer(self, answer: OneOffRunAnswer) -> None:
        if self.steps.pending_run_requests and answer.run_request_number == self.answer.run_request_number:
            self.answer = answer
            if answer.outcome is not OneOffRunOutcome.RUNNING:
                self.steps = replace(self.steps, pending_run_requests={})
                self._report()

    def _run_step(self, token: int, digest: str | None) -> None:
        request, result = self.steps.pending_run_requests.get(STEP), self.steps.results_to_store.get(STEP)
        if STEP in self.processes or (result is not None and result.token == token):
            return
        if request is None or request.digest != digest:
            self.steps = replace(
                self.steps, results_to_store={STEP: OneOffRunResult(token=token, outcome=OneOffRunOutcome.STOPPED)}
            )
            return
        process = self.processes[STEP] = Process(STEP, token, ready_at=self.world.now, digest=digest)
        self.steps = replace(self.steps, pending_run_requests={})
        self.world.step_runs.append((self.name, digest))
        self.world.started(self, process)
        self.after(STEP_S, partial(self._finish_step, process), dies_with=MACHINE)

    def _finish_step(self, process: Process) -> None:
        if not process.has_ended and not process.digest.startswith("bad"):
            process.outcome = OneOffRunOutcome.SUCCEEDED
        self._end(process)

    def _note_result(self, process: Process) -> None:
        error = "" if process.outcome is OneOffRunOutcome.SUCCEEDED else f"{process.digest} has failed"
        result = OneOffRunResult(token=process.token, outcome=process.outcome, error=error)
        self.steps = replace(self.steps, results_to_store={STEP: result})
        self.answer = replace(self.answer, outcome=process.outcome, host=self.name, run_error=error)
