"""What the settings of process-compose become."""

from __future__ import annotations

from unit.importing.imports import refusal, translated

FILE = "process-compose.yaml"


def test_probes_order_and_restarts() -> None:
    result = translated(
        {
            FILE: """
                processes:
                  db:
                    command: db
                    readiness_probe: {exec: {command: ready || exit 1}, initial_delay_seconds: 5, period_seconds: 2}
                    liveness_probe: {exec: {command: alive}}
                    shutdown: {signal: 2, command: stop, parent_only: true}
                  web:
                    entrypoint: [./web, a b]
                    working_dir: site
                    readiness_probe: {http_get: {port: 8080, path: health}}
                    availability: {restart: on_failure, backoff_seconds: 40}
                    depends_on: {db: {condition: process_healthy}, tool: {condition: process_started}}
                  tool: {command: tool, disabled: true}
                  job: {command: job, success_exit_codes: [3],
                    shutdown: {command: stop}, schedule: {interval: 2h, timezone: UTC}}
                """
        }
    )
    assert result.keys("db", "probeCommand", "startupWaitSeconds", "restart", "stopSignal") == [
        "bash -c 'ready || exit 1'",
        11,
        "temporary",
        "SIGINT",
    ]
    assert result.command("web") == ["./site/web", "a b"]
    assert result.keys("web", "probe", "probePath", "ports", "dependsOn") == [
        "http",
        "/health",
        8080,
        {"db": "serving"},
    ]
    assert result.keys("web", "restart", "backoffInitialSeconds", "backoffMaxSeconds") == ["transient", 40, 40]
    assert result.keys("job", "schedule", "timeZone", "normalExitCodes") == ["0 */2 * * *", "UTC", [3]]
    places = ["12 depends_on", "13 disabled", "5 liveness_probe"]
    assert result.keys("db", "stopCommand", "stopSignalTarget") == ["stop", "main"]
    assert sorted(result.notes) == [f"{FILE}:{place}" for place in places]


def test_variables_templates_replicas_and_the_override() -> None:
    result = translated(
        {
            FILE: """
                vars: {KIND: fast}
                environment: [A=1, B=1]
                processes:
                  w:
                    command: work {{.KIND}} {{.PC_REPLICA_NUM}} ${PLACE} $$B
                    replicas: 2
                    environment: ["C=${PLACE}-${OTHER:-x}", "D=${OTHER%x}"]
                  quoted: {extends: w, replicas: 1, command: "echo '${PLACE}' $HOME"}
                """,
            "process-compose.override.yml": "processes: {w: {environment: [B=2]}}",
            ".env": "PLACE=t\n",
        }
    )
    assert result.command("w") == ["bash", "-c", "exec work fast {MemberValue} ${PLACE} $B"]
    assert result.command("quoted") == ["bash", "-c", "exec echo '{env:PLACE:-t}' $HOME"]
    variables = {
        "A": "1",
        "B": "2",
        "C": "{env:PLACE:-t}-{env:OTHER:-x}",
    }
    variables |= {"PC_PROC_NAME": "w", "PC_REPLICA_NUM": "{MemberValue}"}
    assert result.keys("w", "environmentVariables", "envFile") == [variables, [{"path": "./.env", "format": "compose"}]]
    assert "computes nothing" in result.notes[f"{FILE}:7 environment"]


def test_a_file_of_variables_wins_over_the_project_and_loses_to_the_process() -> None:
    text = "environment: [A=1, B=1]\nprocesses: {a: {command: a, env_file: a.env, environment: [B=3]}}"
    variables = translated({FILE: text, "a.env": "A=2\nB=2\n"}).agents["a"]["environmentVariables"]
    assert (variables.get("A"), variables["B"]) == (None, "3")


def test_the_content_tells_whose_compose_yaml_it_is() -> None:
    assert translated({"compose.yaml": "processes: {a: {command: a | b}}"}).command("a") == ["bash", "-c", "a | b"]


def test_a_circle_of_extends_is_refused() -> None:
    assert f"{FILE}:2: extends" in refusal({FILE: "processes:\n  a: {extends: a, command: x}\n"})
    assert "in a circle" in refusal({FILE: f"extends: {FILE}\n"})
