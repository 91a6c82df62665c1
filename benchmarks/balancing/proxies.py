"""Envoy and HAProxy in front of gRPC servers, each configured to spread calls as well as it can.

Each has one thread: then its counts of running calls are exact, and it takes the least processor time. Like the SDK's
channels, they try a call again only if the server was unavailable.
"""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from peers.packages import cache_directory, unpacked
from peers.peer import Launch, UnavailableError

from balancing import frames
from balancing.deployed_balancer import HOST_NAME, SERVICE_NAME, target
from quaestor_actors.client import BACKGROUND

_CHECK_MS = 2_000
"""Between two health checks of a healthy server: HAProxy's default. More of them would cost processor time."""
_RECHECK_MS = 100
"""The same for a server that is not healthy."""
_RETRIES = 2
_ENVOY_TYPE = "type.googleapis.com/envoy.extensions"
_BIAS = 2.0
"""With slow start, Envoy goes by weights, each divided by this power of one more than the server's running calls.

It did best of 1, 2, 4 and 8.
"""
_HAPROXY_PACKAGES = ("haproxy", "liblua5.3-0", "libopentracing-c-wrapper0", "libopentracing1")
_HEALTH_CHECK = (
    frames.PREFACE
    + frames.frame(frames.SETTINGS, b"")
    + frames.headers(b"/grpc.health.v1.Health/Check")
    + frames.message(b"", flags=frames.END_STREAM)
)
_SERVING = frames.prefixed(b"\x08\x01")


def envoy_program() -> Path:
    """Return Envoy.

    Raises:
        UnavailableError: there is none.
    """
    found = shutil.which(Path(sys.prefix, "clients/envoy/envoy/_bin/envoy")) or shutil.which("envoy")
    if not found:
        raise UnavailableError("`make clients` installs it")
    return Path(found)


def haproxy_program() -> Path:
    """Return the machine's HAProxy, or else Debian's, unpacked.

    Raises:
        UnavailableError: there is none.
    """
    return Path(shutil.which("haproxy") or unpacked(*_HAPROXY_PACKAGES, cache=cache_directory()) / "usr/sbin/haproxy")


def envoy_version() -> str:
    """Return the version of Envoy; errors are as in `envoy_program`."""
    return _printed([str(envoy_program()), "--version"], {}).rpartition("version: ")[2].split("/")[1]


def haproxy_version() -> str:
    """Return the version of HAProxy; errors are as in `haproxy_program`."""
    program = haproxy_program()
    return _printed([str(program), "-v"], _libraries(program)).split()[2]


def _printed(command: list[str], environment: dict[str, str]) -> str:
    done = subprocess.run(command, env=environment, check=False, capture_output=True, text=True)
    if done.returncode:
        raise UnavailableError(f"{command[0]} does not run: {done.stderr.strip()}")
    return done.stdout


def _libraries(program: Path) -> dict[str, str]:
    """Return the environment in which an unpacked program finds the libraries that were unpacked with it."""
    return {"LD_LIBRARY_PATH": ":".join(map(str, program.parents[1].glob("lib/*-linux-*")))}


def envoy(directory: Path, *, port: int, locations: Sequence[int], slow_start_s: int) -> Launch:
    """Configure Envoy in a directory, to listen at a port; `slow_start_s` is 0 for no slow start."""
    retries = {
        "retry_on": "unavailable,connect-failure,refused-stream,reset",
        "num_retries": _RETRIES,
        "retry_host_predicate": [_plugin("retry.host.previous_hosts.v3.PreviousHostsPredicate")],
    }
    route = {"match": {"prefix": "/"}, "route": {"cluster": SERVICE_NAME, "timeout": "0s", "retry_policy": retries}}
    manager = _plugin(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="front",
        codec_type="HTTP2",
        generate_request_id=False,
        route_config={"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
        http_filters=[_plugin("filters.http.router.v3.Router", dynamic_stats=False, suppress_envoy_headers=True)],
    )
    listener = {"address": _address(port), "filter_chains": [{"filters": [manager]}]}
    resources = {"listeners": [listener], "clusters": [_cluster(locations, slow_start_s=slow_start_s)]}
    file = directory / "envoy.json"
    file.write_text(json.dumps({"static_resources": resources}), encoding="utf-8")
    options = ("--disable-hot-restart", "--concurrency", "1", "--log-level", "error")
    return Launch(command=(str(envoy_program()), "-c", str(file), *options), stop_signal=signal.SIGKILL)


def _cluster(locations: Sequence[int], *, slow_start_s: int) -> dict[str, Any]:
    # It compares all servers. By default it would compare two.
    choice: dict[str, Any] = {"selection_method": "FULL_SCAN"}
    if slow_start_s:
        choice["slow_start_config"] = {"slow_start_window": f"{slow_start_s}s"}
        choice["active_request_bias"] = {"default_value": _BIAS, "runtime_key": "bias"}
    policy = _plugin("load_balancing_policies.least_request.v3.LeastRequest", **choice)
    http2 = _plugin("upstreams.http.v3.HttpProtocolOptions", explicit_http_config={"http2_protocol_options": {}})
    endpoints = [{"endpoint": {"address": _address(port)}} for port in locations]
    check = {
        "grpc_health_check": {},
        "timeout": "1s",
        "healthy_threshold": 1,
        "unhealthy_threshold": 2,
        **dict.fromkeys(("interval", "no_traffic_healthy_interval"), f"{_CHECK_MS / 1_000}s"),
        **dict.fromkeys(("unhealthy_interval", "no_traffic_interval"), f"{_RECHECK_MS / 1_000}s"),
    }
    return {
        "name": SERVICE_NAME,
        "load_assignment": {"cluster_name": SERVICE_NAME, "endpoints": [{"lb_endpoints": endpoints}]},
        "typed_extension_protocol_options": {http2["name"]: http2["typed_config"]},
        "load_balancing_policy": {"policies": [{"typed_extension_config": policy}]},
        "health_checks": [check],
        # Five errors in a row eject a server for 30 s, as by default. But by default one of eight is too many to
        # eject, and the next health check would bring it back.
        "outlier_detection": {"max_ejection_percent": 50, "successful_active_health_check_uneject_host": False},
    }


def _plugin(kind: str, **keys: object) -> dict[str, Any]:
    return {"name": f"envoy.extensions.{kind}", "typed_config": {"@type": f"{_ENVOY_TYPE}.{kind}", **keys}}


def _address(port: int) -> dict[str, Any]:
    return {"socket_address": {"address": HOST_NAME, "port_value": port}}


def haproxy(directory: Path, *, port: int, locations: Sequence[int], slow_start_s: int, slots: int = 0) -> Launch:
    """Configure HAProxy; the arguments are those of `envoy`.

    With `slots`, a server gets so many calls at a time, and the others wait in one queue. There, those with the
    SDK's header for background calls come last.

    It has no check for gRPC, and gRPC does not answer its `http-check`: so it is given the bytes of a call. It
    waits for any status, and then fails at once unless that is SERVING.

    `observe layer7` goes by the HTTP status, which is 200 also for a failed gRPC call. The weight of 100 gives slow
    start fine steps.
    """
    servers = "\n".join(f"    server at{each} {target(each)}" for each in locations)
    slow_start = f" slowstart {slow_start_s}s" if slow_start_s else ""
    file = directory / "haproxy.cfg"
    text = f"""global
    nbthread 1
    maxconn 1000
    max-spread-checks {_RECHECK_MS}
    tune.h2.max-concurrent-streams 1000
listen {SERVICE_NAME}
    bind {target(port)} proto h2
    mode http
    timeout connect 1s
    timeout client 1m
    timeout server 1m
    timeout queue 1m
    balance leastconn
    http-request set-priority-class int(1) if {{ req.hdr({BACKGROUND[0]}) -m found }}
    http-reuse always
    retries {_RETRIES}
    option redispatch 1
    option tcp-check
    tcp-check send-binary {_HEALTH_CHECK.hex()}
    tcp-check expect binary {_SERVING[:-1].hex()}
    tcp-check expect min-recv 1 binary {_SERVING.hex()}
    default-server proto h2 weight 100 check inter {_CHECK_MS} downinter {_RECHECK_MS} rise 1 fall 2{slow_start}
    default-server observe layer7 error-limit 5 on-error mark-down maxconn {slots}
{servers}
"""
    file.write_text(text, encoding="utf-8")
    program = haproxy_program()
    return Launch(command=(str(program), "-db", "-f", str(file)), environment=_libraries(program))


def web_haproxy(directory: Path, *, port: int, locations: Sequence[int], settings: Sequence[str] = ()) -> Launch:
    """Configure HAProxy with one queue for HTTP servers that take one request at a time, and further lines."""
    further = "".join(f"    {each}\n" for each in settings)
    servers = "\n".join(f"    server at{each} {target(each)}" for each in locations)
    file = directory / "haproxy.cfg"
    text = f"""global
    nbthread 1
    maxconn 1000
listen pool
    bind {target(port)}
    mode http
    timeout connect 1s
    timeout client 1m
    timeout server 1m
    balance leastconn
{further}    default-server maxconn 1 check inter {_CHECK_MS} downinter {_RECHECK_MS} rise 1
{servers}
"""
    file.write_text(text, encoding="utf-8")
    program = haproxy_program()
    return Launch(command=(str(program), "-db", "-f", str(file)), environment=_libraries(program))
