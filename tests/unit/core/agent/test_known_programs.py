"""Databases, queues and schedulers are recognised behind shells and wrappers, and their clients are not."""

from __future__ import annotations

import shlex

import pytest

from quaestor_actors.core.agent.known_programs import detect_single_instance_program


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("/usr/lib/postgresql/15/bin/postgres -D data", "PostgreSQL"),
        ("sudo -u postgres postgres -D data", "PostgreSQL"),
        ("gosu mongodb mongod", "MongoDB"),
        ("env TZ=UTC nice -n 5 mysqld_safe", "MySQL"),
        ("sh -c 'exec redis-server --port $PORT'", "Redis"),
        ("bash -ec 'mkdir -p data&&nats-server -js'", "NATS"),
        ("sh -c '# the broker\nrabbitmq-server'", "RabbitMQ"),
        ("bash /opt/kafka/bin/kafka-server-start.sh server.properties", "Kafka"),
        ("java -cp libs kafka.Kafka server.properties", "Kafka"),
        ("celery -A shop beat", "Celery beat"),
        ("poetry run python3.12 -u -m celery -A shop worker -B", "Celery beat"),
        ("docker run --rm --name db -p 1:2 --env=A=b docker.io/bitnami/redis:7@sha256:0a", "Redis"),
        ("clickhouse server", "ClickHouse"),
        ("celery -A shop worker", None),
        ("sudo -u postgres psql", None),
        ("python worker.py redis-server", None),
        ("./wait-for postgres -- server", None),
        ("sh -c 'echo mongod; server'", None),
        ("docker run --link redis shop", None),
        ('sh -c "echo \'"', None),
        ("sh -c", None),
        ("env", None),
    ],
)
def test__command__is_recognised_by_the_program_that_it_runs(command: str, name: str | None) -> None:
    assert detect_single_instance_program(shlex.split(command)) == name
