"""The status and the tree of a cluster, for people and as JSON."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest
from support.listings import NOW, SHOWN, TROUBLED

from quaestor_actors.actors.messages.view import AgentView, JobView, RegistryView, TreeView
from quaestor_actors.core.duration import format_duration
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.status import ClusterStatus, build_status_listing, list_agent_warnings
from quaestor_actors.operations.views.tree import build_tree_listing


def status_text(shown: ClusterStatus) -> str:
    return render_listing(build_status_listing(shown), OutputFormat.TABLE)


def status_document(shown: ClusterStatus) -> dict[str, Any]:
    document: dict[str, Any] = json.loads(render_listing(build_status_listing(shown), OutputFormat.JSON))
    return document


@pytest.mark.parametrize(
    ("seconds", "text"), [(-1, "0s"), (9, "9s"), (192, "3m12s"), (11520, "3h12m"), (187200, "2d4h"), (61, "1m01s")]
)
def test__age__is_short(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text


def test__status__as_text() -> None:
    assert status_text(SHOWN) == (
        "cluster demo: 1/2 members serving, 1 backing off, balancer on 127.0.0.1:5150\n"
        "\n"
        "MEMBER     STATE        SINCE  PID   PORT  RESTARTS  WHY\n"
        "Worker/2   backing off  9s     -     -     4         exited with code 1\n"
        "Worker/10  serving      9s     4130  5170  0         cluster start"
    )


@pytest.mark.parametrize("width", [60, 80])
@pytest.mark.parametrize(
    "reason",
    [
        "port 21001 is taken by pid 4711 (python3 -m http.server 21001), which does not serve",
        "quaestor_actors.errors.ConflictError: cannot listen on localhost:21001: the port is taken",
        "OSError: [Errno 98] Address already in use; exited with code 1",
    ],
)
def test__narrow_status__shows_the_number_of_a_taken_port(reason: str, width: int) -> None:
    member = replace(SHOWN.tree.members[0], member="CheckoutService/1", state="backing_off", port=21001, reason=reason)
    listing = build_status_listing(replace(SHOWN, tree=replace(SHOWN.tree, members=(member,))))
    assert "21001" in render_listing(listing, OutputFormat.TABLE, width=width)


def test__failed_job__is_not_shown_as_idle() -> None:
    job = JobView(schedule=None, time_zone="UTC", next_at=None)
    member = replace(SHOWN.tree.members[0], member="Backup/1", state="stopped", job=job, failed_at=NOW - 5)
    shown = replace(SHOWN, tree=replace(SHOWN.tree, members=(member,)))
    assert "Backup/1  run failed" in status_text(shown)
    assert "\x1b[31mrun failed !" in render_listing(
        build_status_listing(shown), OutputFormat.TABLE, width=80, has_colours=True
    )
    assert status_document(shown)["members"][0]["state"] == "stopped"


def test__status__without_members_and_launcher() -> None:
    empty = ClusterStatus(
        tree=TreeView(cluster="demo", actors=(), agents=(), members=(), balancer_address=None),
        launcher_pid=None,
        now=NOW,
    )
    assert status_text(empty) == (
        "cluster demo: 0/0 members serving\n"
        "its launcher was killed; everything keeps running, and `quaestor cluster` adopts the members"
    )


def with_registry(state: str, reason: str = "", *, store: str = "etcd at 10.0.0.7:2379") -> ClusterStatus:
    view = RegistryView(store=store, state=state, since=NOW - 12, reason=reason, locations=4, registered=2)
    return replace(SHOWN, tree=replace(SHOWN.tree, registry=view))


LAST_KNOWN = "balancers answer from the last known state"
HANGS = "that etcd hangs or has no majority, or the network to it is down"
SUMMARY = "cluster demo: 1/2 members serving, 1 backing off, balancer on 127.0.0.1:5150"


@pytest.mark.parametrize(
    ("state", "reason", "line"),
    [
        (
            "degraded",
            "no answer from 10.0.0.7:2379 within 2 s",
            f"degraded for 12s: no answer from 10.0.0.7:2379 within 2 s; {LAST_KNOWN}; {HANGS}",
        ),
        (
            "fallback",
            "no connection",
            "fallback for 12s: no connection; balancing what runs here and the Worker agents of the configuration",
        ),
        ("connecting", "", "connecting for 12s"),
        ("connecting", "no connection", "connecting for 12s: no connection"),
    ],
)
def test__status__registry_without_its_store__has_a_line(state: str, reason: str, line: str) -> None:
    first, second, *_ = status_text(with_registry(state, reason)).splitlines()
    assert first == SUMMARY
    assert second == f"registry: etcd at 10.0.0.7:2379: {line}"


def test__status__registry_that_follows_its_store__is_in_the_summary() -> None:
    first, second, *_ = status_text(with_registry("following")).splitlines()
    assert first == f"{SUMMARY}, registry in etcd"
    assert second == ""


def test__status__registry_in_memory__is_omitted() -> None:
    assert status_text(with_registry("following", store="memory")) == status_text(SHOWN)


def test__json__has_the_registry() -> None:
    assert status_document(SHOWN)["registry"] is None
    assert status_document(with_registry("degraded", "no answer"))["registry"] == {
        "store": "etcd at 10.0.0.7:2379",
        "state": "degraded",
        "reason": "no answer",
        "locations": 4,
        "registered": 2,
        **dict.fromkeys(("size_bytes", "used_bytes", "quota_bytes")),
        "has_alarm": False,
        "space_warning": "",
        "since": "1970-01-12T13:46:28.000+00:00",
        "for_s": 12.0,
    }


def test__status__counts_every_state_in_the_summary() -> None:
    first, second, *_ = status_text(TROUBLED).splitlines()
    assert first == (
        "cluster demo: 1/5 members serving, 1 backing off, 1 failed, 1 starting, 1 stopped, "
        "2 failed recently (marked !), balancer on 127.0.0.1:5150"
    )
    assert second.startswith("its launcher was killed")


def test__status__marks_members_only_in_a_terminal() -> None:
    listing = build_status_listing(TROUBLED)
    assert "\nWorker/1  serving !    25m20s  " in render_listing(listing, OutputFormat.TABLE, width=80)
    assert "\nWorker/1  serving      25m20s  4121  " in render_listing(listing, OutputFormat.TABLE)


def test__tree__shows_a_killed_launcher() -> None:
    assert render_listing(build_tree_listing(TROUBLED), OutputFormat.TABLE).startswith("launcher  was killed\n└─ root")


def test__tree__as_text() -> None:
    assert render_listing(build_tree_listing(SHOWN), OutputFormat.TABLE) == (
        "launcher  pid 99\n"
        "└─ root  running 1h01m, pid 100\n"
        "   ├─ registry  running 1h01m, pid 100\n"
        "   └─ agent/Worker  running 1h01m, pid 100, 2 restarts\n"
        "      ├─ agent/Worker/prober  backing off 1h01m\n"
        "      ├─ Worker/2  backing off 9s (process)\n"
        "      └─ Worker/10  serving 9s, pid 4130, port 5170 (process)"
    )


def test__json__has_a_version_and_stable_fields() -> None:
    document = status_document(SHOWN)
    assert set(document) == {
        "schemaVersion",
        "cluster",
        "launcher_pid",
        "balancer_address",
        "registry",
        "agents",
        "members",
        "actors",
        "change",
        "refused",
    }
    assert document["schemaVersion"] == 1
    assert document["members"][1] == {
        "member": "Worker/10",
        "state": "serving",
        "is_resting": False,
        "reason": "cluster start",
        "pid": 4130,
        "host": "localhost",
        "port": 5170,
        "restarts": 0,
        "incarnation": 1,
        "since": "1970-01-12T13:46:31.000+00:00",
        "for_s": 9.0,
        "failures": 0,
        "failed_starts": 0,
        "failed_checks": 0,
        "check": "",
        "deadline": None,
        "recycle_at": None,
        "due": None,
        "drained": None,
        "awaits_idle": False,
        "completed": False,
        "failed_at": None,
        "last_failure": "",
        "failing_since": None,
        "beside": "",
        "is_changed": False,
        "job": None,
        "error_rate": None,
        "ejected_at": None,
        "ejection": "",
        "has_failed_lately": False,
    }
    assert set(document["actors"][0]) == {"name", "parent", "state", "reason", "pid", "restarts", "since", "for_s"}


def test__status__members_to_replace__have_a_line() -> None:
    agent = AgentView(agent="Worker", phase="running", reason="", waits_for=(), to_replace=("Worker/2", "Worker/3"))
    assert list_agent_warnings([agent]) == ["agent Worker: still to be replaced: Worker/2, Worker/3"]
