"""The launcher's main loop, which keeps the actor system and the root actor running until stopped.

The launcher is not an actor. It holds the cluster's lock, and is the Linux subreaper of all processes that it started.
The loop sleeps until a signal or a message arrives, or until the actor system's administrator or the root actor ends.
If either of them crashes or hangs, the loop restarts both. Members keep running meanwhile, and the new actors adopt
them. When the cluster stops, the launcher itself ends any members that the actors should have stopped but did not.
"""

from __future__ import annotations

import select
import signal
import time
from collections.abc import Callable, Mapping
from enum import StrEnum

from quaestor_actors.actors.messages.hosts import ForwardedReply, ForwardedRequest, LauncherRequest, MaintenanceReply
from quaestor_actors.actors.messages.launcher import (
    ApplyClusterSpec,
    ClusterEnding,
    Ping,
    Pong,
    SpecReloaded,
    TreeChanged,
)
from quaestor_actors.actors.messages.supervision import ActorReady, ActorStopped, MessageBatch
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.adapters.records.history import HISTORY_DIRECTORY_NAME, ConfigurationHistoryStore
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree.readiness import RootMessageReceived, TreeLost
from quaestor_actors.daemon.launcher.changes import ConfigurationTracker
from quaestor_actors.daemon.launcher.command_socket import CommandSocket
from quaestor_actors.daemon.launcher.configuration_source import NO_SOURCE, ConfigurationSource
from quaestor_actors.daemon.launcher.deploys import DeployManager, DeployManagerCallbacks
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.file_polls import FilePolls
from quaestor_actors.daemon.launcher.host_setup import HostSetup
from quaestor_actors.daemon.launcher.narrator import Narrator
from quaestor_actors.daemon.launcher.root_watch import TreeWatch
from quaestor_actors.daemon.launcher.saved_secrets import SavedSecrets
from quaestor_actors.daemon.launcher.service_manager import ServiceManagerNotifier
from quaestor_actors.daemon.launcher.signals import LauncherTerminal, SignalPipe, reap_orphans
from quaestor_actors.daemon.launcher.stop_state import ClusterShutdownState
from quaestor_actors.daemon.launcher.tree_run import TreeRunner
from quaestor_actors.daemon.root.child_plans import parse_supervisor_name
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport.actor_system import ReadableDescriptors

LAST_REPLY_DELAY_S = 0.5
"""The seconds that a tree still runs before it moves to another address, to pass on the reply to that change."""


class TreeEndReason(StrEnum):
    """The reason why a run of the actor tree ended, either an orderly stop or a failure."""

    STOPPED = "stopped"
    LOST = "lost"


class LauncherLoop:
    """The launcher's main loop, which runs one cluster until SIGTERM or SIGINT.

    `run` blocks and returns the exit code.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        *,
        environ: Mapping[str, str],
        narrator: Narrator,
        on_ready: Callable[[str], None] | None = None,
        source: ConfigurationSource | None = None,
        command_socket: CommandSocket | None = None,
    ) -> None:
        """Create the launcher's components and connect them to each other.

        Args:
            spec: the specification of the cluster.
            environ: the environment that the members inherit.
            narrator: reports what happens.
            on_ready: called once with the status, when the start is complete.
            source: the configuration files from which changes come.
            command_socket: the socket through which commands come; None: each command runs in its own process.
        """
        self._narrator = narrator
        self._command_socket = command_socket or CommandSocket()
        self._host_setup = host = HostSetup(spec, environ, narrator.say)
        self._tree_runner = trees = TreeRunner(host, narrator.say)
        self._service_manager = manager = ServiceManagerNotifier(
            environ, spec, lambda: trees.send_to_root(Ping()), on_ready=on_ready
        )
        host.remove_systemd_notify_variables()
        places = host.directories
        history = ConfigurationHistoryStore(places.logs / HISTORY_DIRECTORY_NAME, runtime=places.runtime)
        secrets = SavedSecrets(places.runtime, places.persistent_secrets, narrator.say)
        changes = ConfigurationTracker(history, secrets, narrator.say)
        deploy_callbacks = DeployManagerCallbacks(
            send_to_root=self._send_deploy_message,
            print_line=narrator.say,
            prepare_host_for_new_config=self._prepare_for_new_spec,
            record_refusal=host.record_config_refusal,
            on_reload_begun=manager.notify_reloading,
            on_reload_without_change=lambda: manager.notify_reloaded(deploys.spec),
            on_scaled=self._report_scaling,
        )
        deploys: DeployManager = DeployManager(spec, source or NO_SOURCE, changes, deploy_callbacks)
        self._deploys = deploys
        self._stop_state = ClusterShutdownState(deploys, manager, narrator, trees.send_to_root)
        self._terminal = LauncherTerminal()
        self._move_tree_at: float | None = None
        self._has_host_services = False
        self._event_sources: list[EventSource] = [
            *(host.runtime_files, self._command_socket, host.etcd_access, secrets, changes, trees, manager),
            *(deploys.watcher, deploys.queue, deploys, self._stop_state),
        ]
        """The launcher's components that have descriptors, timers or files.

        They are woken in this order, and closed in the reverse one.
        """
        self._event_sources.insert(0, FilePolls(self._event_sources))

    def run(self) -> int:
        """Run the cluster until it stops, and return the launcher's exit code.

        The code is 0 after an orderly stop, and 1 if the cluster ended by itself or not all of it stopped in time.

        Raises:
            ConflictError: another launcher runs this cluster.
            OperationError: the actor system cannot be started.
        """
        self._host_setup.acquire_launcher_lock(self._deploys.spec.name)
        try:
            # A signal that stops this process from now on must also end the members of a killed launcher.
            with SignalPipe() as pipe:
                self._host_setup.prepare_launch(self._deploys)
                self._service_manager.begin_startup(self._deploys.spec)
                self._narrator.expect_members(self._deploys.spec)
                self._handle_signals(pipe)
                while self._run_tree(pipe) is TreeEndReason.LOST and not self._stop_state.is_overdue:
                    select.select([pipe.fd], [], [], self._tree_runner.record_tree_failure())
                    self._handle_signals(pipe)
                have_members_ended = self._host_setup.clean_up(self._deploys)
                return 0 if have_members_ended and not self._stop_state.has_failed else 1
        finally:
            for source in reversed(self._event_sources):
                source.close()

    def _run_tree(self, pipe: SignalPipe) -> TreeEndReason:
        try:
            self._move_tree_at = None
            self._host_setup.switch_endpoint_if_needed(self._deploys)
            watch = self._tree_runner.start(self._deploys, is_stopping=self._stop_state.is_stopping)
            return self._handle_events(watch, pipe)
        except (OperationError, NotRunningError) as error:
            self._narrator.say(f"the tree did not start: {error}")
            return TreeEndReason.LOST
        finally:
            self._tree_runner.end(graceful=self._stop_state.is_stopping)

    def _handle_events(self, watch: TreeWatch, pipe: SignalPipe) -> TreeEndReason:
        """Handle events until the actor tree has stopped or must be replaced, and return which happened."""
        while self._move_tree_at is None or time.monotonic() < self._move_tree_at:
            match watch.wait_for_event(self._event_sources, signal_fd=pipe.fd):
                case TreeLost() as loss:
                    self._narrator.say(f"the {loss.part} {loss.how}: starting the tree again")
                    self._service_manager.handle_event(loss)
                    return TreeEndReason.LOST
                case ActorStopped():
                    return TreeEndReason.STOPPED
                case ActorReady(pid=pid):
                    if not self._tree_runner.publish_root(pid, self._deploys.source.main_file):
                        return TreeEndReason.LOST
                    self._command_socket.ensure_listening()
                    self._service_manager.handle_event(RootMessageReceived())
                case ReadableDescriptors(fds=ready):
                    self._handle_readable(ready, pipe)
                case None if self._stop_state.is_overdue:
                    self._narrator.say("the tree did not stop in time and is killed")
                    return TreeEndReason.LOST
                case None:
                    self._tick()
                case message:
                    self._handle_message(message)
        self._narrator.say("the list of hosts gives the actors another address: starting the tree again")
        self._service_manager.notify_reloaded(self._deploys.spec)
        return TreeEndReason.LOST

    def _prepare_for_new_spec(self) -> None:
        self._host_setup.prepare_host_for_spec(self._deploys)
        if self._deploys.running_spec.hosts:
            self._add_host_services()

    def _report_scaling(self, by: str, plan: ChangePlan) -> None:
        self._narrator.say(f"scaled by {by}")
        self._narrator.reloaded(self._deploys.spec, plan)
        self._service_manager.notify_reloaded(self._deploys.spec)

    def _add_host_services(self) -> None:
        if self._has_host_services:
            return
        from quaestor_actors.daemon.launcher.host_services import create_host_services  # noqa: PLC0415 - seldom needed

        self._has_host_services = True
        self._event_sources += create_host_services(
            self._host_setup, self._deploys, self._tree_runner.send_to_root, self._narrator.say
        )

    def _send_deploy_message(self, message: object) -> None:
        """Send a message to the root, unless it is a specification that only the next tree can run."""
        if isinstance(message, ApplyClusterSpec) and self._host_setup.needs_other_endpoint(self._deploys.running_spec):
            self._move_tree_at = time.monotonic() + LAST_REPLY_DELAY_S
            if message.plan is not None:
                self._narrator.reloaded(message.spec, message.plan)
        else:
            self._tree_runner.send_to_root(message)

    def _handle_readable(self, ready: tuple[int, ...], pipe: SignalPipe) -> None:
        for source in self._event_sources:
            source.handle_readable(ready)
        self._handle_signals(pipe)

    def _handle_signals(self, pipe: SignalPipe) -> None:
        """Turn the signals that have arrived into a stop or a change, and reap the orphans that have ended."""
        numbers = pipe.read()
        reap_orphans()
        stop_signals = numbers & {signal.SIGTERM, signal.SIGINT}
        if signal.SIGHUP in numbers and self._terminal.is_closed():
            stop_signals.add(signal.SIGHUP)
        elif signal.SIGHUP in numbers:
            self._deploys.request_change(ChangeRequest(origin=ChangeOrigin.SIGNAL, by=find_user_name()))
        if stop_signals:
            self._stop_state.handle_stop_signal(min(stop_signals).name)

    def _tick(self) -> None:
        for source in self._event_sources:
            source.tick()

    def _handle_message(self, message: object) -> None:
        for source in self._event_sources:
            source.handle_message(message)
        match message:
            case MessageBatch(messages=changes):
                for change in changes:
                    self._handle_message(change)
            case TreeChanged():
                ended = map(parse_supervisor_name, message.removed_actors)
                self._deploys.forget_removed_agents(
                    {name for name in ended if not self._host_setup.has_state_file(name)}
                )
                self._narrator.changed(message)
                self._service_manager.handle_tree_change(message)
            case ClusterEnding():
                self._stop_state.handle_cluster_ending(message)
            case SpecReloaded():
                self._narrator.reloaded(self._deploys.spec, message.plan)
                self._service_manager.notify_reloaded(self._deploys.spec)
            case ForwardedRequest(request=LauncherRequest()):
                self._dispatch_request(message)
            case Pong():
                self._service_manager.handle_event(RootMessageReceived())

    def _dispatch_request(self, message: ForwardedRequest) -> None:
        def reply(answer: MaintenanceReply) -> None:
            self._tree_runner.send_to_root(ForwardedReply(reply=answer, reply_to=message.reply_to))

        self._add_host_services()
        for source in self._event_sources:
            source.handle_request(message.request, reply)
