"""Finds the ports between the hosts of a cluster that a firewall blocks."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from quaestor_actors.actors.messages.ports import PortProbesReply, PortProbesRequest
from quaestor_actors.adapters.connections.port_probes import CONNECT_TIMEOUT_S, PortProber
from quaestor_actors.core.diagnosis.blocked_ports import PortProbe, find_blocked_ports
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.hosts import RunningCluster

REPLY_TIMEOUT_S = CONNECT_TIMEOUT_S + 2.0


def check_firewall(spec: ClusterSpec, directory: Path) -> Iterator[Finding]:
    """Yield a finding for each fixed port that this host, or another one that answers, cannot reach."""
    try:
        prober = PortProber(spec)
    except OSError as error:
        yield Finding(
            check="ports",
            severity=Severity.WARNING,
            what=f"cannot try the ports of the other hosts: {error.strerror}",
            where=f"host {spec.host}",
            remedy="run `quaestor doctor` on the machine with that host's address",
        )
        return
    with closing(prober):
        probes, joined = _fetch_probes_of_hosts(directory)
        probes[spec.host] = prober.wait()
    yield from find_blocked_ports(probes, joined=joined)


def _fetch_probes_of_hosts(directory: Path) -> tuple[dict[str, tuple[PortProbe, ...]], set[str]]:
    """Return the attempts of the hosts that answer, and the hosts whose greetings arrive."""
    cluster = RunningCluster(directory)
    try:
        if not cluster.own_host:
            return {}, set()
        hosts, answers = cluster.ask_hosts(PortProbesRequest(request_id=""), timeout_s=REPLY_TIMEOUT_S)
    except (NotRunningError, OperationError):
        # The cluster need not run, and another check reports one that does not answer.
        return {}, set()
    probes = {name: answer.probes for name, answer in answers.items() if isinstance(answer, PortProbesReply)}
    return probes, {name for name, host in hosts.items() if host.state == HostConnectionState.JOINED}
