"""When a cluster counts as started, its status, and the watchdog."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.spec import (
    LOAD_BALANCER,
    AgentSpec,
    BalancerSpec,
    ClusterSpec,
    Condition,
    ShutdownAction,
    StopSpec,
)
from quaestor_actors.core.states import MemberState
from quaestor_actors.core.tree import readiness
from quaestor_actors.core.tree.readiness import (
    MIN_STATUS_INTERVAL_S,
    TREE_START_ALLOWANCE_S,
    AnnounceReady,
    BalancerStarted,
    Effect,
    Event,
    FeedWatchdog,
    MemberStatesChanged,
    NotifyStatus,
    PingRoot,
    ReadinessState,
    ReloadCompleted,
    RootMessageReceived,
    TimePassed,
    TreeLost,
    WaitsChanged,
)

WORKER = AgentSpec(agent_type="Worker", executable="/bin/worker", process_count=2, startup_deadline_s=8.0)
SPEC = ClusterSpec(name="test", agents=(WORKER,))
BALANCED = ClusterSpec(
    name="test", agents=(WORKER, AgentSpec(agent_type=LOAD_BALANCER)), balancer=BalancerSpec(port=5150)
)
DEADLINE = TREE_START_ALLOWANCE_S + 8.0
SERVING, STARTING, FAILED = MemberState.SERVING, MemberState.STARTING, MemberState.FAILED


class Launcher:
    """Passes events to the readiness of a cluster, and keeps its state."""

    def __init__(self, spec: ClusterSpec = SPEC, *, watchdog_interval_s: float | None = None) -> None:
        self.now = 0.0
        self.state: ReadinessState = readiness.create_readiness(spec, now=0.0, watchdog_interval_s=watchdog_interval_s)

    def sees(self, event: Event, *, at: float | None = None) -> list[Effect]:
        self.now = self.now if at is None else at
        self.state, effects = readiness.decide_readiness(self.state, event, self.now)
        return list(effects)


def members(first: MemberState, second: MemberState) -> MemberStatesChanged:
    return MemberStatesChanged(states={"Worker/1": first, "Worker/2": second})


def started(spec: ClusterSpec = SPEC) -> Launcher:
    """Return a launcher that announced the start of its members some time ago."""
    launcher = Launcher(spec)
    launcher.sees(RootMessageReceived())
    launcher.sees(BalancerStarted())
    assert AnnounceReady(status="2/2 members serving") in launcher.sees(members(SERVING, SERVING))
    launcher.now = 100.0
    return launcher


def test__all_members_serve__is_announced_once() -> None:
    launcher = Launcher()
    assert launcher.sees(RootMessageReceived()) == [NotifyStatus(status="0/2 members serving")]
    assert launcher.sees(members(SERVING, STARTING), at=2.0) == [NotifyStatus(status="1/2 members serving")]
    assert launcher.sees(members(SERVING, SERVING), at=2.1) == [AnnounceReady(status="2/2 members serving")]
    assert launcher.sees(members(SERVING, SERVING), at=9.0) == []


def test__balancer__delays_the_start() -> None:
    launcher = Launcher(BALANCED)
    launcher.sees(RootMessageReceived())
    assert launcher.sees(members(SERVING, SERVING), at=0.1) == []
    assert launcher.sees(BalancerStarted()) == [AnnounceReady(status="2/2 members serving")]


def test__balancer_alone__is_ready_when_it_listens() -> None:
    launcher = Launcher(ClusterSpec(name="alone", balancer=BalancerSpec()))
    assert launcher.sees(RootMessageReceived()) == [NotifyStatus(status="balancer starting")]
    assert launcher.sees(BalancerStarted()) == [AnnounceReady(status="running, without members")]


def test__member_that_never_serves__delays_the_start_until_the_deadline_only() -> None:
    launcher = Launcher()
    launcher.sees(RootMessageReceived())
    launcher.sees(members(SERVING, STARTING), at=2.0)
    assert readiness.find_next_deadline(launcher.state) == DEADLINE
    assert launcher.sees(TimePassed(), at=DEADLINE - 0.1) == []
    assert launcher.sees(TimePassed(), at=DEADLINE) == [AnnounceReady(status="1/2 members serving")]
    assert readiness.find_next_deadline(launcher.state) is None


@pytest.mark.parametrize(
    ("rest", "status"),
    [(FAILED, "1/2 members serving, 1 failed"), (MemberState.STOPPED, "1/1 members serving, 1 stopped")],
)
def test__member_at_rest__does_not_delay_the_start(rest: MemberState, status: str) -> None:
    launcher = Launcher()
    launcher.sees(RootMessageReceived())
    assert launcher.sees(members(SERVING, rest)) == [AnnounceReady(status=status)]


def test__no_tree__never_counts_as_started() -> None:
    launcher = Launcher()
    assert launcher.sees(TimePassed(), at=DEADLINE * 10) == [NotifyStatus(status="starting the tree")]
    assert readiness.find_next_deadline(launcher.state) is None
    assert launcher.sees(RootMessageReceived()) == [AnnounceReady(status="0/2 members serving")]


def test__lost_tree__changes_the_status_without_a_second_start() -> None:
    launcher = started()
    assert launcher.sees(TreeLost(part="root actor")) == [
        NotifyStatus(status="the root actor ended unexpectedly: starting the tree again")
    ]
    assert launcher.sees(RootMessageReceived(), at=102.0) == [NotifyStatus(status="2/2 members serving")]


def test__status__is_sent_at_most_once_a_period_and_the_last_one_always() -> None:
    launcher = started()
    assert launcher.sees(members(SERVING, STARTING)) == [NotifyStatus(status="1/2 members serving")]
    assert launcher.sees(members(STARTING, STARTING), at=100.1) == []
    assert launcher.sees(members(FAILED, STARTING), at=100.2) == []
    assert readiness.find_next_deadline(launcher.state) == 100.0 + MIN_STATUS_INTERVAL_S
    assert launcher.sees(TimePassed(), at=100.0 + MIN_STATUS_INTERVAL_S) == [
        NotifyStatus(status="0/2 members serving, 1 failed")
    ]


def test__status_that_changes_back__is_not_sent() -> None:
    launcher = started()
    launcher.now = launcher.state.status_sent_at + 0.1
    launcher.sees(members(SERVING, STARTING))
    assert launcher.sees(members(SERVING, SERVING)) == []
    assert readiness.find_next_deadline(launcher.state) is None


def test__reload__is_announced_with_the_new_members() -> None:
    launcher = started()
    bigger = ClusterSpec(name="test", agents=(AgentSpec(agent_type="Worker", executable="/bin/w", process_count=3),))
    assert launcher.sees(ReloadCompleted(spec=bigger)) == [AnnounceReady(status="2/3 members serving")]
    assert launcher.sees(ReloadCompleted(spec=ClusterSpec(name="test"))) == [
        AnnounceReady(status="running, without members")
    ]
    assert launcher.sees(members(STARTING, STARTING), at=200.0) == []


def test__reload_during_the_start__does_not_end_it() -> None:
    launcher = Launcher()
    launcher.sees(RootMessageReceived())
    assert launcher.sees(ReloadCompleted(spec=SPEC)) == []


def test__watchdog__is_fed_by_the_next_message_of_the_root() -> None:
    launcher = Launcher(watchdog_interval_s=15.0)
    assert PingRoot() in launcher.sees(TimePassed())
    assert FeedWatchdog() in launcher.sees(RootMessageReceived(), at=0.01)
    assert FeedWatchdog() not in launcher.sees(RootMessageReceived(), at=0.02)
    launcher.sees(members(SERVING, SERVING))
    assert readiness.find_next_deadline(launcher.state) == 15.0
    assert launcher.sees(TimePassed(), at=14.9) == []
    assert launcher.sees(TimePassed(), at=15.0) == [PingRoot()]
    assert launcher.sees(TimePassed(), at=30.0) == [PingRoot()]  # a silent root: nothing feeds the watchdog
    assert launcher.sees(RootMessageReceived(), at=31.0) == [FeedWatchdog()]


def test__no_watchdog__does_not_ask_the_root() -> None:
    launcher = started()
    assert launcher.sees(TimePassed(), at=10_000.0) == []


STATES = st.dictionaries(st.sampled_from(["Worker/1", "Worker/2", "Other/1"]), st.sampled_from(MemberState))
EVENTS = st.one_of(
    st.builds(MemberStatesChanged, states=STATES),
    st.sampled_from([BalancerStarted(), RootMessageReceived(), TimePassed(), TreeLost(part="root actor")]),
)


@given(steps=st.lists(st.tuples(EVENTS, st.floats(0.0, 20.0)), max_size=30), interval_s=st.none() | st.just(15.0))
def test__any_events__one_announcement_and_no_wakeup_in_the_past(
    steps: list[tuple[Event, float]], interval_s: float | None
) -> None:
    launcher = Launcher(BALANCED, watchdog_interval_s=interval_s)
    effects: list[Effect] = []
    for event, later_s in steps:
        effects += launcher.sees(event, at=launcher.now + later_s)
        effects += launcher.sees(TimePassed())
        wake_at = readiness.find_next_deadline(launcher.state)
        assert wake_at is None or wake_at > launcher.now
    assert sum(isinstance(effect, AnnounceReady) for effect in effects) <= 1
    assert effects.count(FeedWatchdog()) <= effects.count(PingRoot())


def chain(*, circle: bool = False) -> ClusterSpec:
    """Return agents that each depend on the next one. At the shutdown the last one keeps running."""
    store = AgentSpec(
        agent_type="Store",
        executable="/bin/store",
        startup_deadline_s=30.0,
        depends_on=(("Front", Condition.SERVING),) if circle else (),
    )
    worker = AgentSpec(
        agent_type="Worker",
        executable="/bin/worker",
        startup_deadline_s=8.0,
        depends_on=(("Store", Condition.SERVING),),
        shutdown_action=ShutdownAction.KILL,
        stop=StopSpec(drain_s=5.0, deadline_s=20.0),
    )
    front = AgentSpec(
        agent_type="Front",
        executable="/bin/front",
        startup_deadline_s=2.0,
        depends_on=(("Worker", Condition.STARTED), ("Gone", Condition.STARTED)),
        shutdown_action=ShutdownAction.KILL,
    )
    return ClusterSpec(name="chain", agents=(front, worker, store), shutdown_deadline_s=45.0)


def test__longest_start_and_stop__follow_the_dependencies() -> None:
    assert readiness.compute_max_startup_s(chain()) == 30.0 + 8.0 + 2.0
    assert readiness.compute_max_member_stop_s(chain()) == (5.0 + 20.0) + (10.0 + 45.0)
    assert readiness.compute_max_shutdown_s(chain()) == readiness.compute_max_member_stop_s(chain())


def test__many_agents_and_members__get_more_time_to_start_and_to_end() -> None:
    many = ClusterSpec(name="many", agents=tuple(AgentSpec(agent_type=f"A{n}", process_count=5) for n in range(100)))
    assert readiness.compute_max_shutdown_s(many) - readiness.compute_max_member_stop_s(many) == 20.0
    assert readiness.compute_max_startup_s(many) == many.agents[0].startup_deadline_s + 100.0
    assert readiness.compute_max_startup_s(ClusterSpec(name="empty")) == 0.0


def test__circular_dependencies__still_have_a_longest_start() -> None:
    assert readiness.compute_max_startup_s(chain(circle=True)) >= 40.0


def waiting_for_db(condition: Condition) -> Launcher:
    """Return a launcher whose agents Web and Proxy wait, each for the one before."""
    agents = (
        AgentSpec(agent_type="Proxy", executable="/bin/proxy", depends_on=(("Web", Condition.SERVING),)),
        AgentSpec(agent_type="Web", executable="/bin/web", depends_on=(("Db", condition),)),
        AgentSpec(agent_type="Db", executable="/bin/db"),
    )
    launcher = Launcher(ClusterSpec(name="test", agents=agents))
    launcher.sees(RootMessageReceived())
    launcher.sees(WaitsChanged(is_waiting={"Proxy": True, "Web": True, "Db": False}))
    return launcher


@pytest.mark.parametrize("condition", Condition)
def test__members_whose_dependency_was_given_up__do_not_delay_the_start(condition: Condition) -> None:
    effects = waiting_for_db(condition).sees(MemberStatesChanged(states={"Db/1": FAILED}))
    assert effects == [AnnounceReady(status="0/3 members serving, 1 failed, 2 waiting for Db")]


def test__members_whose_dependency_was_met__delay_the_start() -> None:
    done = MemberStatesChanged(states={"Db/1": MemberState.STOPPED}, completed=frozenset({"Db/1"}))
    assert waiting_for_db(Condition.COMPLETED).sees(done) == []
    launcher = waiting_for_db(Condition.SERVING)
    launcher.sees(WaitsChanged(is_waiting={"Web": False}))
    assert launcher.sees(MemberStatesChanged(states={"Db/1": FAILED})) == []
