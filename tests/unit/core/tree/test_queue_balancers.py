"""Which balancers share a queue."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.core.spec import BalancerSpec, ClusterSpec, HostSpec, ServiceSpec, StoreSpec
from quaestor_actors.core.tree.actor_settings import is_balancer_outdated, list_queue_balancers

HOSTS = tuple(HostSpec(name=f"a{number}", address=f"10.0.0.{number}") for number in (2, 1))
BALANCER = BalancerSpec(host_name="10.0.0.2", services=(ServiceSpec(name="Model", has_queue=True),))
SPEC = ClusterSpec(name="c", hosts=HOSTS, host="a2", balancer=BALANCER, stores=(StoreSpec(endpoints=(("a", 1),)),))


def test__balancers_share_a_queue__if_they_share_a_registry_and_reach_each_other():
    assert list_queue_balancers(SPEC) == {"10.0.0.1:5150": "a1", "10.0.0.2:5150": "a2"}
    assert list(list_queue_balancers(SPEC).values()) == ["a1", "a2"]
    assert list_queue_balancers(replace(SPEC, stores=())) == {}
    assert list_queue_balancers(replace(SPEC, balancer=replace(BALANCER, host_name="localhost"))) == {}


def test__new_host__replaces_only_a_balancer_with_a_queue():
    for spec, is_replaced in ((SPEC, True), (replace(SPEC, balancer=replace(BALANCER, services=())), False)):
        assert is_balancer_outdated(replace(spec, hosts=HOSTS[:1]), spec) is is_replaced
