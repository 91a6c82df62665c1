"""Defines the settings that a member's process is started with, and their hash, the *fingerprint*.

A member is replaced when its fingerprint changes, and `quaestor plan` predicts replacements from it.

So each configuration key that is declared with `ChangeEffect.REPLACE` needs a field in `LaunchSpec`, with the same name
as its field in `AgentSpec`.
"""

from __future__ import annotations

import hashlib
import posixpath
import shlex
from collections.abc import Mapping
from dataclasses import MISSING, field, fields, replace
from typing import TYPE_CHECKING, Final

from quaestor_actors.core.etcd.flags import strip_other_members
from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.keys.declaration import ChangeEffect
from quaestor_actors.core.placeholders import MAIN_PID_VARIABLE, fill_placeholders
from quaestor_actors.core.probe import NotifyAccess, NotifySocket, ProbeKind
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.core.xds.bootstrap import ControlPlaneTarget


@dataclass(frozen=True, slots=True, kw_only=True)
class LaunchSpec:
    """The fingerprint leaves out fields that have their default, so a version with a new field restarts no member."""

    agent_type: str = field(compare=False)
    executable: str | None
    arguments: str
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    working_directory: str | None
    user: str | None
    umask: int | None
    rlimits: tuple[tuple[str, int], ...]
    host_name: str
    port: int | None
    """None if every start takes a free port."""
    release: str | None = None
    token: int | None = None
    """The fencing token of a floating agent's member."""
    links: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The symbolic links in the program's path, with their targets at load time. The process starts from those."""
    secrets: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    memory_limit_bytes: int | None = None
    cpu_limit: float | None = None
    control_group: str | None = field(default=None, compare=False)
    """The directory of the cgroup that enforces the limits. Each start has a new one."""
    is_program_found: bool = field(default=False, compare=False)
    number: int | None = field(default=None, compare=False)
    """None if all members are started alike."""
    member_value: str | None = None
    has_notify_socket: bool = False
    watchdog_s: float = 0.0
    main_pid: int | None = field(default=None, compare=False)
    """The pid of a running member, for a command that belongs to it. The command counts as that member's child."""
    only_main_may_notify: bool = False
    is_notify_socket_abstract: bool = False
    # New fields come last, and have a default.

    def fill_placeholders(self, text: str, *, port: int | None) -> str:
        return fill_placeholders(
            text, host_name=self.host_name, port=port, number=self.number, value=self.member_value, pid=self.main_pid
        )

    @property
    def fingerprint(self) -> str:
        """State files hold it, so every version must compute it in the same way.

        All values are hashed together, so a single secret among them cannot be guessed from the hash. A running etcd
        knows the other members from its data, so their list does not count.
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
                is_named = each.default is not MISSING and each.name not in _HASHED_WITHOUT_NAME
                digested.append((each.name, value) if is_named else value)
        return hashlib.sha256(repr(digested).encode()).hexdigest()[:32]


_HASHED_WITHOUT_NAME: Final = frozenset({"release", "token"})
JOB_FINGERPRINT_PREFIX: Final = "job "

LAUNCH_SPEC_FIELD_NAMES: Final = frozenset(
    name for name, key in AgentKeys.find_keys_by_field(AgentSpec).items() if key.effect is ChangeEffect.REPLACE
) | {"agent_type", "release", "links", "is_program_found"}
"""The fields of `AgentSpec` that decide how a process starts. The loader computes the last four."""

_COPIED_FIELDS: Final = LAUNCH_SPEC_FIELD_NAMES - {"ports", "member_values"}


def build_launch_spec(agent: AgentSpec, number: int) -> LaunchSpec:
    return LaunchSpec(
        port=agent.find_port(number),
        token=agent.token(number),
        number=number if agent.has_distinct_members else None,
        has_notify_socket=agent.probe.kind is ProbeKind.NOTIFY,
        watchdog_s=agent.probe.watchdog_s,
        only_main_may_notify=agent.probe.notify_access == NotifyAccess.MAIN,
        is_notify_socket_abstract=agent.probe.notify_socket == NotifySocket.ABSTRACT,
        member_value=agent.find_member_value(number),
        **{name: getattr(agent, name) for name in _COPIED_FIELDS},
    )


def launches_all_alike(agent: AgentSpec) -> bool:
    """Then one `LaunchSpec` does for a thousand members."""
    return not agent.ports and not agent.tokens and not agent.has_distinct_members


def compute_launch_fingerprints(agent: AgentSpec) -> dict[str, str]:
    """Return those of the members on this host."""
    if agent.job is not None:
        # A run continues as it has begun, and the next one has the changes. Only another fencing token ends it.
        return {name: f"{JOB_FINGERPRINT_PREFIX}{agent.token(number)}" for name, number in agent.members.items()}
    if launches_all_alike(agent):
        return dict.fromkeys(agent.members, build_launch_spec(agent, 1).fingerprint)
    return {name: build_launch_spec(agent, number).fingerprint for name, number in agent.members.items()}


def build_stop_launch(command: str, agent: AgentSpec, number: int, *, port: int | None, pid: int) -> LaunchSpec:
    """Return how a stop command starts: as the member's process did, with another program."""
    # A member that is being removed may have no fixed port any more.
    launch = build_launch_spec(replace(agent, ports=()), number)
    launch = replace(launch, number=number, main_pid=pid)
    program, *arguments = shlex.split(command)
    program = launch.fill_placeholders(program, port=port)
    if "/" in program and launch.working_directory is not None:
        program = posixpath.join(launch.working_directory, program)
    environment = (*launch.environment, (MAIN_PID_VARIABLE, str(pid)))
    return replace(launch, executable=program, arguments=shlex.join(arguments), environment=environment)


def add_xds_bootstrap(
    environment: Mapping[str, str], spec: AgentSpec | LaunchSpec, plane: ControlPlaneTarget | None, node: str
) -> Mapping[str, str]:
    """Return the variables that a member inherits, with the xDS bootstrap if neither they nor its own have one.

    `node` is the name under which `quaestor xds` lists its clients.
    """
    if plane is None:
        return environment
    # Few clusters serve xDS.
    from quaestor_actors.core.xds import bootstrap  # noqa: PLC0415

    names = {*environment, *dict(spec.environment), *dict(spec.secrets)}
    if {bootstrap.BOOTSTRAP_FILE_VARIABLE, bootstrap.BOOTSTRAP_VARIABLE} & names:
        return environment
    return {**environment, **bootstrap.build_bootstrap_variable(plane, node)}
