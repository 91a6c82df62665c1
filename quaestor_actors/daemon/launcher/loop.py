"""The launcher's loop: starts the actor system and the root actor, and keeps both running until it is told to stop.

It is no actor. It holds the cluster's lock, and is the subreaper of all processes that it started. It sleeps until a
signal or a message comes, or one of the two processes ends. It replaces both when one ends unexpectedly or does not
answer any more. Members keep running meanwhile, and the new tree adopts them. Members that must end with the cluster
end with it, even if the tree fails to end them.
"""

from __future__ import annotations

import gc
import os
import select
import signal
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import StrEnum

from quaestor_actors.actors.messages.launcher import (
    AgentScaled,
    ClusterEnding,
    Ping,
    Pong,
    SpecReloaded,
    StartRoot,
    TreeChanged,
)
from quaestor_actors.actors.messages.supervision import ActorCrashed, ActorIdentity, ActorReady, ActorStopped, StopActor
from quaestor_actors.adapters.machine import disk_errors, systemd
from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.records import (
    kept_secrets,
    process_locks,
    refused_configuration,
    runtime_directory,
    store_file,
)
from quaestor_actors.adapters.records.process_locks import ProcessRole
from quaestor_actors.adapters.records.runtime_directory import LauncherLock
from quaestor_actors.core.changes import plan
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.diagnosis.problems import build_kill_command, describe_leftover_members
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.restart import Backoff
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree import readiness
from quaestor_actors.daemon.launcher import scale_file, stop_file
from quaestor_actors.daemon.launcher.actor_tree import ActorTree, kill_and_wait, start_tree
from quaestor_actors.daemon.launcher.admin_record import AdminRecord
from quaestor_actors.daemon.launcher.changes import ChangeRequest, ConfigurationTracker
from quaestor_actors.daemon.launcher.command_socket import CommandSocket
from quaestor_actors.daemon.launcher.configuration_source import ConfigurationSource
from quaestor_actors.daemon.launcher.deploys import DeployCallbacks, DeployManager
from quaestor_actors.daemon.launcher.etcd_access import EtcdAccessServer
from quaestor_actors.daemon.launcher.etcd_certificates import write_etcd_certificates
from quaestor_actors.daemon.launcher.leftover_members import (
    end_members_after_tree,
    find_live_members,
    find_unconfigured_members,
)
from quaestor_actors.daemon.launcher.listening_ports import check_ports
from quaestor_actors.daemon.launcher.member_limits import MemberLimits
from quaestor_actors.daemon.launcher.root_watch import AdminLivenessWatch, RootLivenessWatch, find_first_failure
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.daemon.launcher.service_manager import ServiceManager
from quaestor_actors.daemon.launcher.signals import SignalPipe, Terminal, reap_orphans
from quaestor_actors.daemon.launcher.system_log import SystemLog
from quaestor_actors.daemon.root.child_plans import preload_actor_modules
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.transport import settings
from quaestor_actors.transport.actor_system import ReadyFds
from quaestor_actors.transport.cookie import is_torn
from quaestor_actors.transport.host_endpoint import COOKIE_FILE_NAME, build_host_endpoint
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

STOP_MARGIN_S = 15.0
"""The tree's time to stop, beyond the members' own deadline and the time that it needs for their number."""
LEFTOVER_DEADLINE_S = 10.0
"""The time in which the balancer of a killed launcher releases its port, also on a very busy machine."""
TREE_LOSS_PERIOD_S = 60.0
MAX_IMMEDIATE_RESTARTS = 5
"""The number of times within the period that a lost tree is replaced at once; later the delays grow.

There is no limit: no process is above the launcher, and members without a supervisor are the worst that can happen.
"""
BACKOFF = Backoff(cap_s=5.0)
STOP_SIGNALS = frozenset({signal.SIGTERM, signal.SIGINT})


@dataclass(frozen=True, slots=True, kw_only=True)
class LauncherCallbacks:
    """The functions with which the launcher reports to its user. It calls them in its own thread."""

    on_change: Callable[[TreeChanged], None]
    print_line: Callable[[str], None]
    """The function that gets each line for the log."""
    on_reload: Callable[[ClusterSpec, ChangePlan], None]
    on_waiting: Callable[[float], None]
    """The function that periodically gets the seconds until the launcher gives up, while the cluster stops."""
    on_ready: Callable[[str], None] | None = None
    """The function that gets the status once, when the start is complete; None: no caller waits for it."""


class TreeEnd(StrEnum):
    """Why a tree ended."""

    STOPPED = "stopped"
    LOST = "lost"


class LauncherLoop:
    """Runs one cluster until SIGTERM or SIGINT; `run` blocks and returns the exit code."""

    def __init__(
        self,
        spec: ClusterSpec,
        *,
        environ: Mapping[str, str],
        callbacks: LauncherCallbacks,
        source: ConfigurationSource | None = None,
        command_socket: CommandSocket | None = None,
    ) -> None:
        """Take the cluster to run.

        Args:
            spec: the specification of the cluster.
            environ: the environment that the members inherit.
            callbacks: the functions that report what happens.
            source: the configuration files from which changes come.
            command_socket: the socket through which commands come; None: each command runs in its own process.
        """
        self._environ = dict(environ)
        self._endpoint = build_host_endpoint(spec)
        self._callbacks = callbacks
        self._print_line = callbacks.print_line
        self._service_manager = ServiceManager(environ, spec, self._ping_root, on_ready=callbacks.on_ready)
        for name in systemd.NOTIFY_VARIABLES:
            self._environ.pop(name, None)
            # Actors inherit this process's own environment, and run commands that check members.
            os.environ.pop(name, None)
        self._terminal = Terminal()
        self._tree: ActorTree | None = None
        self._root_watch: RootLivenessWatch | None = None
        self._has_failed = False
        base_directory = runtime_directory.find_base_directory(environ)
        self._directory = base_directory / spec.name
        self._agents_directory = self._directory / "agents"
        self._log_directory = runtime_directory.find_default_log_directory(environ, spec.name)
        self._log_path = self._log_directory / f"system{environ.get('QUAESTOR_LOGFILE_SUFFIX', '')}.log"
        self._log: SystemLog | None = None
        lasting = kept_secrets.find_persistent_directory(environ, self._log_directory)
        changes = ConfigurationTracker(
            self._log_directory, self._print_line, runtime=self._directory, persistent_directory=lasting
        )
        outputs = DeployCallbacks(
            send_to_root=self._send_to_root,
            print_line=self._print_line,
            prepare_spec=self._prepare_for_spec,
            record_refusal=self._record_refusal,
            on_reload_begun=self._service_manager.notify_reloading,
            on_unchanged=lambda: self._service_manager.notify_reloaded(self._deploys.spec),
        )
        self._deploys = DeployManager(spec, source, changes, outputs)
        self._directories = (base_directory, self._directory, self._agents_directory)
        self._other_directories = [each / spec.name for each in runtime_directory.list_other_base_directories(environ)]
        self._stop_deadline: float | None = None
        self._has_received_stop_signal = False
        """Whether a signal has asked for the stop, so that the next one kills the members at once."""
        self._incarnation = 0
        self._admin_record = AdminRecord(self._directory)
        self._limits = MemberLimits(self._agents_directory, self._print_line)
        self._command_socket = command_socket or CommandSocket()
        self._etcd_access = EtcdAccessServer(self._directory, self._environ, self._print_line)

    @property
    def _spec(self) -> ClusterSpec:
        return self._deploys.running_spec

    def run(self) -> int:
        """Run the cluster; return 0 after an orderly stop, 1 if it ended by itself or not all of it stopped in time.

        Raises:
            ConflictError: another launcher runs this cluster.
            OperationError: the actor system cannot be started.
        """
        for directory in self._other_directories:
            if (launcher := runtime_directory.find_launcher_pid(directory)) is not None:
                raise ConflictError(
                    f"the cluster {self._spec.name!r} is running already (launcher pid {launcher}, {directory}): stop "
                    "it with `quaestor down`, or give the new one another clusterConfig.name or QUAESTOR_RUNTIME_DIR"
                )
        for subdirectory in self._directories:
            runtime_directory.make_private_directory(subdirectory)
        if not disk_errors.is_blocked_by_disk(self._log_directory):
            with suppress(UnresponsiveError):
                bounded.write_with_timeout(
                    self._log_directory, runtime_directory.make_private_directory, self._log_directory
                )
        lock = LauncherLock(self._directory, self._spec.name)
        self._runtime_files = RuntimeFiles(
            self._directory, self._print_line, directories=self._directories, logs=self._log_directory, lock=lock
        )
        try:
            # A signal that stops this process from now on must also end the members of a killed launcher.
            with SignalPipe() as signals:
                running = {MemberName.parse(name).agent for name in find_live_members(self._agents_directory).values()}
                self._deploys.choose_start_spec(running)
                try:
                    self._prepare_launch()
                except (ConflictError, OperationError):
                    self._deploys.changes.withdraw_launch()
                    raise
                self._deploys.edit_specs(scale_file.load_scaling(self._directory))
                self._record_refusal(self._deploys.files.refusal)
                self._process_signals(signals.read())
                return self._run_trees(signals)
        finally:
            self._deploys.stop()
            self._command_socket.close()
            self._etcd_access.close()
            lock.release()

    def _prepare_launch(self) -> None:
        makes_cookie = self._endpoint.creates_cookie
        cookie = self._endpoint.obtain_cookie(self._directory)
        self._environ.pop(COOKIE_VARIABLE, None)
        self._etcd_access.cookie = cookie
        if makes_cookie:
            self._runtime_files.add(COOKIE_FILE_NAME, cookie, is_damaged=is_torn)
        if self._endpoint.peers:
            self._runtime_files.add(runtime_directory.COOKIE_COPY_NAME, cookie)
        settings.configure(
            cookie=cookie,
            title=f"quaestor: {self._spec.name}",
            log_path=self._log_path,
            pid_path=self._directory / runtime_directory.ADMIN_PID_NAME,
            # The supervisors of members must survive a killed launcher. Without members, nothing may be left of it.
            outlives_launcher=any(not agent.is_builtin_balancer for agent in self._spec.agents)
            or bool(self._spec.actors),
            sign_in=self._admin_record.register_as_admin,
            interface=self._endpoint.interface,
        )
        adopt_orphans()
        timeout_s = LEFTOVER_DEADLINE_S if self._kill_leftover_system() else 0.0
        configured = {each.agent_type for each in (*self._spec.agents, *self._deploys.removed_agents)}
        for name, pid in find_unconfigured_members(configured, self._agents_directory).items():
            to_end = build_kill_command([pid])
            self._print_line(f"{name} keeps running, but its agent is no longer configured; to stop it: {to_end}")
        check_ports(self._spec, self._endpoint, timeout_s)

    def _kill_leftover_system(self) -> bool:
        """End the actor system that a killed launcher left behind; the new tree adopts its members."""
        process = runtime_directory.find_running_admin(self._directory)
        leftover = None if process is None else processes.watch(process)
        if (
            leftover is None
            and (marked := process_locks.find_lock_holder(ProcessRole.ACTOR_SYSTEM, self._directory)) is not None
        ):
            # The directory was removed after the launcher had been killed.
            leftover = processes.watch(marked)
        if leftover is None:
            return False
        self._print_line(
            f"adopting the members of a launcher that was killed (actor system pid {leftover.process.pid})"
        )
        kill_and_wait(leftover)
        return True

    def _run_trees(self, signals: SignalPipe) -> int:
        """Run one tree after the other, until one stops gracefully."""
        lost: list[float] = []
        while self._try_run_tree(signals) is TreeEnd.LOST:
            now = time.monotonic()
            if self._stop_deadline is not None and now >= self._stop_deadline:
                break
            lost = [*(at for at in lost if at > now - TREE_LOSS_PERIOD_S), now]
            self._sleep_until_signal(BACKOFF.compute_delay_s(len(lost) - MAX_IMMEDIATE_RESTARTS), signals)
        self._runtime_files.remove(scale_file.FILE_NAME)
        self._runtime_files.remove(runtime_directory.LOGS_ERROR_NAME)
        ending = replace(self._spec, agents=(*self._spec.agents, *self._deploys.removed_agents))
        left = end_members_after_tree(ending, self._agents_directory, print_line=self._print_line)
        self._limits.clean_up()
        survivors = find_live_members(self._agents_directory)
        if not survivors:
            self._runtime_files.remove(stop_file.FILE_NAME)
        self._print_line(
            f"stopped; {describe_leftover_members(survivors, self._spec.name)}" if survivors else "stopped"
        )
        return 1 if self._has_failed or left else 0

    def _sleep_until_signal(self, delay_s: float, signals: SignalPipe) -> None:
        ready, _, _ = select.select([signals.fd], [], [], delay_s)
        if ready:
            self._process_signals(signals.read())

    def _try_run_tree(self, signals: SignalPipe) -> TreeEnd:
        try:
            return self._run_tree(signals)
        except (OperationError, NotRunningError) as error:
            self._print_line(f"the tree did not start: {error}")
            return TreeEnd.LOST

    def _run_tree(self, signals: SignalPipe) -> TreeEnd:
        self._incarnation += 1
        gc.disable()
        preload_actor_modules(self._spec)
        # Every actor shares the objects that exist now. In the actors the collector need not touch them.
        gc.collect()
        gc.freeze()
        gc.enable()
        self._runtime_files.restore_if_due()
        port, endpoint = self._endpoint.choose_admin_port(), self._endpoint
        tree = start_tree(self._admin_record, port, peers=endpoint.peers, host=endpoint.name, logs=self._log_directory)
        self._tree = tree
        self._deploys.reset_for_new_root()
        self._log = SystemLog(self._log_path, tree.admin_process, self._print_line)
        try:
            self._runtime_files.add(
                runtime_directory.ADMIN_PID_NAME, runtime_directory.serialize_admin_process(tree.admin_process)
            )
            tree.start_root(self._build_start_message(), *([] if self._stop_deadline is None else [StopActor()]))
            return self._watch_tree(signals, tree, port)
        finally:
            self._tree = None
            self._runtime_files.remove(runtime_directory.SYSTEM_FILE_NAME)
            tree.end(graceful=self._stop_deadline is not None)
            self._runtime_files.remove(runtime_directory.ADMIN_PID_NAME)
            reap_orphans()
            self._log.close()
            tree.connection.close()

    def _build_start_message(self) -> StartRoot:
        return StartRoot(
            identity=ActorIdentity(cluster=self._spec.name, name="root", incarnation=self._incarnation),
            spec=self._deploys.spec,
            environment=tuple(sorted(self._environ.items())),
            state_directory=self._agents_directory,
            log_directory=self._log_directory,
            removed_agents=self._deploys.removed_agents,
            change=self._deploys.changes.change,
            configuration=self._deploys.changes.view,
        )

    def _watch_tree(self, signals: SignalPipe, tree: ActorTree, port: int) -> TreeEnd:
        """Sleep and handle events, until the tree has stopped, or must be replaced."""
        root_watch = RootLivenessWatch(
            tree.root_process, agents=len(self._spec.agents), send_ping=lambda: tree.send_without_waiting(Ping())
        )
        self._root_watch = root_watch
        watches = {"root actor": root_watch, "actor system": AdminLivenessWatch(tree)}
        while (failure := find_first_failure(watches)) is None:
            fds = (signals.fd, *tree.fds, *self._deploys.fds, *self._command_socket.fds, *self._etcd_access.fds)
            match tree.connection.receive(self._compute_wait_timeout_s(), watch_fds=fds):
                case ReadyFds(fds=ready):
                    if ended := tree.find_ended_process(ready):
                        self._report_loss("ended unexpectedly", what=ended)
                        return TreeEnd.LOST
                    self._command_socket.handle_readable(ready)
                    self._etcd_access.handle_readable(ready)
                    self._deploys.apply_finished_reads()
                    self._handle_signals(signals.read(), tree)
                case ActorReady(pid=pid):
                    root_watch.record_message()
                    if not tree.rewatch_root(pid):
                        return TreeEnd.LOST
                    record = self._endpoint.build_system_record(
                        port,
                        tree.root_address,
                        configuration=self._deploys.files.leading_file,
                        logs=self._log_directory,
                    )
                    self._runtime_files.publish(record)
                    self._command_socket.ensure_listening()
                    self._service_manager.handle_event(readiness.RootAnswered())
                case ActorCrashed(reason=reason):
                    root_watch.record_crash(reason)
                case ActorStopped():
                    return TreeEnd.STOPPED
                case None:
                    if self._stop_deadline is not None and time.monotonic() >= self._stop_deadline:
                        self._print_line("the tree did not stop in time and is killed")
                        return TreeEnd.LOST
                    self._tick()
                case message:
                    root_watch.record_message()
                    self._handle_message(message)
        what, how = failure
        self._report_loss(how, what=what)
        return TreeEnd.LOST

    def _report_loss(self, how: str, *, what: str) -> None:
        """Report why the launcher replaces the tree."""
        self._print_line(f"the {what} {how}: starting the tree again")
        self._service_manager.handle_event(readiness.TreeLost(what=what, how=how))

    def _handle_message(self, message: object) -> None:
        self._deploys.handle(message)
        match message:
            case TreeChanged():
                self._callbacks.on_change(message)
                self._service_manager.handle_change(message)
            case ClusterEnding():
                self._handle_cluster_ending(message)
            case SpecReloaded():
                self._callbacks.on_reload(self._deploys.spec, message.plan)
                self._service_manager.notify_reloaded(self._deploys.spec)
            case AgentScaled():
                self._handle_scaled(message)
            case Pong():
                self._service_manager.handle_event(readiness.RootAnswered())

    def _handle_cluster_ending(self, message: ClusterEnding) -> None:
        self._has_failed = self._has_failed or message.has_failed
        if message.with_members:
            self._deploys.edit_specs(plan.with_all_members_killed)
        self._print_line(message.reason)
        self._begin_to_stop(message.reason)
        if message.force:
            self._stop_deadline = time.monotonic() + STOP_MARGIN_S + readiness.compute_tree_stop_s(self._spec)

    def _handle_scaled(self, message: AgentScaled) -> None:
        self._print_line(f"scaled by {message.by or 'hand'}")
        self._callbacks.on_reload(message.after, message.plan)
        self._service_manager.notify_reloaded(message.after)

    def _prepare_for_spec(self) -> None:
        """Prepare for the specification, and write the state files that a successor and commands need about it."""
        spec = self._spec
        self._limits.prepare(spec)
        if error := write_etcd_certificates(spec, self._directory):
            self._print_line(error)
        scale_file.save_scaling(self._deploys.spec, self._deploys.changes.change, self._runtime_files)
        self._runtime_files.add(store_file.STORES_FILE_NAME, store_file.serialize_stores(spec, self._environ))
        agents = (*self._deploys.removed_agents, *spec.agents)
        self._etcd_access.configure(spec, agents)
        self._runtime_files.add(
            stop_file.FILE_NAME, stop_file.serialize_stop_records(agents, shutdown_deadline_s=spec.shutdown_deadline_s)
        )

    # Timers

    def _compute_wait_timeout_s(self) -> float | None:
        waiting = [
            self._stop_deadline,
            self._root_watch.wake_at if self._root_watch else None,
            self._runtime_files.wake_at,
        ]
        times = [*waiting, self._service_manager.wake_at, self._deploys.files.wake_at]
        due = min((at for at in times if at is not None), default=None)
        return None if due is None else max(0.0, due - time.monotonic())

    def _tick(self) -> None:
        self._runtime_files.restore_if_due()
        self._command_socket.ensure_listening()
        self._etcd_access.ensure_listening()
        self._deploys.changes.retry_pending_writes()
        if self._log is not None:
            self._log.maintain()
        self._service_manager.handle_event(readiness.TimePassed())
        self._deploys.apply_finished_reads()
        if self._stop_deadline is not None:
            self._callbacks.on_waiting(self._stop_deadline - time.monotonic())
        self._deploys.check_files()

    def _ping_root(self) -> None:
        self._send_to_root(Ping())

    def _send_to_root(self, message: object) -> None:
        if self._tree is not None:
            self._tree.send(message)

    def _record_refusal(self, reason: str) -> None:
        self._runtime_files.add(refused_configuration.REFUSAL_FILE_NAME, reason.encode(errors="replace"))

    def _handle_signals(self, numbers: set[signal.Signals], tree: ActorTree) -> None:
        if (stop := self._process_signals(numbers)) is not None:
            tree.send(stop)

    def _process_signals(self, numbers: set[signal.Signals]) -> StopActor | None:
        """Begin to read the files or to stop, if a signal asks for it; return the message for the root."""
        reap_orphans()
        asked = numbers & STOP_SIGNALS
        if signal.SIGHUP in numbers and self._terminal.is_closed():
            asked = asked | {signal.SIGHUP}
        elif signal.SIGHUP in numbers:
            self._deploys.begin_read("SIGHUP", ChangeRequest(by=find_user_name(), how="SIGHUP"))
        if not asked:
            return None
        name, again, self._has_received_stop_signal = min(asked).name, self._has_received_stop_signal, True
        if again:
            self._stop_deadline = time.monotonic() + STOP_MARGIN_S + readiness.compute_tree_stop_s(self._spec)
            self._print_line(f"{name} again: killing members at once")
        elif self._stop_deadline is not None:
            # One signal means an orderly stop. Its sender may not know that `quaestor down` has begun one.
            self._print_line(f"{name}: stopping already; the next signal kills members at once")
            return None
        else:
            self._print_line(f"{name}: stopping")
            self._begin_to_stop(f"{name}: stopping")
        return StopActor(force=again)

    def _begin_to_stop(self, status: str) -> None:
        self._stop_deadline = time.monotonic() + STOP_MARGIN_S + readiness.compute_max_shutdown_s(self._spec)
        self._deploys.stop()
        self._service_manager.notify_stopping(status)
