"""The tables of docs/reference/metrics.md follow from the metrics of a cluster that has one of everything.

QUAESTOR_REWRITE_GOLDEN=1 rewrites them.
"""

from __future__ import annotations

import re
from collections import defaultdict
from dataclasses import replace
from typing import Any

from support.golden import expect_golden
from support.listings import TROUBLED, actor
from testbed.cluster import ROOT

from quaestor_actors.actors.messages.view import ConfigurationView, HostView, JobView, LoadView
from quaestor_actors.actors.metrics.families import BuildInfo, HostMeasurements, build_metric_families
from quaestor_actors.adapters.machine.host_usage import HostUsage
from quaestor_actors.adapters.members.usage import Usage
from quaestor_actors.core.job.record import JobRun, JobRunOutcome
from quaestor_actors.core.metrics.exposition import MetricFamily
from quaestor_actors.core.metrics.groups import build_group_metric_families

REFERENCE = ROOT / "docs" / "reference" / "metrics.md"
HEAD = "| metric | type | meaning |\n|---|---|---|\n"

CHAPTERS = {
    "Members": ("quaestor_member", "quaestor_probe_"),
    "Jobs": ("quaestor_job_",),
    "Queues": ("quaestor_queue_", "quaestor_stored_"),
    "Balancer and registry": ("quaestor_discover_", "quaestor_registry_", "quaestor_etcd_"),
    "Groups": ("quaestor_peer_",),
    "Cluster and host": ("",),
}
"""How the names below each heading begin. The first heading that fits gets a metric."""


def list_cluster_families() -> list[MetricFamily]:
    tree = TROUBLED.tree
    assert tree.registry is not None
    run = JobRun(number=1, outcome=JobRunOutcome.FAILED, at=0.0, duration_s=1.0, exit_code=3)
    job = JobView(schedule=None, time_zone="UTC", next_at=2.0, runs=(run,), succeeded_at=1.0)
    tree = replace(
        tree,
        actors=(*tree.actors, actor("balancer/2", "root")),
        members=(*tree.members, replace(tree.members[-1], job=job)),
        registry=replace(tree.registry, size_bytes=1, used_bytes=1, quota_bytes=1),
        change=ConfigurationView(number=2, result="good", reason="", at=0, by="", how="", former=1),
    )
    load = LoadView(service="Greeter", address="localhost:5161", standing="offered", load=0.0, calls=(("a1", 1, 0),))
    measurements = HostMeasurements(
        loads=[load],
        queues=[("Greeter", 1, 1.0)],
        services=[{"service": "Greeter", "slots": (1, 2), "totals": (), "trouble": None, "stored": {}}],
        hosts=[HostView(name="a2", address="", state="joined", since=0, reason="")],
        usage_by_pid={each.pid: Usage(cpu_s=1, memory_bytes=1) for each in tree.members if each.pid},
        host_faults={"disk": ""},
        host_usage=HostUsage(cpu_s=1, cpu_count=1, memory_bytes=1, available_bytes=1),
        certificates={"server.pem": (1.0, 2.0)},
    )
    build = BuildInfo(version="0.3.0", python="3.11.2")
    return list(build_metric_families(tree, build=build, read_counters=lambda _: [1.0], measurements=measurements))


def list_group_families() -> list[MetricFamily]:
    counters = dict.fromkeys(("leader_changes", "messages", "messages_failed", "state_changes"), 1)
    store = {
        "renewal_s": 0.002,
        "trouble": None,
        "groups": [{"group": "shop", "peers": [{"identifier": "a", "role": "leads", "is_here": True}], **counters}],
        "hosts": [{"address": name, "is_here": name == "a1", "state": "serves"} for name in ("a1", "a2")],
        "space": {"size_bytes": 1, "used_bytes": 1, "quota_bytes": 1, "has_alarm": False},
    }
    snapshot: Any = {"stores": [store]}
    return list(build_group_metric_families(snapshot))


def format_row(family: MetricFamily) -> str:
    assert family.samples, f"the labels of {family.name} are unknown: give this test's cluster a value for it"
    labels = ",".join(dict.fromkeys(name for each in family.samples for name, _ in each.labels if name != "le"))
    return f"| `{family.name}{labels and '{' + labels + '}'}` | {family.type} | {family.help} |\n"


def test__reference__has_the_declared_metrics() -> None:
    rows: dict[str, str] = defaultdict(str)
    for family in (*list_cluster_families(), *list_group_families()):
        rows[next(name for name, starts in CHAPTERS.items() if family.name.startswith(starts))] += format_row(family)
    page = ""
    for chapter in re.split(r"(?m)^(?=## )", REFERENCE.read_text(encoding="utf-8")):
        before, head, after = chapter.partition(HEAD)
        table = head and head + rows.pop(chapter.partition("\n")[0].removeprefix("## "))
        page += before + table + re.sub(r"\A(\|.*\n)*", "", after)
    assert not rows, "the page has no table for these metrics"
    expect_golden(REFERENCE, page.removesuffix("\n"))
