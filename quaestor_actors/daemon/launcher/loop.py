"""The launcher's main loop, which keeps the actor system and the root actor running until stopped.

The launcher is not an actor. It holds the cluster's lock, and is the Linux subreaper of all processes that it started.
The loop sleeps until a message of the root arrives, or until one of its `Callbacks` is due. If the root or Thespian's
admin crashes or hangs, the loop restarts both. Members keep running meanwhile, and the new actors adopt them. When the
cluster stops, the launcher itself ends any members that the actors should have stopped but did not.
"""

from __future__ import annotations

import select
import signal
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING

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
from quaestor_actors.daemon.launcher.abandoned_stores import AbandonedStores
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import DeployHooks, Deploys
from quaestor_actors.daemon.launcher.changes.secrets import SavedSecrets
from quaestor_actors.daemon.launcher.changes.source import NO_SOURCE, ConfigurationSource
from quaestor_actors.daemon.launcher.changes.trials import Trials
from quaestor_actors.daemon.launcher.command_socket import CommandSocket
from quaestor_actors.daemon.launcher.file_polls import FilePolls
from quaestor_actors.daemon.launcher.narrator import Narrator
from quaestor_actors.daemon.launcher.signals import SignalPipe, reap_orphans
from quaestor_actors.daemon.launcher.tree.actor_tree import ActorTree
from quaestor_actors.daemon.launcher.tree.run import TreeRunner
from quaestor_actors.daemon.launcher.tree.service_manager import ServiceManager
from quaestor_actors.daemon.launcher.tree.setup import Setup
from quaestor_actors.daemon.launcher.tree.shutdown import Shutdown
from quaestor_actors.daemon.root.child_plans import parse_supervisor_name
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport.actor_system import ReadableDescriptors

if TYPE_CHECKING:
    from quaestor_actors.daemon.launcher.hosts.services import HostServices

LAST_REPLY_DELAY_S = 0.5
"""How long a tree still runs before it moves to another address, to pass on the reply to that change."""
DISK_CHECK_INTERVAL_S = 3.0
"""No event tells that a disk is full."""


class Launcher:
    def __init__(
        self,
        spec: ClusterSpec,
        callbacks: Callbacks,
        *,
        environ: Mapping[str, str],
        narrator: Narrator,
        on_ready: Callable[[str], None] | None = None,
        source: ConfigurationSource | None = None,
        commands: CommandSocket | None = None,
    ) -> None:
        """The members inherit `environ`. `on_ready` gets the status once, when the start is complete."""
        self._callbacks, self._narrator, say = callbacks, narrator, narrator.say
        self._commands = commands or CommandSocket(callbacks)
        self._setup = setup = Setup(spec, environ, callbacks, say)
        self._trees = trees = TreeRunner(setup, callbacks, say)
        self._manager = manager = ServiceManager(environ, spec, callbacks, partial(trees.send, Ping()), on_ready)
        setup.hide_notify_socket()
        self._move_at: float | None = None

        places = setup.directories
        history = ConfigurationHistoryStore(places.logs / HISTORY_DIRECTORY_NAME, runtime=places.runtime)
        secrets = SavedSecrets(places.runtime, places.secrets, say)
        hooks = DeployHooks(
            send=self._send_change,
            say=say,
            record_refusal=setup.record_refusal,
            on_new_spec=self._on_new_spec,
            on_reload=manager.notify_reloading,
            on_no_change=self._end_reload,
            on_scaled=self._on_scaled,
        )
        self._deploys = deploys = Deploys(spec, source or NO_SOURCE, Trials(history, secrets, say), hooks, callbacks)
        self._hosts: HostServices | None = None

        self._abandoned = AbandonedStores(places.logs, places.agents, deploys, callbacks, say)
        self._shutdown = Shutdown(deploys, manager, narrator, callbacks, trees.send)
        self._polls = FilePolls((setup.files, self._commands, secrets, trees, deploys.watcher), callbacks)

    def run(self) -> int:
        """Return 0 after an orderly stop, and 1 if the cluster ended by itself or not all of it stopped in time.

        Raises:
            ConflictError: another launcher runs this cluster.
            OperationError: the actor system cannot be started.
        """
        self._setup.take_lock()
        try:
            # A signal that stops this process from now on must also end the members of a killed launcher.
            with SignalPipe() as signals:
                self._setup.prepare_launch(self._deploys)
                self._manager.begin_startup(self._deploys.spec)
                self._narrator.expect_members(self._deploys.spec)
                self._callbacks.watch(signals.fd, partial(self._on_signals, signals))
                self._callbacks.call_in(self._check_disks, 0)
                self._abandoned.start()
                self._on_signals(signals)
                while not self._run_tree() and not self._shutdown.is_overdue:
                    select.select([signals.fd], [], [], self._trees.count_failure())
                    self._on_signals(signals)
                have_members_ended = self._setup.clean_up(self._deploys)
                return 0 if have_members_ended and not self._shutdown.has_failed else 1
        finally:
            if self._hosts is not None:
                self._hosts.close()
            for part in self._deploys.queue, self._setup.etcd_access, self._commands, self._setup.files, self._polls:
                part.close()

    # The tree

    def _run_tree(self) -> bool:
        """Return True if the tree has stopped, and False if it is lost or must be replaced."""
        try:
            self._move_at = None
            self._setup.switch_endpoint(self._deploys)
            return self._follow(self._trees.start(self._deploys, is_stopping=self._shutdown.is_begun))
        except (OperationError, NotRunningError) as error:
            self._narrator.say(f"the tree did not start: {error}")
            return False
        finally:
            self._trees.end(graceful=self._shutdown.is_begun)

    def _follow(self, tree: ActorTree) -> bool:
        while self._move_at is None or time.monotonic() < self._move_at:
            match tree.wait():
                case TreeLost() as loss:
                    self._narrator.say(f"the {loss.part} {loss.how}: starting the tree again")
                    self._manager.handle(loss)
                    return False
                case ActorStopped():
                    return True
                case ActorReady(pid=pid):
                    if not self._trees.publish_root(pid, self._deploys.source.main_file):
                        return False
                    self._commands.listen()
                    self._manager.handle(RootMessageReceived())
                case ReadableDescriptors(fds=ready):
                    self._polls.end_rest()
                    self._callbacks.run_readable(ready)
                case None if self._shutdown.is_overdue:
                    self._narrator.say("the tree did not stop in time and is killed")
                    return False
                case message if message is not None:
                    self._polls.end_rest()
                    self._receive(message)
            self._callbacks.run_due()
        self._narrator.say("the list of hosts gives the actors another address: starting the tree again")
        self._end_reload()
        return False

    def _receive(self, message: object) -> None:
        self._deploys.receive(message)
        if self._hosts is not None:
            self._hosts.receive(message)
        match message:
            case MessageBatch():
                for each in message.messages:
                    self._receive(each)
            case TreeChanged():
                ended = map(parse_supervisor_name, message.removed_actors)
                self._deploys.forget_agents({name for name in ended if not self._setup.has_state_file(name)})
                self._narrator.changed(message)
                self._manager.on_tree_changed(message)
            case ClusterEnding():
                self._shutdown.on_cluster_ending(message)
            case SpecReloaded():
                self._narrator.reloaded(self._deploys.spec, message.plan)
                self._end_reload()
            case ForwardedRequest(request=LauncherRequest()):
                self._serve_hosts().answer(message.request, partial(self._reply, message))
            case Pong():
                self._manager.handle(RootMessageReceived())

    def _on_signals(self, signals: SignalPipe) -> None:
        numbers = signals.read()
        reap_orphans()
        stops = numbers & {signal.SIGTERM, signal.SIGINT}
        if signal.SIGHUP in numbers and signals.is_terminal_closed():
            stops.add(signal.SIGHUP)
        elif signal.SIGHUP in numbers:
            self._deploys.request_change(ChangeRequest(origin=ChangeOrigin.SIGNAL, by=find_user_name()))
        if stops:
            self._shutdown.on_signal(min(stops).name)

    def _check_disks(self) -> None:
        self._callbacks.call_in(self._check_disks, DISK_CHECK_INTERVAL_S)
        self._setup.files.check_disks()
        # Before the kernel's queue of these events is full.
        self._deploys.source.writers.read_events()

    # The configuration

    def _on_new_spec(self) -> None:
        self._setup.prepare_spec(self._deploys)
        if self._hosts is not None or self._deploys.running_spec.hosts:
            self._serve_hosts().on_new_spec()

    def _send_change(self, message: object) -> None:
        """Send a message to the root, unless it is a specification that only the next tree can run."""
        if isinstance(message, ApplyClusterSpec) and self._setup.needs_other_endpoint(self._deploys.running_spec):
            self._move_at = time.monotonic() + LAST_REPLY_DELAY_S
            if message.plan is not None:
                self._narrator.reloaded(message.spec, message.plan)
        else:
            self._trees.send(message)

    def _on_scaled(self, by: str, plan: ChangePlan) -> None:
        self._narrator.say(f"scaled by {by}")
        self._narrator.reloaded(self._deploys.spec, plan)
        self._end_reload()

    def _end_reload(self) -> None:
        self._manager.notify_reloaded(self._deploys.spec)

    # The hosts

    def _serve_hosts(self) -> HostServices:
        if self._hosts is None:
            from quaestor_actors.daemon.launcher.hosts.services import HostServices  # noqa: PLC0415 - seldom needed

            self._hosts = HostServices(
                self._setup, self._deploys, self._callbacks, self._trees.send, self._narrator.say
            )
        return self._hosts

    def _reply(self, message: ForwardedRequest, reply: MaintenanceReply) -> None:
        self._trees.send(ForwardedReply(reply=reply, reply_to=message.reply_to))
