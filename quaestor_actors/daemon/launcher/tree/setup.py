"""Prepares the machine for a cluster at the launch and for each new specification, and cleans up afterwards."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace

from quaestor_actors.adapters.machine import disk_errors, systemd
from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.records import (
    kept_secrets,
    process_locks,
    refused_configuration,
    runtime_directory,
    store_file,
)
from quaestor_actors.adapters.records.process_locks import ProcessRole
from quaestor_actors.core.changes.host_list import find_own_endpoint
from quaestor_actors.core.diagnosis.problems import build_kill_command, describe_leftover_members
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.daemon.launcher.listening_ports import check_ports
from quaestor_actors.daemon.launcher.tree import scale_file, stop_file
from quaestor_actors.daemon.launcher.tree.actor_tree import kill_and_wait
from quaestor_actors.daemon.launcher.tree.admin_record import AdminRecord
from quaestor_actors.daemon.launcher.tree.cookies import Cookies
from quaestor_actors.daemon.launcher.tree.etcd_access import EtcdAccess
from quaestor_actors.daemon.launcher.tree.leftovers import find_live_members, find_unconfigured, stop_leftovers
from quaestor_actors.daemon.launcher.tree.member_limits import MemberLimits
from quaestor_actors.daemon.launcher.tree.runtime_files import RuntimeFiles
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.transport import settings
from quaestor_actors.transport.host_endpoint import build_host_endpoint
from quaestor_actors.util import bounded

PORT_RELEASE_TIMEOUT_S = 10.0
"""For the balancer of a killed launcher. It is enough even on a very busy machine."""


class Directories:
    def __init__(self, environ: Mapping[str, str], cluster: str) -> None:
        base = runtime_directory.find_runtime_base_directory(environ)
        self.runtime = base / cluster
        self.agents = self.runtime / "agents"
        """It has the supervisors' state files. Its path is in every member's tag, and so identifies the cluster."""
        self.required = (base, self.runtime, self.agents)
        self.logs = runtime_directory.find_default_log_directory(environ, cluster)
        self.system_log = self.logs / f"system{environ.get('QUAESTOR_LOGFILE_SUFFIX', '')}.log"
        self.secrets = kept_secrets.find_persistent_directory(environ, self.logs)
        """It keeps secrets over a reboot."""
        self._cluster = cluster
        self._others = [each / cluster for each in runtime_directory.list_other_bases(environ)]
        """The runtime directories that this cluster would get with other environment variables."""

    def create(self) -> None:
        """Raise a ConflictError if the cluster runs in another runtime directory. It can do without its logs' disk."""
        for directory in self._others:
            if (launcher := runtime_directory.find_launcher_pid(directory)) is not None:
                raise ConflictError(
                    f"the cluster {self._cluster!r} is running already (launcher pid {launcher}, {directory}): stop "
                    "it with `quaestor down`, or give the new one another clusterConfig.name or QUAESTOR_RUNTIME_DIR"
                )
        for directory in self.required:
            runtime_directory.make_private_directory(directory)
        if not disk_errors.is_blocked_by_disk(self.logs):
            with suppress(bounded.UnresponsiveError):
                bounded.write_with_timeout(self.logs, runtime_directory.make_private_directory, self.logs)


class Setup:
    def __init__(
        self, spec: ClusterSpec, environ: Mapping[str, str], callbacks: Callbacks, say: Callable[[str], None]
    ) -> None:
        self.spec = spec
        """The one for which the machine was last prepared."""
        self.endpoint = build_host_endpoint(spec)
        self.directories = places = Directories(environ, spec.name)
        self.files = RuntimeFiles(places.runtime, say, directories=places.required, logs=places.logs)
        self.member_environ = dict(environ)
        self.etcd_access = EtcdAccess(places.runtime, self.member_environ, callbacks, say)
        self.cookies = Cookies(places.runtime, self.files, self.etcd_access)
        self.admin = AdminRecord(places.runtime)
        self._stop_file = stop_file.StopFile()
        self._limits = MemberLimits(places.agents, say)
        self._say = say
        self._links = spec.origin.links if spec.origin else {}

    def hide_notify_socket(self) -> None:
        """Keep members and actors from notifying systemd."""
        for name in systemd.NOTIFY_VARIABLES:
            self.member_environ.pop(name, None)
            # Actors inherit this process's own environment, and run commands that check members.
            os.environ.pop(name, None)

    def take_lock(self) -> None:
        """Raise a ConflictError if another launcher runs this cluster. `files.close` releases the lock."""
        self.directories.create()
        self.files.take_lock(self.spec.name)

    def prepare_launch(self, deploys: Deploys) -> None:
        """Choose the specification to start with, and clean up after a previous launcher that was killed.

        Raises:
            ConflictError: a port of the cluster is taken.
            OperationError: the cookie or a port cannot be used.
        """
        members = find_live_members(self.directories.agents).values()
        deploys.start({MemberName.parse(name).agent for name in members})
        try:
            self.endpoint = build_host_endpoint(deploys.running_spec)
            self._configure_transport(deploys.running_spec)
            self._take_over(deploys.running_spec, deploys.removed_agents)
        except ConflictError, OperationError:
            deploys.trials.forget_launch()
            raise
        deploys.edit_specs(scale_file.take_scaling(self.directories.runtime))
        self.record_refusal(deploys.source.refusal)

    def _configure_transport(self, spec: ClusterSpec) -> None:
        self.cookies.load(self.endpoint, self._links, self._say)
        self.member_environ.pop(COOKIE_VARIABLE, None)
        settings.configure_transport(
            cookie=self.cookies.current,
            title=f"quaestor: {spec.name}",
            log_path=self.directories.system_log,
            pid_path=self.directories.runtime / runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME,
            # The supervisors of members must survive a killed launcher. Without members, nothing may be left of it.
            outlives_launcher=any(not agent.is_builtin_balancer for agent in spec.agents) or bool(spec.actors),
            sign_in=self.admin.register,
            interface=self.endpoint.interface,
        )
        settings.update_access(cookies=self.cookies.accepted)

    def _take_over(self, spec: ClusterSpec, removed_agents: tuple[AgentSpec, ...]) -> None:
        """Clean up what a previous launcher has left, and check that the cluster's ports are free."""
        adopt_orphans()
        timeout_s = PORT_RELEASE_TIMEOUT_S if self._kill_old_admin() else 0.0
        configured = {each.agent_type for each in (*spec.agents, *removed_agents)}
        for name, pid in find_unconfigured(configured, self.directories.agents).items():
            to_end = build_kill_command([pid])
            self._say(f"{name} keeps running, but its agent is no longer configured; to stop it: {to_end}")
        check_ports(spec, self.endpoint, timeout_s)

    def _kill_old_admin(self) -> bool:
        """Kill the actor system that a killed launcher left behind, and return whether there was one."""
        runtime = self.directories.runtime
        process = runtime_directory.find_running_actor_system(runtime)
        leftover = None if process is None else processes.watch(process)
        if leftover is None and (holder := process_locks.find_lock_holder(ProcessRole.ACTOR_SYSTEM, runtime)):
            # The directory was removed after the launcher had been killed.
            leftover = processes.watch(holder)
        if leftover is None:
            return False
        self._say(f"adopting the members of a launcher that was killed (actor system pid {leftover.process.pid})")
        kill_and_wait(leftover)
        return True

    def needs_other_endpoint(self, spec: ClusterSpec) -> bool:
        """Return whether the actors must restart, as when this host gets its first other host or loses its last."""
        own = self.endpoint
        return find_own_endpoint(spec) != (None if own.admin_port is None else (own.interface.address, own.admin_port))

    def switch_endpoint(self, deploys: Deploys) -> None:
        """Take the running configuration's address and cookie while no tree runs, or raise an OperationError."""
        if not self.needs_other_endpoint(deploys.running_spec):
            return
        before, self.endpoint = self.endpoint, build_host_endpoint(deploys.running_spec)
        try:
            self._configure_transport(deploys.running_spec)
        except OperationError:
            self.endpoint = before
            raise
        self.prepare_spec(deploys)

    def prepare_spec(self, deploys: Deploys) -> None:
        """Set up cgroups and etcd certificates for the running configuration, and write its runtime files.

        Those files tell CLI commands and the next launcher the scaling, the etcd connection and how to stop members.
        """
        spec = deploys.running_spec
        if self.needs_other_endpoint(spec):
            return
        listed = build_host_endpoint(spec)
        peers = listed.peer_admin_addresses
        self.endpoint = replace(self.endpoint, interface=listed.interface, peer_admin_addresses=peers)
        settings.update_access(allowed_networks=listed.interface.allowed_networks, peer_admin_addresses=peers)
        self.spec = spec
        self._limits.prepare(spec)
        if error := self.cookies.write_certificates(spec):
            self._say(error)
        scale_file.save_scaling(deploys.spec, deploys.trials.change, self.files)
        stores = store_file.format_stores(spec, self.member_environ)
        self.files.keep(store_file.STORES_FILE_NAME, stores)
        agents = (*deploys.removed_agents, *spec.agents)
        self.etcd_access.configure(spec, agents)
        stops = self._stop_file.serialize(agents, shutdown_deadline_s=spec.shutdown_deadline_s)
        self.files.keep(stop_file.STOP_FILE_NAME, stops)

    def has_state_file(self, agent: str) -> bool:
        """Return whether an agent has a state file, and so may have members."""
        return (self.directories.agents / f"{agent}.json").exists()

    def record_refusal(self, reason: str) -> None:
        """Tell commands why the configuration files cannot be used. An empty reason means that they can."""
        self.files.keep(refused_configuration.REFUSED_CONFIG_FILE_NAME, reason.encode(errors="replace"))

    def clean_up(self, deploys: Deploys) -> bool:
        """End the leftover members that must stop with the cluster, and return whether all of them have ended."""
        spec = deploys.running_spec
        self.files.remove(scale_file.SCALE_FILE_NAME)
        self.files.remove(runtime_directory.LOG_DIRECTORY_ERROR_FILE_NAME)
        ending = replace(spec, agents=(*spec.agents, *deploys.removed_agents))
        is_any_left = stop_leftovers(ending, self.directories.agents, self._say)
        self._limits.clean_up()
        survivors = find_live_members(self.directories.agents)
        if not survivors:
            self.files.remove(stop_file.STOP_FILE_NAME)
        self._say(f"stopped; {describe_leftover_members(survivors, spec.name)}" if survivors else "stopped")
        return not is_any_left
