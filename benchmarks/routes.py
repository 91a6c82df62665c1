"""Measures twenty HTTP pools on one port, beside the same pools on a port each.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import statistics
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from tempfile import mkdtemp

from balancing.children import ChildError
from balancing.goals import Goal, is_broken
from balancing.web_pool import SETTLE_S, run_cluster
from balancing.whole_run import BROKEN_GOAL, conditions, run
from testbed.cluster import Cluster
from testbed.ports import free_port

_WORKER = Path(__file__).resolve().parent / "balancing" / "web_worker.py"
_ROUNDS, _LARGE_MB = 2_000, 1_000
_PART = b'--edge\r\nContent-Disposition: form-data; name="%b"\r\n\r\n%b\r\n'
_REQUESTS = {
    "JSON": ("/v1/work", json.dumps({"input": "x" * 1_000, "model": "m0"}).encode(), {}),
    "form": (
        "/v1/work",
        _PART % (b"file", b"x" * 1_000) + _PART % (b"model", b"m0") + b"--edge--\r\n",
        {"Content-Type": "multipart/form-data; boundary=edge"},
    ),
    "path": ("/p0/work", b"x" * 1_000, {}),
}


@contextmanager
def _run_pools(parent: Path, gateways: Sequence[Mapping[str, object]]) -> Iterator[Cluster]:
    """Each pool has one member."""

    def write(cluster: Cluster, _: object) -> None:
        agent = {"executablePath": sys.executable, "commandLineArguments": f"{_WORKER} {{Port}}", "probe": "http"}
        agent |= {"probePath": "auto", "maxCallSeconds": "120", "startupWaitSeconds": "300", "settleSeconds": "1"}
        names = {f"W{at}": each for at, each in enumerate(gateways)}
        services = {name: {"queue": True, "requestCapacity": 1, "gateway": each} for name, each in names.items()}
        configuration = {
            "clusterConfig": {"name": cluster.name},
            "agents": {name: {**agent, "serviceNames": [name]} for name in names} | {"LoadBalancer": {}},
            "loadBalancerConfig": {"port": cluster.balancer_port, "services": services},
        }
        (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))

    with run_cluster(Path(mkdtemp(dir=parent)), free_port(), has_gateway=True, write=write) as cluster:
        yield cluster


def _time_ms(connection: HTTPConnection, path: str, body: bytes | list[bytes], headers: Mapping[str, str]) -> float:
    began = time.perf_counter()
    connection.request("PUT", path, body, dict(headers))
    with connection.getresponse() as answer:
        if (text := answer.read()) and answer.status != HTTPStatus.OK:
            raise ChildError(f"a request has failed: {text!r}")
    return 1000 * (time.perf_counter() - began)


def _measure_own_mb(cluster: Cluster, ports: Sequence[int], title: str) -> float:
    """Return the PSS of all processes but the workers, after each pool has had calls."""
    for at, port in enumerate(ports):
        with closing(HTTPConnection("127.0.0.1", port)) as connection:
            for _ in range(50):
                _time_ms(connection, "/v1/work", b'{"model": "m%d"}' % at, {})
    time.sleep(SETTLE_S)
    launcher, *_ = cluster.processes()
    own = [each for each in (launcher, *launcher.children(recursive=True)) if str(_WORKER) not in each.cmdline()]
    pss_mb, uss_mb = (sum(getattr(each.memory_full_info(), name) for each in own) / 1e6 for name in ("pss", "uss"))
    print(f"memory with {title}: {pss_mb:.0f} MB, of which {uss_mb:.0f} MB are private to one process")
    return float(pss_mb)


def _measure_added_ms(shared: HTTPConnection, own: HTTPConnection, kind: str) -> float:
    rounds = [(_time_ms(shared, *_REQUESTS[kind]), _time_ms(own, *_REQUESTS[kind])) for _ in range(_ROUNDS)]
    routed, plain = (statistics.median(each) for each in zip(*rounds, strict=True))
    print(f"{kind}: {routed:.3f} ms on the shared port, {plain:.3f} ms on its own, {routed / plain:.3f} x")
    return routed - plain


def _show_stall(small: HTTPConnection, port: int) -> None:
    body = [b'{"image": "', *[b"x" * 1_000_000] * _LARGE_MB, b'", "model": "m1"}']
    with closing(HTTPConnection("127.0.0.1", port)) as connection, ThreadPoolExecutor(1) as threads:
        large = threads.submit(_time_ms, connection, "/", body, {"Content-Length": str(sum(map(len, body)))})
        times = [_time_ms(small, *_REQUESTS["JSON"]) for _ in iter(large.done, True)]  # noqa: FBT003 - the sentinel
    print(
        f"beside {_LARGE_MB} MB of JSON, which took {large.result():.0f} ms: "
        f"median {statistics.median(times):.1f} ms, slowest {max(times):.1f} ms"
    )


def _measure(directory: Path, pools: int) -> int:
    print(conditions())
    port, ports = free_port(), [free_port() for _ in range(pools)]
    routes = [{"port": port, "models": [f"m{at}"], "pathPrefix": f"/p{at}"} for at in range(pools)]
    # One at a time, because processes that share pages also share their PSS.
    with _run_pools(directory, [{"port": each} for each in ports]) as cluster:
        _measure_own_mb(cluster, ports, f"{pools} ports")
    with _run_pools(directory, routes) as cluster:
        shared_mb = _measure_own_mb(cluster, [port] * pools, "one port")
    with (
        _run_pools(directory, [*routes, {"port": ports[0]}]),
        closing(HTTPConnection("127.0.0.1", port)) as shared,
        closing(HTTPConnection("127.0.0.1", ports[0])) as own,
    ):
        time.sleep(SETTLE_S)
        added = {kind: _measure_added_ms(shared, own, kind) for kind in _REQUESTS}
        _show_stall(shared, port)
    goals = [
        Goal(title=f"quaestor's own memory with {pools} pools on one port", measured=shared_mb, limit=150, unit="MB"),
        *(Goal(title=f"added by a route: {kind}", measured=ms, limit=0.3, unit="ms") for kind, ms in added.items()),
    ]
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--pools", type=int, default=20, help="the number of pools (default: 20)")
    pools = parser.parse_args().pools
    return run(lambda directory: _measure(directory, pools))


if __name__ == "__main__":
    sys.exit(main())
