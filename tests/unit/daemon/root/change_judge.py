"""What the manual promises about changes, checked from outside: processes, locations, plans, status and history."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from support.simple_machine import MACHINE
from unit.daemon.root.drawn_configurations import JOB, SERVERS, STEPS, Agent, Draft, agent_of, number_of, role_of
from unit.daemon.root.simple_cluster import AGENTS_FILE, OFFER_S, Run, SimpleCluster

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.states import ConfigurationOutcome

OPEN = frozenset({ConfigurationOutcome.TRIAL, ConfigurationOutcome.CANARY, ConfigurationOutcome.PAUSED})
"""The results with which members may have either configuration."""
FAILED = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.PAUSED})


class Judge:
    """Collects objections: an exception inside of an actor would only end that actor."""

    def __init__(self, cluster: SimpleCluster) -> None:
        self.objections: list[str] = []
        self.drafts: dict[bytes, Draft] = {}
        """Everything that the user has saved completely."""
        self.past = ConfigurationHistory()
        self.stopped: set[str] = set()
        """The agents that an operator has stopped, and that have not served since."""
        self.restarted: set[str] = set()
        """The agents in a rolling restart."""
        self.counts: defaultdict[str, set[int | None]] = defaultdict(lambda: {None})
        """The numbers of members that each agent may have by `scale`; None: that of the configuration."""
        self.has_outage = False
        """Whether good programs may be ill, or may not have recovered yet."""
        self._cluster = cluster
        self._gaps: set[str] = set()
        """The members and agents for which a plan has announced a gap since the cluster was last at rest."""
        self._released: set[str] = set()
        """Those of them that stop together, because others need their ports or their data."""
        self._away: set[str] = set()
        """The members whose only process the cluster has stopped, until the next one serves."""
        self._doubled: set[str] = set()
        """Likewise, those for which it has announced two processes."""
        self._serving: dict[str, Run] = {}
        self._balancers = 0
        self._disturbed_at = -1.0
        """When a process was last killed, or an operator stopped or scaled an agent."""
        self._crashed_at: dict[str, float] = {}
        self._bad_ends: set[float] = set()
        """When bad programs have ended. On a stopped clock, a change of the same instant takes that for its own."""
        self._untried: set[int] = set()
        """The entries that were launched while no member ran."""
        self._began_at: dict[int, float] = {}
        self._ended_at: dict[int, float] = {}
        """When each entry of the history came, and when it ceased to be open."""

    def object(self, promise: str, detail: str) -> None:
        self._cluster.note(f"BROKEN: {promise}: {detail}")
        self.objections.append(f"{promise}: {detail}")

    def see_crash(self, run: Run) -> None:
        """Take in that somebody has killed a process of a member."""
        self.disturb()
        self._crashed_at[run.member] = self._now

    def disturb(self) -> None:
        """Allow the present change to fail although its programs are good."""
        self._disturbed_at = self._now

    # Configurations

    @property
    def _now(self) -> float:
        return self._cluster.clock.now()

    def draft_of(self, entry: HistoryEntry) -> Draft | None:
        path = entry.configuration.paths_by_name.get(AGENTS_FILE, "")
        return self.drafts.get(entry.configuration.files.get(path, b""))

    def _draft(self, entry: HistoryEntry) -> Draft:
        return self.draft_of(entry) or Draft({})

    @property
    def _good(self) -> Draft:
        """The last good configuration, or one that was launched without a trial, and so has only good programs."""
        latest = self.past.entries[-1]
        is_untried = latest.number in self._untried and latest.result is ConfigurationOutcome.TRIAL
        return self._draft(latest if is_untried else self.past.last_good_entry or self.past.entries[0])

    @property
    def is_open(self) -> bool:
        return self.past.entries[-1].result in OPEN

    def _list_recent(self) -> list[HistoryEntry]:
        """Return the open change, and those that have ended at this instant: the actors may not know that yet."""
        return [each for each in self.past.entries if self._ended_at.get(each.number, self._now) == self._now]

    def _list_counts(self, agent: Agent) -> set[int]:
        return {agent.count if each is None else each for each in self.counts[agent.name]}

    def _is_required(self, member: str) -> bool:
        """Return whether the last good configuration has a member, and no operator has said otherwise."""
        agent = self._good.agents.get(agent_of(member))
        if agent is None or agent.role not in SERVERS or agent.name in self.stopped:
            return False
        return number_of(member) <= min(self._list_counts(agent))

    def _list_bad(self, draft: Draft) -> list[Agent]:
        """Return the agents whose new programs must fail a change. Stopped members prove nothing."""
        good = {(each.name, each.program) for each in self._good.agents.values()}
        bad = [each for each in draft.agents.values() if not each.program.is_good]
        return [each for each in bad if (each.name, each.program) not in good and each.name not in self.stopped]

    def _has_succeeded(self, step: Agent) -> bool:
        runs = (each for each in self._cluster.runs if (each.role, each.program) == (step.role, step.program))
        return any(each.process.ending is not None and each.process.ending.normal for each in runs)

    def _is_announced(self, member: str, subjects: set[str]) -> bool:
        """Return whether a plan has said something about a member, or about its agent before `scale` added it."""
        is_added = self.counts[agent_of(member)] != {None} and member not in self._gaps | self._doubled
        return any(
            each in {member, agent_of(member)} or (is_added and agent_of(each) == agent_of(member)) for each in subjects
        )

    def _may_have_gap(self, member: str) -> bool:
        agent = self._good.agents[agent_of(member)]
        return self._is_announced(member, self._gaps) or (agent.name in self.restarted and agent.may_stop_first)

    # Starts

    def see_start(self, run: Run) -> None:
        self._check_migrations(run)
        others = [each for each in self._cluster.alive if each.member == run.member]
        renamed = [each for each in self._cluster.alive if each.role == run.role and each.agent != run.agent]
        drafts = [self._good, *map(self._draft, self._list_recent())]
        agents = [draft.agents[run.agent] for draft in drafts if run.agent in draft.agents]
        if others and (run.role not in SERVERS or (agents and all(each.never_runs_twice for each in agents))):
            self.object("it never runs twice", f"{run} starts beside {others}")
        elif others and not self._may_be_doubled(run, others[0]):
            self.object("two processes run only where the plan said so", f"{run} starts beside {others}")
        if renamed and all(
            each.never_runs_twice for draft in drafts for each in draft.agents.values() if each.role == run.role
        ):
            self.object("it never runs twice", f"{run} starts beside {renamed}")
        if run.role == JOB:
            self._check_job(run)

    def _may_be_doubled(self, run: Run, other: Run) -> bool:
        if self._is_announced(run.member, self._doubled) or run.agent in self.restarted:
            return True
        # The way back has no plan. It follows the last good configuration, unless the other one never runs twice.
        drafts = (each for each in map(self._draft, self.past.entries[-2:]) if _fits(each, other))
        may_have_successor = any(not each.agents[run.agent].never_runs_twice for each in drafts)
        goes_back = _fits(self._good, run) and not _fits(self._good, other)
        return goes_back and may_have_successor and not self._good.agents[run.agent].never_runs_twice

    def _check_migrations(self, run: Run) -> None:
        drafts = [each for each in map(self._draft, self.past.entries) if _has(each, run)]
        missing = [
            [
                step
                for step in each.list_dependencies(each.agents[run.agent])
                if step.role in STEPS and not self._has_succeeded(step)
            ]
            for each in drafts
        ]
        if not drafts:
            self.object("only configurations of the history run", f"{run} starts")
        elif all(missing):
            self.object("no code runs before its migration has succeeded", f"{run} starts before {missing[-1][0].name}")

    def _check_job(self, run: Run) -> None:
        good = [each for each in self.past.entries if each.result is ConfigurationOutcome.GOOD]
        # The commit follows the verdict at the same instant, unless a kill delays it.
        is_fresh = bool(good) and (
            self._ended_at[good[-1].number] == self._now or not self._cluster.launcher.is_running
        )
        allowed = [self._good, *(self._draft(each) for each in (self.past.entries[0], *good)[-2:] if is_fresh)]
        if not any(_has(each, run) for each in allowed):
            self.object("a job runs only good configurations", f"{run} starts")

    # Stops

    def see_exit(self, run: Run) -> None:
        if not run.program.is_good:
            self._bad_ends.add(self._now)

    def see_signal(self, run: Run) -> None:
        if run.serves_at is None and not self._cluster.is_healthy(run):
            self.see_exit(run)
        if run.role == JOB:
            self.object("a change kills no run of a job", f"{run} gets a signal")
        if run.role not in SERVERS or not self._cluster.is_healthy(run):
            return
        own = [each for each in self._cluster.alive if each.member == run.member and self._cluster.is_healthy(each)]
        # The cluster cannot know yet of a process that serves since this very moment.
        if own == [run] and run.program.is_good and run.ready_at != self._now:
            self._check_gap(run, "is stopped")
            self._check_turns(run)
        if own[0] is run and self._is_required(run.member) and _fits(self._good, run):
            self._check_old_process(run)

    def _check_gap(self, run: Run, what: str) -> None:
        restarts = self._now < self._crashed_at.get(run.member, 0.0) + OFFER_S
        if self._is_required(run.member) and not self._may_have_gap(run.member) and not (restarts or self.has_outage):
            result = self.past.entries[-1].result
            self.object("a service has no gap that the plan did not announce", f"{run} {what} ({result})")

    def _check_turns(self, run: Run) -> None:
        if not self._is_required(run.member) or {run.member, run.agent} & self._released:
            return
        if others := [each for each in self._away - {run.member} if agent_of(each) == run.agent]:
            self.object("members that stop first take turns", f"{run} is stopped while {others} do not serve")
        self._away.add(run.member)

    def _check_old_process(self, run: Run) -> None:
        """Object to the stop of a process with the last good configuration, unless a change can succeed or needs it."""
        if run.agent in self.restarted:
            return
        drafts = [self._draft(each) for each in self._list_recent()]
        changes = [each for each in drafts if not _fits(each, run)]
        if not changes:
            self.object("only changed members are replaced", f"{run} is stopped")
        elif all(self._could_stay(run, each) for each in changes):
            self.object("a change that fails keeps the old processes", f"{run} is stopped")

    def _could_stay(self, run: Run, draft: Draft) -> bool:
        """Return whether a configuration can be seen to fail while a process still runs."""
        bad = self._list_bad(draft)
        if not self._may_have_gap(run.member):
            return bool(bad)
        return any(not any(map(self._may_stop_first, (each, *draft.list_all_dependencies(each)))) for each in bad)

    def _may_stop_first(self, agent: Agent) -> bool:
        return any(each.may_stop_first for each in (agent, *self._good.agents.values()) if each.role == agent.role)

    def see_step(self) -> None:
        """Object if the balancer ceases to offer a member that could serve."""
        cluster, before = self._cluster, self._serving
        offered = cluster.list_offered()
        healthy = [each for each in cluster.alive if cluster.is_healthy(each)]
        self._away -= {each.member for each in healthy if not each.process.signals}
        self._serving = {each.member: each for each in healthy if (each.role, each.process.port) in offered}
        balancers, self._balancers = self._balancers, len(cluster.world.balancers)
        for member in before.keys() - self._serving.keys() if balancers == self._balancers else ():
            if before[member].process.is_alive and before[member].program.is_good:
                self._check_gap(before[member], "leaves discovery")

    # Plans, verdicts and kills

    def _read_plan(self, entry: HistoryEntry) -> None:
        for action in entry.actions:
            self._cluster.note(f"plan: {action}")
            subject = action.split()[1].removesuffix(":")
            if "stops first" in action or "stops before" in action:
                self._gaps.add(subject)
            if "needs port" in action or "stops before" in action:
                self._released.add(subject)
            if "two processes run" in action:
                self._doubled.add(subject)

    def see_history(self, past: ConfigurationHistory) -> None:
        for entry in past.entries:
            before = self.past.find_entry(entry.number)
            if before is None:
                self._began_at[entry.number] = self._now
                self._read_plan(entry)
                if entry.how == "launched" and not self._cluster.alive:
                    self._untried.add(entry.number)
                if self.draft_of(entry) is None:
                    self.object("a file that is being written is no change", f"configuration {entry.number} has it")
            if entry.result in OPEN and entry is past.entries[-1]:
                self._ended_at.pop(entry.number, None)
            else:
                self._ended_at.setdefault(entry.number, self._now)
            if self.past.entries and (before is None or before.result != entry.result):
                self._check_verdict(entry)
        self.past = past

    def _check_verdict(self, entry: HistoryEntry) -> None:
        draft, verdict = self._draft(entry), f"configuration {entry.number} is {entry.result}: {entry.reason}"
        if entry.result is ConfigurationOutcome.GOOD and not entry.reason.startswith("it was still on trial"):
            if bad := self._list_bad(draft):
                self.object("a bad program fails the change", f"{verdict} with {bad[0].name} {bad[0].program}")
            steps = [each for each in draft.agents.values() if each.role in STEPS and each.program.is_good]
            if late := [each.name for each in steps if not self._has_succeeded(each)]:
                self.object("a change runs its migrations", f"{verdict} without {late}")
            for counts in self.counts.values():
                counts.add(None)
        began_at = self._began_at[entry.number]
        is_disturbed = (
            self.has_outage or self.stopped or self._disturbed_at >= began_at or began_at == self._now in self._bad_ends
        )
        if entry.result in FAILED and draft.is_good and not is_disturbed:
            self.object("a good change succeeds", verdict)

    def see_kill(self, victim: str) -> None:
        self.disturb()
        if victim == MACHINE:
            self.see_fresh_start()
            self._forget_untried_draft()

    def see_fresh_start(self) -> None:
        """Take in that `scale` and `stop` end, so that a change meets members that its plan did not know."""
        reset = [
            each for name, each in self._good.agents.items() if self.counts[name] != {None} or name in self.stopped
        ]
        self._doubled |= {each.name for each in reset}
        self._gaps |= {each.name for each in reset if each.may_stop_first}
        self.counts.clear()

    def _forget_untried_draft(self) -> None:
        """Let a reboot lose a bad file that no launcher has read: the manual promises no trial for it."""
        known = [self._draft(each) for each in self.past.entries]
        saved = self.drafts.get(self._cluster.read())
        if saved is not None and not saved.is_good and saved.text not in {each.text for each in known}:
            self._cluster.write(self._good.text)

    def see_failed_launch(self, error: str) -> None:
        self.object("the configuration in force starts whatever the files contain", error)

    def list_agents_down(self, status: TreeView) -> set[str]:
        """Return the agents that should serve, and of which `status` has no member that does."""
        members = [each for each in status.members if self._is_required(each.member)]
        serving = {agent_of(each.member) for each in status.members if each.state == "serving"}
        return {agent_of(each.member) for each in members} - serving - self._released

    # At rest

    def check_pids(self, status: TreeView) -> None:
        runs = {each.process.pid: each for each in self._cluster.alive}
        for each in status.members:
            if each.pid in runs and runs[each.pid].member != each.member:
                self.object("no member adopts a neighbour", f"{each.member} has the process of {runs[each.pid]}")

    def list_unrest(self, status: TreeView) -> Iterator[tuple[str, str]]:
        """Yield the promises that do not hold yet. Without further disturbance, all must hold after a while."""
        latest = self.past.entries[-1]
        if latest.result is ConfigurationOutcome.TRIAL:
            yield "every change ends", f"configuration {latest.number} is still on trial"
            return
        named = {(each.number, each.result) for each in (latest, self.past.entry_in_force) if each is not None}
        if status.change is None or (status.change.number, status.change.result) not in named:
            yield "status and history agree", f"{status.change} for {latest.number}, {latest.result}"
        if waiting := [each.to_replace for each in status.agents if each.to_replace and latest.result not in OPEN]:
            yield "every change ends", f"{waiting} are still to be replaced"
        alive = [each for each in self._cluster.alive if each.role != JOB]
        shown = {(each.member, each.pid) for each in status.members if each.pid and role_of(each.member) != JOB}
        if shown != {(each.member, each.process.pid) for each in alive}:
            yield "status shows what runs", f"{sorted(shown)} for {alive}"
        if steps := [each for each in alive if each.role in STEPS]:
            yield "every change ends", f"{steps} still run"
        yield from self._list_wrong_members(status, [each for each in alive if each.role in SERVERS])

    def _list_wrong_members(self, status: TreeView, alive: list[Run]) -> Iterator[tuple[str, str]]:
        latest, good = self.past.entries[-1], self._good
        new = self._draft(latest) if self.is_open else good
        for run in alive:
            if not _fits(good, run) and not (_fits(new, run) and run.program.is_good):
                yield "what history says is what runs", f"{run} runs, and {latest.number} is {latest.result}"
        if latest.result is ConfigurationOutcome.CANARY:
            changed = [each.agent for each in alive if each.agent in good.agents and not _fits(good, each)]
            if len(changed) > len(set(changed)) and not self._moves_ports(new):
                yield "a canary changes one member of each agent", f"{alive} run"
        for agent in good.agents.values():
            if agent.role in SERVERS:
                yield from self._list_missing_members(status, agent, new)

    def _moves_ports(self, draft: Draft) -> bool:
        return any(each.ports != draft.agents.get(name, each).ports for name, each in self._good.agents.items())

    def _list_missing_members(self, status: TreeView, agent: Agent, new: Draft) -> Iterator[tuple[str, str]]:
        members = [each for each in status.members if agent_of(each.member) == agent.name]
        counts = self._list_counts(agent)
        if self.is_open and agent.name in new.agents:
            counts |= {max(each, new.agents[agent.name].count) for each in counts if None in self.counts[agent.name]}
        if not min(counts) <= len(members) <= max(counts) or (not self.is_open and len(members) not in counts):
            yield "the count is that of the files, or of `scale`", f"{agent.name} has {len(members)}, not {counts}"
        needed = [agent, *self._good.list_all_dependencies(agent)]
        if all(each.program.is_good and each.name not in self.stopped for each in needed):
            for each in members:
                if self._is_required(each.member) and (each.state != "serving" or each.member not in self._serving):
                    yield "the members in force serve", f"{each.member} is {each.state}: {each.reason}"

    def forget_ended_stops(self, status: TreeView) -> None:
        """Expect agents that serve again, and their dependants, to keep all promises."""
        self.stopped &= {agent_of(each.member) for each in status.members if each.state != "serving"}

    def see_rest(self, status: TreeView) -> None:
        """Forget what was allowed only for a while."""
        self.has_outage = False
        self.restarted.clear()
        self._away.clear()
        if self.is_open:
            return
        self._gaps.clear()
        self._released.clear()
        self._doubled.clear()
        for name in self.counts.keys() - self._good.agents.keys():
            del self.counts[name]
        for name, agent in self._good.agents.items():
            found = sum(agent_of(each.member) == name for each in status.members)
            self.counts[name] = {each for each in self.counts[name] if (each or agent.count) == found} or {None}


def _has(draft: Draft, run: Run) -> bool:
    """Return whether a configuration has the program of a process."""
    return run.agent in draft.agents and draft.agents[run.agent].program == run.program


def _fits(draft: Draft, run: Run) -> bool:
    """Return whether a process was started as a configuration says."""
    return _has(draft, run) and draft.agents[run.agent].port_of(run.member) == run.fixed_port
