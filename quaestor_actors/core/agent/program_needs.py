"""Knows how well-known programs must be stopped, and how they report that they are ready."""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from quaestor_actors.core.agent.known_programs import find_main_program
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_CELERY_POOLS_WITHOUT_PROCESSES: Final = frozenset({"solo", "threads", "gevent", "eventlet"})
_BACKGROUND_FLAGS: Final = {"gunicorn": {"-D", "--daemon"}, "celery": {"-D", "--detach"}, "haproxy": {"-D"}}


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
    foreground_remedy: str = ""
    """How to keep it in the foreground, if its command may send it to the background."""
    needs_own_address: bool = False
    """Whether it listens on an address that a second process cannot share."""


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
