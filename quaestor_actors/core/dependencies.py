"""Names the dependencies that an agent waits for, and decides whether a start by hand ends that wait."""

from __future__ import annotations

from collections.abc import Collection


def format_wait(agent: str, condition: str) -> str:
    return f"{agent} ({condition})"


def parse_awaited_agent(wait: str) -> str:
    return wait.rpartition(" (")[0]


def skips_dependencies(waits_for: Collection[str], started: Collection[str]) -> bool:
    """A command that also starts what the agent waits for, such as `start all`, keeps the order."""
    return bool(waits_for) and not any(parse_awaited_agent(each) in started for each in waits_for)
