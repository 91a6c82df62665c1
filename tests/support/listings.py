"""Invented lists of every kind, for tests of the renderers."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC
from typing import Any

from quaestor_actors.actors.messages.view import (
    ActorView,
    AgentView,
    HostView,
    LoadView,
    MemberView,
    RegistryView,
    TreeView,
)
from quaestor_actors.adapters.members.usage import Usage
from quaestor_actors.cli.commands.discover import DiscoveryQuery, FoundLocation, build_discover_listing
from quaestor_actors.cli.commands.doctor import build_doctor_listing
from quaestor_actors.cli.commands.health import HealthAnswer, build_health_listing
from quaestor_actors.cli.commands.load import ServiceLoadRow, build_load_listing
from quaestor_actors.cli.commands.notify import NotifyRow, build_notify_listing
from quaestor_actors.cli.commands.version import build_version_listing
from quaestor_actors.core.alerts.delivery import DeliveryOutcome
from quaestor_actors.core.alerts.silences import SilenceView
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.location import Location
from quaestor_actors.core.registry.store_keys import LeaseOwner
from quaestor_actors.core.states import HealthCheckStatus
from quaestor_actors.core.xds.clients import Rejection, XdsClient
from quaestor_actors.operations.views.events import HostEvent, build_host_events_listing
from quaestor_actors.operations.views.explain import MemberExplanation, build_explain_listing
from quaestor_actors.operations.views.explain_service import ServiceExplanation
from quaestor_actors.operations.views.hosts import build_hosts_listing
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.plan import build_plan_listing
from quaestor_actors.operations.views.registry import (
    HealthState,
    LocationHealth,
    RegistryContents,
    RegistryEntry,
    RemainingLease,
    build_registry_listing,
)
from quaestor_actors.operations.views.silences import build_silence_listing
from quaestor_actors.operations.views.status import ClusterStatus, build_status_listing, with_member_loads
from quaestor_actors.operations.views.top import MachineLoadAndMemory, TopMeasurements, build_top_listing
from quaestor_actors.operations.views.tree import build_tree_listing
from quaestor_actors.operations.views.xds import XdsClientRow, build_xds_clients_listing

NOW = 1_000_000.0


def member(number: int, state: str = "serving", **changes: object) -> MemberView:
    """Return a member of Worker."""
    values: dict[str, object] = {
        "member": f"Worker/{number}",
        "state": state,
        "reason": "cluster start",
        "since": NOW - 9,
        "pid": 4120 + number,
        "host": "localhost",
        "port": 5160 + number,
        "restarts": 0,
        "incarnation": 1,
    }
    return MemberView(**{**values, **changes})  # type: ignore[arg-type]  # the fields' types are mixed


def actor(name: str, parent: str | None, **changes: object) -> ActorView:
    """Return an actor."""
    values: dict[str, object] = {
        "name": name,
        "parent": parent,
        "state": "running",
        "reason": "",
        "since": NOW - 3700,
        "pid": 100,
        "restarts": 0,
    }
    return ActorView(**{**values, **changes})  # type: ignore[arg-type]  # the fields' types are mixed


SHOWN = ClusterStatus(
    tree=TreeView(
        cluster="demo",
        agents=(AgentView(agent="Worker", phase="running", reason="", waits_for=()),),
        actors=(
            actor("root", None),
            actor("registry", "root"),
            actor("agent/Worker", "root", restarts=2),
            actor("agent/Worker/prober", "agent/Worker", state="backing_off", pid=None, reason="was killed"),
        ),
        members=(
            member(10),
            member(2, "backing_off", pid=None, port=None, restarts=4, reason="exited with code 1"),
        ),
        balancer_address="127.0.0.1:5150",
    ),
    launcher_pid=99,
    now=NOW,
)
"""A small cluster with something of everything."""

_NO_MODEL = "FileNotFoundError: /var/lib/worker/größe\x1b[2J: the model is missing; exited with code 1"

TROUBLED = ClusterStatus(
    tree=TreeView(
        cluster="demo",
        agents=(
            AgentView(agent="Worker", phase="running", reason="", waits_for=()),
            AgentView(agent="Report", phase="waiting", reason="", waits_for=("Worker (serving)",)),
        ),
        actors=SHOWN.tree.actors,
        members=(
            member(1, since=NOW - 1_520, restarts=1, failed_at=NOW - 1_530, last_failure="exited with code 1"),
            member(
                2,
                "backing_off",
                pid=None,
                restarts=4,
                incarnation=5,
                failures=3,
                reason=f"{_NO_MODEL}; failure 3 in a row, next try after 8 s",
                failed_at=NOW - 9,
                last_failure=_NO_MODEL,
            ),
            member(
                3,
                "starting",
                since=NOW - 1,
                failures=1,
                reason="killed by SIGKILL; restarted",
                failed_at=NOW - 1,
                last_failure="killed by SIGKILL",
            ),
            member(
                4,
                "failed",
                pid=None,
                restarts=25,
                failures=25,
                reason="exited with code 1; given up after 25 failed starts in a row",
                failed_at=NOW - 9,
                last_failure="exited with code 1",
            ),
            member(5, "stopped", pid=None, reason="stopped by hand"),
        ),
        balancer_address="127.0.0.1:5150",
        registry=RegistryView(
            store="etcd at 10.0.0.7:2379",
            state="degraded",
            since=NOW - 12,
            reason="no connection to 10.0.0.7:2379: Connection refused",
            locations=4,
            registered=2,
        ),
    ),
    launcher_pid=None,
    now=NOW,
)
"""All colours, reasons longer than any terminal, and terminal commands."""


def entry(host: str, *, owner: str = "unknown", record: LeaseOwner | None = None, **more: Any) -> RegistryEntry:
    """Return a registered location, by default of Worker at port 5161."""
    lease = more.pop("lease", None)
    place = {"service_name": "Worker", "host_name": host, "port": 5161, **more}
    return RegistryEntry(location=Location(**place), owner=owner, owner_record=record, lease=lease)


HELLO = LeaseOwner(cluster="hello-world-of-many-machines", host="a1.rack-7.example.net", pid=4121)

CONTENTS = RegistryContents(
    source="etcd at 10.0.0.7:2379",
    entries=(
        entry("10.0.0.7"),
        entry(
            "10.0.0.8",
            owner=f"{HELLO.cluster} on {HELLO.host}",
            record=HELLO,
            lease=RemainingLease(lease=0x7B, left_s=7.31, ttl_s=10.0),
        ),
        entry("::1", scope="blue", use_tls=True, owner="Worker of demo"),
    ),
    unparsable_etcd_keys=("services/garbage",),
    has_leases=True,
)

HEALTHS = {
    CONTENTS.entries[0].location: LocationHealth(state=HealthState.NO_ANSWER, reason="no answer within 2 s"),
    CONTENTS.entries[2].location: LocationHealth(state=HealthState.SERVING),
}
"""There was no time to ask the second service."""

PLAN = ChangePlan(
    digest="5c1e07ab-93f2d4c0",
    steps=("prove Worker", "replace Worker", "commit"),
    actions=(
        PlanAction(
            subject="demo",
            verb="change",
            detail="heartBeatIntervalSeconds: 30 -> 10; memberMaxStartupRetries: 25 -> 5",
            changes=(("heartBeatIntervalSeconds", 30, 10), ("memberMaxStartupRetries", 25, 5)),
        ),
        *(
            PlanAction(
                subject=f"Worker/{number}",
                verb="replace",
                detail="environmentVariables: PASSWORD changed; ports: not set -> 5161-5164",
                changes=(
                    ("environmentVariables.PASSWORD", "***", "*** (new)"),
                    ("ports", (), (5161, 5162, 5163, 5164)),
                ),
            )
            for number in range(1, 5)
        ),
        PlanAction(subject="Worker/5", verb="start", detail="added"),
        PlanAction(
            subject="Report", verb="stop", detail="12 members, no longer configured, and their reason is a long one"
        ),
    ),
)


FINDINGS = [
    Finding(
        check="orphans",
        severity=Severity.WARNING,
        what="members of demo are running without a supervisor: pid 4121, 4122",
        where="/run/quaestor/demo",
        remedy="quaestor cluster adopts them; or stop them: quaestor down --members --cluster demo",
    ),
    Finding(
        check="ports",
        severity=Severity.ERROR,
        what="port 5161 of Worker/1 is taken by pid 77 (an\x1b[2Jother)",
        where="localhost:5161",
        remedy="end that process, or give another port in the configuration",
    ),
]


CRASHED = TROUBLED.tree.members[1].reason

EVENTS = (
    Event(at=NOW - 60, kind=EventKind.CLUSTER, subject="demo", before=None, after="running", reason="launched"),
    Event(
        at=NOW - 12.345,
        kind=EventKind.REGISTRY,
        subject="registry",
        before="following",
        after="degraded",
        reason="etcd at 10.0.0.7:2379: no connection to 10.0.0.7:2379: Connection refused",
    ),
    Event(
        at=NOW - 10,
        kind=EventKind.LOCATION,
        subject="Worker at localhost:5162",
        before="offered",
        after="withheld",
        reason="no connection to localhost:5162: closed by the server",
    ),
    Event(
        at=NOW - 9,
        kind=EventKind.MEMBER,
        subject="Worker/2",
        before="starting",
        after="backing_off",
        reason=CRASHED,
        incarnation=5,
        failed=True,
        restarts=4,
    ),
    Event(
        at=NOW - 9,
        kind=EventKind.MEMBER,
        subject="Worker/1",
        before="starting",
        after="serving",
        reason="cluster start",
        pid=4121,
        incarnation=1,
        restarts=0,
    ),
)
"""Events of every length, one with a terminal command."""

LIMITED = AgentView(
    agent="Worker",
    phase="running",
    reason="",
    waits_for=(),
    startup_retries=25,
    restart_limit=5,
    restart_period_s=60.0,
    recent_restarts=(NOW - 70, NOW - 30, NOW - 9),
)

EXPLAINED = MemberExplanation(
    cluster="demo",
    agent=LIMITED,
    member=member(
        2,
        "backing_off",
        pid=None,
        restarts=4,
        incarnation=5,
        failures=3,
        failed_starts=2,
        failed_checks=1,
        check='service "Worker" says NOT_SERVING',
        deadline=NOW + 7.8,
        reason=CRASHED,
        failed_at=NOW - 9,
        last_failure=TROUBLED.tree.members[1].last_failure,
    ),
    members=TROUBLED.tree.members,
    supervisor=actor("agent/Worker", "root", pid=4100, restarts=2),
    process_started_at=None,
    events=(EVENTS[3], EVENTS[2]),
    output=("Traceback (most recent call last):", f"no such file: {'/very/long' * 20}\x1b[2J"),
    output_path="/var/log/quaestor/demo/Worker-2.log",
    now=NOW,
)
"""A member that fails again and again."""


def host(name: str, state: str, **changes: object) -> HostView:
    """Return a host with the smallest tree."""
    values: dict[str, object] = {
        "name": name,
        "address": f"10.0.0.{name[1:]}:7071",
        "state": state,
        "since": NOW - 3700,
        "reason": "",
        "tree": SHOWN.tree,
        "tree_at": NOW,
        "is_current": True,
    }
    return HostView(**{**values, **changes})  # type: ignore[arg-type]  # the fields' types are mixed


ON_HOSTS = ClusterStatus(
    tree=SHOWN.tree,
    launcher_pid=99,
    now=NOW,
    own_host="a2",
    hosts=(
        host("a1", "joined"),
        host("a2", "here", tree=replace(TROUBLED.tree, members=TROUBLED.tree.members[:3])),
        host("a3", "lost", since=NOW - 12, tree_at=NOW - 14, reason="no longer responds", is_current=False),
        host("a4", "awaited", since=NOW - 60, tree=None, tree_at=None, reason="not heard yet", is_current=False),
        host("a5", "joined", tree_at=NOW - 70, reason="does not answer within 1 s", is_current=False),
    ),
)
"""Hosts in every state; the asked host has trouble with its store."""


def load_view(port: int, load: float | None, *, service: str = "Worker") -> LoadView:
    """Return the balancer's view of a location on localhost."""
    standing = "withheld" if load is None else "offered"
    return LoadView(service=service, address=f"localhost:{port}", standing=standing, load=load)


MEASURED = TopMeasurements(
    usage_by_pid={
        4121: Usage(cpu_percent=12.34, memory_bytes=40_960_000),
        4123: Usage(cpu_percent=None, memory_bytes=3_000_000_000),
    },
    machine_usage=MachineLoadAndMemory(load_average=5.694, cpu_count=2, memory_percent=61.5),
)
"""The usage of the members of `TROUBLED`."""
LOADS = (load_view(5161, 0.25), load_view(5161, 0.75, service="Report"), load_view(5163, None))


def xds_client(address: str, **changes: Any) -> XdsClient:
    """Return a client that follows Worker and has everything."""
    values: dict[str, Any] = {
        "address": address,
        "node_id": "web-1",
        "cluster": "demo",
        "user_agent": "gRPC C-core linux",
        "user_agent_version": "54.0.0",
        "connected_s": 3700.0,
        "services": ("Worker",),
        "unserved": (),
        "is_current": True,
        "rejections": (),
    }
    return XdsClient(**(values | changes))


XDS_REJECTION = Rejection(
    kind="cluster", resource="Worker", reason="errors validating Cluster resource: [field:lb_policy error:unknown]"
)
XDS_CLIENTS = tuple(
    XdsClientRow(host="", client=each)
    for each in (
        xds_client("10.0.0.9:43212", node_id="old", user_agent_version="12.0.0", rejections=(XDS_REJECTION,)),
        xds_client("10.0.0.7:43210", is_current=False, connected_s=0.5),
        xds_client("10.0.0.8:43211", node_id="cron", services=("Worker", "Reprot"), unserved=("Reprot",)),
        xds_client("10.0.0.8:50000", node_id="", user_agent="envoy", user_agent_version="1.40.0", services=("*",)),
    )
)


SERVICE = ServiceExplanation(
    cluster="demo",
    service="Worker",
    entries=CONTENTS.entries[:2],
    loads={"10.0.0.7:5161": LoadView(service="Worker", address="10.0.0.7:5161", standing="offered", load=0.25)},
    subscribed_xds_clients=XDS_CLIENTS,
    events=tuple(event for event in reversed(EVENTS) if event.subject.startswith("Worker at ")),
    now=NOW,
)


SILENCES = (
    SilenceView(agent="", host="a3", until=NOW + 7200, by="anna", comment="new disk", changed_at=NOW - 60),
    SilenceView(agent="Worker", host="", until=NOW + 90, by="deploy-bot", changed_at=NOW - 30),
)
RECEIVERS = [
    NotifyRow(
        name="ops",
        channel="mail",
        incidents=("Worker/2", "host a3"),
        unsent_count=0,
        delivery_error="",
        test_outcome=DeliveryOutcome(),
    ),
    NotifyRow(
        name="slack",
        channel="webhook",
        incidents=(),
        unsent_count=2,
        delivery_error="",
        test_outcome=DeliveryOutcome(problem="HTTP 404 Not Found"),
    ),
]


def listings() -> dict[str, OutputListing[Any]]:
    """Return one list of each kind, by the name of its JSON schema."""
    ranked = DiscoveryQuery(service="Worker", scope="", top=2)
    found = (
        FoundLocation(service="Worker", scope="", host="localhost", port=5162, use_tls=False),
        FoundLocation(service="Worker", scope="blue", host="fe80::1:2:3:4", port=5161, use_tls=True),
        FoundLocation(
            service="Worker", scope="", host="a-host-with-a-long-name.rack-7.example.net", port=5161, use_tls=None
        ),
    )
    report = LoadReport(
        timestamp_ticks=639_000_000_000_000_000,
        known_load_rate=0.5,
        request_capacity=4,
        current_requests=3,
        server_utilization=0.42,
        server_memory_usage_percent=61.5,
        started_requests=1234,
    )
    verdict = HealthAnswer(
        address="localhost:5161", service="Worker", status=HealthCheckStatus.NOT_SERVING, reason="the server says so"
    )
    return {
        "status": build_status_listing(TROUBLED),
        "tree": build_tree_listing(TROUBLED),
        "registry-list": build_registry_listing(CONTENTS, HEALTHS),
        "plan": build_plan_listing({"": PLAN}, cluster="demo", file="conf/quaestor.cluster.config.yml"),
        "discover": build_discover_listing(found, balancer="127.0.0.1:5150", query=ranked),
        "health": build_health_listing(verdict),
        "load": build_load_listing(ServiceLoadRow(address="localhost:5161", service="Worker", scope="", report=report)),
        "events": build_host_events_listing(
            [HostEvent(host="", event=event) for event in EVENTS], cluster="demo", zone=UTC
        ),
        "doctor": build_doctor_listing(FINDINGS),
        "notify": build_notify_listing(RECEIVERS, SILENCES, NOW),
        "silence": build_silence_listing("demo", SILENCES, NOW),
        "version": build_version_listing(),
        "hosts": build_hosts_listing(ON_HOSTS),
        "explain-service": build_explain_listing(SERVICE, zone=UTC),
        "xds": build_xds_clients_listing(XDS_CLIENTS, cluster="demo", addresses=["localhost:18000"], now=NOW),
        "status-of-hosts": build_status_listing(ON_HOSTS),
        "top": build_top_listing(with_member_loads(TROUBLED, {"": LOADS}, is_complete=False), MEASURED),
        "top-of-hosts": build_top_listing(with_member_loads(ON_HOSTS, {"a2": LOADS}, is_complete=False), MEASURED),
        "tree-of-hosts": build_tree_listing(ON_HOSTS),
        "events-of-hosts": build_host_events_listing(
            [HostEvent(host=f"a{number}", event=event) for number, event in enumerate(EVENTS, start=1)],
            cluster="demo",
            zone=UTC,
        ),
    }
