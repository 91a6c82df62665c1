"""The whole tree of real actors, in a simulated world where anything may go wrong at any moment."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule
from support.profiles import examples
from support.simple_tree import agent, cluster
from support.tree_rules import TreeRules

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import Backoff, Intensity, RestartType, Strategy
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Condition, RestartSpec, StopSpec

ACTORS = ["root", "registry", "balancer", "agent/Store", "agent/Worker", "prober"]
WITHOUT_PROCESS = {"pending", "stopped", "backing_off", "failed"}
QUIET_S = 90.0
"""In a world without faults everything has come to rest by then: all back-offs, deadlines and windows are shorter."""

ALONE = RestartSpec(backoff=Backoff(cap_s=4.0))
TOGETHER = RestartSpec(
    backoff=Backoff(cap_s=4.0), strategy=Strategy.ONE_FOR_ALL, intensity=Intensity(limit=3, period_s=60.0)
)
STOP = StopSpec(drain_s=4.0, deadline_s=3.0)
STORE = agent("Store", count=1, first_port=6001, startup_deadline_s=5.0, restart=ALONE, stop=STOP)
WEB = agent(depends_on=(("Store", Condition.SERVING),), startup_deadline_s=5.0, restart=ALONE, stop=STOP)
JOB = agent(
    "Job",
    first_port=7001,
    probe=ProbeSpec(kind=ProbeKind.NONE),
    restart=replace(ALONE, type=RestartType.TRANSIENT),
    stop=STOP,
)


def _variant(*agents: AgentSpec) -> ClusterSpec:
    return cluster(*agents, heartbeat_interval_s=10.0, response_timeout_s=2.0)


VARIANTS = [
    _variant(STORE, WEB),
    _variant(STORE, replace(WEB, process_count=3, ports=(5001, 5002, 5003))),
    _variant(STORE, replace(WEB, arguments="--new")),
    _variant(STORE, replace(WEB, restart=TOGETHER)),
    _variant(replace(WEB, depends_on=(), probe=ProbeSpec(kind=ProbeKind.NONE))),
    _variant(STORE, replace(WEB, process_count=1, ports=(5001,)), JOB),
]


class TreeMachine(TreeRules):
    @initialize(seed=st.integers(0, 2**16), variant=st.sampled_from(range(len(VARIANTS))))
    def cluster_starts(self, seed: int, variant: int) -> None:
        self.start(VARIANTS[variant], seed)

    @rule(
        command=st.sampled_from(MemberCommand),
        who=st.sampled_from(["Worker", "Worker/1", "Worker/2", "Store", "Job/1"]),
    )
    def operator(self, command: MemberCommand, who: str) -> None:
        self.command(command, who)

    @rule(variant=st.sampled_from(range(len(VARIANTS))))
    def configuration_changes(self, variant: int) -> None:
        self.reload(VARIANTS[variant])


TestTree = TreeMachine.TestCase
TestTree.settings = settings(max_examples=examples(50), stateful_step_count=25)
