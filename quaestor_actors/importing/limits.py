"""Sets an agent's `rlimits` to values that a process can have on this machine."""

from __future__ import annotations

import resource
from contextlib import suppress
from pathlib import Path
from typing import Final

from quaestor_actors.core.spec import UNLIMITED
from quaestor_actors.importing.agents import ImportedAgent
from quaestor_actors.importing.source import SourceLine

_MOST_OPEN_FILES: Final = Path("/proc/sys/fs/nr_open")
_MAX_LIMIT: Final = 2**63 - 1


def set_rlimit(agent: ImportedAgent, name: str, soft: int, hard: int, setting: str, origin: SourceLine) -> None:
    """Add a limit to an agent's `rlimits`, and warn where the member gets another value. A negative one is no limit."""
    wanted, hard = (each if 0 <= each <= _MAX_LIMIT else UNLIMITED for each in (soft, hard))
    value = _find_closest(name, wanted)
    if value != wanted:
        reason = f"became {value}, the most that this user can set on this machine; the program fails beyond that"
        agent.add_warning(origin, setting, reason)
    if hard != wanted:
        agent.add_warning(origin, setting, "the hard limit is the soft one here, so the program cannot raise it")
    known = agent.config_keys.get("rlimits")
    limits = known.value if known and isinstance(known.value, dict) else {}
    text = "unlimited" if value == UNLIMITED else str(value)
    agent.set_key("rlimits", {**limits, name: text}, known.origin if known else origin)


def _find_closest(name: str, wanted: int) -> int:
    """Return `wanted` if this process may set that limit, else the highest one that it may."""
    number = getattr(resource, f"RLIMIT_{name.upper()}")
    if name == "nofile":
        # Linux has no unlimited number of open files, even for root.
        with suppress(OSError):
            most = int(_MOST_OPEN_FILES.read_text(encoding="ascii"))
            wanted = most if wanted == UNLIMITED else min(wanted, most)
    soft, hard = resource.getrlimit(number)
    if hard == resource.RLIM_INFINITY or 0 <= wanted <= hard:
        return wanted
    # Only a try tells: root lacks the privilege in most containers.
    try:
        resource.setrlimit(number, (soft, wanted))
    except OSError, ValueError:
        return hard
    resource.setrlimit(number, (soft, hard))
    return wanted
