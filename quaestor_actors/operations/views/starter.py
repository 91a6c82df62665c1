"""Renders a new user's first configuration file, with comments that suggest common optional keys."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from typing import Literal

from quaestor_actors.core.agent.known_programs import ProgramNeeds
from quaestor_actors.core.placeholders import MEMBER_NUMBER_PLACEHOLDER, PORT_PLACEHOLDER
from quaestor_actors.util.data_classes import dataclass

BALANCER_PORT = 5150
FIRST_MEMBER_PORT = 5161
GATEWAY_HOST, GATEWAY_PORT = "127.0.0.1", 8000
POOL_BALANCER = "- agentType: LoadBalancer  # holds the queue"
POOL_LIMIT = "Each request may go to another member. A server that keeps sessions or needs WebSockets does not fit."

PoolProtocol = Literal["grpc", "http"]

_YAML_KEYWORDS = frozenset({"true", "false", "yes", "no", "on", "off", "null", "y", "n"})

_FREE_PATHS = "/health", "/ping", "/metrics", "/v1/models", "/openapi.json", "/favicon.ico"

_RETRY_WHEN_NOT_READY = "    retryWhenNotReady: true  # this server turns requests away while it loads"
_NOTIFY_PROBE = "    probe: notify  # the program itself reports when it is ready"
_STARTUP_WAIT = "    startupWaitSeconds: 30  # a new member must serve within this time, also on a busy machine"
_CHECK_TIMING = (
    "    probeIntervalSeconds: 5",
    "    failureThreshold: 3  # a member is replaced after this many failed checks in a row",
)
_POOL_LIMITS = (
    "    startupWaitSeconds: 300  # a new member must serve within this time, including the loading of a model",
    "    maxCallSeconds: 120  # a call that runs longer counts as stuck: it fails, and its process is replaced",
    "    settleSeconds: 30  # how long a deploy watches the first new member; leave time for 20 calls",
    "    backoffMaxSeconds: 2  # inputs that crash members again and again do not keep the pool down for longer",
    "    # minProcessCount: 0  # only so many members run all the time, and the others while calls wait",
    "    # recyclingMemoryMegabytes: 4000  # a member that grows beyond this is replaced, between two calls",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class InitialConfig:
    """A first configuration, which runs one program, and a balancer if the program has services."""

    cluster: str
    agent: str
    program: str
    arguments: tuple[str, ...] = ()
    variables: tuple[tuple[str, str], ...] = ()
    working_directory: str = "."
    services: tuple[str, ...] = ()
    count: int = 1
    pool: PoolProtocol | None = None
    """What the program speaks, if its only service gets a queue."""
    port: int | None = None
    """That of the pool's gateway, as are the next four fields."""
    host: str = GATEWAY_HOST
    models: tuple[str, ...] = ()
    prefix: str | None = None
    strips_prefix: bool = False
    balancer_file: str = ""
    """An existing file that configures the balancer, if any."""
    stateful_program: str | None = None
    """The program's name if it is a well-known database or queue, or None otherwise."""
    needs: ProgramNeeds | None = None
    """What the program needs, if it is a well-known one."""

    @property
    def has_notify_probe(self) -> bool:
        return self.needs is not None and self.needs.notifies and not self.services

    @property
    def gateway_port(self) -> int:
        return self.port or GATEWAY_PORT

    @property
    def has_route(self) -> bool:
        return bool(self.models) or self.prefix is not None

    @property
    def takes_port(self) -> bool:
        return self.uses(PORT_PLACEHOLDER)

    def uses(self, placeholder: str) -> bool:
        return any(placeholder in text for text in (*self.arguments, *(value for _, value in self.variables)))


def list_starter_warnings(starter: InitialConfig) -> list[str]:
    """Return why a well-known program will probably not run as its command says, each with the remedy."""
    if (needs := starter.needs) is None:
        return []
    warnings = []
    if needs.foreground_remedy:
        warnings.append(f"{needs.name} has to stay in the foreground, or it counts as ended; {needs.foreground_remedy}")
    if needs.keeps_sessions and starter.pool:
        warnings.append(
            f"{needs.name} keeps sessions or jobs for its clients, which a pool may send to another member; "
            "use only its requests that stand alone, or run it without --pool"
        )
    members_differ = starter.takes_port or starter.uses(MEMBER_NUMBER_PLACEHOLDER)
    if needs.needs_own_address and starter.count > 1 and not members_differ:
        warnings.append(
            f"{starter.count} members of {needs.name} cannot listen on the same address; "
            f"write {PORT_PLACEHOLDER} where it takes its port, or set processCount: 1"
        )
    return warnings


def render_initial_config(starter: InitialConfig) -> str:
    """Return the text of `quaestor.cluster.config.yml`."""
    lines = [
        "# `quaestor cluster` runs this file, and `quaestor check` finds errors in it.",
        "# Commented keys show their defaults, or an example.",
        "",
        "clusterConfig:",
        f"  name: {_format_scalar(starter.cluster)}",
        "  applyChanges: manual  # a change waits for `quaestor apply`; by default, saving this file deploys it",
        "  memberMaxStartupRetries: never  # keep trying, however long an outage lasts; by default 25 failed starts",
        "",
        "agents:",
        *(f"  {each}" for each in render_agent(starter)),
        "",
        *(_render_balancer(starter) if starter.pool is None else _render_pool_balancer(starter)),
    ]
    return "\n".join(lines) + "\n"


def render_agent(starter: InitialConfig, *, is_item: bool = True) -> list[str]:
    """Return the lines of the agent, as an item of a list or as an entry of a mapping."""
    name, comment = _format_scalar(starter.agent), f"# its members are {starter.agent}/1, {starter.agent}/2 and so on"
    lines = [
        f"- agentType: {name}  {comment}" if is_item else f"{name}:  {comment}",
        f"    executablePath: {_format_scalar(starter.program)}",
        *_render_arguments(starter.arguments),
        *_render_variables(starter.variables),
        f"    workingDirectory: {_format_scalar(starter.working_directory)}  # relative to this file",
        f"    processCount: {starter.count}",
        *(_render_probe(starter) if starter.pool is None else _render_pool_agent(starter)),
        *_render_surge(starter),
        *([] if starter.needs is None else _render_stop(starter.needs)),
        "    # clusterShutdownAction: None  # members keep serving while quaestor is down; Kill stops them with it",
        *([] if starter.variables else ["    # environmentVariables: {LOG_LEVEL: debug}"]),
        *(
            ["    drainSeconds: 10  # time for open calls before the stop signal; keep it above your longest call"]
            if starter.services and starter.pool is None
            else []
        ),
        "    # maxShutdownTimeSeconds: 45  # time for running work after the stop signal; then SIGKILL follows",
        "    # restart: permanent  # transient: only after a failure; temporary: never",
    ]
    return [each.removeprefix("  ") for each in lines]


def _render_arguments(arguments: Sequence[str]) -> list[str]:
    if not arguments:
        return []
    return [f"    commandLineArguments: {_quote(' '.join(map(_quote_argument, arguments)))}"]


def _quote_argument(argument: str) -> str:
    # A shell would need quotes around `{Port}` and `*`, too, which have no meaning here.
    return argument if re.fullmatch(r"[^\s'\"\\]+", argument) else shlex.quote(argument)


def _render_variables(variables: Sequence[tuple[str, str]]) -> list[str]:
    lines = [f"      {_format_scalar(name)}: {_quote(value)}" for name, value in variables]
    return ["    environmentVariables:", *lines] if lines else []


def _render_probe(starter: InitialConfig) -> list[str]:
    notify = [_NOTIFY_PROBE, _STARTUP_WAIT] if starter.has_notify_probe else []
    if not starter.takes_port:
        return notify or [
            "    probe: none  # a member is healthy as long as it runs. To check its port, write {Port} where the",
            "                 # program takes its port, and `probe: tcp`",
        ]
    last = FIRST_MEMBER_PORT + starter.count - 1
    ports = f"{FIRST_MEMBER_PORT}-{last}" if starter.count > 1 else f"[{last}]"
    fixed = f"    # ports: {ports}  # one for each member; by default each gets a free one"
    if notify:
        return [*notify, fixed]
    if starter.services:
        names = ", ".join(map(_format_scalar, starter.services))
        return [
            f"    serviceNames: [{names}]  # gRPC services: their health is checked, and clients find them",
            "    # probe: tcp  # if the program does not answer gRPC's health checks",
            _STARTUP_WAIT,
            *_CHECK_TIMING,
            fixed,
        ]
    return [
        "    probe: tcp  # healthy if it accepts connections; or http with probePath, exec with probeCommand",
        "    # serviceNames: [Greeter]  # gRPC services, in place of `probe`; then the balancer below can name them",
        _STARTUP_WAIT,
        *_CHECK_TIMING,
        fixed,
    ]


def _render_pool_agent(starter: InitialConfig) -> list[str]:
    """A server may have no health check, or one under any name."""
    by_port = ["    probe: tcp  # ready when its port is open; write grpc if it listens before it can take calls"]
    by_http = [
        "    probe: http",
        "    probePath: auto  # tries the usual health paths; without one, any answer but 503 means ready",
    ]
    return [
        f"    serviceNames: [{_format_scalar(starter.services[0])}]  # the pool's name",
        *(by_http if starter.pool == "http" else by_port),
        *_CHECK_TIMING,
        *_POOL_LIMITS,
    ]


def _render_surge(starter: InitialConfig) -> list[str]:
    if starter.stateful_program is not None:
        key = "neverRunTwice: true" if starter.count == 1 else "maxSurge: 0"
        return [f"    {key}  # the old process of {starter.stateful_program} stops before the new one starts"]
    if starter.has_notify_probe and not starter.takes_port:
        return ["    maxSurge: 0  # without {Port}, the old process must free its address before the new one starts"]
    if starter.services or starter.count > 1:
        return []
    return ["    # neverRunTwice: true  # for a database or a queue: the old process stops before the new one starts"]


def _render_stop(needs: ProgramNeeds) -> list[str]:
    lines = []
    if needs.stop_signal is not None:
        lines.append("    stopSignal: {}  # {}".format(*needs.stop_signal))
    if needs.ends_own_workers:
        lines.append(f"    stopSignalTarget: main  # {needs.name} ends its other processes itself")
    if needs.exit_code_after_stop:
        lines.append(f"    normalExitCodes: [{needs.exit_code_after_stop}]  # how {needs.name} exits after SIGTERM")
    return lines


def _render_balancer(starter: InitialConfig) -> list[str]:
    if not starter.services:
        return ["  # - agentType: LoadBalancer  # tells clients which member of a gRPC service has the least load"]
    agent = "  - agentType: LoadBalancer  # tells clients which member has the least load"
    if starter.balancer_file:
        return [f"{agent}; set up in {starter.balancer_file}"]
    return [
        agent,
        "",
        "loadBalancerConfig:",
        "  hostName: 127.0.0.1  # before you open it to a network, give it a `certificate` and its `privateKeyFile`",
        f"  port: {BALANCER_PORT}",
    ]


def _render_pool_balancer(starter: InitialConfig) -> list[str]:
    return [
        f"  {POOL_BALANCER}",
        "",
        "loadBalancerConfig:",
        f"  port: {BALANCER_PORT}  # on localhost, until the cluster has several hosts",
        "  services:",
        *(f"    {each}" for each in render_pool_service(starter)),
    ]


def render_pool_service(starter: InitialConfig) -> list[str]:
    """Return the lines of the pool's entry in `services`."""
    stops = starter.needs is not None and starter.needs.stops_without_caller
    return [
        f"{_format_scalar(starter.services[0])}:",
        "  queue: true  # each call waits for the first free member",
        "  requestCapacity: 1  # how many calls one member gets at once",
        f"  {'' if stops else '# '}cancelOnDisconnect: true  # if the server stops its work when its caller leaves",
        "  # order: shortestFirst  # short calls pass long ones, as far as their path or size tells them apart",
        "  # maxWaitingCalls: 1000  # further calls of one client are refused",
        "  # badInputSeconds: 600  # for so long, a request that has cost two processes is refused",
        *(_render_gateway(starter) if starter.pool == "http" else []),
    ]


def _render_gateway(starter: InitialConfig) -> list[str]:
    return [
        f"  # {POOL_LIMIT}",
        "  gateway:  # for HTTP clients",
        f"    port: {starter.gateway_port}",
        "    # host: 0.0.0.0  # for other machines"
        if starter.host == GATEWAY_HOST
        else f"    host: {_format_scalar(starter.host)}  # as for the other services of this port",
        *_render_route(starter),
        f"    freePaths: [{', '.join(_FREE_PATHS)}]  # a GET of these takes no slot",
        *([_RETRY_WHEN_NOT_READY] if starter.needs is not None and starter.needs.turns_calls_away else []),
        "    # maxWaitSeconds: 300  # a request that has waited so long for a member gets status 504",
        "    # async: true  # a client may submit a request with `Prefer: respond-async`, and poll for its response",
        "    # callerHeader: X-User  # tells the clients of one address apart",
    ]


def _render_route(starter: InitialConfig) -> list[str]:
    lines = []
    if starter.models:
        names = ", ".join(map(_format_scalar, starter.models))
        lines.append(f"    models: [{names}]  # it gets the requests whose body names such a model")
    if starter.prefix is not None:
        lines += [
            f"    pathPrefix: {_format_scalar(starter.prefix)}  # it gets the requests whose path begins so",
            f"    {'' if starter.strips_prefix else '# '}stripPrefix: true  # its members get the rest of the path",
        ]
    return lines


def _format_scalar(text: str) -> str:
    is_plain = re.fullmatch(r"(?:[^\W\d]|[./])[\w./-]*", text) and text.lower() not in _YAML_KEYWORDS
    return text if is_plain else _quote(text)


def _quote(text: str) -> str:
    """Use double quotes with JSON's escapes, or single quotes where that avoids escapes."""
    if text.isprintable() and "'" not in text and any(each in text for each in '"\\'):
        return f"'{text}'"
    return json.dumps(text, ensure_ascii=not text.isprintable())
