"""Prints the launcher's log lines about what happens in its cluster."""

from __future__ import annotations

import contextlib
import os
import shutil
import time
from collections import Counter

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.view import (
    ActorView,
    AgentView,
    HostView,
    LocationUpdateView,
    MemberView,
    RegistryView,
)
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.location import join_address
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    DisplayState,
    MemberState,
    StoreConnectionState,
)
from quaestor_actors.core.tree.readiness import list_service_members
from quaestor_actors.daemon.launcher.console import Console, ConsoleLine, TextConsole
from quaestor_actors.transport.running_clusters import format_command
from quaestor_actors.util.printable import escape_unprintable

_CLEAR_LINE = "\r\x1b[K"


class Narrator:
    """Prints a line for each change of a cluster that matters to its operator."""

    def __init__(self, spec: ClusterSpec, console: Console) -> None:
        """Create a narrator that prints a cluster's changes to a console."""
        self._console = console
        self._terminal = console.terminal if isinstance(console, TextConsole) else None
        self._cluster = spec.name
        self._printed: dict[str, tuple[str, int]] = {}
        """The last printed state and incarnation of each member."""
        self._registry_state = ""
        self._configured = spec.agents
        self._expected = set(list_service_members(spec.agents))
        self._counts: Counter[str] = Counter()
        """The number of expected members in each printed state."""
        self._is_complete = False
        self._has_given_hint = False
        self._agents: dict[str, AgentView] = {}
        self._members: dict[str, MemberView] = {}
        self._has_progress = False
        """Whether the terminal's last line is a progress line, which the next output replaces."""

    def say(self, text: str) -> None:
        """Print a line about the cluster as a whole."""
        self._print(EventKind.CLUSTER, self._cluster, "", text)

    def changed(self, change: TreeChanged) -> None:
        """Print the changes of members, agents and actors that matter to an operator."""
        for agent in change.agents:
            self._agents[agent.agent] = agent
            self._print_agent(agent)
        for member in change.members:
            self._members[member.member] = member
            self._print_member(member)
        for name in change.gone:
            self._count(name, -1)
            self._printed.pop(name, None)
            self._members.pop(name, None)
        for name in change.removed_agents:
            self._agents.pop(name, None)
        for location in change.locations:
            self._print_location(location)
        for actor in change.actors:
            self._print_actor(actor)
        for text in change.said:
            self.say(text)
        if change.registry is not None:
            self._print_registry(change.registry)
        for host in change.hosts:
            self._print_host(host)
        self._print_if_complete()

    def expect_members(self, spec: ClusterSpec) -> None:
        """Make the members of a specification those that must serve before the cluster counts as complete."""
        gone, come = list_unshared_agents(self._configured, spec.agents)
        self._configured = spec.agents
        for name in list_service_members(gone):
            self._count(name, -1)
            self._expected.remove(name)
        for name in list_service_members(come):
            self._expected.add(name)
            self._count(name, 1)

    def reloaded(self, spec: ClusterSpec, plan: ChangePlan) -> None:
        """Print what a newly loaded configuration changes, or why it was refused."""
        self.expect_members(spec)
        if plan.refusal is not None:
            refused = f"{plan.refusal}; everything continues as before"
            self._print(EventKind.CONFIGURATION, spec.name, "refused", refused)
        elif not plan.actions:
            same = "the new configuration means the same as the old one"
            self._print(EventKind.CONFIGURATION, spec.name, "", same)
        for action in plan.actions:
            self._print(EventKind.CONFIGURATION, spec.name, "", str(action), action=action.verb, subject=action.subject)

    def waiting(self, left_s: float) -> None:
        """Show in a progress line on the terminal which members the stopping cluster still waits for.

        Nothing is shown if the output is not a terminal, because the log already has a line for each change.
        """
        if self._terminal is None:
            return
        # Only a stop on a terminal needs these modules, and each actor would carry them.
        from quaestor_actors.operations.views.text import truncate  # noqa: PLC0415
        from quaestor_actors.operations.waiting.goals import find_shutdown_blockers, summarise_blocker_names  # noqa: PLC0415

        blockers = find_shutdown_blockers(self._members.values(), self._agents, time.time())
        if blockers:
            # A narrow terminal cuts the end.
            text = f"waiting for {summarise_blocker_names(blockers)}; Ctrl+C again kills members at once"
            text += f"; {blockers[0].next_step}" if blockers[0].next_step else ""
        else:
            text = f"{left_s:.0f} s left: waiting for the actors to end"
        # A character in the last column would wrap the line.
        self._show_progress(truncate(escape_unprintable(text), shutil.get_terminal_size().columns - 1))

    def _show_progress(self, text: str) -> None:
        """Replace the progress line on the terminal, or remove it if the text is empty."""
        if self._terminal is None or not (text or self._has_progress):
            return
        self._has_progress = bool(text)
        # A closed terminal must not end the launcher.
        with contextlib.suppress(OSError):
            self._terminal.write(f"{_CLEAR_LINE}{text}")
            self._terminal.flush()

    def _print_agent(self, agent: AgentView) -> None:
        if agent.waits_for:
            awaited = f"for {', '.join(agent.waits_for)}"
            self._print(EventKind.AGENT, agent.agent, AgentPhase.WAITING, awaited, agent=agent.agent)
        elif agent.phase in {AgentPhase.GAVE_UP, AgentPhase.DONE}:
            self._print(EventKind.AGENT, agent.agent, agent.phase, agent.reason, agent=agent.agent, reason=agent.reason)

    def _print_member(self, member: MemberView) -> None:
        before, incarnation = last = self._printed.get(member.member, (MemberState.PENDING, 0))
        state = AgentPhase.DONE if member.completed and member.job is None else member.display_state
        self._count(member.member, -1)
        self._printed[member.member] = now = (state, member.incarnation)
        self._count(member.member, 1)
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

    def _print_location(self, location: LocationUpdateView) -> None:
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

    def _count(self, name: str, change: int) -> None:
        if name in self._expected and name in self._printed:
            self._counts[self._printed[name][0]] += change

    def _print_if_complete(self) -> None:
        counts, expected = self._counts, len(self._expected)
        serving, done = counts[MemberState.SERVING], counts[AgentPhase.DONE]
        resting = counts[DisplayState.RESTING]
        complete = bool(expected) and serving + done + resting == expected
        if complete and not self._is_complete:
            base = runtime_directory.find_runtime_base_directory(os.environ)
            end = (
                "Ctrl+C stops"
                if self._terminal is not None
                else f"`{format_command('down', base, self._cluster)}` stops"
            )
            hint = f"; `{format_command('status', base, self._cluster)}` shows them, {end} them"
            hint = "" if self._has_given_hint else hint
            self._has_given_hint = True
            others = "the others rest or are done" if resting else "the work of the others is done"
            some = f"{serving} of {expected} members serve, {others if done else 'the others start on demand'}"
            self.say(f"{some if done or resting else f'all {serving} members serve'}{hint}")
        self._is_complete = complete

    def _print(self, kind: EventKind, who: str, state: str, text: str, **facts: object) -> None:
        self._show_progress("")
        facts = {"cluster": self._cluster, "kind": kind.value, **facts}
        self._console(ConsoleLine(subject=who, state=state, text=text, json_fields=facts))
