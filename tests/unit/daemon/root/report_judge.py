"""What `status`, `doctor`, the page and the alerts must say about an agent that should serve, and does not."""

from __future__ import annotations

from contextlib import contextmanager

import pytest
from support.simple_alerts import Receivers
from support.simulation import Connection
from unit.daemon.root.change_judge import Judge
from unit.daemon.root.simple_cluster import NAME, SimpleCluster

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.adapters.records.alert_file import load_alerts
from quaestor_actors.cli.doctor.clusters import _check_running_cluster
from quaestor_actors.operations.queries import hosts
from quaestor_actors.operations.views.status import ClusterStatus, list_problems
from quaestor_actors.web.overview import HostStatusSnapshot, build_host_overview

NOTIFY = {"ops": {"program": "/bin/true", "unhealthySeconds": 20}}
ALERT_S = 100
"""After this time an outage has its incident, also if the last alert has just been sent."""


class ReportJudge:
    def __init__(self, cluster: SimpleCluster, judge: Judge) -> None:
        self._cluster, self._judge = cluster, judge
        self._logs = cluster.directory / "log" / NAME
        self._receivers = Receivers(cluster.world, self._logs)
        self._down_since: dict[str, float] = {}
        self._open: dict[str, set[str]] = {}
        """The subjects of the open incidents of each agent that is down."""

    def look(self) -> None:
        """Check the reports of this moment. Between two calls the cluster must not be disturbed."""
        cluster, now = self._cluster, self._cluster.clock.now()
        if (tree := cluster.status()) is None or not cluster.launcher.is_running:
            return
        down = self._judge.list_agents_down(tree)
        self._down_since = {name: self._down_since.get(name, now) for name in down}
        self._check_alerts(now)
        if not down:
            return
        host = HostView(name="", address="", state="here", since=now, reason="", tree=tree, is_current=True)
        reports = {
            "status": [each.members[0] for each in list_problems(ClusterStatus(tree=tree, launcher_pid=1, now=now))],
            "doctor": [each.what for each in self._run_doctor() if not each.is_advice],
            "the page": [
                each["title"]
                for each in build_host_overview(HostStatusSnapshot(view=host), now).problems
                if each["members"]
            ],
        }
        for reporter, texts in reports.items():
            if missed := down - {text.partition("/")[0] for text in texts}:
                self._judge.object(f"{reporter} reports what does not serve", f"it misses {sorted(missed)}")

    def forget_times(self) -> None:
        """Take in that a kill or a change may delay alerts, or end an outage unseen."""
        self._down_since.clear()
        self._open.clear()

    def _check_alerts(self, now: float) -> None:
        incidents = load_alerts(self._logs).get_receiver("ops").incidents
        subjects = {subject for each in incidents for subject in each.reported_stages}
        before, self._open = self._open, {}
        for name, since in self._down_since.items():
            self._open[name] = {each for each in subjects if each.partition("/")[0] == name}
            if ended := before.get(name, set()) - self._open[name]:
                self._judge.object("an incident ends only when the agent has served", f"that of {ended} has ended")
            elif not self._open[name] and now > since + ALERT_S:
                self._judge.object("an alert reports what does not serve", f"there is none for {name}")

    def _run_doctor(self):
        @contextmanager
        def connect(directory):
            yield Connection(self._cluster, []), hosts.require_system_record(directory)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(hosts, "connect_to_cluster", connect)
            return list(_check_running_cluster(self._cluster.directory / "run" / NAME))
