"""An old process stays until every balancer offers its successor."""

import pytest
from support.simulation import ETCD, agent

FREE = agent("Web", port=None, settleSeconds=0)
STOPS_FIRST = FREE | {"maxSurge": 0}
NEW = {"commandLineArguments": "2"}
BOTH_WAYS = pytest.mark.parametrize(("web", "kept"), [(FREE, 2), (STOPS_FIRST, 1)], ids=["successor", "stops first"])


class Site:
    """A cluster with two frontends, of which the second withholds each new location until `offer` is called."""

    def __init__(self, simulate, *agents, **keys):
        self.cluster = cluster = simulate(*agents, **{"balancer": {"frontends": 2}, **keys})
        cluster.advance(2)
        self._old, known = cluster.started(), cluster.offered
        cluster.withhold(lambda frontend, port: frontend == 2 and port not in known)

    def offer(self):
        self.cluster.withhold(lambda *_: False)

    def count_old(self, *, after_s):
        self.cluster.advance(after_s)
        return sum(each.is_alive for each in self._old)


def test__rolling_restart__each_old_process_stays_until_all_frontends_offer_its_successor(simulate):
    cluster = (site := Site(simulate, FREE)).cluster
    cluster.command("restart Web --rolling --no-wait")
    assert (site.count_old(after_s=3), len(cluster.offered)) == (2, 3)
    assert "its new process is not offered yet: balancer/2 does not offer Web" in cluster.member("Web/1")["reason"]
    site.offer()
    assert (site.count_old(after_s=2), len(cluster.pids)) == (0, 2)
    assert "not offered" not in cluster.member("Web/1")["reason"]


@BOTH_WAYS
def test__rolling_restart__fails_with_the_reason_of_the_balancer__and_works_later(simulate, web, kept):
    cluster = (site := Site(simulate, web)).cluster
    cluster.command("restart Web --rolling --no-wait")
    assert (site.count_old(after_s=12), len(cluster.pids)) == (kept, 2)
    aborted = cluster.status()["agents"][0]["aborted"]
    assert "not offered within 10 s: balancer/2 " in aborted
    assert aborted.endswith("its request capacity is 0; Web/2 not restarted")
    site.offer()
    cluster.command("restart Web --rolling")
    assert site.count_old(after_s=1) == 0


@pytest.mark.parametrize(("actor", "kept"), [("agents", 1), ("registry", 2), ("balancer/2", 2), ("root", 2)])
def test__actor_dies_meanwhile__the_wait_goes_on(simulate, actor, kept):
    cluster = (site := Site(simulate, FREE if kept == 2 else STOPS_FIRST, ETCD)).cluster
    cluster.command("restart Web --rolling --no-wait")
    cluster.advance(1)
    cluster.kill(actor)
    assert site.count_old(after_s=3) == kept
    site.offer()
    assert (site.count_old(after_s=5), len(cluster.pids)) == (0, 2)


def test__frontend_that_hangs__is_named(simulate):
    cluster = (site := Site(simulate, FREE)).cluster
    cluster.hang("balancer/2")
    cluster.command("restart Web --rolling --no-wait")
    assert site.count_old(after_s=4) == 2
    assert cluster.member("Web/1")["reason"].endswith("the actor balancer/2 does not answer within 1.5 s")


def test__cluster_with_etcd_and_no_balancer__gives_the_followers_of_etcd_a_moment(simulate):
    site = Site(simulate, FREE, ETCD, balancer=None)
    site.cluster.command("restart Web/1 --rolling --no-wait")
    assert [site.count_old(after_s=seconds) for seconds in (0.2, 1)] == [2, 1]


def test__members_that_no_balancer_offers__are_replaced_without_delay(simulate):
    site = Site(simulate, FREE)
    site.cluster.withhold(lambda *_: True)
    site.cluster.command("restart Web --rolling --no-wait")
    assert site.count_old(after_s=0) == 0


def test__way_back__waits_without_a_limit__because_there_is_no_other_configuration(simulate):
    cluster = simulate(STOPS_FIRST, balancer={"frontends": 2})
    cluster.configure(STOPS_FIRST | NEW)
    cluster.command("apply --yes --canary 100%")
    canaries, known = cluster.started()[2:], cluster.offered
    cluster.withhold(lambda frontend, port: frontend == 2 and port not in known)
    cluster.command("abort --yes --no-wait")
    cluster.advance(30)
    assert sum(each.is_alive for each in canaries) == 1
    cluster.withhold(lambda *_: False)
    cluster.advance(2)
    assert (any(each.is_alive for each in canaries), len(cluster.pids)) == (False, 2)


CHANGES = {
    "successor": (FREE, FREE | NEW, 2),
    "stops first": (STOPS_FIRST, STOPS_FIRST | NEW, 1),
    "rename": (FREE, FREE | {"agentType": "Shop"}, 2),
    "scale down": (STOPS_FIRST, STOPS_FIRST | NEW | {"processCount": 1}, 1),
}


@pytest.mark.parametrize("is_offered_in_time", [True, False])
@pytest.mark.parametrize("name", CHANGES)
def test__change__is_good_only_when_its_processes_are_offered(simulate, name, is_offered_in_time):
    first, new, kept = CHANGES[name]
    cluster = (site := Site(simulate, first)).cluster
    cluster.apply(new)
    assert (site.count_old(after_s=1), cluster.change["result"]) == (kept, "on_trial")
    if is_offered_in_time:
        site.offer()
        assert (site.count_old(after_s=1), cluster.change["result"]) == (0, "good")
    else:
        assert site.count_old(after_s=11) == kept
        failure = f"{new['agentType']}/1: its new process was not offered within 10 s: balancer/2 "
        assert cluster.change["reason"].startswith(failure)


def test__process_that_is_withheld_while_it_settles__proves_nothing(simulate):
    cluster = simulate(FREE)
    known = cluster.offered
    cluster.apply(FREE | {"agentType": "Shop", "settleSeconds": 2})
    cluster.advance(1)
    cluster.withhold(lambda _, port: port not in known)
    cluster.advance(2)
    assert cluster.change["result"] == "on_trial"


def test__drained_agent__may_change_to_a_version_that_is_withheld(simulate):
    cluster = Site(simulate, FREE).cluster
    cluster.command("drain Web")
    cluster.apply(FREE | NEW)
    assert cluster.change["result"] == "good"
