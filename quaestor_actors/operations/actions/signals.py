"""Sending a signal to members, on any host of a cluster."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from quaestor_actors.actors.messages.operator import SIGNAL_TIMEOUT_S, SignalRequest
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.member.signals import SignalOutcome, SignalResult
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.actions.members import select_reachable
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.util.data_classes import dataclass

REPLY_TIMEOUT_S = SIGNAL_TIMEOUT_S + 1.0
"""The seconds within which a host must answer, which first waits for its supervisors."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalReport:
    signal: str
    results_by_host: Mapping[str, Sequence[SignalResult]]
    """The result for each selected member. It is empty for an unreachable host whose members are not known."""

    @property
    def is_complete(self) -> bool:
        """Whether the signal was sent to every member that the selectors may name."""
        return all(
            results and all(each.outcome is SignalOutcome.SENT for each in results)
            for results in self.results_by_host.values()
        )

    def format_result(self, host: str, result: SignalResult) -> str:
        outcome = {
            SignalOutcome.SENT: f"sent to pid {result.pid}",
            SignalOutcome.NOT_SENT: "not sent",
            SignalOutcome.UNKNOWN: "may have been sent or not",
        }[result.outcome]
        reason = f"; {result.reason}" if result.reason else ""
        return f"signal {append_host_to_member_name(result.member, host)}: {self.signal} {outcome}{reason}"


def send_signal(cluster: RunningCluster, signal: str, selectors: Sequence[str], *, by: str) -> SignalReport:
    """Send a signal, such as `SIGHUP`, once to each selected member's main process. After an error, none was sent."""
    cluster.require_recent_launcher()
    hosts, own = cluster.fetch_hosts(), cluster.own_host
    chosen = select_reachable(hosts, selectors, cluster.name)
    requests = {
        host: SignalRequest(request_id="", signal=signal, members=members, by=by if host == own else f"{by} on {own}")
        for host, members in chosen.members_by_host.items()
    }
    results = {}
    for host, members in chosen.skipped_hosts.items():
        reason = explain_unreachable_host(hosts[host])
        results[host] = _build_results(members, SignalOutcome.NOT_SENT, f"it is on {reason}")
        if not members:
            emit_remark(f"left out: {reason}")
    results |= _ask_hosts(cluster, requests) if requests else {}
    return SignalReport(signal=signal, results_by_host={host: results[host] for host in hosts if host in results})


def _ask_hosts(cluster: RunningCluster, requests: Mapping[str, SignalRequest]) -> dict[str, tuple[SignalResult, ...]]:
    try:
        _, replies = cluster.ask_hosts(requests, timeout_s=REPLY_TIMEOUT_S)
    except NotRunningError as error:
        # As an error, this would invite the operator or a client to send the signal again.
        replies, silence = {}, str(error).removesuffix("; try again")
    else:
        silence = "its host does not answer"
    return {
        host: replies[host].results if host in replies else _build_results(each.members, SignalOutcome.UNKNOWN, silence)
        for host, each in requests.items()
    }


def _build_results(members: Iterable[str], outcome: SignalOutcome, reason: str) -> tuple[SignalResult, ...]:
    return tuple(SignalResult(member=member, outcome=outcome, reason=reason) for member in members)
