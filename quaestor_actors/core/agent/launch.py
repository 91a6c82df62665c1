"""Defines the settings that a member's process is started with, and their hash, the *fingerprint*.

A member is replaced when its fingerprint changes, and `quaestor plan` predicts replacements from it.

So each configuration key that is declared with `ChangeEffect.REPLACE` needs a field in `LaunchSpec`, with the same name
as its field in `AgentSpec`.
"""

from __future__ import annotations

import hashlib
from dataclasses import MISSING, field, fields, replace
from typing import Final

from quaestor_actors.core.etcd.flags import strip_other_members
from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.keys.declaration import ChangeEffect
from quaestor_actors.core.placeholders import fill_placeholders
from quaestor_actors.core.probe import NotifyAccess, ProbeKind
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LaunchSpec:
    """The command, environment and limits with which one member's process is started.

    Changing them requires a restart, which a hash of them (`fingerprint`) detects. The hash leaves out fields that have
    their default value, so upgrading to a quaestor with a new field restarts no member.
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
    """The symbolic links in the path to the deployed program, each with its target at load time.

    The process is started from these targets, even if the links have been changed since.
    """
    secrets: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    memory_limit_bytes: int | None = None
    cpu_limit: float | None = None
    control_group: str | None = field(default=None, compare=False)
    """The directory of the cgroup that enforces the memory and CPU limits, or None if there is none.

    Each start of a process uses a new cgroup.
    """
    is_program_found: bool = field(default=False, compare=False)
    number: int | None = field(default=None, compare=False)
    """The member's number, or None if all members are started alike."""
    member_value: str | None = None
    has_notify_socket: bool = False
    watchdog_s: float = 0.0
    main_pid: int | None = field(default=None, compare=False)
    """The pid of a running member, for a command that belongs to it. The command counts as that member's child."""
    only_main_may_notify: bool = False
    # New fields come last, and have a default.

    def fill_placeholders(self, text: str, *, port: int | None) -> str:
        """Replace the placeholders in an argument or a variable by this member's values."""
        return fill_placeholders(
            text, host_name=self.host_name, port=port, number=self.number, value=self.member_value, pid=self.main_pid
        )

    @property
    def fingerprint(self) -> str:
        """A hash of the launch settings. A member must restart when this hash changes.

        The hash is saved in state files, so every version of quaestor must compute it in the same way.

        Environment variables may hold secrets. All values are hashed together, so a single secret cannot be guessed
        from the hash.

        A running etcd knows the other members from its data, so their list does not count.
        """
        if self.agent_type == KEY_VALUE_STORE:
            return replace(self, arguments=strip_other_members(self.arguments)).hash_all_settings()
        return self.hash_all_settings()

    def hash_all_settings(self) -> str:
        """Return a hash of the settings as they are. In version 0.2, that was also the fingerprint of etcd."""
        digested: list[object] = []
        for each in fields(self):
            value = getattr(self, each.name)
            if each.compare and value != each.default:
                is_named = each.default is not MISSING and each.name not in _FIELDS_HASHED_WITHOUT_THEIR_NAME
                digested.append((each.name, value) if is_named else value)
        return hashlib.sha256(repr(digested).encode()).hexdigest()[:32]


_FIELDS_HASHED_WITHOUT_THEIR_NAME: Final = frozenset({"release", "token"})

JOB_FINGERPRINT_PREFIX: Final = "job "
"""The prefix of the launch fingerprint of a job's member."""

LAUNCH_SPEC_FIELD_NAMES: Final = frozenset(
    name for name, key in AgentKeys.find_keys_by_field(AgentSpec).items() if key.effect is ChangeEffect.REPLACE
) | {"agent_type", "release", "links", "is_program_found"}
"""The names of the `AgentSpec` fields that determine how a member's process is started.

These are the fields whose configuration keys restart a member when changed, and four fields that the configuration
loader computes.
"""

_LAUNCH_FIELDS_COPIED_FROM_AGENT: Final = LAUNCH_SPEC_FIELD_NAMES - {"ports", "member_values"}


def build_launch_spec(agent: AgentSpec, number: int) -> LaunchSpec:
    """Build the launch settings for the member of an agent that has the given number."""
    return LaunchSpec(
        port=agent.find_port(number),
        token=agent.token(number),
        number=number if agent.has_distinct_members else None,
        has_notify_socket=agent.probe.kind is ProbeKind.NOTIFY,
        watchdog_s=agent.probe.watchdog_s,
        only_main_may_notify=agent.probe.notify_access == NotifyAccess.MAIN,
        member_value=agent.find_member_value(number),
        **{name: getattr(agent, name) for name in _LAUNCH_FIELDS_COPIED_FROM_AGENT},
    )


def are_all_members_launched_alike(agent: AgentSpec) -> bool:
    """Return whether all members of an agent have the same `LaunchSpec`, so that it is built only once.

    An agent may have a thousand members.
    """
    return not agent.ports and not agent.tokens and not agent.has_distinct_members


def compute_launch_fingerprints(agent: AgentSpec) -> dict[str, str]:
    """Return the hash of the launch settings of each of an agent's members on this host."""
    if agent.job is not None:
        # A run continues as it has begun, and the next one has the changes. Only another fencing token ends it.
        return {name: f"{JOB_FINGERPRINT_PREFIX}{agent.token(number)}" for name, number in agent.members.items()}
    if are_all_members_launched_alike(agent):
        return dict.fromkeys(agent.members, build_launch_spec(agent, 1).fingerprint)
    return {name: build_launch_spec(agent, number).fingerprint for name, number in agent.members.items()}
