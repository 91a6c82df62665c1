"""A release that passes its health check, and fails its calls, fails the change."""

import re

import pytest
from support.simulation import agent

SETTLE_S = 2
PROMPT_S = 7
"""Covers the first probation of an ejected process."""
WEB = agent("Web", count=3, port=None, settleSeconds=SETTLE_S)
ALONE = WEB | {"processCount": 1}
OTHER = WEB | {"agentType": "Other"}
STOPS_FIRST = WEB | {"maxSurge": 0}
KINDS = {
    "successor": WEB,
    "one member": ALONE,
    "stops first": STOPS_FIRST,
    "one member that never runs twice": ALONE | {"neverRunTwice": True},
    "one member that stops first on a fixed port": STOPS_FIRST | {"processCount": 1, "ports": [5001]},
}
ALL = {"": 1.0}


class Site:
    """A cluster under load. `old` and `new` have the error rates by member, and under "" that of all others."""

    def __init__(self, simulate, *agents, calls_per_s=50, old=()):
        self.cluster = simulate(*agents, balancer={"frontends": 2})
        self.old, self.new = dict(old), {}
        self._agents, self._first = agents, self.cluster.started()
        self.cluster.call_steadily(calls_per_s, self._get_error_rate)
        self.cluster.advance(5)

    def _get_error_rate(self, member, process):
        rates = self.old if process in self._first else self.new
        return rates.get(member, rates.get("", 0))

    def change(self, *agents, options=""):
        """Begin a change; without agents, the first one gets other arguments."""
        first, *others = self._agents
        self.cluster.configure(*agents or (first | {"commandLineArguments": "2"}, *others))
        self.cluster.command(f"apply --yes --no-wait {options}")

    def wait(self, seconds):
        """Return the result of the change after some time, or why it has failed."""
        self.cluster.advance(seconds)
        change = self.cluster.change
        return change["reason"] if change["result"] == "rolled_back" else change["result"]

    def count_lost(self):
        return sum(not each.is_alive for each in self._first)


@pytest.mark.parametrize(("kind", "rate"), [*((kind, 0.3) for kind in KINDS), ("successor", 1), ("one member", 1)])
def test__bad_release__fails_the_change_with_the_numbers_of_both_versions__and_its_mend_passes(simulate, kind, rate):
    site = Site(simulate, KINDS[kind])
    site.new = {"": rate}
    site.change()
    reason = r"Web/1: its new process failed \d+ of \d+ calls of Web, and the old version 0 of \d+"
    assert re.fullmatch(reason, site.wait(PROMPT_S))
    assert site.count_lost() == (kind not in {"successor", "one member"})
    site.new = {}
    site.wait(PROMPT_S)
    site.change()
    assert site.wait(SETTLE_S + 1) == "good"


NO_WORSE = {
    "both fail alike": ({"": 0.4}, {"": 0.4}, 50),
    "it mends": (ALL, {"": 0.2}, 50),
    "an old member is bad": ({"Web/1": 1.0}, {}, 50),
    "no calls": ({}, ALL, 0),
}


@pytest.mark.parametrize("case", NO_WORSE)
@pytest.mark.parametrize("kind", ["successor", "stops first", "one member that never runs twice"])
def test__release_that_is_no_worse__passes_after_the_settling_time(simulate, kind, case):
    old, new, calls_per_s = NO_WORSE[case]
    site = Site(simulate, KINDS[kind], old=old, calls_per_s=calls_per_s)
    site.new = new
    site.change()
    assert site.wait(SETTLE_S + 0.1) == "good"


def test__few_calls__the_change_waits_until_they_are_enough(simulate):
    site = Site(simulate, ALONE, calls_per_s=2)
    site.new = ALL
    site.change()
    assert ("its new process failed" in site.wait(12), site.count_lost()) == (True, 0)


@pytest.mark.parametrize(("rate", "result"), [(1, "Web/1: its new process failed"), (0.35, "good")])
def test__slow_pool_that_misses_deadlines__rejects_a_release_that_fails_every_call(simulate, rate, result):
    site = Site(simulate, WEB | {"processCount": 2, "settleSeconds": 20}, calls_per_s=0.6, old={"": 0.35})
    site.new = {"": rate}
    site.change()
    assert site.wait(30).startswith(result)


@pytest.mark.parametrize(("web", "lost"), [(WEB, 1), (STOPS_FIRST, 2)], ids=["successor", "stops first"])
def test__errors_in_the_step_replace__fail_the_change(simulate, web, lost):
    site = Site(simulate, web | {"processCount": 4})
    site.new = {"Web/2": 1.0}
    # As programs that need a second to start.
    started, now = dict.fromkeys(site.cluster.offered, 0), site.cluster.clock.now
    site.cluster.withhold(lambda _, port: now() < started.setdefault(port, now()) + 1)
    site.change()
    assert site.wait(SETTLE_S + 1 + PROMPT_S).startswith("Web/2: its new process failed")
    assert site.count_lost() == lost


@pytest.mark.parametrize("kind", KINDS)
def test__canary_that_begins_to_fail__fails_also_after_actors_have_died(simulate, kind):
    site = Site(simulate, KINDS[kind])
    site.change(options="--canary 1")
    assert site.wait(25) == "canary"
    site.cluster.kill("agents")
    site.cluster.kill("balancer")
    site.wait(3)
    site.new, canary = ALL, site.cluster.process("Web/1")
    assert (site.wait(PROMPT_S).startswith("Web/1: its new process failed"), canary.is_alive) == (True, False)


@pytest.mark.parametrize("kind", ["successor", "stops first", "one member"])
def test__promote__does_not_get_past_a_failing_canary(simulate, kind):
    site = Site(simulate, KINDS[kind])
    site.change(options="--canary 1")
    site.wait(SETTLE_S + 1)
    site.new = ALL
    assert site.wait(0.7) == "canary"
    site.cluster.command("promote --yes --no-wait")
    assert (site.wait(PROMPT_S).startswith("Web/1: its new process failed"), site.count_lost()) == (True, 1)


@pytest.mark.parametrize(("old", "seconds"), [({}, 0.3), (ALL, 15)], ids=["a moment of errors", "an outage of all"])
def test__canary__survives(simulate, old, seconds):
    site = Site(simulate, WEB)
    site.change(options="--canary 1")
    site.wait(10)
    site.old, site.new = old, ALL
    site.wait(seconds)
    site.old = site.new = {}
    assert site.wait(15) == "canary"


def test__outage_that_begins_before_the_last_old_member_leaves__counts_against_neither(simulate):
    site = Site(simulate, ALONE)
    site.old = site.new = ALL
    site.change(options="--canary 1")
    assert site.wait(15) == "canary"


def test__frontend_that_hangs__another_one_gives_the_numbers(simulate):
    site = Site(simulate, WEB)
    site.change(options="--canary 1")
    site.wait(SETTLE_S + 1)
    site.cluster.hang("balancer")
    site.cluster.advance(3)
    site.new = ALL
    assert site.wait(12).startswith("Web/1: its new process failed")


def test__renamed_agent__is_compared_with_the_members_that_it_replaces(simulate):
    site = Site(simulate, WEB)
    site.new = ALL
    site.change(WEB | {"agentType": "Shop"})
    assert (site.wait(PROMPT_S)[:5], site.count_lost()) == ("Shop/", 0)


def test__second_service_of_an_agent__is_compared_by_itself(simulate):
    site = Site(simulate, WEB | {"serviceNames": ["Web", "Admin"]})
    site.new = ALL
    site.change(WEB | {"serviceNames": ["Shop", "Admin"], "commandLineArguments": "2"})
    assert "calls of Admin," in site.wait(PROMPT_S)


def test__added_member__has_no_old_version(simulate):
    site = Site(simulate, WEB)
    site.new = ALL
    site.change(WEB | {"processCount": 4})
    assert site.wait(SETTLE_S + 0.1) == "good"


def test__added_agent__fails_only_by_its_ejection(simulate):
    site = Site(simulate, WEB)
    site.new = ALL
    site.change(WEB, OTHER)
    assert site.wait(20).endswith("and is ejected")


def test__other_agent_of_the_service__is_not_the_old_version(simulate):
    site = Site(simulate, ALONE, OTHER, old={"Web/1": 1.0})
    site.new = ALL
    site.change(options="--canary 1")
    assert site.wait(20).endswith("and is ejected")


def test__rolling_restart__is_not_aborted(simulate):
    site = Site(simulate, WEB)
    site.new = ALL
    site.cluster.command("restart Web --rolling")
    assert site.count_lost() == 3
