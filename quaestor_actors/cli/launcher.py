"""The launcher: it runs a cluster in the foreground, and prints what happens to it."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.view import ActorView, AgentView, HostView, LocationView, MemberView, RegistryView
from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.adapters.machine.standard_streams import open_missing_streams
from quaestor_actors.adapters.output.own_output import wrap_nonblocking
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli import handover
from quaestor_actors.cli.loaded_code import LoadedCode
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    MemberState,
    StoreConnectionState,
)
from quaestor_actors.daemon.launcher.command_socket import CommandSocket
from quaestor_actors.daemon.launcher.configuration_source import ConfigurationSource
from quaestor_actors.daemon.launcher.console import Console, ConsoleLine, TextConsole
from quaestor_actors.daemon.launcher.loop import LauncherCallbacks, LauncherLoop
from quaestor_actors.transport.running_clusters import format_command
from quaestor_actors.util import running_code

if TYPE_CHECKING:
    import socket

    from quaestor_actors.cli.terminal.progress_line import ProgressReporter


class Narrator:
    """Prints a line for each change of a cluster that matters to its operator."""

    def __init__(self, spec: ClusterSpec, console: Console) -> None:
        """Print the changes of this cluster to this console."""
        self._console = console
        self._terminal = console.terminal if isinstance(console, TextConsole) else None
        self._name = spec.name
        self._printed_states: dict[str, tuple[str, int]] = {}
        """The last printed state and incarnation of each member."""
        self._registry_state = ""
        self._expected_members = _list_member_names(spec)
        self._are_all_serving = False
        self._has_served = False
        self._agents: dict[str, AgentView] = {}
        self._members: dict[str, MemberView] = {}
        self._progress: ProgressReporter | None = None

    def say(self, text: str) -> None:
        """Print a line about the cluster as a whole."""
        self._print(EventKind.CLUSTER, self._name, "", text)

    def changed(self, change: TreeChanged) -> None:
        """Print a change, without the parts on which an operator cannot act."""
        for agent in change.agents:
            self._agents[agent.agent] = agent
            self._print_agent(agent)
        for member in change.members:
            self._members[member.member] = member
            self._print_member(member)
        for name in change.removed_members:
            self._printed_states.pop(name, None)
            self._members.pop(name, None)
        for location in change.locations:
            self._print_location(location)
        for actor in change.actors:
            self._print_actor(actor)
        for text in change.announcements:
            self.say(text)
        if change.registry is not None:
            self._print_registry(change.registry)
        for host in change.hosts:
            self._print_host(host)
        self._report_when_all_serve()

    def reloaded(self, spec: ClusterSpec, plan: ChangePlan) -> None:
        """Print the actions of a new configuration."""
        self._expected_members = _list_member_names(spec)
        if plan.refusal is not None:
            refused = f"{plan.refusal}; everything continues as before"
            self._print(EventKind.CONFIGURATION, spec.name, "refused", refused)
        elif not plan.actions:
            same = "the new configuration means the same as the old one"
            self._print(EventKind.CONFIGURATION, spec.name, "", same)
        for action in plan.actions:
            self._print(EventKind.CONFIGURATION, spec.name, "", str(action), action=action.verb, subject=action.subject)

    def waiting(self, left_s: float) -> None:
        """Show on a terminal which members delay the stop of the cluster; elsewhere the lines for changes suffice."""
        if self._terminal is None:
            return
        from quaestor_actors.cli.terminal.progress_line import ProgressReporter
        from quaestor_actors.operations.waiting.goals import find_shutdown_blockers, name_first_blocker

        self._progress = self._progress or ProgressReporter(self._terminal, updates_in_place=True)
        blockers = find_shutdown_blockers(self._members.values(), self._agents, time.time())
        # A closed terminal must not end the launcher.
        with contextlib.suppress(OSError):
            if blockers:
                # A narrow terminal cuts the end.
                change = f"waiting for {name_first_blocker(blockers)}; Ctrl+C again kills members at once"
                self._progress.show(change, next_step=blockers[0].next_step)
            else:
                self._progress.show("waiting for the actors to end", left_s=left_s)

    def _print_agent(self, agent: AgentView) -> None:
        if agent.waits_for:
            awaited = f"for {', '.join(agent.waits_for)}"
            self._print(EventKind.AGENT, agent.agent, "waiting", awaited, agent=agent.agent)
        elif agent.phase in {AgentPhase.GAVE_UP, AgentPhase.DONE}:
            self._print(EventKind.AGENT, agent.agent, agent.phase, agent.reason, agent=agent.agent, reason=agent.reason)

    def _print_member(self, member: MemberView) -> None:
        before, incarnation = last = self._printed_states.get(member.member, ("pending", 0))
        state = "done" if member.completed and member.job is None else member.display_state
        self._printed_states[member.member] = now = (state, member.incarnation)
        # The incarnation counts, too: a replaced member may serve again before any other state was seen.
        if now == last or member.state == MemberState.PENDING:
            return
        address = None if member.port is None else join_address(member.host, member.port)
        text = member.reason
        if state == MemberState.SERVING:
            # The line for `starting` had the reason, unless the member served at once.
            why = "" if before == MemberState.STARTING and incarnation == member.incarnation else f"; {member.reason}"
            text = f"{address or member.host}, pid {member.pid}{why}"
        self._print(
            EventKind.MEMBER,
            member.member,
            member.display_state,
            text,
            member=member.member,
            agent=member.agent,
            incarnation=member.incarnation,
            restarts=member.restarts,
            pid=member.pid,
            address=address,
            reason=member.reason,
        )

    def _print_location(self, location: LocationView) -> None:
        self._print(
            EventKind.LOCATION,
            "balancer",
            location.state,
            f"{location.service} at {location.address}: {location.detail}",
            service=location.service,
            address=location.address,
            reason=location.detail,
        )

    def _print_actor(self, actor: ActorView) -> None:
        is_over = actor.state in {ActorState.FAILED, ActorState.DONE}
        if is_over or (actor.restarts and actor.state == ActorState.RUNNING):
            self._print(
                EventKind.ACTOR,
                actor.name,
                actor.state,
                actor.reason if is_over else f"pid {actor.pid}; {actor.reason}",
                actor=actor.name,
                incarnation=actor.restarts + 1,
                restarts=actor.restarts,
                pid=actor.pid,
                reason=actor.reason,
            )

    def _print_registry(self, registry: RegistryView) -> None:
        # Its numbers change all the time, and every cluster begins with `connecting`.
        is_worth_printing = registry.state != StoreConnectionState.CONNECTING or registry.reason
        if registry.store == "memory" or registry.state == self._registry_state or not is_worth_printing:
            return
        self._registry_state = registry.state
        reason = f": {registry.reason}" if registry.reason else ""
        self._print(
            EventKind.REGISTRY,
            "registry",
            registry.state,
            f"{registry.store}{reason}",
            store=registry.store,
            reason=registry.reason or None,
        )

    def _print_host(self, host: HostView) -> None:
        self._print(
            EventKind.HOST,
            f"host {host.name}",
            host.state,
            host.reason,
            host=host.name,
            address=host.address,
            reason=host.reason,
        )

    def _report_when_all_serve(self) -> None:
        states = [self._printed_states.get(name, ("", 0))[0] for name in self._expected_members]
        serving, done = states.count("serving"), states.count("done")
        complete = bool(states) and serving + done == len(states)
        if complete and not self._are_all_serving:
            base = runtime_directory.find_base_directory(os.environ)
            end = (
                "Ctrl+C stops" if self._terminal is not None else f"`{format_command('down', base, self._name)}` stops"
            )
            hint = f"; `{format_command('status', base, self._name)}` shows them, {end} them"
            hint = "" if self._has_served else hint
            self._has_served = True
            all_of_them = f"{serving} of {len(states)} members serve, the work of the others is done"
            self.say(f"{all_of_them if done else f'all {serving} members serve'}{hint}")
        self._are_all_serving = complete

    def _print(self, kind: EventKind, who: str, state: str, text: str, **facts: object) -> None:
        if self._progress is not None:
            with contextlib.suppress(OSError):
                self._progress.clear()
        facts = {"cluster": self._name, "kind": kind.value, **facts}
        self._console(ConsoleLine(subject=who, state=state, text=text, facts=facts))


def _list_member_names(spec: ClusterSpec) -> list[str]:
    agents = [agent for agent in spec.agents if not agent.is_builtin_balancer and agent.job is None]
    return [name for agent in agents for name in agent.members]


def run_cluster(
    spec: ClusterSpec,
    *,
    environ: Mapping[str, str] | None = None,
    console: Console | None = None,
    source: ConfigurationSource | None = None,
    ready: Callable[[str], None] | None = None,
) -> int:
    """Run a cluster in the foreground until SIGTERM or SIGINT; return the exit code.

    Args:
        spec: the cluster's specification.
        environ: inherited by the members; default: the environment of this process.
        console: gets a line for each change; default: lines on standard error.
        source: reads a new specification after a file has changed, and at SIGHUP; default: the specification is fixed.
        ready: called once with the state, when all members serve or the longest start-up deadline is over.

    Raises:
        ConflictError: this cluster runs already.
        OperationError: the actor system cannot be started, or this machine refuses a system call that it needs.
    """
    open_missing_streams()
    require_system_calls()
    running_code.keep_package_copy()
    narrator = Narrator(spec, console or TextConsole(wrap_nonblocking(sys.stderr)))
    environ = os.environ if environ is None else environ
    launcher_loop = LauncherLoop(
        spec,
        environ=environ,
        callbacks=LauncherCallbacks(
            on_change=narrator.changed,
            print_line=narrator.say,
            on_reload=narrator.reloaded,
            on_waiting=narrator.waiting,
            on_ready=ready,
        ),
        source=source,
        command_socket=_create_control_socket(environ, spec.name),
    )
    return launcher_loop.run()


def _create_control_socket(environ: Mapping[str, str], cluster: str) -> CommandSocket:
    """Return the control socket through which commands arrive: see `cli.handover`."""
    if environ.get(handover.HANDOVER_VARIABLE) == handover.HANDOVER_OFF:
        return CommandSocket()
    code = LoadedCode()

    def serve(listener: socket.socket, first: socket.socket) -> None:
        # A command runs the installed code, as in its own process.
        running_code.release_package_copy()
        # The launcher itself needs neither this module nor the commands.
        from quaestor_actors.cli import command_server

        command_server.serve(listener, first, code, cluster=cluster)

    return CommandSocket(runtime_directory.find_base_directory(environ) / cluster / handover.SOCKET_NAME, serve)
