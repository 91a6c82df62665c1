"""Random changes of a whole cluster, with kills, reboots and outages at any moment.

Whenever the faults end, everything must serve again without a command. The invariants are in `change_judge` and
`report_judge`.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.profiles import examples
from support.simple_machine import LAUNCHER, MACHINE
from support.tree_rules import MEMORY_DISK
from unit.daemon.root.change_judge import Judge
from unit.daemon.root.drawn_configurations import (
    FIRST_EDITS,
    MOST_MEMBERS,
    RELEASES,
    SERVERS,
    STEPS,
    Agent,
    AnyEdit,
    Draft,
    Edit,
    MovePorts,
    NewCode,
    Rename,
    SwapPorts,
    role_of,
)
from unit.daemon.root.report_judge import NOTIFY, ReportJudge
from unit.daemon.root.simple_cluster import VICTIMS, Run, SimpleCluster

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.operator import CommandRequest, ConfigurationAction, ReloadRequest, ScaleRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.core.changes.plan import ChangePlan

REST_S = 60
"""Without further disturbance, every change has ended after this time."""
WATCH_S = 4.0
"""The launcher has read a saved file after this time."""
LONG_S = 300
"""Members that fail for so long reach their limits. One-off steps do not."""
RESTART_S = 15
"""A member that has crashed has a new process after this time."""

REST = None
PAUSES = [REST, REST, REST, 0.0, 0.25, 1.0, 2.25, 3.0, 4.5]
"""The seconds before the next event, or that it waits until the cluster is at rest."""
_SERVERS = ("Web", *SERVERS)
EVENTS = [
    *2 * [[("apply_files",)], [("decide", "promote"), ("decide", "abort")]],
    *2 * [[("scale", role, members) for role in _SERVERS for members in range(1, MOST_MEMBERS + 1)]],
    [("roll_back",)],
    [
        ("command", command, role)
        for command in ("restart_rolling", "restart_rolling", "stop", "start")
        for role in _SERVERS
    ],
    [("kill", victim) for victim in (MACHINE, *VICTIMS)],
    [("kill_member", index) for index in range(4)],
    [
        ("save_again",),
        ("save_again", "empty"),
        ("launch_with_typing_error", MACHINE),
        ("launch_with_typing_error", LAUNCHER),
    ],
]
"""What may happen during a change or after it, by kind: a method of the machine, with its arguments."""
Event = tuple[float | None, tuple[Any, ...]]
_EVENT = st.tuples(st.sampled_from(PAUSES), st.sampled_from(EVENTS).flatmap(st.sampled_from))
THEN = st.sampled_from([1, 0, 2, 3]).flatmap(lambda size: st.lists(_EVENT, min_size=size, max_size=size))

OUTAGES = ["store", "cache", "steps", "Mail", "Web"]
"""Who fails: all that need the stopped store, nobody if that is only a cache, the steps, or a server by itself."""
STORE_OUTAGES = {"store", "cache"}
_SETBACKS = [("restart_quaestor",), *(("kill", each) for each in ("root", MACHINE, MACHINE, LAUNCHER, "agents"))]
_TRIES = [("crash", "Web"), ("last_long",), ("start_ill_agent",), ("crash", "Mail"), ("apply_files",), ("roll_back",)]
IN_OUTAGE = st.tuples(*map(st.sampled_from, (_SETBACKS + _TRIES[:3], _TRIES[:3] + _TRIES, _TRIES + _SETBACKS)))
"""What happens during an outage."""

WAYS = ["apply", "apply", "apply", "save", "save", "canary", "canary", "save twice"]
Kill = tuple[str, int] | None
KILLS = st.sampled_from([None] * 8 + [MACHINE, *VICTIMS]).flatmap(
    lambda victim: st.none() if victim is None else st.tuples(st.just(victim), st.sampled_from(range(150)))
)


class ChangeMachine(RuleBasedStateMachine):
    cluster: SimpleCluster

    @initialize(
        seed=st.integers(0, 2**16),
        edits=FIRST_EDITS,
        apply_changes=st.sampled_from(["manual", "automatic"]),
        failed_change=st.sampled_from(["roll_back", "roll_back", "pause"]),
        shares_ports=st.sampled_from([False, False, True]),
    )
    def cluster_starts(
        self, *, seed: int, edits: list[AnyEdit], apply_changes: str, failed_change: str, shares_ports: bool
    ) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="quaestor-", dir=MEMORY_DISK if MEMORY_DISK.is_dir() else None))
        keys = {"applyChanges": apply_changes, "failedChange": failed_change, "notify": NOTIFY}
        self.cluster = SimpleCluster(self.directory, keys, shares_ports=shares_ports, seed=seed)
        self.cluster.observer = self.judge = Judge(self.cluster)
        self.reports = ReportJudge(self.cluster, self.judge)
        self.cluster.is_ill, self.fault, self.has_lasted = self.is_ill, "", False
        self.may_be_given_up: set[str] = set()
        """The servers that have had an outage of their own, whose failures count towards their limits."""
        self.versions = count(2)
        self.is_automatic = apply_changes == "automatic"
        self.save(Draft.first(edits))
        self.cluster.launch()
        self.promises_hold()
        self.come_to_rest()

    # Each rule is one release: a rule for each event would leave most examples without any change.

    @rule(pause=st.sampled_from(PAUSES), edits=RELEASES, way=st.sampled_from(WAYS), kill=KILLS, then=THEN)
    def release(self, pause: float | None, edits: list[AnyEdit], way: str, kill: Kill, then: list[Event]) -> None:
        self.wait(pause)
        self.reports.forget_times()
        self.edit(edits)
        request = {"canary": "1"} if way == "canary" else {}
        shown = None if way == "save" and self.is_automatic else self.plan(**request)
        if way == "save twice":
            self.edit([NewCode(("Web",))])
        self.cluster.next_kill = kill
        self.apply(shown, **request)
        for seconds, (event, *arguments) in then:
            self.wait(seconds)
            self.promises_hold()
            self.cluster.note(f"> {event} {' '.join(map(str, arguments))}")
            getattr(self, event)(*arguments)

    @rule(pause=st.sampled_from(PAUSES), fault=st.sampled_from(OUTAGES), then=IN_OUTAGE)
    def outage(self, pause: float | None, fault: str, then: Sequence[tuple[Any, ...]]) -> None:
        """Begin an outage. It lasts until the next rest, so releases may fall into it."""
        self.wait(pause if not self.fault else REST)
        fault = next(filter(self.can_have_outage, OUTAGES[OUTAGES.index(fault) :] + OUTAGES), "Web")
        self.cluster.note(f"> outage of {fault}")
        self.fault, self.has_lasted, self.judge.has_outage = fault, False, True
        if fault in STORE_OUTAGES:
            self.command("stop", "Store")
        for event, *arguments in then:
            self.cluster.note(f"> {event} {' '.join(map(str, arguments))}")
            if event != "start_ill_agent":
                self.reports.forget_times()
            getattr(self, event)(*arguments)
            self.watch(5)
            self.promises_hold()

    def can_have_outage(self, fault: str) -> bool:
        if fault in STORE_OUTAGES:
            return any(map(self.draft.needs_store, ("Web", "Mail")))
        return any(map(self.find_agent, STEPS if fault == "steps" else [fault]))

    def is_ill(self, run: Run) -> bool:
        if self.fault != "store":
            return run.role in (STEPS if self.fault == "steps" else [self.fault])
        has_store = any(each.role == "Store" and self.cluster.is_healthy(each) for each in self.cluster.alive)
        return not has_store and all(each.needs_store(run.role) for each in self.judge.drafts.values())

    def end_outage(self) -> None:
        """End the cause. A person starts only what a person has stopped, or what has failed by its own fault."""
        self.cluster.next_kill = None
        self.watch(5)
        fault, self.fault = self.fault, ""
        self.cluster.note("> the outage ends")
        self.reports.forget_times()
        self.judge.disturb()
        if fault in STORE_OUTAGES:
            self.command("start", "Store")
        elif fault in SERVERS:
            self.may_be_given_up.add(fault)

    def start_what_has_failed_by_itself(self, status: TreeView) -> None:
        failed = {each.agent for each in status.members if each.state == "failed"}
        if own := tuple(sorted(each for each in failed if role_of(each) in self.may_be_given_up)):
            self.may_be_given_up -= set(map(role_of, own))
            self.cluster.ask(CommandRequest, command=MemberCommand.START, selectors=own)

    def watch(self, seconds: int) -> None:
        for step in range(seconds // 5):
            self.cluster.pass_time(5)
            if step % 6 == 0:
                self.reports.look()

    # Events

    def last_long(self) -> None:
        if not self.has_lasted:
            self.has_lasted = True
            self.watch(LONG_S)

    def start_ill_agent(self) -> None:
        if self.fault in SERVERS:
            self.last_long()
            self.command("start", self.fault)

    def restart_quaestor(self) -> None:
        """Do what an upgrade does. The members keep running."""
        if self.cluster.launcher.is_running:
            self.judge.see_fresh_start()
            self.cluster.act_as_launcher(self.cluster.launcher.terminate)

    def crash(self, role: str) -> None:
        self.cluster.next_kill = None
        run = next((each for each in self.cluster.alive if each.role == role), None)
        if run is None or self.judge.is_open or self.fault == role or run.process.signals:
            return
        known = len(self.cluster.runs)
        self.judge.see_crash(run)
        self.cluster.processes.crash(run.process)
        self.cluster.pass_time(RESTART_S)
        if not any(each.role == role for each in self.cluster.runs[known:]) and not self.judge.is_open:
            self.judge.object("a member that ends is restarted", f"{run} is not")

    def apply_files(self) -> None:
        self.apply(self.plan())

    def roll_back(self) -> None:
        self.apply(self.plan(goes_back=True), goes_back=True)

    def decide(self, step: str) -> None:
        if self.judge.is_open:
            self.cluster.ask(ReloadRequest, step=ConfigurationAction(step), by="anna")

    def scale(self, role: str, members: int) -> None:
        if name := self.find_agent(role):
            is_safe = self.cluster.next_kill is None and self.cluster.launcher.is_running
            before = self.judge.counts[name]
            self.judge.counts[name] = before | ({members} if is_safe else {members, None})
            self.judge.disturb()
            reply = self.cluster.ask(ScaleRequest, agent=name, count=members)
            if reply is not None and reply.refused is not None:
                self.judge.counts[name] = before
            elif is_safe and reply is not None and reply.plan.actions:
                self.judge.counts[name] = {members}

    def command(self, command: str, role: str) -> None:
        if name := self.find_agent(role):
            # The plan of a change does not know the members that are started in its middle.
            if command != MemberCommand.START or (name in self.judge.stopped and self.judge.is_open):
                (self.judge.stopped if command == MemberCommand.STOP else self.judge.restarted).add(name)
            self.cluster.ask(CommandRequest, command=MemberCommand(command), selectors=(name,))

    def kill(self, victim: str) -> None:
        self.cluster.kill(victim)

    def kill_member(self, index: int) -> None:
        """Kill one of the newest processes."""
        if alive := self.cluster.alive:
            run = alive[-1 - index % len(alive)]
            self.judge.see_crash(run)
            self.cluster.processes.crash(run.process)

    def save_again(self, first: str = "") -> None:
        if first == "empty":
            self.cluster.save(b"")
            self.cluster.pass_time(WATCH_S)
        self.save(self.draft)

    def launch_with_typing_error(self, victim: str) -> None:
        self.cluster.save(self.draft.text.replace(b"executablePath", b"executablePth"))
        self.cluster.kill(victim)
        self.cluster.pass_time(WATCH_S)
        self.save(self.draft)

    # The parts of the rules

    def edit(self, edits: list[AnyEdit]) -> None:
        self.save(self.draft.edit(edits, version=next(self.versions)))

    def save(self, draft: Draft) -> None:
        self.draft = self.judge.drafts[draft.text] = draft
        self.cluster.note(f"> saved {', '.join(map(describe, draft.agents.values()))}")
        self.cluster.save(draft.text)

    def plan(self, **request: object) -> tuple[ChangePlan, Draft] | None:
        """Return the plan that `apply` shows, and the files at that time; None: a kill has prevented it."""
        reply = self.cluster.ask(ConfigurationRequest, by="anna", only_plans=True, **request)
        return None if reply is None or reply.plan is None else (reply.plan, self.judge.drafts[self.cluster.read()])

    def apply(self, shown: tuple[ChangePlan, Draft] | None, **request: object) -> None:
        """Confirm a plan."""
        if shown is None:
            return
        (plan, draft), judge = shown, self.judge
        self.cluster.note(f"> apply {request or ''}")
        last, was_open = judge.past.entries[-1].number, judge.is_open
        for counts in judge.counts.values():
            counts.add(None)
        is_safe = self.cluster.next_kill is None
        reply = self.confirm(plan, **request)
        if reply is None or reply.refusal:
            return
        entry = judge.past.find_entry(reply.number)
        if entry is not None and entry.number > last and "goes_back" not in request:
            if (found := judge.draft_of(entry)) is None or found.text != draft.text:
                judge.object("a confirmed plan is what runs", f"configuration {entry.number} has other files")
        elif reply.number == last and not was_open and is_safe and "goes_back" not in request:
            judge.counts.clear()

    def confirm(self, plan: ChangePlan, **request: object) -> ConfigurationReply | None:
        return self.cluster.ask(ConfigurationRequest, by="anna", digest=plan.digest, **request)  # type: ignore[no-any-return]

    def find_agent(self, role: str) -> str | None:
        status = self.cluster.status()
        return next((each.agent for each in (status.agents if status else ()) if role_of(each.agent) == role), None)

    def wait(self, seconds: float | None) -> None:
        if seconds is REST:
            self.come_to_rest()
        else:
            self.cluster.pass_time(seconds)

    def come_to_rest(self) -> None:
        """Wait until all that the judge expects holds."""
        if self.fault:
            self.end_outage()
        self.cluster.pass_time(WATCH_S)
        unrest = [("the cluster answers", "status does not")]
        for _ in range(REST_S // 2):
            if (status := self.cluster.status()) is not None and self.cluster.launcher.is_running:
                self.judge.check_pids(status)
                self.start_what_has_failed_by_itself(status)
                if not any(self.judge.list_unrest(status)):
                    self.judge.forget_ended_stops(status)
                if not (unrest := list(self.judge.list_unrest(status))):
                    self.cluster.next_kill = None
                    self.judge.see_rest(status)
                    self.cluster.note("at rest")
                    return
            if self.judge.objections:
                return
            self.cluster.pass_time(2.0)
        for each in unrest:
            self.judge.object(*each)

    @invariant()
    def promises_hold(self) -> None:
        objections = [*self.judge.objections, *self.cluster.bystander.crashes]
        assert not objections, "\n".join([objections[0], *self.cluster.log])

    def teardown(self) -> None:
        if not hasattr(self, "cluster"):
            return
        try:
            if sys.exc_info()[0] is None:
                self.come_to_rest()
                self.promises_hold()
        finally:
            self.cluster.close()
            shutil.rmtree(self.directory)


def describe(agent: Agent) -> str:
    keys = [f"x{agent.count}", agent.ports and f"from port {agent.first_port}", agent.max_surge == 0 and "no surge"]
    keys += [agent.never_runs_twice and "never twice", agent.needs and f"after {'+'.join(agent.needs)}"]
    return f"{agent.name} ({' '.join(map(str, filter(None, (agent.program, *keys))))})"


TestChanges = ChangeMachine.TestCase
TestChanges.settings = settings(
    max_examples=examples(50), stateful_step_count=4, suppress_health_check=list(HealthCheck)
)


# What longer searches have found


def release(*edits: AnyEdit, way: str = "apply", kill: Kill = None, then: Sequence[Event] = ()) -> dict[str, Any]:
    return {"pause": REST, "edits": list(edits), "way": way, "kill": kill, "then": then}


def outage(fault: str, *then: tuple[Any, ...]) -> dict[str, Any]:
    return {"pause": REST, "fault": fault, "then": then}


FIXED = {"has_fixed_ports": True}
MAIL_AFTER_WEB = Edit("Mail", {"is_present": True, "needs": ("Web",)})
MIGRATION = Edit("Web", {"needs": ("Migrate",)})
STORE = [Edit("Store", {"is_present": True}), Edit("Web", {"needs": ("Store",)})]
FOUND: dict[str, tuple[list[AnyEdit], list[dict[str, Any]]]] = {
    "a_migration_that_refuses_the_newer_data_holds_nobody_back": (
        [MIGRATION],
        [
            release(
                NewCode(("Web", "Migrate"), "crashes"), then=[(REST, ("decide", "abort")), (REST, ("kill", MACHINE))]
            )
        ],
    ),
    "an_adopted_member_restarts_while_its_migration_fails": (
        [MIGRATION],
        [outage("steps", ("restart_quaestor",), ("crash", "Web"))],
    ),
    "an_adopted_member_restarts_while_its_dependency_is_stopped": (
        STORE,
        [outage("cache", ("kill", "root"), ("crash", "Web"))],
    ),
    "a_migration_that_fails_at_boot_needs_no_person": (
        [MIGRATION],
        [outage("steps", ("kill", MACHINE), ("apply_files",))],
    ),
    "a_long_outage_gives_up_no_dependant": ([*STORE, MAIL_AFTER_WEB], [outage("store", ("last_long",))]),
    "an_agent_that_waits_is_reported": ([MAIL_AFTER_WEB], [outage("Web", ("kill", MACHINE), ("last_long",))]),
    "a_start_resolves_no_incident": ([MAIL_AFTER_WEB], [outage("Mail", ("start_ill_agent",))]),
    "a_removed_member_stops_for_the_first_step": ([Edit("Web", FIXED)], [release(Rename("Web"))]),
    "a_member_that_is_tried_before_it_gives_up_its_port_has_two_processes": (
        [Edit("Web", FIXED), MAIL_AFTER_WEB],
        [release(SwapPorts("Web", "Mail"))],
    ),
    "a_pause_keeps_no_member_stopped_for_its_port": (
        [Edit("Web", FIXED)],
        [release(Rename("Web"), NewCode(("Web",), "crashes"))],
    ),
    "a_member_that_fails_during_a_pause_goes_back": (
        [Edit("Web", FIXED), Edit("Mail", {"is_present": True, **FIXED})],
        [release(NewCode(("Web",), "crashes"), NewCode(("Mail",), "never-serves"))],
    ),
    "the_same_canary_can_be_applied_twice": (
        [Edit("Web", {"count": 2})],
        [release(NewCode(("Web",)), way="canary"), release(way="canary")],
    ),
    "scale_in_a_change_needs_ports_in_the_good_configuration": (
        [Edit("Web", FIXED)],
        [release(Edit("Web", {"has_fixed_ports": False}), way="canary", then=[(REST, ("scale", "Web", 2))])],
    ),
    "a_second_reboot_proves_no_files_that_the_first_one_has_found": (
        [MIGRATION],
        [release(NewCode(("Migrate",)), way="save", then=2 * [(0.0, ("kill", MACHINE))])],
    ),
    "a_rolling_restart_spreads_no_canary": (
        [Edit("Web", {"count": 2})],
        [release(NewCode(("Web",)), way="canary", then=[(REST, ("command", "restart_rolling", "Web"))])],
    ),
    "a_new_supervisor_stops_a_member_whose_port_another_one_needs": (
        [Edit("Web", {"never_runs_twice": True, **FIXED}), Edit("Mail", {"is_present": True})],
        [release(SwapPorts("Web", "Mail"), kill=("root", 3))],
    ),
    "a_migration_whose_result_is_lost_at_the_start_runs_again": (
        [MIGRATION],
        [release(then=[(REST, ("kill", MACHINE)), (0.25, ("kill", "agents"))])],
    ),
    "after_a_reboot_a_canary_takes_no_port_of_a_member_that_starts": (
        [Edit("Web", {"count": 2, **FIXED})],
        [release(MovePorts(1), way="canary", then=[(REST, ("kill", MACHINE))])],
    ),
    "a_launch_with_other_files_takes_over_from_a_canary": (
        [Edit("Web", {"count": 2, **FIXED})],
        [
            release(MovePorts(10), way="canary"),
            release(NewCode(("Web",)), way="save", then=[(0.0, ("kill", LAUNCHER))]),
        ],
    ),
    "a_change_ends_if_scale_adds_its_new_member": (
        [],
        [release(Edit("Web", {"count": 2}), then=[(0.25, ("scale", "Web", 2))])],
    ),
    "a_rolling_restart_that_overlaps_the_proof_ends": (
        [MIGRATION],
        [release(NewCode(("Migrate", "Web")), then=[(1.0, ("command", "restart_rolling", "Web"))])],
    ),
    "a_member_that_restarts_on_its_port_holds_up_no_proof": (
        [MIGRATION, Edit("Web", {"count": 2, **FIXED})],
        [
            release(
                NewCode(("Migrate", "Web")),
                Edit("Web", {"has_fixed_ports": False}),
                then=[(1.0, ("command", "restart_rolling", "Web"))],
            )
        ],
    ),
    "a_member_that_returns_has_a_new_number": (
        [Edit("Web", {"count": 2})],
        [
            release(NewCode(("Web",)), then=[(2.75, ("kill_member", 2))]),
            release(Edit("Web", {"count": 1})),
            release(Edit("Web", {"count": 2})),
        ],
    ),
}


@pytest.mark.parametrize("name", FOUND)
def test__shrunk_example__keeps_all_promises(name: str) -> None:
    edits, releases = FOUND[name]
    machine = ChangeMachine()
    try:
        machine.cluster_starts(
            seed=0, edits=edits, apply_changes="automatic", failed_change="pause", shares_ports=False
        )
        for each in releases:
            (machine.outage if "fault" in each else machine.release)(**each)
    finally:
        machine.teardown()
