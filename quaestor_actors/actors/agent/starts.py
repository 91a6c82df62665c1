"""Starts the processes of an agent's members, or defers a start that must wait for a port, orphans or another host."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.host_watch import PortPool
from quaestor_actors.actors.agent.notifications import Notifications
from quaestor_actors.actors.agent.processes import KILLED_GROUP_TIMEOUT_S, Processes
from quaestor_actors.actors.agent.stops import ORPHAN_KILL_DELAY_S, Orphans
from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.adapters.members.sockets import read_settings_text
from quaestor_actors.core.agent.launch import (
    LaunchSpec,
    add_xds_bootstrap,
    build_launch_spec,
    compute_launch_fingerprints,
    launches_all_alike,
)
from quaestor_actors.core.agent.state import ToMember
from quaestor_actors.core.gateway import COMMAND, may_hand_over
from quaestor_actors.core.member.limits import CgroupLimits
from quaestor_actors.core.member.socket_files import SocketFile, find_lost_socket, find_named_socket
from quaestor_actors.core.member.state import (
    CHECKED_STATES,
    ForeignProcessFound,
    Member,
    MemberEvent,
    PortHeldByMember,
    ProcessSpawned,
    ReplaceRequested,
    SpawnFailed,
    SpawnProcess,
    SpawnResult,
    StartDeferred,
    to_member_id,
    to_successor_id,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import can_distinguish_processes
from quaestor_actors.core.spec import AgentSpec, Slot
from quaestor_actors.errors import SpawnError
from quaestor_actors.util.time_to_finish import SHUTDOWN_VARIABLE

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.floating_step import FloatingStep

PORT_POLL_INTERVAL_S = 0.05
"""Nothing reports a freed port, and the children of an ended member may hold its port a moment longer than it did."""


class Starts:
    def __init__(
        self, agent: AgentContext, processes: Processes, orphans: Orphans, notifications: Notifications
    ) -> None:
        self._agent, self._processes, self._orphans, self._notifications = agent, processes, orphans, notifications
        self._env, self._ports = agent.env, agent.get_shared_part(PortPool)
        self.sockets = Sockets(agent)
        self._deferred: dict[SpawnProcess, StartDeferred | PortHeldByMember] = {}
        self._floating_step: FloatingStep | None = None
        self._common_launch: tuple[AgentSpec, LaunchSpec] | None = None

    @property
    def floating_step(self) -> FloatingStep | None:
        """None if the agent has never been a floating one-off step."""
        plan = self._agent.plan
        if self._floating_step is None and (plan.spec.step_digest or plan.step_permission.token is not None):
            from quaestor_actors.actors.agent.floating_step import FloatingStep  # noqa: PLC0415 - seldom needed

            self._floating_step = FloatingStep(self._agent)
        return self._floating_step

    def start(self, effect: SpawnProcess) -> ToMember:
        plan, spec = self._agent.plan, self._agent.specs.choose_next(effect.member_id, self._agent.state)
        result: MemberEvent | None = self._await_orphans(effect, spec) or self._await_value(effect, spec)
        result = result or self.sockets.check_start(effect, spec)
        if result is None and plan.spec.step_digest and self.floating_step is not None:
            result, spec = self.floating_step.check_start(effect, spec)
        if result is None and plan.step_hold is not None:
            result = plan.step_hold.check_start(effect, self._agent.state)
        result = result or self._start_on_port(effect, spec)
        if isinstance(result, StartDeferred | PortHeldByMember):
            self._deferred[effect] = result
        return ToMember(effect.member_id, result)

    def _start_on_port(self, effect: SpawnProcess, spec: AgentSpec) -> SpawnResult:
        name = to_member_id(effect.member_id)
        number = MemberName.parse(name).number
        launch = self._get_launch(spec, number)
        if self._agent.plan.spec.floating is not None and (refusal := self._check_term(number, launch.token)):
            return SpawnFailed(effect.incarnation, refusal)
        host = launch.host_name
        try:
            port = self._ports.choose(host, self._agent.rules.port_range) if launch.port is None else launch.port
        except OSError as error:
            return SpawnFailed(effect.incarnation, f"no port is available on {host}: {error.strerror or error}")
        # Before the port is tried, because the group may end in between.
        has_dying_children = self._processes.has_dying_children(name)
        if (
            launch.port is None
            or not self._env.ports.is_taken(host, port)
            or self._can_share(effect, spec, launch, port)
            or self._takes_over_gateway(effect, spec, launch, port)
        ):
            return self._spawn(effect, spec, launch, port)
        if has_dying_children:
            reason = f"waits for port {port}, while the children of its previous process end"
            return StartDeferred(effect.incarnation, reason, KILLED_GROUP_TIMEOUT_S, needs_polling=True)
        return self._on_taken_port(effect, host, port)

    def _spawn(self, effect: SpawnProcess, spec: AgentSpec, launch: LaunchSpec, port: int) -> SpawnResult:
        agent, name = self._agent, to_member_id(effect.member_id)
        tag = agent.tag_process(name, effect.incarnation, port)
        environment = add_xds_bootstrap(agent.environment, launch, agent.plan.xds_control_plane, name)
        environment = {**environment, SHUTDOWN_VARIABLE: f"{agent.rules.shutdown_deadline_s:g}"}
        if launch.has_notify_socket:
            try:
                environment = {**environment, **self._notifications.open_socket(tag, launch)}
            except OSError as error:
                return SpawnFailed(effect.incarnation, f"cannot open its notify socket: {error.strerror}")
        if cgroup := self._create_cgroup(name, launch, tag) if spec.has_limits else None:
            launch = replace(launch, control_group=str(cgroup))
        try:
            log = self._processes.logs.prepare(effect.member_id)
            watched = self._env.processes.spawn(launch, member=tag, port=port, environment=environment, log_path=log)
        except SpawnError as error:
            return SpawnFailed(effect.incarnation, str(error))
        self._processes.watch(effect.member_id, effect.incarnation, watched)
        self._processes.cgroups.track(watched.process.pid, cgroup)
        self._ports.hold(port, watched.process, agent.rules.port_range)
        return ProcessSpawned(effect.incarnation, watched.process, port)

    def _get_launch(self, spec: AgentSpec, number: int) -> LaunchSpec:
        if not launches_all_alike(spec):
            return build_launch_spec(spec, number)
        if self._common_launch is None or self._common_launch[0] is not spec:
            self._common_launch = spec, build_launch_spec(spec, number)
        return self._common_launch[1]

    def _create_cgroup(self, name: str, launch: LaunchSpec, tag: str) -> Path | None:
        limits = CgroupLimits.from_spec_values(launch.memory_limit_bytes, launch.cpu_limit)
        try:
            return self._processes.cgroups.create(limits, member=name, tag=tag)
        except OSError as error:
            self._agent.log.warning("%s runs without its limits: %s: %s", name, error.strerror, error.filename)
            return None

    def _check_term(self, number: int, token: int | None) -> str | None:
        """Return why a floating member must not start. Another host may run it already."""
        if token is None:
            return "it must not run on this host"
        from quaestor_actors.adapters.records.term_file import LeaseTermFile  # noqa: PLC0415 - seldom needed

        term, slot = LeaseTermFile(self._agent.state_path.parent), Slot(self._agent.plan.spec.agent_type, number)
        return term.find_objection(slot, token, now=self._env.boot_clock())

    # A port that is taken

    def _can_share(self, effect: SpawnProcess, spec: AgentSpec, launch: LaunchSpec, port: int) -> bool:
        """Return whether both processes of a member can listen on it, and the health check can tell them apart."""
        name = to_member_id(effect.member_id)
        other = self._processes.watched.get(to_successor_id(name) if name == effect.member_id else name)
        if other is None or not can_distinguish_processes(spec.probe, spec.environment):
            return False
        if not self._env.processes.listens_on(other.process, port):
            # Its sockets cannot be seen, so its own health check would fail, too.
            return False
        try:
            account = look_up_account(launch)
        except SpawnError:
            # The start itself reports that.
            return True
        return self._env.ports.can_be_shared(launch.host_name, port, uid=None if account is None else account.uid)

    def _takes_over_gateway(self, effect: SpawnProcess, spec: AgentSpec, launch: LaunchSpec, port: int) -> bool:
        """Return whether this is a gateway, and the same gateway has the port under its other name."""
        if not spec.arguments.startswith(COMMAND):
            return False
        holders = (MemberName.parse(each).agent for each in self._list_members_on(port, other_than=effect.member_id))
        is_same = any(may_hand_over(each, spec.agent_type, port) for each in holders)
        return is_same and self._env.ports.can_be_shared(launch.host_name, port)

    def _on_taken_port(self, effect: SpawnProcess, host: str, port: int) -> SpawnResult:
        name, incarnation, spec = effect.member_id, effect.incarnation, self._agent.plan.spec
        if member := next(self._list_members_on(port, other_than=name), None):
            return PortHeldByMember(incarnation, port, member)
        holder = self._env.ports.holder_of(port, host_name=host)
        if not spec.probe.kind.is_run_by_prober or spec.floating is not None or to_member_id(name) != name:
            # A floating member never adopts a foreign process: the host must know its start, and end it in time.
            return SpawnFailed(incarnation, f"port {port} is taken by {holder.text}")
        if holder.pid is None or (found := self._env.processes.watch_pid(holder.pid)) is None:
            return ForeignProcessFound(incarnation, None, port, holder.text)
        if self._env.processes.is_tagged(found.process, f"{self._agent.tag(name)} "):
            # It is this member, left by a cluster whose state file is lost.
            self._processes.watch(name, incarnation, found)
            self._processes.adopt_cgroup(found.process.pid)
            return ProcessSpawned(incarnation, found.process, port)
        self._processes.watch(name, incarnation, found, foreign=True)
        return ForeignProcessFound(incarnation, found.process, port, holder.text)

    def _list_members_on(self, port: int, *, other_than: str) -> Iterator[str]:
        """They may be of any agent."""
        for each in self._agent.state.all_processes:
            if each.port == port and each.member_id != other_than and each.has_process:
                yield to_member_id(each.member_id)
        for tag in self._env.processes.find_tagged(f"{self._agent.state_path.parent}/").values():
            found = re.fullmatch(rf"(.+)\.json (\1/[0-9]+) [0-9]+ {port}", tag)
            if found and found[2] != other_than:
                yield found[2]

    # Starts that wait

    def _await_orphans(self, effect: SpawnProcess, spec: AgentSpec) -> StartDeferred | None:
        name = effect.member_id
        if not spec.runs_each_member_once or name != to_member_id(name):
            return None
        if (orphan := self._orphans.end_for_start(name, spec.stop)) is None:
            return None
        waits = f"waits for the end of pid {orphan.pid}, a leftover of its previous process"
        return StartDeferred(effect.incarnation, waits, max(ORPHAN_KILL_DELAY_S, self._agent.rules.shutdown_deadline_s))

    def _await_value(self, effect: SpawnProcess, spec: AgentSpec) -> StartDeferred | None:
        if not (spec.member_values and spec.runs_each_member_once):
            return None
        state, rules = self._agent.state, self._agent.rules
        if (holder := self._agent.specs.find_holder_of_value(effect.member_id, spec, state)) is None:
            return None
        waits = f"waits for {holder.member_id}, which still uses the same item of `memberValues`"
        outdated = "" if state.configured.get(holder.member_id) in {None, holder.fingerprint} else holder.member_id
        return StartDeferred(effect.incarnation, waits, rules.drain_s + rules.shutdown_deadline_s, outdated)

    def retry_deferred(self) -> list[ToMember]:
        """Return the results that differ from the last try."""
        waiting, self._deferred, results = self._deferred, {}, []
        for effect, before in waiting.items():
            spec = self._agent.specs.choose_next(effect.member_id, self._agent.state)
            if not self._is_wanted(effect, spec):
                failed = SpawnFailed(effect.incarnation, f"not started while it {before.reason}")
                results.append(ToMember(effect.member_id, failed))
            elif isinstance(before, PortHeldByMember) and self._env.ports.is_taken(spec.host_name, before.port):
                self._deferred[effect] = before
            elif (result := self.start(effect)).event != before:
                results.append(result)
        if not results:
            if self.floating_step is not None:
                self.floating_step.drop_unneeded_claim()
            if any(isinstance(each, PortHeldByMember) or each.needs_polling for each in self._deferred.values()):
                self._agent.call_in(self._poll_ports, PORT_POLL_INTERVAL_S)
        return results

    def _poll_ports(self) -> None:
        # Each round of events ends with `retry_deferred`.
        self._agent.apply_events()

    def _is_wanted(self, effect: SpawnProcess, spec: AgentSpec) -> bool:
        member = self._agent.state.find_process(effect.member_id)
        if member is None or not member.is_start_deferred or member.incarnation != effect.incarnation:
            return False
        return member.fingerprint == compute_launch_fingerprints(spec).get(to_member_id(effect.member_id))


class Sockets:
    """Keeps the two processes of a member from taking a Unix socket from each other; see `core.member.socket_files`."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._before: dict[str, tuple[int, list[SocketFile]]] = {}
        """The incarnation and the sockets that each member had when its successor started."""

    def check_start(self, effect: SpawnProcess, spec: AgentSpec) -> SpawnFailed | None:
        """Refuse the start of a successor whose settings name a socket of the old process."""
        name = to_member_id(effect.member_id)
        if name == effect.member_id or (old := self._agent.state.members.get(name)) is None:
            return None
        files = self._find(old)
        if files and (path := find_named_socket(files, read_settings_text(spec))):
            return SpawnFailed(effect.incarnation, f"socket {path} cannot be shared", must_stop_first=True)
        self._before[name] = old.incarnation, [each for each in files if each.needs_care]
        return None

    def list_undecided(self) -> list[str]:
        """Return the members that `check_survivors` may still restart. Commands wait for them."""
        return [name for name in self._agent.state.successors if name in self._before and self._before[name][1]]

    def check_survivors(self, exits: Iterable[ToMember]) -> Iterator[ToMember]:
        """Ask to restart each process whose socket has gone with the other process of its member."""
        state = self._agent.state
        for ended in exits:
            name = to_member_id(ended.member_id)
            other = (state.successors if name == ended.member_id else state.members).get(name)
            incarnation, before = self._before.pop(name, (None, None))
            if other is None or other.state not in CHECKED_STATES or other.foreign or before == []:
                continue
            if path := find_lost_socket(before, self._find(other), is_old=other.incarnation == incarnation):
                reason = f"its socket {path} has gone with its other process; maxSurge: 0 avoids that"
                yield ToMember(other.member_id, ReplaceRequested(reason))

    def _find(self, member: Member) -> list[SocketFile]:
        if member.process is None:
            return []
        pid = member.process.pid
        return self._agent.env.processes.find_socket_files({pid: member.port}).get(pid, [])
