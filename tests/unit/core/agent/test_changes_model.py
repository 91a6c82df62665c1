"""Checks the rules of an agent's model while its specification changes again and again, and successors fail."""

from __future__ import annotations

from random import Random

import pytest
from support.profiles import examples, seeds
from unit.core.agent.test_group_model import NAMES, GroupMachine

from quaestor_actors.core.agent.state import ToMember
from quaestor_actors.core.member.state import LIVE_STATES, Health, MemberRules, ProcessExited, to_successor_id
from quaestor_actors.core.restart import Backoff
from quaestor_actors.core.states import MemberState

STEPS = 40
WALKS = 10


class Walk:
    """Random steps of an agent whose specification changes often."""

    def __init__(self, seed: int) -> None:
        self.random = random = Random(seed)
        self.agent = GroupMachine()
        rules = MemberRules(
            drain_s=random.choice([0.0, 3.0]),
            startup_retries=5,
            has_health_check=random.random() < 0.8,
            backoff=Backoff(stable_s=20.0),
            start_concurrency=random.choice([None, 1, 2]),
            max_unavailable=random.choice([1, 2]),
            max_surge=random.choice([0, 1, 2]),
            settle_time_s=random.choice([0.0, 5.0]),
        )
        self.agent.begin(rules=rules, configured=self.specification(), gate_open=True, draw=0.5)
        self.changes = [self.change, self.well, self.well, self.time, self.ends, self.ends, self.verdict, self.dies]
        self.changes += [self.stop, self.answer, self.answer]

    def specification(self) -> dict[str, str]:
        count = self.random.choice([1, 2, 4, 4])
        return dict.fromkeys(NAMES[:count], self.random.choice(["f1", "f2", "f3"]))

    def change(self) -> None:
        most = self.random.choice([None, None, 1, 2])
        is_on_trial, has_new_check = self.random.random() < 0.7, self.random.random() < 0.5
        configured = self.agent.good if has_new_check else self.specification()
        self.agent.reconfigure(configured=configured, is_on_trial=is_on_trial, most=most, has_new_check=has_new_check)

    def well(self) -> None:
        self.agent.pass_without_failures()

    def time(self) -> None:
        self.agent.time_passes(seconds=self.random.choice([0.1, 1.0, 6.0]))

    def ends(self) -> None:
        unanswered = {name for name, _ in self.agent.unanswered}
        if live := sorted(set(self.agent.live) - unanswered):
            name = self.random.choice([*live, *(each for each in live if each not in NAMES)])
            fact = ProcessExited(incarnation=self.agent.ends(name), reason="exited")
            self.agent.feed(ToMember(name, fact))

    def verdict(self) -> None:
        if checkable := self.agent.checkable():
            self.agent.check(self.random.choice(checkable), self.random.choice(list(Health)))

    def dies(self) -> None:
        if self.random.random() < 0.5:
            self.agent.dies_after = self.random.randrange(4)
        else:
            self.agent.take_over()

    def stop(self) -> None:
        name = self.random.choice(NAMES)
        if self.random.random() < 0.5:
            self.agent.stop_by_hand(name=name, force=False)
        else:
            self.agent.start_by_hand(name=name, restart=self.random.random() < 0.5)

    def answer(self) -> None:
        if self.agent.unanswered:
            self.agent.answer(*self.random.choice(self.agent.unanswered), self.random.choice(["spawned", "failed"]))

    def check(self) -> None:
        self.agent.starting_stays_within_its_limit()
        self.agent.exactly_the_serving_members_are_registered()
        self.agent.every_waiting_state_has_a_deadline()
        self.agent.a_member_at_rest_has_no_process_and_did_not_fail_by_being_stopped()
        self.agent.everything_has_a_reason()
        both = [each for each in self.agent.group.all_processes if each.member_id in {"W/1", to_successor_id("W/1")}]
        numbers = [each.incarnation for each in both if each.state in LIVE_STATES and not each.foreign]
        assert len(numbers) == len(set(numbers)), "two processes of a member have one number"


@pytest.mark.parametrize("batch", seeds(examples(100)))
def test__changes__any_order_of_faults__every_rule_holds(batch: int) -> None:
    for seed in range(batch * WALKS, (batch + 1) * WALKS):
        walk = Walk(seed)
        for _ in range(STEPS):
            walk.random.choice(walk.changes)()
            walk.check()
        walk.agent.teardown()


def test__changes__no_fault__a_serving_member_is_never_away() -> None:
    walk = Walk(0)
    walk.agent.kept_by = MemberRules(max_surge=1, settle_time_s=5.0, drain_s=3.0)
    for _ in range(12):
        walk.change()
        for _ in range(15):
            before = {n for n, each in walk.agent.group.members.items() if each.state is MemberState.SERVING}
            walk.well()
            after = walk.agent.group.members
            assert all(after[name].state is MemberState.SERVING for name in before if name in after)
