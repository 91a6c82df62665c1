"""How the balancers' reports become the lines, problems, alerts and charts of services."""

from dataclasses import replace

import pytest
from support.call_records import make_record
from support.listings import NOW, member

from quaestor_actors.actors.alerts.alert_conditions import LatestClusterViews, find_service_conditions
from quaestor_actors.actors.messages.loads import LoadsReply, merge_loads
from quaestor_actors.actors.messages.view import AgentView, HostView, LoadView, add_error_rates
from quaestor_actors.actors.services import merge_services
from quaestor_actors.adapters.records.counter_file import MetricCounterFile
from quaestor_actors.core.access.limited_answers import TokenResponseFilter
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.service_health import Cause
from quaestor_actors.core.balancing.tally import Tally, pack_rows
from quaestor_actors.operations.views.problems import describe_service_problems, find_member_problems
from quaestor_actors.operations.views.services import ServiceCalls, build_slot_documents, format_service_lines
from quaestor_actors.web.call_history import MAX_SAMPLES, build_call_samples

WORKER = AgentView(agent="Worker", phase="running", reason="", waits_for=(), services=("S",), is_probed_by_grpc=True)
STALL = "stalled", NOW - 20, "no call was answered"


def report(*results, ago_s=10, **fields):
    tally = Tally(MetricCounterFile(None), has_queue=True)
    for result in results:
        tally.count_call(make_record(CallResult(result), 1, 2 * (result == "answered")), now=NOW - ago_s)
    tally.sample(busy=1, members=2, now=NOW - ago_s)
    counts = {"totals": tally.totals.values, "recent": tally.totals.values, "history": pack_rows(tally.iter_rows(NOW))}
    usual = {
        "service": "S",
        "host": "",
        "is_alone": False,
        "is_shared": False,
        "members": 2,
        "slots": (1, 2),
        "trouble": None,
        "holders": (),
    }
    return {**usual, **counts, **fields}


def test__line__adds_up_the_balancers_of_all_hosts():
    reports = [report("answered", "expired_waiting"), report("answered", slots=(2, 2), trouble=STALL)]
    assert format_service_lines(merge_services(reports, [("S", 3, 1.5), ("S", 0, 0)], [WORKER])) == [
        (
            "service S: answers no calls; 2 of 3 calls answered in the last minute, 1 expired waiting; "
            "mean wait 1.0 s, work 2.0 s; 2 of 2 slots in use, 3 waiting, the oldest for 1.5 s"
        )
    ]


@pytest.mark.parametrize(("is_alone", "times"), [(False, 1), (True, 3)], ids=["with etcd", "without etcd"])
def test__members_and_the_calls_that_they_report__count_once(is_alone, times):
    reports = [report("answered", is_shared=True, is_alone=is_alone)] * 3
    (service,), sample = merge_services(reports, [], []), build_call_samples(reports, NOW)[0]
    assert (service.recent.ended, sample["calls"]["answered"], service.used_slots) == (times,) * 3
    assert (service.members, sample["members"], service.slots) == (2 * times,) * 3


@pytest.mark.parametrize(("is_grpc", "count"), [(True, 1), (False, 0)])
def test__service_that_no_balancer_knows__has_a_line_if_its_members_speak_grpc(is_grpc, count):
    lines = format_service_lines(merge_services([], [], [replace(WORKER, is_probed_by_grpc=is_grpc)]))
    assert lines == ["service S: no call was reported in the last minute; 0 members offered"] * count


def test__each_cause__has_its_own_symptom_and_remedy():
    services = merge_services([report(service=each, trouble=(each, NOW, "")) for each in Cause], [], [])
    problems = describe_service_problems(services)
    assert len({each.symptom for each in problems}) == len({each.remedy for each in problems}) == len(Cause)


def test__slot__is_shown_once__as_the_balancer_with_the_queue_knows_it():
    unknown = [(address, "", "", None, False) for address in ("h:1", "h:2")]
    reports = [report(holders=unknown), report(holders=[("h:1", "shop.py", "/S/Do", 75, True), unknown[1]])]
    slots = build_slot_documents(merge_services(reports, [], []), {})
    assert [text for _, text in ServiceCalls(slots=slots).list_facts()] == [
        "h:2: a call that only the member reports",
        "h:1: /S/Do for 1 min 15 s, from shop.py, which has given it up",
    ]


@pytest.mark.parametrize(
    ("host", "is_offered_here", "is_grpc", "is_problem"),
    [("h", True, False, True), ("h", False, True, True), ("h", False, False, False), ("localhost", True, True, False)],
    ids=["offered by another", "probed by gRPC", "a web server", "another host's own localhost"],
)
def test__member_that_a_balancer_withholds__is_a_problem_if_it_takes_calls(host, is_offered_here, is_grpc, is_problem):
    here = LoadView(service="S", address=f"{host}:1", standing="offered", load=0, takes_grpc_calls=is_offered_here)
    there = replace(here, withheld_at=NOW - 9, withholding="no answer within 2 s", takes_grpc_calls=False)
    loads = merge_loads([here.address], {"a1": [here], "a2": [there]})
    members = add_error_rates([replace(member(1), host=host, port=1)], loads)
    problems = find_member_problems(members, [replace(WORKER, is_probed_by_grpc=is_grpc)])
    assert [each.reason for each in problems] == ["on a2, no answer within 2 s"] * is_problem


@pytest.mark.parametrize(
    ("witnesses", "reporters"), [(["a2"], [()]), (["a1", "a2"], [("a1",)]), (["a1"], [])], ids=["own", "both", "other"]
)
def test__alert__comes_from_the_first_host_whose_balancer_sees_the_trouble__and_ends_late(witnesses, reporters):
    hosts = {name: HostView(name=name, address="", state="joined", since=0, reason="") for name in ("a1", "a2")}
    views = LatestClusterViews(hosts=hosts, agents={"Worker": WORKER})

    def look(troubled, at):
        services = tuple(report(host=each, trouble=STALL) for each in troubled)
        views.update_ejections(LoadsReply(request_id="", loads=(), services=services), at=at)
        return list(find_service_conditions(views, own="a2", at=at))

    _, *conditions = look(witnesses, NOW)
    assert [(each.subject, each.agent, each.reporters) for each in conditions] == [
        ("service S", "Worker", each) for each in reporters
    ]
    assert (look([], NOW + 29), look([], NOW + 31)) == (["service S"], [])


def test__history__joins_the_hosts__in_a_bounded_number_of_steps():
    reports = [report("answered", ago_s=3500), report("refused", "answered"), report("failed")]
    samples = build_call_samples(reports, NOW)
    assert MAX_SAMPLES / 2 < len(samples) <= MAX_SAMPLES + 1
    totals = {name: sum(each["calls"][name] for each in samples) for name in ("answered", "refused", "failed")}
    assert (totals, samples[0]["work_median_s"], samples[1]["work_median_s"]) == (
        {"answered": 2, "refused": 1, "failed": 1},
        1.75,
        None,
    )


def test__limited_token__sees_only_the_services_and_slots_of_its_agents():
    def show(schema, **document):
        return TokenResponseFilter(["Worker"], lambda: frozenset({"Worker", "Bank"})).apply(schema, [document])

    services = [{"service": "S", "agents": ["Bank", "Worker"]}, {"service": "Pay", "agents": ["Bank"]}]
    slots = [{"member": name} for name in ("Worker/1@a1", "Bank/1", "")]
    (shown,) = show("explain", agent={"agent": "Worker"}, supervisor=None, services=services, slots=slots)
    assert (shown["services"], shown["slots"]) == ([{"service": "S", "agents": ["Worker"]}], slots[:1])
    assert [len(show("calls", **each, samples=[])) for each in services] == [1, 0]
    problems = [{"service": "S", "agent": name, "members": [], "is_host": False} for name in ("Worker", "Bank")]
    assert show("overview", problems=problems) == [{"problems": problems[:1]}]
