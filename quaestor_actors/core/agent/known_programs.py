"""Recognises well-known programs of which two processes must not run at once: databases, queues and schedulers."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import groupby
from pathlib import PurePath
from typing import Final

from quaestor_actors.core.agent.rules import compute_max_concurrent_successors
from quaestor_actors.core.spec import AgentSpec

_SINGLE_INSTANCE_PROGRAMS: Final = {
    "Redis": ("redis-server redis-stack-server redis-sentinel", "redis redis-stack redis-stack-server"),
    "Valkey": ("valkey-server valkey-sentinel", "valkey"),
    "KeyDB": ("keydb-server", "keydb"),
    "PostgreSQL": ("postgres postmaster pg_ctl pg_ctlcluster", "postgres postgresql postgis pgvector timescaledb"),
    "MySQL": ("mysqld mysqld_safe", "mysql mysql-server percona percona-server"),
    "MariaDB": ("mariadbd mariadbd-safe", "mariadb"),
    "MongoDB": ("mongod", "mongo mongodb mongodb-community-server"),
    "Cassandra": ("cassandra", "cassandra"),
    "ClickHouse": ("clickhouse-server", "clickhouse clickhouse-server"),
    "CockroachDB": ("cockroach", "cockroach"),
    "CouchDB": ("couchdb", "couchdb"),
    "Elasticsearch": ("elasticsearch", "elasticsearch"),
    "OpenSearch": ("opensearch", "opensearch"),
    "Meilisearch": ("meilisearch", "meilisearch"),
    "InfluxDB": ("influxd influxdb3", "influxdb"),
    "Neo4j": ("neo4j", "neo4j"),
    "Prometheus": ("prometheus", "prometheus"),
    "MinIO": ("minio", "minio"),
    "etcd": ("etcd", "etcd"),
    "ZooKeeper": ("zkserver zookeeper-server-start", "zookeeper cp-zookeeper"),
    "Kafka": ("kafka-server-start", "kafka kafka-native cp-kafka"),
    "Redpanda": ("redpanda", "redpanda"),
    "RabbitMQ": ("rabbitmq-server", "rabbitmq"),
    "NATS": ("nats-server nats-streaming-server", "nats nats-streaming"),
    "ActiveMQ": ("activemq artemis", "activemq activemq-classic activemq-artemis"),
    "NSQ": ("nsqd", ""),
    "Mosquitto": ("mosquitto", "eclipse-mosquitto"),
    "beanstalkd": ("beanstalkd", "beanstalkd"),
}
"""The executable names and image names of each product that must not run twice on the same data.

Program names are in lower case and without `.sh`. Of an image name, only the last part is listed.
"""

_PRODUCT_BY_PROGRAM: Final = {
    each: name for name, (programs, _) in _SINGLE_INSTANCE_PROGRAMS.items() for each in programs.split()
}
_PRODUCT_BY_IMAGE: Final = {
    each: name for name, (_, images) in _SINGLE_INSTANCE_PROGRAMS.items() for each in images.split()
}
_PRODUCT_BY_JAVA_CLASS: Final = {
    "kafka.Kafka": "Kafka",
    "org.apache.zookeeper.server.quorum.QuorumPeerMain": "ZooKeeper",
}

_SHELLS: Final = frozenset({"sh", "bash", "dash", "ash", "zsh"})
_COMMAND_WRAPPER_PATTERN: Final = re.compile(
    r"exec|env|nice|ionice|nohup|setsid|stdbuf|taskset|numactl|sudo|runuser|setpriv|chpst|tini|dumb-init|"
    r"docker-entrypoint|python[\d.]*|uvx?|poetry|pipenv|pdm|run"
)
"""The pattern of programs such as `env` or `nice`, which run the command in their arguments."""
_WRAPPERS_THAT_STAY: Final = frozenset({"setsid", "runuser"})
"""The wrappers that start their command as another process, and do not pass each signal on to it."""
_WRAPPERS_WITH_USER_ARGUMENT: Final = frozenset({"gosu", "su-exec", "setuidgid", "s6-setuidgid"})
_USER_AND_GROUP_OPTIONS: Final = frozenset({"-u", "--user", "-g", "--group"})
_NON_PROGRAM_WORD_PATTERN: Final = re.compile(r"-.*|\w+=.*|[\d,-]+", re.DOTALL)
_VALUELESS_DOCKER_FLAG_PATTERN: Final = re.compile(
    r"-[ditP]+|--(?:rm|init|detach|interactive|tty|privileged|read-only|replace)|.*=.*"
)
"""The pattern of the options of `docker run` that are not followed by a separate value."""


def detect_single_instance_program(words: Sequence[str]) -> str | None:
    """Return the name of the database, queue or scheduler that a command runs, or None if it is unknown.

    The program is also recognised inside `sh -c` or after a wrapper such as `env` or `nice`.
    """
    return _identify_product(*_skip_wrappers(words))


def find_main_program(words: Sequence[str]) -> tuple[str, list[str]]:
    """Return the name and the arguments of the program that gets the signals for a command's process.

    It may follow a wrapper such as `env`, or the `exec` that ends the script of `sh -c`. Behind a wrapper that passes
    no signals on, the name is empty.
    """
    program, arguments = _skip_wrappers(words)
    if any(PurePath(word).name in _WRAPPERS_THAT_STAY for word in words[: len(words) - len(arguments)]):
        return "", []
    commands = _list_shell_commands(arguments) if program in _SHELLS else []
    return find_main_program(commands[-1]) if commands and commands[-1][:1] == ["exec"] else (program, arguments)


def strip_wrappers(words: Sequence[str]) -> Sequence[str]:
    """Return a command from its program on: without wrappers and variables, and of a shell's script the last command.

    The result is empty if the command has nothing else.
    """
    program, arguments = _skip_wrappers(words)
    if program in _SHELLS:
        return strip_wrappers((_list_shell_commands(arguments) or [[]])[-1])
    return words[-len(arguments) - 1 :] if program else ()


def _skip_wrappers(words: Sequence[str]) -> tuple[str, list[str]]:
    """Return the name and the arguments of the first program of a command that is no wrapper, or an empty name."""
    rest, wrapper = iter(words), ""
    for word in rest:
        program = PurePath(word).name.lower().removesuffix(".sh")
        if program in _WRAPPERS_WITH_USER_ARGUMENT or (
            word in _USER_AND_GROUP_OPTIONS and not wrapper.startswith("python")
        ):
            next(rest, None)
        elif _COMMAND_WRAPPER_PATTERN.fullmatch(program):
            wrapper = program
        elif not _NON_PROGRAM_WORD_PATTERN.fullmatch(word):
            return program, list(rest)
    return "", []


def detect_single_instance_image(image: str) -> str | None:
    """Return the name of the database or queue in a container image, or None if it is unknown.

    An example of an image is `docker.io/bitnami/redis:7`.
    """
    return _PRODUCT_BY_IMAGE.get(image.partition("@")[0].rpartition("/")[2].partition(":")[0].lower())


def describe_second_process_risk(agent: AgentSpec) -> tuple[str, str] | None:
    """Return a warning and a remedy if two processes of an agent's database might use the same data.

    This happens if the agent runs a well-known database or queue, and the default settings start its new process before
    the old one has stopped. Otherwise return None.
    """
    if (
        agent.executable is None
        or agent.recycling.max_surge is not None
        or not compute_max_concurrent_successors(agent)
    ):
        return None
    if (known := detect_single_instance_program([agent.executable, *shlex.split(agent.arguments)])) is None:
        return None
    risk = f"{agent.agent_type} runs {known}, and a change or a rolling restart may start a second process on its data"
    return risk, f"add {'neverRunTwice: true' if agent.process_count <= 1 else 'maxSurge: 0'}"


def _identify_product(program: str, arguments: list[str]) -> str | None:
    if program in _SHELLS:
        return next(filter(None, map(detect_single_instance_program, _list_shell_commands(arguments))), None)
    if program in {"docker", "podman"} and "run" in arguments:
        return detect_single_instance_image(_find_docker_image(arguments[arguments.index("run") + 1 :]))
    if program == "java":
        return next(filter(None, map(_PRODUCT_BY_JAVA_CLASS.get, arguments)), None)
    if program == "celery":
        # Each copy would send every periodic task.
        return "Celery beat" if {"beat", "--beat", "-B"} & set(arguments) else None
    if program == "clickhouse" and arguments[:1] == ["server"]:
        return "ClickHouse"
    return _PRODUCT_BY_PROGRAM.get(program)


def _list_shell_commands(arguments: list[str]) -> list[list[str]]:
    """Return the simple commands that a shell with these arguments runs: those after `-c`, or else a script."""
    at = next((at for at, word in enumerate(arguments, 1) if re.fullmatch("-[a-z]*c", word)), None)
    return [arguments] if at is None else list(_split_shell_script(" ".join(arguments[at : at + 1])))


def _split_shell_script(script: str) -> Iterator[list[str]]:
    """Split a shell script into its simple commands, and yield each as a list of words."""
    lexer = shlex.shlex(script.replace("\\\n", "").replace("\n", "\n;"), posix=True, punctuation_chars=";&|()")
    lexer.whitespace_split = True
    try:
        words = list(lexer)
    except ValueError:
        # A quote is not closed. The shell will say so.
        return
    for is_operator, command in groupby(words, key=lambda word: not word.strip(";&|()")):
        if not is_operator:
            yield list(command)


def _find_docker_image(arguments: Sequence[str]) -> str:
    rest = iter(arguments)
    for word in rest:
        if not word.startswith("-"):
            return word
        if not _VALUELESS_DOCKER_FLAG_PATTERN.fullmatch(word):
            next(rest, None)
    return ""
