"""Faults in metrics, and in the names and the context of traces."""

from __future__ import annotations

from repo.mutants.planting import Fault

_METRICS = ("tests/unit/actors/metrics/test_metrics_families.py",)
_NAMES = ("tests/unit/core/member/test_telemetry.py",)
_CALLS = ("tests/unit/client/test_client_tracing.py",)
_MESSAGES = ("tests/e2e/peers/test_messages.py",)

FAULTS_OF_TELEMETRY = (
    Fault(
        name="metrics: the processor time of a member goes back when one of its processes ends",
        file="adapters/members/session_usage.py",
        old="(ticks, vanished + max(0, before - ticks))",
        new="(ticks, vanished)",
        tests=("tests/unit/adapters/members/test_session_usage.py",),
    ),
    Fault(
        name="metrics: a member that the balancer withholds has a load",
        file="actors/metrics/families.py",
        old="if each.load is not None and each.address in members",
        new="if each.address in members",
        tests=_METRICS,
    ),
    Fault(
        name="metrics: a host that is lost counts as joined",
        file="actors/metrics/families.py",
        old='MetricSample((("host", host.name),), host.state == HostConnectionState.JOINED)',
        new='MetricSample((("host", host.name),), host.state != HostConnectionState.AWAITED)',
        tests=_METRICS,
    ),
    Fault(
        name="traces: the cluster replaces attributes that the user has set",
        file="core/member/telemetry.py",
        old="_MEMBER_RESOURCE_ATTRIBUTES, 1) if key not in known]",
        new="_MEMBER_RESOURCE_ATTRIBUTES, 1)]",
        tests=_NAMES,
    ),
    Fault(
        name="traces: a comma in a name ends an attribute",
        file="core/member/telemetry.py",
        old="*(map(quote, values) if needs_quoting else values)",
        new="*values",
        tests=_NAMES,
    ),
    Fault(
        name="traces: a cluster has the name of the member that has launched it",
        file="core/member/telemetry.py",
        old='if not any(item.startswith(f"{_MEMBER_ATTRIBUTE}=") for item in items):',
        new="if items:",
        tests=_NAMES,
    ),
    Fault(
        name="traces: a stream of responses cannot be cancelled",
        file="util/tracing.py",
        old="    return without",
        new="    return nullcontext()",
        tests=_CALLS,
    ),
    Fault(
        name="traces: a stream of responses begins a trace of its own",
        file="client/balanced_channel.py",
        old='options["metadata"] = add_trace_metadata(options["metadata"])',
        new="pass",
        tests=_CALLS,
    ),
    Fault(
        name="traces: a message begins a trace of its own",
        file="peers/messages.py",
        old='message["trace"] = envelope["trace"]',
        new="pass",
        tests=_MESSAGES,
    ),
    Fault(
        name="traces: a thread stays in the trace of its last message",
        file="util/tracing.py",
        old="        detach(token)",
        new="        pass",
        tests=_MESSAGES,
    ),
)
