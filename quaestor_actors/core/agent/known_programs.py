"""Recognises well-known programs in a command: which must not run twice, how they stop, and how they get ready."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby, pairwise
from pathlib import PurePath
from typing import Final

from quaestor_actors.core.agent.rules import compute_max_surge
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.util.data_classes import dataclass

_SINGLE_INSTANCE: Final = {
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
"""Each product's programs, in lower case and without `.sh`, and the last parts of the names of its images."""

_BY_PROGRAM: Final = {each: name for name, (programs, _) in _SINGLE_INSTANCE.items() for each in programs.split()}
_BY_IMAGE: Final = {each: name for name, (_, images) in _SINGLE_INSTANCE.items() for each in images.split()}
_BY_JAVA_CLASS: Final = {"kafka.Kafka": "Kafka", "org.apache.zookeeper.server.quorum.QuorumPeerMain": "ZooKeeper"}

_SHELLS: Final = frozenset({"sh", "bash", "dash", "ash", "zsh"})
_WRAPPER: Final = re.compile(
    r"exec|env|nice|ionice|nohup|setsid|stdbuf|taskset|numactl|sudo|runuser|setpriv|chpst|tini|dumb-init|"
    r"docker-entrypoint|python[\d.]*|uvx?|poetry|pipenv|pdm|run"
)
"""Runs the command in its arguments."""
_WRAPPERS_THAT_STAY: Final = frozenset({"setsid", "runuser"})
"""They start their command as another process, and do not pass each signal on to it."""
_WRAPPERS_WITH_USER: Final = frozenset({"gosu", "su-exec", "setuidgid", "s6-setuidgid"})
_USER_OPTIONS: Final = frozenset({"-u", "--user", "-g", "--group"})
_NO_PROGRAM: Final = re.compile(r"-.*|\w+=.*|[\d,-]+", re.DOTALL)
_DOCKER_FLAG: Final = re.compile(r"-[ditP]+|--(?:rm|init|detach|interactive|tty|privileged|read-only|replace)|.*=.*")
"""An option of `docker run` that no separate value follows."""
_CELERY_POOLS_WITHOUT_PROCESSES: Final = frozenset({"solo", "threads", "gevent", "eventlet"})
_BACKGROUND_FLAGS: Final = {"gunicorn": {"-D", "--daemon"}, "celery": {"-D", "--detach"}, "haproxy": {"-D"}}


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgramNeeds:
    """What a program needs that differs from an agent's defaults."""

    name: str
    stop_signal: tuple[str, str] | None = None
    """For an orderly stop, with the reason. None means SIGTERM."""
    ends_own_workers: bool = False
    """So the stop signal is meant for the main process alone."""
    loses_tasks_to_group_signal: bool = False
    exit_code_after_stop: int = 0
    notifies: bool = False
    """By systemd's protocol, in every usual build."""
    stops_without_caller: bool = False
    """It ends its work on an HTTP request when the connection closes."""
    turns_calls_away: bool = False
    """It passes its health check while it loads, and has changed nothing when it then says 503 or 409 at once."""
    keeps_sessions: bool = False
    """Its clients must return to the same process, so it does not fit a pool."""
    foreground_remedy: str = ""
    """How to keep it in the foreground, if its command may send it to the background."""
    needs_own_address: bool = False
    """A second process cannot share it."""


_NEEDS_BY_PROGRAM: Final = {
    "celery": ProgramNeeds(name="Celery", ends_own_workers=True, loses_tasks_to_group_signal=True),
    "dramatiq": ProgramNeeds(name="Dramatiq", ends_own_workers=True, loses_tasks_to_group_signal=True),
    "huey_consumer": ProgramNeeds(
        name="Huey", stop_signal=("SIGINT", "SIGTERM would cut off running tasks"), ends_own_workers=True
    ),
    "gunicorn": ProgramNeeds(name="gunicorn", ends_own_workers=True, notifies=True),
    "nginx": ProgramNeeds(
        name="nginx",
        needs_own_address=True,
        stop_signal=("SIGQUIT", "SIGTERM would cut off open requests"),
        ends_own_workers=True,
    ),
    "php-fpm": ProgramNeeds(
        name="php-fpm", stop_signal=("SIGQUIT", "SIGTERM would cut off open requests"), ends_own_workers=True
    ),
    "haproxy": ProgramNeeds(
        name="HAProxy", stop_signal=("SIGUSR1", "SIGTERM would cut off open requests"), ends_own_workers=True
    ),
    "postgres": ProgramNeeds(
        name="PostgreSQL",
        stop_signal=("SIGINT", "after SIGTERM it would wait until every client has left"),
        needs_own_address=True,
        ends_own_workers=True,
    ),
    "redis-server": ProgramNeeds(name="Redis", ends_own_workers=True, needs_own_address=True),
    "llama-server": ProgramNeeds(name="llama-server", stops_without_caller=True),
    "cog.server.http": ProgramNeeds(name="Cog", turns_calls_away=True),
    "unoserver": ProgramNeeds(name="unoserver", ends_own_workers=True),
    "gradio": ProgramNeeds(name="Gradio", keeps_sessions=True),
    "streamlit": ProgramNeeds(name="Streamlit", keeps_sessions=True),
    "docling-serve": ProgramNeeds(name="docling-serve", keeps_sessions=True),
    "java": ProgramNeeds(name="the JVM", exit_code_after_stop=143),
}


def detect_program_needs(words: Sequence[str]) -> ProgramNeeds | None:
    """Return the needs of the program that a command runs as its main process, or None if it is not a known one."""
    program, arguments = find_main_program(words)
    # Debian calls it php-fpm8.2.
    needs = _NEEDS_BY_PROGRAM.get(program.rstrip("0123456789."))
    if needs is None:
        return None
    # `--pool=solo` and `--pool solo` become the same two words.
    parts = [part for word in arguments for part in word.split("=", 1)]
    options = dict(pairwise(parts))
    needs = replace(needs, foreground_remedy=_find_foreground_remedy(program, arguments, options))
    match program:
        case "celery" if "worker" not in arguments:
            return None
        case "celery":
            attached = next((word[2:] for word in arguments if word.startswith("-P")), None)
            pool = options.get("--pool") or options.get("-P") or attached
            return replace(needs, loses_tasks_to_group_signal=pool not in _CELERY_POOLS_WITHOUT_PROCESSES)
        case "gunicorn":
            return replace(needs, needs_own_address="--reuse-port" not in arguments)
        case "haproxy":
            return replace(needs, notifies="-Ws" in arguments)
        case "redis-server":
            return replace(needs, notifies=options.get("--supervised") == "systemd")
        case _:
            return needs


def _find_foreground_remedy(program: str, arguments: Sequence[str], options: Mapping[str, str]) -> str:
    if program == "nginx" and not re.search(r"\bdaemon\s+off\b", " ".join(arguments)):
        return "add -g 'daemon off;', unless its own configuration has that line"
    if program == "redis-server" and options.get("--daemonize", "").lower() == "yes":
        return "remove --daemonize yes"
    return next((f"remove {word}" for word in arguments if word in _BACKGROUND_FLAGS.get(program, ())), "")


def detect_single_instance_program(words: Sequence[str]) -> str | None:
    """Return the database, queue or scheduler that a command runs, also inside `sh -c` or after a wrapper."""
    program, arguments = _skip_wrappers(words)
    if program in _SHELLS:
        return next(filter(None, map(detect_single_instance_program, _list_shell_commands(arguments))), None)
    if program in {"docker", "podman"} and "run" in arguments:
        return detect_single_instance_image(_find_docker_image(arguments[arguments.index("run") + 1 :]))
    if program == "java":
        return next(filter(None, map(_BY_JAVA_CLASS.get, arguments)), None)
    if program == "celery":
        # Each copy would send every periodic task.
        return "Celery beat" if {"beat", "--beat", "-B"} & set(arguments) else None
    if program == "clickhouse" and arguments[:1] == ["server"]:
        return "ClickHouse"
    return _BY_PROGRAM.get(program)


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
    """Return what is left of a command without wrappers and variables; of a shell's script, the last command."""
    program, arguments = _skip_wrappers(words)
    if program in _SHELLS:
        return strip_wrappers((_list_shell_commands(arguments) or [[]])[-1])
    return words[-len(arguments) - 1 :] if program else ()


def _skip_wrappers(words: Sequence[str]) -> tuple[str, list[str]]:
    """Return the name and the arguments of the first program of a command that is no wrapper, or an empty name."""
    rest, wrapper = iter(words), ""
    for word in rest:
        program = PurePath(word).name.lower().removesuffix(".sh")
        if program in _WRAPPERS_WITH_USER or (word in _USER_OPTIONS and not wrapper.startswith("python")):
            next(rest, None)
        elif _WRAPPER.fullmatch(program):
            wrapper = program
        elif not _NO_PROGRAM.fullmatch(word):
            return program, list(rest)
    return "", []


def detect_single_instance_image(image: str) -> str | None:
    """Return the database or queue in an image such as `docker.io/bitnami/redis:7`."""
    return _BY_IMAGE.get(image.partition("@")[0].rpartition("/")[2].partition(":")[0].lower())


def describe_second_process_risk(agent: AgentSpec) -> tuple[str, str] | None:
    """Return a warning and a remedy if the defaults would give a database or queue a successor on the same data."""
    if agent.executable is None or agent.recycling.max_surge is not None or not compute_max_surge(agent):
        return None
    if (known := detect_single_instance_program([agent.executable, *shlex.split(agent.arguments)])) is None:
        return None
    risk = f"{agent.agent_type} runs {known}, and a change or a rolling restart may start a second process on its data"
    return risk, f"add {'neverRunTwice: true' if agent.process_count <= 1 else 'maxSurge: 0'}"


def _list_shell_commands(arguments: list[str]) -> list[list[str]]:
    """Return the simple commands that a shell with these arguments runs: those after `-c`, or else a script."""
    at = next((at for at, word in enumerate(arguments, 1) if re.fullmatch("-[a-z]*c", word)), None)
    return [arguments] if at is None else list(_split_shell_script(" ".join(arguments[at : at + 1])))


def _split_shell_script(script: str) -> Iterator[list[str]]:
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
        if not _DOCKER_FLAG.fullmatch(word):
            next(rest, None)
    return ""
