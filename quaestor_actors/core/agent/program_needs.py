"""Knows how well-known programs must be stopped, and how they report that they are ready."""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from quaestor_actors.core.agent.known_programs import find_main_program

if TYPE_CHECKING:
    from collections.abc import Sequence

_CELERY_POOLS_WITHOUT_PROCESSES: Final = frozenset({"solo", "threads", "gevent", "eventlet"})


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgramNeeds:
    """What a program needs that differs from an agent's defaults."""

    name: str
    stop_signal: tuple[str, str] | None = None
    """The signal for an orderly stop, and the reason for it; None for SIGTERM."""
    ends_own_workers: bool = False
    """Whether the stop signal is meant for the main process alone."""
    loses_tasks_to_group_signal: bool = False
    exit_code_after_stop: int = 0
    notifies: bool = False
    """Whether it reports its readiness by systemd's protocol, in every usual build."""


_NEEDS_BY_PROGRAM: Final = {
    "celery": ProgramNeeds(name="Celery", ends_own_workers=True, loses_tasks_to_group_signal=True),
    "dramatiq": ProgramNeeds(name="Dramatiq", ends_own_workers=True, loses_tasks_to_group_signal=True),
    "huey_consumer": ProgramNeeds(
        name="Huey", stop_signal=("SIGINT", "SIGTERM would cut off running tasks"), ends_own_workers=True
    ),
    "gunicorn": ProgramNeeds(name="gunicorn", ends_own_workers=True, notifies=True),
    "nginx": ProgramNeeds(
        name="nginx", stop_signal=("SIGQUIT", "SIGTERM would cut off open requests"), ends_own_workers=True
    ),
    "haproxy": ProgramNeeds(
        name="HAProxy", stop_signal=("SIGUSR1", "SIGTERM would cut off open requests"), ends_own_workers=True
    ),
    "postgres": ProgramNeeds(
        name="PostgreSQL",
        stop_signal=("SIGINT", "after SIGTERM it would wait until every client has left"),
        ends_own_workers=True,
    ),
    "redis-server": ProgramNeeds(name="Redis", ends_own_workers=True),
    "java": ProgramNeeds(name="the JVM", exit_code_after_stop=143),
}


def detect_program_needs(words: Sequence[str]) -> ProgramNeeds | None:
    """Return the needs of the program that a command runs as its main process, or None if it is not a known one."""
    program, arguments = find_main_program(words)
    needs = _NEEDS_BY_PROGRAM.get(program)
    if needs is None:
        return None
    # `--pool=solo` and `--pool solo` become the same two words.
    parts = [part for word in arguments for part in word.split("=", 1)]
    options = dict(pairwise(parts))
    match program:
        case "celery" if "worker" not in arguments:
            return None
        case "celery":
            attached = next((word[2:] for word in arguments if word.startswith("-P")), None)
            pool = options.get("--pool") or options.get("-P") or attached
            return replace(needs, loses_tasks_to_group_signal=pool not in _CELERY_POOLS_WITHOUT_PROCESSES)
        case "haproxy":
            return replace(needs, notifies="-Ws" in arguments)
        case "redis-server":
            return replace(needs, notifies=options.get("--supervised") == "systemd")
        case _:
            return needs
