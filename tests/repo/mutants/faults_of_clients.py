"""Faults in the client library: the location, the tries and the timeout of a call, and the open connections."""

from __future__ import annotations

from repo.mutants.planting import Fault

_CHOICE = ("tests/unit/client/test_client_connections.py",)
_CALLS = ("tests/unit/client/test_client_tries.py",)
_BALANCERS = ("tests/unit/client/test_client_balancers.py",)

FAULTS_OF_CLIENTS = (
    Fault(
        name="client: a retry goes to the location that failed",
        file="client/routing.py",
        old="location = yield AskBalancerStep(ejected | avoided, timeout_s)",
        new="location = yield AskBalancerStep(ejected, timeout_s)",
        tests=_CALLS,
    ),
    Fault(
        name="client: each try has the whole timeout of the call",
        file="client/balanced_channel.py",
        old="result = method.with_call(request, timeout=attempts.compute_remaining_s(attempt.began_at), **options)",
        new='result = method.with_call(request, timeout=named.get("timeout"), **options)',
        tests=_CALLS,
    ),
    Fault(
        name="client: a call with a stream of requests is retried",
        file="client/balanced_channel.py",
        old=('self._call_router, _make_grpc_method_factory("stream_unary", method, serializers, more), max_tries=None'),
        new=(
            "self._call_router,\n"
            '            _make_grpc_method_factory("stream_unary", method, serializers, more),\n'
            "            max_tries=self._max_tries,"
        ),
        tests=_CALLS,
    ),
    Fault(
        name="client: a call is retried after any failure",
        file="client/routing.py",
        old="if code is not grpc.StatusCode.UNAVAILABLE or not self._can_resend_request:",
        new="if not self._can_resend_request:",
        tests=_CALLS,
    ),
    Fault(
        name="client: a failed connection is closed during other calls",
        file="client/connections.py",
        old="ended = [one for one in self._retired_channels if not one.running_calls]",
        new="ended = list(self._retired_channels)",
        tests=_CHOICE,
    ),
    Fault(
        name="client: a long call does not keep its connection open",
        file="client/connections.py",
        old=(
            "idle = [\n"
            "                one\n"
            "                for one in self._active_channels.values()\n"
            "                if not one.running_calls and now - one.idle_since > self._idle_timeout_s\n"
            "            ]"
        ),
        new="idle = [one for one in self._active_channels.values() if now - one.idle_since > self._idle_timeout_s]",
        tests=_CHOICE,
    ),
    Fault(
        name="client: the failure of an earlier location drops the preferred one",
        file="client/routing.py",
        old="        if chosen is not None and chosen[0] == location:\n",
        new="        if chosen is not None:\n",
        tests=_CHOICE,
    ),
    Fault(
        name="client: a request for all locations ignores the scope",
        file="client/balancers.py",
        old="request = DiscoverServicesRequest(scope=self._scope, service_name=service, max_count=max_count)",
        new="request = DiscoverServicesRequest(service_name=service, max_count=max_count)",
        tests=_BALANCERS,
    ),
    Fault(
        name="client: the pause of a recovered balancer does not start again at its minimum",
        file="client/rotation.py",
        old="            self._consecutive_failures[number] = 0\n",
        new="",
        tests=("tests/unit/client/test_client_rotation.py",),
    ),
)
