"""The guardian: starts the actor system and the root actor, and keeps both running until it is told to stop.

It is no actor. It holds the cluster's lock, and is the subreaper of all processes that it started. It sleeps until a
signal or a message comes, or one of the two processes ends. It replaces both when one ends unexpectedly or does not
answer any more. Members run on meanwhile, and the new tree adopts them. Members that must end with the cluster end with
it, even if the tree fails to end them.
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
    Changed,
    ClusterEnding,
    Ping,
    Pong,
    Reloaded,
    Scaled,
    StartRoot,
)
from quaestor_actors.actors.messages.supervision import Crashed, Identity, Ready, Stop, Stopped
from quaestor_actors.adapters.machine import disk_faults, systemd
from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.records import (
    cluster_marks,
    kept_secrets,
    refused_configuration,
    runtime_directory,
    store_file,
)
from quaestor_actors.adapters.records.cluster_marks import Role
from quaestor_actors.adapters.records.runtime_directory import LauncherLock
from quaestor_actors.core.changes import plan
from quaestor_actors.core.changes.plan import Plan
from quaestor_actors.core.diagnosis.problems import ending_command, run_on
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.restart import Backoff
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree import readiness
from quaestor_actors.daemon.launcher import scale_notes, stop_notes
from quaestor_actors.daemon.launcher.actor_tree import ActorTree, kill_and_wait, start_tree
from quaestor_actors.daemon.launcher.admin_record import AdminRecord
from quaestor_actors.daemon.launcher.changes import Changes, Wish
from quaestor_actors.daemon.launcher.command_door import CommandDoor
from quaestor_actors.daemon.launcher.configuration_source import Source
from quaestor_actors.daemon.launcher.deploys import DeployOutputs, Deploys
from quaestor_actors.daemon.launcher.etcd_access import EtcdAccess
from quaestor_actors.daemon.launcher.etcd_certificates import write_etcd_certificates
from quaestor_actors.daemon.launcher.leftover_members import end_members, members_in, unconfigured_members
from quaestor_actors.daemon.launcher.listening_ports import check_ports
from quaestor_actors.daemon.launcher.member_limits import MemberLimits
from quaestor_actors.daemon.launcher.root_watch import AdminWatch, RootWatch, first_trouble
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.daemon.launcher.service_manager import ServiceManager
from quaestor_actors.daemon.launcher.signals import SignalPipe, Terminal, reap_orphans
from quaestor_actors.daemon.launcher.system_log import SystemLog
from quaestor_actors.daemon.root.child_plans import load_actors
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.transport import settings
from quaestor_actors.transport.actor_system import ReadyFds
from quaestor_actors.transport.cookie import is_torn
from quaestor_actors.transport.host_endpoint import COOKIE_NAME, endpoint_of
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

STOP_MARGIN_S = 15.0
"""The tree's time to stop, beyond the members' own deadline and the time that it needs for their number."""
LEFTOVER_DEADLINE_S = 10.0
"""The balancer of a killed launcher gives its port back in this time, also on a very busy machine."""
LOSSES_PERIOD_S = 60.0
PROMPT_RESTARTS = 5
"""The guardian replaces a lost tree at once, up to this often within the period, and then after growing pauses. There
is no limit: no process is above the guardian, and members without a supervisor are the worst that can happen."""
BACKOFF = Backoff(cap_s=5.0)
STOP_SIGNALS = frozenset({signal.SIGTERM, signal.SIGINT})


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardianReport:
    """The functions with which the guardian reports to its user. It calls them in its own thread."""

    changed: Callable[[Changed], None]
    said: Callable[[str], None]
    """Gets a line for the log."""
    reloaded: Callable[[ClusterSpec, Plan], None]
    waiting: Callable[[float], None]
    """Gets now and then, while the cluster stops, the seconds until the guardian gives up waiting."""
    ready: Callable[[str], None] | None = None
    """Gets the status once, when the start is complete; None: no caller waits for it."""


class TreeEnd(StrEnum):
    """Why a tree ended."""

    STOPPED = "stopped"
    LOST = "lost"


class Guardian:
    """Runs one cluster until SIGTERM or SIGINT; `run` blocks and returns the exit code."""

    def __init__(
        self,
        spec: ClusterSpec,
        *,
        environ: Mapping[str, str],
        report: GuardianReport,
        source: Source | None = None,
        door: CommandDoor | None = None,
    ) -> None:
        """Take the cluster to run.

        Args:
            spec: of the cluster.
            environ: inherited by the members.
            report: gets what happens.
            source: of changes.
            door: the socket through which commands come; None: each command runs in its own process.
        """
        self._environ = dict(environ)
        self._endpoint = endpoint_of(spec)
        self._report = report
        self._say = report.said
        self._service = ServiceManager(environ, spec, self._ping, ready=report.ready)
        for name in systemd.VARIABLES:
            self._environ.pop(name, None)
            # Actors inherit this process's own environment, and run commands that check members.
            os.environ.pop(name, None)
        self._terminal = Terminal()
        self._tree: ActorTree | None = None
        self._root_watch: RootWatch | None = None
        self._failed = False
        base_directory = runtime_directory.base_directory(environ)
        self._directory = base_directory / spec.name
        self._agents_directory = self._directory / "agents"
        self._logs = runtime_directory.log_directory(environ, spec.name)
        self._log_path = self._logs / f"system{environ.get('QUAESTOR_LOGFILE_SUFFIX', '')}.log"
        self._log: SystemLog | None = None
        lasting = kept_secrets.find_lasting_directory(environ, self._logs)
        changes = Changes(self._logs, self._say, runtime=self._directory, lasting=lasting)
        outputs = DeployOutputs(
            send=self._send,
            say=self._say,
            prepare=self._note_spec,
            note_refusal=self._note_refusal,
            reloading=self._service.reloading,
            unchanged=lambda: self._service.reloaded(self._deploys.spec),
        )
        self._deploys = Deploys(spec, source, changes, outputs)
        self._folders = (base_directory, self._directory, self._agents_directory)
        self._other_directories = [each / spec.name for each in runtime_directory.other_base_directories(environ)]
        self._stop_at: float | None = None
        self._had_signal = False
        """A signal has asked for the stop; the next one hurries it."""
        self._incarnation = 0
        self._admin_record = AdminRecord(self._directory)
        self._limits = MemberLimits(self._agents_directory, self._say)
        self._door = door or CommandDoor()
        self._etcd_access = EtcdAccess(self._directory, self._environ, self._say)

    @property
    def _spec(self) -> ClusterSpec:
        return self._deploys.running

    def run(self) -> int:
        """Run the cluster; return 0 after an orderly stop, 1 if it ended by itself or not all of it stopped in time.

        Raises:
            ConflictError: another launcher runs this cluster.
            OperationError: the actor system cannot be started.
        """
        for directory in self._other_directories:
            if (launcher := runtime_directory.launcher_of(directory)) is not None:
                raise ConflictError(
                    f"the cluster {self._spec.name!r} is running already (launcher pid {launcher}, {directory}): stop "
                    "it with `quaestor down`, or give the new one another clusterConfig.name or QUAESTOR_RUNTIME_DIR"
                )
        for folder in self._folders:
            runtime_directory.make_private(folder)
        if not disk_faults.forbids(self._logs):
            with suppress(UnresponsiveError):
                bounded.write(self._logs, runtime_directory.make_private, self._logs)
        lock = LauncherLock(self._directory, self._spec.name)
        self._files = RuntimeFiles(self._directory, self._say, folders=self._folders, logs=self._logs, lock=lock)
        try:
            # A signal that stops this process from now on must also end the members of a killed launcher.
            with SignalPipe() as signals:
                running = {name.rpartition("/")[0] for name in members_in(self._agents_directory).values()}
                self._deploys.begin(running)
                try:
                    self._prepare()
                except (ConflictError, OperationError):
                    self._deploys.changes.withdraw_launch()
                    raise
                self._deploys.edit(scale_notes.read(self._directory))
                self._note_refusal(self._deploys.files.refusal)
                self._take_signals(signals.read())
                return self._run_trees(signals)
        finally:
            self._deploys.stop()
            self._door.close()
            self._etcd_access.close()
            lock.release()

    def _prepare(self) -> None:
        makes_cookie = self._endpoint.makes_cookie
        cookie = self._endpoint.cookie(self._directory)
        self._environ.pop(COOKIE_VARIABLE, None)
        self._etcd_access.cookie = cookie
        if makes_cookie:
            self._files.add(COOKIE_NAME, cookie, is_damaged=is_torn)
        if self._endpoint.peers:
            self._files.add(runtime_directory.COOKIE_COPY_NAME, cookie)
        settings.configure(
            cookie=cookie,
            title=f"quaestor: {self._spec.name}",
            log_path=self._log_path,
            pid_path=self._directory / runtime_directory.ADMIN_PID_NAME,
            # The supervisors of members must survive a killed launcher. Without members, nothing may be left of it.
            outlives_launcher=any(not agent.is_builtin_balancer for agent in self._spec.agents)
            or bool(self._spec.actors),
            sign_in=self._admin_record.sign_in,
            interface=self._endpoint.interface,
        )
        adopt_orphans()
        patience_s = LEFTOVER_DEADLINE_S if self._end_leftover() else 0.0
        configured = {each.agent_type for each in (*self._spec.agents, *self._deploys.removed)}
        for name, pid in unconfigured_members(configured, self._agents_directory).items():
            to_end = ending_command([pid])
            self._say(f"{name} keeps running, but its agent is no longer configured; to stop it: {to_end}")
        check_ports(self._spec, self._endpoint, patience_s)

    def _end_leftover(self) -> bool:
        """End the actor system that a killed launcher left behind; the new tree adopts its members."""
        process = runtime_directory.running_admin(self._directory)
        leftover = None if process is None else processes.watch(process)
        if leftover is None and (marked := cluster_marks.find(Role.ACTOR_SYSTEM, self._directory)) is not None:
            # The folder was removed after the launcher had been killed.
            leftover = processes.watch(marked)
        if leftover is None:
            return False
        self._say(f"adopting the members of a launcher that was killed (actor system pid {leftover.process.pid})")
        kill_and_wait(leftover)
        return True

    def _run_trees(self, signals: SignalPipe) -> int:
        """Run one tree after the other, until one stops in order."""
        lost: list[float] = []
        while self._try_tree(signals) is TreeEnd.LOST:
            now = time.monotonic()
            if self._stop_at is not None and now >= self._stop_at:
                break
            lost = [*(at for at in lost if at > now - LOSSES_PERIOD_S), now]
            self._pause(BACKOFF.delay_s(len(lost) - PROMPT_RESTARTS), signals)
        self._files.remove(scale_notes.NAME)
        self._files.remove(runtime_directory.LOGS_ERROR_NAME)
        ending = replace(self._spec, agents=(*self._spec.agents, *self._deploys.removed))
        left = end_members(ending, self._agents_directory, say=self._say)
        self._limits.end()
        survivors = members_in(self._agents_directory)
        if not survivors:
            self._files.remove(stop_notes.NAME)
        self._say(f"stopped; {run_on(survivors, self._spec.name)}" if survivors else "stopped")
        return 1 if self._failed or left else 0

    def _pause(self, delay_s: float, signals: SignalPipe) -> None:
        ready, _, _ = select.select([signals.fd], [], [], delay_s)
        if ready:
            self._take_signals(signals.read())

    def _try_tree(self, signals: SignalPipe) -> TreeEnd:
        try:
            return self._run_tree(signals)
        except (OperationError, NotRunningError) as error:
            self._say(f"the tree did not start: {error}")
            return TreeEnd.LOST

    def _run_tree(self, signals: SignalPipe) -> TreeEnd:
        self._incarnation += 1
        gc.disable()
        load_actors(self._spec)
        # Every actor shares the objects that exist now. In the actors the collector need not touch them.
        gc.collect()
        gc.freeze()
        gc.enable()
        self._files.keep()
        port, endpoint = self._endpoint.port(), self._endpoint
        tree = start_tree(self._admin_record, port, peers=endpoint.peers, host=endpoint.name, logs=self._logs)
        self._tree = tree
        self._deploys.note_new_root()
        self._log = SystemLog(self._log_path, tree.admin, self._say)
        try:
            self._files.add(runtime_directory.ADMIN_PID_NAME, runtime_directory.admin_text(tree.admin))
            tree.start_root(self._first_message(), *([] if self._stop_at is None else [Stop()]))
            return self._watch_tree(signals, tree, port)
        finally:
            self._tree = None
            self._files.remove(runtime_directory.SYSTEM_NAME)
            tree.end(orderly=self._stop_at is not None)
            self._files.remove(runtime_directory.ADMIN_PID_NAME)
            reap_orphans()
            self._log.close()
            tree.connection.close()

    def _first_message(self) -> StartRoot:
        return StartRoot(
            identity=Identity(cluster=self._spec.name, name="root", incarnation=self._incarnation),
            spec=self._deploys.spec,
            environment=tuple(sorted(self._environ.items())),
            state_directory=self._agents_directory,
            log_directory=self._logs,
            former=self._deploys.removed,
            change=self._deploys.changes.change,
            configuration=self._deploys.changes.view,
        )

    def _watch_tree(self, signals: SignalPipe, tree: ActorTree, port: int) -> TreeEnd:
        """Sleep and handle events, until the tree has stopped, or must be replaced."""
        root_watch = RootWatch(tree.root, agents=len(self._spec.agents), ask=lambda: tree.begin_to_send(Ping()))
        self._root_watch = root_watch
        watches = {"root actor": root_watch, "actor system": AdminWatch(tree)}
        while (trouble := first_trouble(watches)) is None:
            fds = (signals.fd, *tree.fds, *self._deploys.fds, *self._door.fds, *self._etcd_access.fds)
            match tree.connection.receive(self._patience_s(), watch_fds=fds):
                case ReadyFds(fds=ready):
                    if ended := tree.ended(ready):
                        self._report_loss("ended unexpectedly", what=ended)
                        return TreeEnd.LOST
                    self._door.take(ready)
                    self._etcd_access.take(ready)
                    self._deploys.use_readings()
                    self._handle_signals(signals.read(), tree)
                case Ready(pid=pid):
                    root_watch.note_message()
                    if not tree.correct_root(pid):
                        return TreeEnd.LOST
                    record = self._endpoint.record(
                        port, tree.root_address, configuration=self._deploys.files.leading_file, logs=self._logs
                    )
                    self._files.publish(record)
                    self._door.keep()
                    self._service.take(readiness.RootAnswered())
                case Crashed(reason=reason):
                    root_watch.note_crash(reason)
                case Stopped():
                    return TreeEnd.STOPPED
                case None:
                    if self._stop_at is not None and time.monotonic() >= self._stop_at:
                        self._say("the tree did not stop in time and is killed")
                        return TreeEnd.LOST
                    self._tick()
                case message:
                    root_watch.note_message()
                    self._handle_message(message)
        what, how = trouble
        self._report_loss(how, what=what)
        return TreeEnd.LOST

    def _report_loss(self, how: str, *, what: str) -> None:
        """Report why the guardian replaces the tree."""
        self._say(f"the {what} {how}: starting the tree again")
        self._service.take(readiness.TreeLost(what=what, how=how))

    def _handle_message(self, message: object) -> None:
        self._deploys.handle(message)
        match message:
            case Changed():
                self._report.changed(message)
                self._service.changed(message)
            case ClusterEnding():
                self._end_by_request(message)
            case Reloaded():
                self._report.reloaded(self._deploys.spec, message.plan)
                self._service.reloaded(self._deploys.spec)
            case Scaled():
                self._take_scaled(message)
            case Pong():
                self._service.take(readiness.RootAnswered())

    def _end_by_request(self, message: ClusterEnding) -> None:
        self._failed = self._failed or message.failed
        if message.with_members:
            self._deploys.edit(plan.without_survivors)
        self._say(message.reason)
        self._begin_to_stop(message.reason)
        if message.force:
            self._stop_at = time.monotonic() + STOP_MARGIN_S + readiness.tree_ends_within_s(self._spec)

    def _take_scaled(self, message: Scaled) -> None:
        self._say(f"scaled by {message.by or 'hand'}")
        self._report.reloaded(message.after, message.plan)
        self._service.reloaded(message.after)

    def _note_spec(self) -> None:
        """Prepare for the specification, and leave notes about it to a successor and to commands."""
        spec = self._spec
        self._limits.prepare(spec)
        if error := write_etcd_certificates(spec, self._directory):
            self._say(error)
        scale_notes.keep(self._deploys.spec, self._deploys.changes.change, self._files)
        self._files.add(store_file.NAME, store_file.text_of(spec, self._environ))
        agents = (*self._deploys.removed, *spec.agents)
        self._etcd_access.configure(spec, agents)
        self._files.add(stop_notes.NAME, stop_notes.text_of(agents, shutdown_deadline_s=spec.shutdown_deadline_s))

    # Time

    def _patience_s(self) -> float | None:
        waiting = [self._stop_at, self._root_watch.wake_at if self._root_watch else None, self._files.wake_at]
        times = [*waiting, self._service.wake_at, self._deploys.files.wake_at]
        due = min((at for at in times if at is not None), default=None)
        return None if due is None else max(0.0, due - time.monotonic())

    def _tick(self) -> None:
        self._files.keep()
        self._door.keep()
        self._etcd_access.keep()
        self._deploys.changes.write_rest()
        if self._log is not None:
            self._log.keep()
        self._service.take(readiness.TimePassed())
        self._deploys.use_readings()
        if self._stop_at is not None:
            self._report.waiting(self._stop_at - time.monotonic())
        self._deploys.check_files()

    def _ping(self) -> None:
        self._send(Ping())

    def _send(self, message: object) -> None:
        if self._tree is not None:
            self._tree.send(message)

    def _note_refusal(self, reason: str) -> None:
        self._files.add(refused_configuration.NAME, reason.encode(errors="replace"))

    def _handle_signals(self, numbers: set[signal.Signals], tree: ActorTree) -> None:
        if (stop := self._take_signals(numbers)) is not None:
            tree.send(stop)

    def _take_signals(self, numbers: set[signal.Signals]) -> Stop | None:
        """Begin to read the files or to stop, if a signal asks for it; return the message for the root."""
        reap_orphans()
        asked = numbers & STOP_SIGNALS
        if signal.SIGHUP in numbers and self._terminal.is_closed():
            asked = asked | {signal.SIGHUP}
        elif signal.SIGHUP in numbers:
            self._deploys.read("SIGHUP", Wish(by=user_name(), how="SIGHUP"))
        if not asked:
            return None
        name, again, self._had_signal = min(asked).name, self._had_signal, True
        if again:
            self._stop_at = time.monotonic() + STOP_MARGIN_S + readiness.tree_ends_within_s(self._spec)
            self._say(f"{name} again: killing members at once")
        elif self._stop_at is not None:
            # One signal means an orderly stop. Its sender may not know that `quaestor down` has begun one.
            self._say(f"{name}: stopping already; the next signal kills members at once")
            return None
        else:
            self._say(f"{name}: stopping")
            self._begin_to_stop(f"{name}: stopping")
        return Stop(force=again)

    def _begin_to_stop(self, status: str) -> None:
        self._stop_at = time.monotonic() + STOP_MARGIN_S + readiness.ended_within_s(self._spec)
        self._deploys.stop()
        self._service.stopping(status)
