"""A floating one-off step on one host with real actors. The test writes the keys of the other host itself."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from typing import Any, TypeVar

import pytest
from support.simple_tree import SimpleTree, agent
from support.tree_changes import TreeChanges

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.core.hosts import cluster_keys, step_record
from quaestor_actors.core.hosts.grants import OneOffRunOutcome, OneOffRunResult
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import AgentSpec, Condition, Floating, HostSpec, RestartSpec, Slot, StoreSpec
from quaestor_actors.core.store import Delete, Put

Start = Callable[..., SimpleTree]
T = TypeVar("T")

HOSTS = (HostSpec(name="a1", address="10.0.0.1"), HostSpec(name="a2", address="10.0.0.2"))
STORE = StoreSpec(endpoints=(("etcd", 2379),), lease_ttl_s=10.0)
STEP = "Migrate/1"
CLAIM, RECORD = (
    key("hello", Slot("Migrate", 1)) for key in (cluster_keys.build_claim_key, cluster_keys.build_step_key)
)
SUCCEEDED, FAILED, STOPPED = OneOffRunOutcome.SUCCEEDED, OneOffRunOutcome.FAILED, OneOffRunOutcome.STOPPED


def release(version: str, **changes: Any) -> tuple[AgentSpec, AgentSpec]:
    step = agent(
        "Migrate",
        count=1,
        ports=(),
        service_names=(),
        arguments=version,
        floating=Floating(agent="Migrate", count=1),
        numbers=(1,),
        step_digest=version,
        probe=ProbeSpec(kind=ProbeKind.NONE),
        restart=RestartSpec(type=RestartType.TRANSIENT),
    )
    web = agent("Web", count=1, ports=(), arguments=version, depends_on=(("Migrate", Condition.COMPLETED),))
    return replace(step, **changes), web


@dataclass
class Site:
    """This host, and what the other one does in etcd."""

    tree: SimpleTree
    changes: TreeChanges

    def _ask(self, request: Coroutine[Any, Any, T]) -> T:
        return self.tree.world.loop.run_until_complete(request)

    def read(self, key: str) -> str | None:
        return next((each.value for each in self._ask(self.tree.world.store.range(key)).entries), None)

    @property
    def runs(self) -> list[tuple[str, str, OneOffRunOutcome]]:
        return [(run.digest, run.host, run.outcome) for run in self._record]

    @property
    def _record(self) -> step_record.Runs:
        return step_record.parse_runs(text) if (text := self.read(RECORD)) else ()

    @property
    def starts(self) -> tuple[int, int]:
        """How often the step and the service have started on this host."""
        return len(self.tree.starts_of(STEP)), len(self.tree.starts_of("Web/1"))

    def begin_there(self, digest: str, *, ttl_s: float = 3600.0) -> None:
        store, text = (
            self.tree.world.store,
            step_record.format_runs(step_record.begin_run(self._record, digest, "a2")),
        )
        lease = self._ask(store.grant(ttl_s)).lease
        self._ask(store.transact([Put(key=CLAIM, value="a2", lease=lease), Put(key=RECORD, value=text)]))
        self.tree.pass_time(0.1)

    def end_there(self, outcome: OneOffRunOutcome, error: str = "") -> None:
        runs = step_record.end_run(self._record, OneOffRunResult(token=0, outcome=outcome, error=error))
        self._ask(
            self.tree.world.store.transact([Delete(key=CLAIM), Put(key=RECORD, value=step_record.format_runs(runs))])
        )
        self.tree.pass_time(1.0)

    def end_here(self, code: int) -> None:
        self.tree.processes.exit(self.tree.member(STEP), code)
        self.tree.pass_time(1.0)


def launch(start: Start, *, seed: int = 0) -> Site:
    tree = start(*release("v1"), seed=seed, hosts=HOSTS, host="a1", stores=(STORE,))
    tree.pass_time(2.0)
    return Site(tree, TreeChanges(tree))


@pytest.fixture
def site(start: Start) -> Site:
    """Return a host on which the first release has migrated, and serves."""
    site = launch(start)
    site.end_here(0)
    return site


def test__start__runs_it_under_a_claim_without_a_place__and_then_the_service(start: Start) -> None:
    site = launch(start)
    assert (site.starts, site.read(CLAIM)) == ((1, 0), "a1")
    assert site.read(cluster_keys.build_member_placement_key("hello", Slot("Migrate", 1))) is None
    site.end_here(0)
    assert (site.starts, site.read(CLAIM), site.runs) == ((1, 1), None, [("v1", "a1", SUCCEEDED)])


def test__start__a_failed_run_is_restarted_under_a_new_claim(start: Start) -> None:
    site = launch(start)
    site.end_here(1)
    site.end_here(0)
    assert (site.starts, site.runs) == ((2, 1), [("v1", "a1", FAILED), ("v1", "a1", SUCCEEDED)])


def test__next_start__takes_the_success(site: Site) -> None:
    site.tree.stop()
    site.tree.pass_time(5.0)
    site.tree.launch()
    site.tree.pass_time(3.0)
    assert site.starts == (1, 2)
    assert site.tree.shown(STEP).reason.startswith("completed on a1")


def test__change__runs_it_first__and_a_rollback_does_not(site: Site) -> None:
    site.changes.begin(*release("v2"))
    assert site.starts == (2, 1)
    site.end_here(0)
    site.changes.commit()
    site.changes.begin(*release("v1"), goes_back=True)
    site.changes.commit()
    assert (site.starts, site.runs) == ((2, 3), [("v1", "a1", SUCCEEDED), ("v2", "a1", SUCCEEDED)])


def test__change__waits_for_the_other_host_and_takes_its_success(site: Site) -> None:
    site.begin_there("v2")
    site.changes.begin(*release("v2"))
    site.tree.pass_time(20.0)
    assert site.starts == (1, 1)
    assert site.tree.shown(STEP).reason.endswith("waits for the run on a2")
    site.end_there(SUCCEEDED)
    site.changes.commit()
    assert site.starts == (1, 2)


def test__failure_on_the_other_host__fails_the_change__and_the_next_one_runs_it(site: Site) -> None:
    site.begin_there("v2")
    site.changes.begin(*release("v2"))
    site.end_there(FAILED, "no such column; exited with code 1")
    assert site.changes.verdict is not None
    assert site.changes.verdict.error == f"{STEP}: failed on a2: no such column; exited with code 1"
    site.changes.roll_back()
    assert site.starts == (1, 1)
    site.changes.begin(*release("v2"))
    assert site.starts == (2, 1)


@pytest.mark.parametrize("cause", ["exit code", "time limit"])
def test__failure_here__is_in_etcd__and_nothing_runs_again(site: Site, cause: str) -> None:
    site.changes.begin(*release("v2", max_run_s=5.0))
    if cause == "exit code":
        site.end_here(3)
    site.tree.pass_time(5.0)
    site.changes.roll_back()
    assert (site.starts, site.read(CLAIM), site.runs[-1]) == ((2, 1), None, ("v2", "a1", FAILED))
    assert ("exited with code 3" if cause == "exit code" else "maxRunSeconds (5 s)") in str(site.read(RECORD))


def test__other_host_is_lost_in_its_run__this_one_runs_it_after_the_lease(site: Site) -> None:
    site.begin_there("v2", ttl_s=10.0)
    site.changes.begin(*release("v2"))
    site.tree.pass_time(8.0)
    assert site.starts == (1, 1)
    site.tree.pass_time(3.0)
    assert site.starts == (2, 1)


def test__wait__ends_at_the_time_limit(site: Site) -> None:
    site.begin_there("v2")
    site.changes.begin(*release("v2", max_run_s=5.0))
    site.tree.pass_time(5.0)
    assert site.changes.verdict is not None
    assert site.changes.verdict.error.endswith("maxRunSeconds (5 s); not started while it waits for the run on a2")


def test__abort_while_it_waits__nothing_runs_when_the_claim_is_free(site: Site) -> None:
    site.begin_there("v2")
    site.changes.begin(*release("v2"))
    site.changes.roll_back()
    site.end_there(STOPPED)
    assert (site.starts, site.read(CLAIM), site.tree.shown(STEP).completed) == ((1, 1), None, True)


def test__abort_while_it_runs__the_run_keeps_its_claim_and_its_success_counts(site: Site) -> None:
    site.changes.begin(*release("v2"))
    site.changes.roll_back()
    assert site.read(CLAIM) == "a1"
    site.end_here(0)
    site.changes.begin(*release("v2"))
    site.changes.commit()
    assert site.starts == (2, 2)


def test__lease_is_lost_in_a_run__it_is_killed__and_no_failure_is_in_etcd(site: Site) -> None:
    site.changes.begin(*release("v2"))
    store, loop = site.tree.world.store, site.tree.world.loop
    loop.run_until_complete(store.revoke(loop.run_until_complete(store.range(CLAIM)).entries[0].lease))
    site.tree.pass_time(3.0)
    assert STEP not in site.tree.members
    assert site.runs[-1] == ("v2", "a1", OneOffRunOutcome.RUNNING)


def test__operator__runs_it_again__and_a_stopped_run_is_no_failure(site: Site) -> None:
    site.tree.command(MemberCommand.RESTART, "Migrate")
    site.tree.pass_time(1.0)
    assert (site.starts, site.read(CLAIM)) == ((2, 1), "a1")
    site.tree.command(MemberCommand.STOP, "Migrate")
    site.tree.pass_time(1.0)
    assert (site.read(CLAIM), site.runs[-1]) == (None, ("v1", "a1", STOPPED))


@pytest.mark.parametrize("name", ["coordinator", "agent/Migrate"])
def test__actor_is_killed_while_it_waits__it_goes_on_waiting(site: Site, name: str) -> None:
    site.begin_there("v2")
    site.changes.begin(*release("v2"))
    site.tree.kill(name)
    site.tree.pass_time(3.0)
    site.end_there(SUCCEEDED)
    site.changes.commit()
    assert site.starts == (1, 2)


@pytest.mark.parametrize("name", ["coordinator", "agent/Migrate", "root"])
def test__actor_is_killed_in_a_run__the_run_keeps_its_claim_until_it_ends(start: Start, name: str) -> None:
    site = launch(start)
    process = site.tree.member(STEP)
    site.tree.kill(name)
    site.tree.pass_time(3.0)
    assert (site.tree.member(STEP), site.read(CLAIM), len(site.runs)) == (process, "a1", 1)
    while STEP in site.tree.members:
        site.end_here(0)
    assert (site.starts[1], site.read(CLAIM), site.runs[-1]) == (1, None, ("v1", "a1", SUCCEEDED))


@pytest.mark.parametrize("version", ["v1", "v2"])
def test__ordinary_floating_agent_becomes_a_step__it_runs_once(start: Start, version: str) -> None:
    step, _ = release("v1", numbers=(), step_digest="")
    tree = start(step, hosts=HOSTS, host="a1", stores=(STORE,))
    tree.pass_time(2.0)
    site = Site(tree, TreeChanges(tree))
    site.end_here(0)
    site.changes.begin(*release(version))
    site.end_here(0)
    site.changes.commit()
    assert (site.starts, site.runs) == ((2, 1), [(version, "a1", SUCCEEDED)])
