"""Measures what a change of the configuration costs clients: good changes, and bad ones.

A client calls a service through the balancer 200 times a second with the retries of the SDK, and 40 times without any.
Meanwhile the service gets a new version, or restarts. On three hosts that happens on one after the other, until it
fails on one.

Exit code: 0 if no good change lost a call that was retried; 1 if one did; 2 if something could not be measured; 130
after Ctrl+C.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
from balancing.children import Child, ChildError
from balancing.whole_run import BROKEN_GOAL, NOTHING_MEASURED, conditions, run, say
from measure.names import names_among
from peers.ours import CLUSTER_FILE
from testbed import versioned_service
from testbed.cluster import Cluster
from testbed.etcd import run_etcd
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.ports import free_port

CHANNELS = {"retried": {"per_second": 200, "idempotent": True}, "tried once": {"per_second": 40}}
"""The second has the defaults of the SDK."""
DEADLINE_S = 15.0
"""A service that is not whole so long after a bad change took effect is given up."""
PATIENCE_S = 60.0
"""Any other change may take so long."""
STABLE_S = 3.0
"""Longer than a member serves that fails later, so that it is not taken for good."""
STARTUP_S = 4
"""`startupWaitSeconds` of the service."""
_LOOK_S = 0.2
_START_S = 30.0
_SHOWN = 3
"""The reasons of lost calls."""

MIGRATION_S = 2
"""Longer than a member needs for its start."""
RESTARTS = 3
"""So many rolling restarts follow each other: the gap of one may fall between two calls."""
RENAMED = "Renamed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """How the new configuration differs from the first one."""

    behaviour: str = "serve"
    """What the new version does, by the names of `versioned_service.py`."""
    migration_code: int | None = None
    """The exit code of a one-off step without which the new version's calls fail; None: there is no step."""
    agent: str = versioned_service.SERVICE
    scales_down: bool = False
    """To one member."""
    only_restarts: bool = False

    @property
    def is_good(self) -> bool:
        """Whether it should succeed."""
        return self.behaviour == "serve" and not self.migration_code


CHANGES = {
    "good": Change(),
    "exits": Change(behaviour="exit"),
    "hangs": Change(behaviour="hang"),
    "fails later": Change(behaviour="fail"),
    "sick later": Change(behaviour="sicken"),
    "migration": Change(migration_code=0),
    "bad migration": Change(migration_code=3),
    "rename": Change(agent=RENAMED),
    "bad rename": Change(agent=RENAMED, behaviour="exit"),
    "bad scale down": Change(scales_down=True, behaviour="exit"),
    "rolling restart": Change(only_restarts=True),
}
PORTS = ("free", "fixed", "plain")
"""Of the last kind are fixed ones, too, with a server of grpcio alone in place of the SDK's."""
HEAD = (
    *("change", "quaestor", "hosts", "members", "ports", "lost calls", "lost, tried once", "longest pause, s"),
    *("whole again, s", "serving", "kept", "exit"),
)
EXAMPLE = "example: make bench NAME=changes"


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """A change of a service."""

    change: str
    hosts: int
    members: int
    """On each host."""
    ports: str
    baseline: Path | None = None
    """The virtual environment whose quaestor is measured; None: this one."""

    @property
    def installation(self) -> str:
        """Which quaestor is measured, for the table."""
        return "this" if self.baseline is None else "baseline"

    def __str__(self) -> str:
        return f"{self.change}, {self.installation}, {self.hosts} hosts, {self.members} members, {self.ports} ports"


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """What became of the service."""

    whole_s: float | None
    """When all members served one version again; None: never."""
    serving: int
    kept: int
    """How many of these are the processes from before."""
    applied: str
    """The exit codes of the commands, host by host, and `-` for one that had not ended."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Calls:
    """What became of the calls of one channel."""

    made: int
    longest_pause_s: float
    """Without a response."""
    failures: Counter[str]

    def __str__(self) -> str:
        return f"{self.failures.total()} of {self.made}"


class Service:
    """The service on its hosts, whose configuration changes."""

    def __init__(self, hosts: Sequence[Cluster], members: int, new_agents: str) -> None:
        """Take running hosts, the number of all members, and the agents of the new configuration."""
        self._hosts = hosts
        self._members = members
        self._new_agents = new_agents
        self._codes: list[int] = []

    def change(self, change: Change) -> Outcome:
        """Make a change, and wait until the service is whole again, or given up."""
        hurt_at: float | None = None
        whole_s: float | None = 0.0
        first = serving = self._serving({})
        began = since = time.monotonic()
        applying = threading.Thread(target=self._apply, args=[change], daemon=True)
        applying.start()
        while True:
            time.sleep(_LOOK_S)
            now = time.monotonic()
            if (found := self._serving(serving)) != serving:
                serving, since = found, now
                is_whole = len(found) == self._members and len(set(found.values())) == 1
                whole_s = now - began if is_whole else None
                hurt_at = hurt_at or now
            # The command of an earlier version may succeed before anything has changed.
            has_ended = not applying.is_alive() and (any(self._codes) or hurt_at is not None)
            is_over = whole_s is not None and has_ended and now - since > STABLE_S
            is_given_up = whole_s is None and not change.is_good and now - (hurt_at or now) > DEADLINE_S
            if is_over or is_given_up or now - began > PATIENCE_S:
                codes = [*map(str, self._codes), *(["-"] if applying.is_alive() else [])]
                kept = len(first.keys() & serving.keys())
                return Outcome(whole_s=whole_s, serving=len(serving), kept=kept, applied=" ".join(codes))

    def _apply(self, change: Change) -> None:
        """Change one host after the other, until one fails."""
        for host in self._hosts:
            self._codes.append(_restart(host) if change.only_restarts else _deploy(host, self._new_agents))
            if self._codes[-1]:
                return

    def _serving(self, before: dict[int, str]) -> dict[int, str]:
        """Return the version of each process that serves, by its pid; those from before if there is no answer."""
        document = self._hosts[0].status_or_none()
        if document is None:
            return before
        pids = [each["pid"] for each in document["members"] if _is_ours(each) and each["state"] == "serving"]
        found = {}
        for pid in pids:
            with suppress(psutil.NoSuchProcess):
                found[pid] = psutil.Process(pid).cmdline()[2]
        return found


def _deploy(host: Cluster, agents: str) -> int:
    path = host.directory / CLUSTER_FILE
    changed = path.with_suffix(".new")
    changed.write_text(path.read_text().partition("\nagents:\n")[0] + f"\nagents:\n{agents}")
    changed.rename(path)
    done = host.run_process("apply", "--yes")
    if done.returncode > 1:
        say(f"apply exited with {done.returncode}: {done.stderr.strip()}")
    return done.returncode


def _restart(host: Cluster) -> int:
    members = f"{versioned_service.SERVICE}@{host.host}" if isinstance(host, HostCluster) else versioned_service.SERVICE
    return max(host.run_process("restart", members, "--rolling").returncode for _ in range(RESTARTS))


def _is_ours(member: dict[str, Any]) -> bool:
    return str(member["member"]).partition("/")[0] in {versioned_service.SERVICE, RENAMED}


def describe_agents(case: Case, ports: Sequence[int], folder: Path, *, is_new: bool) -> str:
    """Return the agents of a case before its change, or after it."""
    change = CHANGES[case.change]
    if not is_new:
        change = Change(migration_code=None if change.migration_code is None else 0)
    version, count = "v2" if is_new else "v1", 1 if change.scales_down else case.members
    service: dict[str, Any] = {
        "agentType": change.agent,
        "executablePath": versioned_service.__file__,
        "commandLineArguments": f"{version} {{Port}} {change.behaviour} --host {{HostName}}",
        "processCount": count,
        "serviceNames": [versioned_service.SERVICE],
        "startupWaitSeconds": STARTUP_S,
        "clusterShutdownAction": "Kill",
    }
    agents = [service, {"agentType": "LoadBalancer"}]
    if case.ports != "free":
        service["ports"] = list(ports[:count])
    if case.ports == "plain":
        service["commandLineArguments"] += " --plain"
    if change.migration_code is not None:
        schema = folder / f"schema-{version}"
        service["commandLineArguments"] += f" --needs {schema}"
        service["dependsOn"] = {"Migrate": "completed"}
        end = f"exit {change.migration_code}" if change.migration_code else f"touch {schema}"
        arguments = f"-c 'sleep {MIGRATION_S if is_new else 0}; {end}'"
        step = {"agentType": "Migrate", "executablePath": "/bin/sh", "probe": "none", "restart": "temporary"}
        agents.append({**step, "commandLineArguments": arguments})
    return _as_yaml(agents)


def _as_yaml(agents: Iterable[dict[str, Any]]) -> str:
    return "".join(f"- {json.dumps(agent)}\n" for agent in agents)


Started = tuple[list[Cluster], list[str], str]
"""Hosts, the addresses of their balancers, and the agents of the new configuration."""


@contextmanager
def _running(case: Case, folder: Path) -> Iterator[Started]:
    """Run the hosts of a case until the block ends."""
    port = free_port()
    ports = [free_port() for _ in range(case.members)]
    first, new = (describe_agents(case, ports, folder, is_new=is_new) for is_new in (False, True))
    hosts: list[Cluster] = []
    with ExitStack() as stack:
        if case.hosts == 1:
            hosts = [Cluster(directory=folder, worker_ports=(), balancer_port=port)]
            hosts[0].write(first)
            addresses = ["127.0.0.1"]
        else:
            ((etcd_host, etcd_port),) = (node.endpoint for node in stack.enter_context(run_etcd(folder)).nodes)
            etcd = {"agentType": "KeyValueStore", "hostName": etcd_host, "ports": [etcd_port], "processCount": 0}
            first, new = first + _as_yaml([etcd]), new + _as_yaml([etcd])
            made = make_hosts(folder, agents=first)
            hosts, addresses = [*made], [host.address for host in made]
        for host, address in zip(hosts, addresses, strict=True):
            # Commands are processes, as for users.
            host.prefix = ("env",)
            if case.baseline is not None:
                host.program = case.baseline / "bin" / "quaestor"
            balancer = f"loadBalancerConfig: {{hostName: {address}, port: {port}}}"
            (host.directory / "quaestor.loadbalancer.config.yml").write_text(balancer)
            stack.callback(host.clean_up)
        if case.hosts == 1:
            hosts[0].launch()
        else:
            start_hosts(made)
        yield hosts, [f"{address}:{port}" for address in addresses], new


def _measured(case: Case, started: Started) -> tuple[Outcome, Calls, Calls]:
    """Measure a change: what became of the service, of calls with retries, and of those without."""
    hosts, balancers, new_agents = started
    with Child("steady_client") as client:
        client.ask(
            balancers=balancers,
            service=versioned_service.SERVICE,
            method=versioned_service.PATH,
            channels=CHANNELS,
            deadline_s=_START_S,
        )
        outcome = Service(hosts, case.members * case.hosts, new_agents).change(CHANGES[case.change])
        retried, tried_once = map(judged, client.ask(deadline_s=_START_S).values())
    return outcome, retried, tried_once


def judged(calls: list[tuple[float, float, str]]) -> Calls:
    """Judge the calls of one channel: when each began and ended, and why it failed, or an empty text."""
    responses = sorted(ended for _, ended, failure in calls if not failure)
    moments = [min(began for began, _, _ in calls), *responses, max(ended for _, ended, _ in calls)]
    return Calls(
        made=len(calls),
        longest_pause_s=max(after - before for before, after in itertools.pairwise(moments)),
        failures=Counter(failure for *_, failure in calls if failure),
    )


def measure(cases: Sequence[Case], folder: Path) -> int:
    """Measure changes, show the table, and return the exit code."""
    say(conditions())
    for baseline in {case.baseline for case in cases if case.baseline is not None}:
        asked = subprocess.run([baseline / "bin" / "quaestor", "--version"], capture_output=True, text=True, check=True)
        say(f"baseline: {asked.stdout.strip()}")
    rows = [HEAD]
    code = 0
    try:
        for number, case in enumerate(cases, start=1):
            say(f"{number}/{len(cases)} {case}")
            directory = folder / str(number)
            directory.mkdir()
            try:
                with _running(case, directory) as started:
                    outcome, retried, tried_once = _measured(case, started)
            except (ChildError, TimeoutError, AssertionError) as error:
                say(f"not measured: {error}")
                code = NOTHING_MEASURED
                continue
            for failure, count in retried.failures.most_common(_SHOWN):
                say(f"lost {count}: {failure}")
            if CHANGES[case.change].is_good and case.baseline is None and retried.failures and not code:
                code = BROKEN_GOAL
            rows.append(_row(case, outcome, retried, tried_once))
    finally:
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        for row in rows:
            print("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
    return code


def _row(case: Case, outcome: Outcome, retried: Calls, tried_once: Calls) -> tuple[str, ...]:
    whole = "never" if outcome.whole_s is None else f"{outcome.whole_s:.1f}"
    return (
        *(case.change, case.installation, str(case.hosts), str(case.members), case.ports),
        *(str(retried), str(tried_once), f"{retried.longest_pause_s:.2f}"),
        *(whole, f"{outcome.serving} of {case.members * case.hosts}", str(outcome.kept), outcome.applied),
    )


def _installation(text: str) -> Path:
    found = Path(text).absolute()
    if not os.access(found / "bin" / "quaestor", os.X_OK):
        raise argparse.ArgumentTypeError(f"{found} has no bin/quaestor; name a virtual environment that has it")
    return found


def main() -> int:
    """Read the command line, and measure."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], epilog=EXAMPLE)
    known = {"only": CHANGES, "hosts": ("1", "3"), "members": ("1", "4"), "ports": PORTS}
    for option, names in known.items():
        default = {"hosts": ("1",), "ports": PORTS[:2]}.get(option, tuple(names))
        text = f"of {', '.join(names)}; default: {','.join(default)}"
        parser.add_argument(f"--{option}", type=names_among(names), default=default, metavar="A,B", help=text)
    parser.add_argument(
        "--baseline", type=_installation, metavar="VENV", help="also measure each case with the quaestor that is there"
    )
    chosen = parser.parse_args()
    baselines = (None, chosen.baseline) if chosen.baseline else (None,)
    cases = [
        Case(change=change, hosts=int(hosts), members=int(members), ports=ports, baseline=baseline)
        for hosts, members, ports, change in itertools.product(chosen.hosts, chosen.members, chosen.ports, chosen.only)
        for baseline in baselines
        if int(members) > 1 or not CHANGES[change].scales_down
    ]
    if not cases:
        parser.error("one member cannot be scaled down; add --members 4")
    if os.geteuid() == 0:
        # Other programs on a busy machine must not cost calls. All processes of the benchmark inherit this.
        os.nice(-10)
    return run(lambda folder: measure(cases, folder))


if __name__ == "__main__":
    sys.exit(main())
