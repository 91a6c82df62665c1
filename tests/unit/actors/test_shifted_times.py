"""Each time of another host is converted, nothing else is, and those who bypass the hosts actor's trees follow."""

import time
from dataclasses import fields, is_dataclass, replace
from types import SimpleNamespace

import pytest
from support.listings import host
from unit.transport.test_wire_messages import example

from quaestor_actors.actors.messages.loads import LoadsReply
from quaestor_actors.actors.messages.observer import ObservationRequest
from quaestor_actors.actors.messages.view import LoadView, TreeView
from quaestor_actors.actors.shifted_times import shift_times
from quaestor_actors.operations.queries import backup, explain
from quaestor_actors.operations.views.explain import ActorExplanation
from quaestor_actors.web.observations import HostPoller
from quaestor_actors.web.observer import VersionedHostState

TREE = example(TreeView)
NO_TIMES = {"restart_period_s", "duration_s", "error_rate", "load", "weight"}
FROM_BALANCERS = {"MemberView.ejected_at", "MemberView.withheld_at"}
VERSIONS = {"SilenceView.until", "SilenceView.changed_at", "SilenceView.replaced_until"}


def list_floats(value, name=""):
    if isinstance(value, float):
        yield name, value
    elif isinstance(value, tuple):
        for each in value:
            yield from list_floats(each, name)
    elif is_dataclass(value):
        for field in fields(value):
            yield from list_floats(getattr(value, field.name), f"{type(value).__name__}.{field.name}")


@pytest.mark.parametrize("kind", [TreeView, LoadView])
def test__each_float__is_shifted_or_known_to_stay(kind):
    for name, value in list_floats(shift_times(example(kind), 100.0)):
        stays = name in FROM_BALANCERS | VERSIONS or name.partition(".")[2] in NO_TIMES
        assert value == (1.5 if stays else 101.5), name


def test__trouble_of_a_service__is_shifted_and_its_counts_are_not():
    report = {"members": 2, "totals": (3.0,), "trouble": ("cause", 1.0, "reason")}
    shifted = shift_times(LoadsReply(request_id="", loads=(), services=(report,)), 100.0)
    assert shifted.services == ({**report, "trouble": ("cause", 101.0, "reason")},)


def test__page__follows_a_new_estimate_without_a_new_tree():
    observed, leads_s = VersionedHostState(), [0.0, 3600.0]
    observed.update_tree(TREE)

    def ask_hosts(requests: dict[str, ObservationRequest], **_):
        observed.update_measurement(None)
        return {"a2": host("a2", "joined", clock_lead_s=leads_s.pop(0))}, {"a2": observed.build_update(requests["a2"])}

    poller = HostPoller(SimpleNamespace(ask_hosts=ask_hosts), "a2", is_own=False)
    assert [poller.wait_for_update().view.tree.members[0].since for _ in range(2)] == [1.5, 1.5 - 3600]


def test__explain__asks_for_events_by_its_own_clock():
    asked = {}
    cluster = SimpleNamespace(ask_hosts=lambda requests: (asked.update(requests), {}))
    explain._add_host_records(cluster, "a2", ActorExplanation(cluster="shop", actor=TREE.actors[0], now=0.0), "api")
    assert asked["a2"].asked_at == pytest.approx(time.time(), abs=60)


def test__backup__has_the_runs_of_a_job_by_the_clock_of_its_host():
    member = replace(TREE.members[0], member="Job/1", job=replace(TREE.members[0].job, awaits_record=False))
    seen = host("a2", "joined", tree=shift_times(replace(TREE, members=(member,)), -3600.0), clock_lead_s=3600.0)
    (history,) = backup._collect_jobs(SimpleNamespace(fetch_hosts=lambda: {"a2": seen})).values()
    assert history.runs == member.job.runs
