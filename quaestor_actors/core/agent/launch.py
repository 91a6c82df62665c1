"""The settings that a member's process is started with, and their fingerprint to detect changes.

A key with `ChangeEffect.REPLACE` needs a field in `LaunchSpec`, with the name of the one that it fills in `AgentSpec`.
The fingerprints, the replacement of the members and `quaestor plan` follow from that.
"""

from __future__ import annotations

import hashlib
from dataclasses import MISSING, dataclass, field, fields
from typing import Final

from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.keys.declaration import ChangeEffect
from quaestor_actors.core.spec import AgentSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class LaunchSpec:
    """The values that one member's process is started with. Only a restart changes them.

    Fields without a default are part of every fingerprint. A field with a default is part of it only where it is set,
    so a new version of this project restarts no member because of a field that it adds.
    """

    agent_type: str = field(compare=False)
    """The type of the agent, used in messages."""
    executable: str | None
    arguments: str
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    working_directory: str | None
    user: str | None
    umask: int | None
    rlimits: tuple[tuple[str, int], ...]
    host_name: str
    port: int | None
    """The member's fixed port, or None if every start takes a free port."""
    release: str | None = None
    token: int | None = None
    """The fencing token of a floating agent's member."""
    links: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The symbolic links that lead to this release, each with the target that it had at load time.

    These targets count even if the links point elsewhere when the process starts.
    """
    secrets: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    memory_limit_bytes: int | None = None
    cpu_limit: float | None = None
    control_group: str | None = field(default=None, compare=False)
    """The directory of the cgroup that enforces the memory and CPU limits, or None if there is none.

    It is new at each start.
    """
    is_program_found: bool = field(default=False, compare=False)
    # New fields come last, and have a default.

    @property
    def fingerprint(self) -> str:
        """A hash of the launch settings, which differs when the member needs a restart.

        State files hold it, so every version must compute the same one.

        Values of the environment may be secrets. The digest is of all values together, so they cannot be guessed from
        it one by one.
        """
        digested: list[object] = []
        for each in fields(self):
            value = getattr(self, each.name)
            if each.compare and value != each.default:
                is_named = each.default is not MISSING and each.name not in _FIELDS_HASHED_BY_VALUE_ONLY
                digested.append((each.name, value) if is_named else value)
        return hashlib.sha256(repr(digested).encode()).hexdigest()[:32]


_FIELDS_HASHED_BY_VALUE_ONLY: Final = frozenset({"release", "token"})

JOB_FINGERPRINT_PREFIX: Final = "job "
"""The prefix of the launch fingerprint of a job's member."""

LAUNCH_SPEC_FIELD_NAMES: Final = frozenset(
    name for name, key in AgentKeys.find_keys_by_field(AgentSpec).items() if key.effect is ChangeEffect.REPLACE
) | {"agent_type", "release", "links", "is_program_found"}
"""The names of the `AgentSpec` fields that determine how a member's process is started.

They are the fields of keys, and those that the loader adds.
"""

_FIELDS_SHARED_BY_ALL_MEMBERS: Final = LAUNCH_SPEC_FIELD_NAMES - {"ports"}


def build_launch_spec(agent: AgentSpec, number: int) -> LaunchSpec:
    """Build the launch settings for the member of an agent that has the given number."""
    return LaunchSpec(
        port=agent.ports[number - 1] if agent.ports else None,
        token=agent.token(number),
        **{name: getattr(agent, name) for name in _FIELDS_SHARED_BY_ALL_MEMBERS},
    )


def has_uniform_launch_spec(agent: AgentSpec) -> bool:
    """Return whether all members of an agent have the same `LaunchSpec`, so that it is built only once.

    An agent may have a thousand members.
    """
    return not agent.ports and not agent.tokens


def compute_launch_fingerprints(agent: AgentSpec) -> dict[str, str]:
    """Return the hash of the launch settings of each of an agent's members on this host."""
    if agent.job is not None:
        # A run continues as it has begun, and the next one has the changes. Only another fencing token ends it.
        return {name: f"{JOB_FINGERPRINT_PREFIX}{agent.token(number)}" for name, number in agent.members.items()}
    if has_uniform_launch_spec(agent):
        return dict.fromkeys(agent.members, build_launch_spec(agent, 1).fingerprint)
    return {name: build_launch_spec(agent, number).fingerprint for name, number in agent.members.items()}
