"""Draws the first configuration of a new user: what it needs, and comments on what most services need next."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from quaestor_actors.core.placeholders import PORT

BALANCER_PORT = 5150
FIRST_FIXED_PORT = 5161

_WORDS_OF_YAML = frozenset({"true", "false", "yes", "no", "on", "off", "null", "y", "n"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Starter:
    """A configuration of one program, and of a balancer if it has gRPC services."""

    cluster: str
    agent: str
    program: str
    arguments: tuple[str, ...] = ()
    variables: tuple[tuple[str, str], ...] = ()
    """Environment variables, with their values."""
    working_directory: str = "."
    services: tuple[str, ...] = ()
    count: int = 1
    balancer_file: str = ""
    """The name of a file that sets up the balancer already; empty: there is none."""
    known_program: str | None = None
    """The database or queue that the program is; None: it is no well-known one."""

    @property
    def has_port(self) -> bool:
        """Whether the program gets its port."""
        return any(PORT in text for text in (*self.arguments, *(value for _, value in self.variables)))


def starter_text(starter: Starter) -> str:
    """Return the text of `quaestor.cluster.config.yml`."""
    lines = [
        "# `quaestor cluster` runs this file, and applies each change to it while it runs. `quaestor check` finds",
        "# errors in it. Commented keys show their defaults, or an example.",
        "",
        "clusterConfig:",
        f"  name: {_plain(starter.cluster)}",
        "",
        "agents:",
        f"  - agentType: {_plain(starter.agent)}  # its members are {starter.agent}/1, {starter.agent}/2 and so on",
        f"    executablePath: {_plain(starter.program)}",
        *_arguments(starter.arguments),
        *_variables(starter.variables),
        f"    workingDirectory: {_plain(starter.working_directory)}  # relative to this file",
        f"    processCount: {starter.count}",
        *_health(starter),
        *_second_process(starter),
        "    clusterShutdownAction: Kill  # members stop with the cluster; with None they keep running",
        *([] if starter.variables else ["    # environmentVariables: {LOG_LEVEL: debug}"]),
        "    # startupWaitSeconds: 8  # a new member must serve within this time",
        "    # drainSeconds: 10  # time for open requests before a member gets its stop signal",
        "    # restart: permanent  # transient: only after a failure; temporary: never",
        "",
        *_balancer(starter),
    ]
    return "\n".join(lines) + "\n"


def _arguments(arguments: Sequence[str]) -> list[str]:
    if not arguments:
        return []
    return [f"    commandLineArguments: {_quoted(' '.join(map(_as_word, arguments)))}"]


def _as_word(argument: str) -> str:
    """Return an argument as the configuration splits it off again, with quotes only where they are needed."""
    # A shell would need quotes around `{Port}` and `*`, too, which have no meaning here.
    return argument if re.fullmatch(r"[^\s'\"\\]+", argument) else shlex.quote(argument)


def _variables(variables: Sequence[tuple[str, str]]) -> list[str]:
    lines = [f"      {_plain(name)}: {_quoted(value)}" for name, value in variables]
    return ["    environmentVariables:", *lines] if lines else []


def _health(starter: Starter) -> list[str]:
    """Return the lines on ports, and on how the processes are checked."""
    if not starter.has_port:
        return [
            "    probe: none  # a member is healthy as long as it runs. To check its port, write {Port} where the",
            "                 # program takes its port, and `probe: tcp`",
        ]
    last = FIRST_FIXED_PORT + starter.count - 1
    ports = f"{FIRST_FIXED_PORT}-{last}" if starter.count > 1 else f"[{last}]"
    fixed = f"    # ports: {ports}  # one for each member; by default each gets a free one"
    if starter.services:
        names = ", ".join(map(_plain, starter.services))
        return [
            f"    serviceNames: [{names}]  # gRPC services: their health is checked, and clients find them",
            "    # probe: tcp  # if the program does not answer gRPC's health checks",
            fixed,
        ]
    return [
        "    probe: tcp  # healthy if it accepts connections; or http with probePath, exec with probeCommand",
        "    # serviceNames: [Greeter]  # gRPC services, in place of `probe`; then the balancer below can name them",
        fixed,
    ]


def _second_process(starter: Starter) -> list[str]:
    """Return the lines on whether a change may start the new process beside the old one."""
    if starter.known_program is not None:
        key = "neverRunTwice: true" if starter.count == 1 else "maxSurge: 0"
        return [f"    {key}  # the old process of {starter.known_program} stops before the new one starts"]
    if starter.services or starter.count > 1:
        return []
    return ["    # neverRunTwice: true  # for a database or a queue: the old process stops before the new one starts"]


def _balancer(starter: Starter) -> list[str]:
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


def _plain(text: str) -> str:
    """Return a text as YAML, with quotes only where they are needed."""
    is_plain = re.fullmatch(r"(?:[^\W\d]|[./])[\w./-]*", text) and text.lower() not in _WORDS_OF_YAML
    return text if is_plain else _quoted(text)


def _quoted(text: str) -> str:
    """Return a text as YAML in quotes: double ones, whose escapes are those of JSON, unless they need escapes."""
    if text.isprintable() and "'" not in text and any(each in text for each in '"\\'):
        return f"'{text}'"
    return json.dumps(text, ensure_ascii=not text.isprintable())
