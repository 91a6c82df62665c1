"""A real balancer in its own process, which a test controls by lines of JSON: python balancer_process.py SPEC.

gRPC's asyncio serves all event loops of a process from one queue, and fails when one of them ends before the others. So
balancers that a test kills need another process than asynchronous clients and other balancers.
"""

from __future__ import annotations

import json
import sys

from support.grpc_servers import registration
from support.running_balancer import RunningBalancer

from quaestor_actors.adapters.balancing import methods
from quaestor_actors.core.spec import ServiceSpec, XdsSpec


def main() -> None:
    """Print the port, then execute each line and print its result, until standard input ends."""
    spec = json.loads(sys.argv[1])
    if not spec.pop("knows_grpc", True):
        methods.GRPC_INTERNALS = None
    if "xds" in spec:
        spec["xds"] = XdsSpec(port=spec["xds"])
    spec["services"] = (ServiceSpec(name="Worker", **spec.pop("service", {})),)
    running = RunningBalancer(**spec)
    _say(running.port)
    for line in sys.stdin:
        request = json.loads(line)
        if request == "waiting":
            _say(sum(waiting for _, waiting, _ in running.balancer.measure_queues()))
            continue
        if isinstance(request, dict) and "id" in request:
            calls = running.balancer.list_calls("Worker", call_id=request["id"], caller="")
            _say(sum(each.size == request["size"] for each in calls))
            continue
        if isinstance(request, dict) and "caller" in request:
            _say(len(running.balancer.list_calls("Worker", call_id="", caller=request["caller"])))
            continue
        if isinstance(request, dict) and "order" in request:
            _follow_order(running, request["order"], request["term"])
        elif isinstance(request, dict):
            running.register(*map(registration, request["ports"]))
        elif request is not None:
            registered = [registration(port, incarnation=incarnation) for port, incarnation in request]
            running.register(*registered)
            running.expect_offered(*registered)
        _say(running.balancer.build_status().requests_answered)
    running.close()


def _follow_order(running: RunningBalancer, order: list[str], term: int) -> None:
    """Have a round in which all balancers of the order answer."""
    (own,) = running.balancer.places.list_standings()
    others = [{**own, "balancer": each, "order": tuple(order), "term": term} for each in order]
    running.balancer.places.end_round(
        [each for each in others if each["balancer"] != own["balancer"]], is_complete=True
    )


def _say(number: int) -> None:
    sys.stdout.write(f"{number}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main()
