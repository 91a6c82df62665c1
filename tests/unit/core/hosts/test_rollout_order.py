"""A new configuration goes from host to host: the order, and the end."""

from __future__ import annotations

import pytest

from quaestor_actors.core.hosts.rollout_order import (
    HostOrder,
    plan_host_rollout,
)

HOSTS = {"a1": True, "a2": True, "a3": False, "a10": True}


@pytest.mark.parametrize(
    ("named", "found"),
    [
        (["all"], HostOrder(ordered_hosts=("a2", "a1", "a10"), skipped_hosts=("a3",), is_for_all=True)),
        (["*"], HostOrder(ordered_hosts=("a2", "a1", "a10"), skipped_hosts=("a3",), is_for_all=True)),
        (["a10", "A1", "a10"], HostOrder(ordered_hosts=("a10", "a1"))),
        (["a1", "a3"], HostOrder(ordered_hosts=("a1",), unreachable_hosts=("a3",))),
        (["a1", "b7", ""], HostOrder(ordered_hosts=("a1",), unknown_hosts=("b7", ""))),
    ],
)
def test__operator_names_hosts__these_get_it_in_that_order__or_all_after_the_own_one(
    named: list[str], found: HostOrder
) -> None:
    assert plan_host_rollout(named, HOSTS, own="a2") == found


def test__host_is_called_all__the_name_means_that_host() -> None:
    assert plan_host_rollout(["all"], {"a1": True, "all": True}, own="a1") == HostOrder(ordered_hosts=("all",))
