"""What the services of docker-compose become."""

from __future__ import annotations

from pathlib import Path

import pytest
from testbed.command_line import quaestor
from unit.importing.imports import refusal, translated, write

FILE = "compose.yaml"


def test_a_service_runs_what_its_dockerfile_says_in_the_folders_of_this_machine(folder: Path) -> None:
    result = translated(
        {
            FILE: """
                services:
                  web:
                    build: {context: web, target: live}
                    command: --config=/etc/web.conf /app/main.py
                    volumes: [./web.conf:/etc/web.conf:ro]
                    environment: {MODE: own}
                """,
            "web/Dockerfile": """
                FROM python AS base
                WORKDIR /app
                ENV MODE=image \\
                    NAME="a b" PATH=/x:$PATH
                FROM base AS live
                ENTRYPOINT ["python3"]
                CMD ["unused"]
                STOPSIGNAL SIGQUIT
                FROM base
                ENTRYPOINT ["other"]
                """,
        }
    )
    assert result.command("web") == ["python3", f"--config={folder}/web.conf", f"{folder}/web/main.py"]
    assert result.keys("web", "workingDirectory", "environmentVariables") == ["./web", {"MODE": "own", "NAME": "a b"}]
    assert result.keys("web", "stopSignal", "stopSignalTarget") == ["SIGQUIT", "main"]
    assert sorted(result.notes) == [f"{FILE}:3 build", f"{FILE}:5 volumes", "web/Dockerfile:3 ENV PATH"]


def test_anchors_extends_includes_and_the_override_add_up() -> None:
    result = translated(
        {
            FILE: """
                include: [db.yml]
                x-usual: &usual {restart: unless-stopped, stop_grace_period: 1m30s}
                services:
                  web:
                    <<: *usual
                    command: web $$HOME ${PORT:-80}
                    environment: [A=1, B=1, ZONE, INHERITED]
                    depends_on: {db: {condition: service_healthy}}
                    ulimits: {nofile: {soft: 100, hard: 200}}
                  worker: {extends: web, command: [work], deploy: {replicas: 3}, environment: {B: 3}}
                """,
            "db.yml": "services: {db: {command: db, healthcheck: {test: ready, interval: 2s, start_period: 1m}}}",
            "compose.override.yaml": "services: {web: {environment: {B: 2}, restart: !reset null}}",
            ".env": "FIRST=k\nZONE=${FIRST}2\n",
        }
    )
    assert result.command("web") == ["web", "$HOME", "{env:PORT:-80}"]
    assert result.keys("web", "restart", "maxShutdownTimeSeconds", "rlimits") == ["temporary", 90, {"nofile": 100}]
    assert result.agents["web"]["environmentVariables"] == {"A": "1", "B": "2", "ZONE": "{env:ZONE:-k2}"}
    assert result.keys("worker", "restart", "processCount", "dependsOn") == ["permanent", 3, {"db": "serving"}]
    assert result.keys("db", "probe", "probeCommand", "startupWaitSeconds") == ["exec", "ready", 66]


def test_limits_are_converted() -> None:
    service = "{command: a, deploy: {resources: {limits: {cpus: '0.5', memory: 1G}}}}"
    result = translated({FILE: f"services: {{a: {service}, b: {{command: b, cpus: 0, ulimits: {{nofile: -1}}}}}}"})
    assert result.keys("a", "cpuLimit", "memoryLimitMegabytes") == [0.5, 1074]
    assert result.keys("b", "cpuLimit") == [None]
    assert isinstance(result.agents["b"]["rlimits"]["nofile"], int)


def test_each_file_of_variables_has_its_format_and_a_variable_may_hold_several_arguments() -> None:
    service = "{command: 'a ${FLAGS}', env_file: [a.env, {path: b.env, format: raw}]}"
    result = translated({FILE: f"services: {{a: {service}}}", ".env": "FLAGS=-a -b # c\n", "a.env": "", "b.env": ""})
    assert result.command("a") == ["a", "-a", "-b"]
    assert result.agents["a"]["envFile"] == [
        {"path": "./a.env", "format": "compose"},
        {"path": "./b.env", "format": "raw"},
    ]


def test_check_asks_for_the_program_that_only_an_image_knows() -> None:
    write({FILE: "services:\n  db:\n    image: postgres\n"})
    answer = quaestor("import", FILE)
    assert answer.code == 2
    assert "only its image knows the program" in answer.out
    assert "executablePath: missing; name the program" in answer.err


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("services:\n\ta: {}", ":2: a tab in the indentation"),
        ("services:\n  a: {}\n  a: {}", ":3: a is in line 2 already"),
        ("services: &all\n  a: *all", "contain themselves"),
        ("services:\n  a: {command: a, restart: often}", ":2: restart: expected one of no,"),
        (f"include: [{FILE}]", ":1: the files include each other in a circle"),
        ("services:\n  a: {extends: {file: none.yml, service: b}}", "none.yml: No such file"),
    ],
)
def test_a_fault_is_named_with_its_line(text: str, message: str) -> None:
    assert message in refusal({FILE: text})
