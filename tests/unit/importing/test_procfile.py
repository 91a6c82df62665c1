"""What the lines of a Procfile become."""

from __future__ import annotations

import pytest
from unit.importing.imports import refusal, translated


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("bin/web --name 'a $b'", ["./bin/web", "--name", "a $b"]),
        ('web --port "$PORT"', ["sh", "-c", 'exec web --port "$PORT"']),
        ("web ~/x *.txt", ["sh", "-c", "exec web ~/x *.txt"]),
        ("cd x && web", ["sh", "-c", "cd x && exec web"]),
        ("A='1 && 2' B=$A web $B", ["sh", "-c", "A='1 && 2' B=$A exec web $B"]),
        ("trap stop TERM && web", ["sh", "-c", "trap stop TERM && web"]),
        ("web && exit", ["sh", "-c", "web && exit"]),
        ("web # the shop", ["sh", "-c", "web # the shop"]),
    ],
)
def test_a_command_gets_a_shell_only_if_it_needs_one(command: str, words: list[str]) -> None:
    assert translated({"Procfile": f"web: {command}\n"}).command("web") == words


def test_ports_release_and_dotenv() -> None:
    result = translated({"Procfile": "admin: a $PORT\nrelease: migrate\nweb: w\nworker: x\n", ".env": "PORT=3000\n"})
    assert [result.agents[name].get("ports") for name in ("web", "admin", "worker")] == [3000, 3100, None]
    assert result.keys("web", "environmentVariables", "envFile") == [{"PORT": "{Port}"}, "./.env"]
    assert result.keys("worker", "environmentVariables") == [{"PORT": "3200"}]
    assert result.keys("worker", "dependsOn", "restart") == [{"release": "completed"}, "permanent"]
    assert result.keys("release", "dependsOn", "restart") == [None, "temporary"]


def test_a_line_of_dotenv_that_the_runners_read_differently_is_listed() -> None:
    result = translated({"Procfile": "web: w\n", ".env": 'A=a#b\nB="a#b\\n"\n'})
    assert list(result.notes) == [".env:1 A"]


def test_a_line_that_is_no_process_is_refused() -> None:
    assert refusal({"Procfile": "web: a \\\n  --port 1\n"}).startswith("Procfile:2: expected NAME: COMMAND on one line")
