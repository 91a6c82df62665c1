"""Prepares the host for a cluster at launch and for each new specification, and cleans up afterwards."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import replace

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.records import process_locks, refused_configuration, runtime_directory, store_file
from quaestor_actors.adapters.records.process_locks import ProcessRole
from quaestor_actors.core.changes.host_list import find_own_endpoint
from quaestor_actors.core.diagnosis.problems import build_kill_command, describe_leftover_members
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher import scale_file, stop_file
from quaestor_actors.daemon.launcher.actor_tree import kill_and_wait
from quaestor_actors.daemon.launcher.admin_record import ActorSystemAdminPidRecord
from quaestor_actors.daemon.launcher.cookies import LauncherCookies
from quaestor_actors.daemon.launcher.deploys import DeployManager
from quaestor_actors.daemon.launcher.directories import LauncherDirectories
from quaestor_actors.daemon.launcher.etcd_access import EtcdAccessServer
from quaestor_actors.daemon.launcher.etcd_certificates import write_etcd_certificates
from quaestor_actors.daemon.launcher.leftover_members import (
    find_live_members,
    find_unconfigured_members,
    stop_leftover_members,
)
from quaestor_actors.daemon.launcher.listening_ports import check_ports
from quaestor_actors.daemon.launcher.member_limits import LauncherCgroupPreparer
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.transport import settings
from quaestor_actors.transport.host_endpoint import build_host_endpoint

PORT_RELEASE_TIMEOUT_S = 10.0
"""The seconds to wait for the balancer of a killed launcher to release its port.

That is enough even on a very busy machine.
"""


class HostSetup:
    """Sets up the directories, state files, cookie and resource limits that a cluster needs on this host."""

    def __init__(self, spec: ClusterSpec, environ: Mapping[str, str], print_line: Callable[[str], None]) -> None:
        """Create the setup for a cluster, without changing anything on the host yet.

        `environ` is the launcher's environment, and `print_line` gets lines for the user.
        """
        self.spec = spec
        """The specification for which the host was last prepared."""
        self.actor_system_endpoint = build_host_endpoint(spec)
        self.directories = directories = LauncherDirectories(environ, spec.name)
        self.runtime_files = RuntimeFiles(
            directories.runtime, print_line, directories=directories.required_directories, logs=directories.logs
        )
        self.member_environ = dict(environ)
        """The environment that the members inherit."""
        self.etcd_access = EtcdAccessServer(directories.runtime, self.member_environ, print_line)
        self.cookies = LauncherCookies(directories.runtime, self.runtime_files, self.etcd_access)
        self.admin_record = ActorSystemAdminPidRecord(directories.runtime)
        self._stop_file_serializer = stop_file.StopFileSerializer()
        self._cgroup_setup = LauncherCgroupPreparer(directories.agents, print_line)
        self._print_line = print_line
        self._links = spec.origin.links if spec.origin else {}

    def remove_systemd_notify_variables(self) -> None:
        """Remove systemd's notification variables, so that members and actors cannot notify systemd."""
        for name in systemd.NOTIFY_VARIABLES:
            self.member_environ.pop(name, None)
            # Actors inherit this process's own environment, and run commands that check members.
            os.environ.pop(name, None)

    def acquire_launcher_lock(self, cluster: str) -> None:
        """Create the cluster's directories, and acquire the lock that keeps a second launcher out.

        `RuntimeFiles.close` releases it.

        Raises:
            ConflictError: another launcher runs this cluster.
        """
        self.directories.create()
        self.runtime_files.acquire_lock(cluster)

    def prepare_launch(self, deploys: DeployManager) -> None:
        """Choose the specification to start with, and clean up after a previous launcher that was killed.

        Raises:
            ConflictError: a port of the cluster is taken.
            OperationError: the cookie or a port cannot be used.
        """
        members = find_live_members(self.directories.agents).values()
        deploys.choose_start_spec({MemberName.parse(name).agent for name in members})
        try:
            self.actor_system_endpoint = build_host_endpoint(deploys.running_spec)
            self._configure_transport(deploys.running_spec)
            self._recover_from_previous_launcher(deploys.running_spec, deploys.removed_agents)
        except (ConflictError, OperationError):
            deploys.changes.remove_history_entry_of_failed_launch()
            raise
        deploys.edit_current_and_rollback_specs(scale_file.load_saved_manual_scaling(self.directories.runtime))
        self.record_config_refusal(deploys.source.refusal)

    def _configure_transport(self, spec: ClusterSpec) -> None:
        self.cookies.load(self.actor_system_endpoint, self._links, self._print_line)
        self.member_environ.pop(COOKIE_VARIABLE, None)
        settings.configure_transport(
            cookie=self.cookies.current,
            title=f"quaestor: {spec.name}",
            log_path=self.directories.actor_system_log_path,
            pid_path=self.directories.runtime / runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME,
            # The supervisors of members must survive a killed launcher. Without members, nothing may be left of it.
            outlives_launcher=any(not agent.is_builtin_balancer for agent in spec.agents) or bool(spec.actors),
            sign_in=self.admin_record.register_as_admin,
            interface=self.actor_system_endpoint.interface,
        )
        settings.update_access(cookies=self.cookies.accepted)

    def _recover_from_previous_launcher(self, spec: ClusterSpec, removed_agents: tuple[AgentSpec, ...]) -> None:
        """Clean up what a previous launcher has left, and check that the cluster's ports are free.

        This process also becomes the subreaper of orphans.
        """
        adopt_orphans()
        timeout_s = PORT_RELEASE_TIMEOUT_S if self._kill_leftover_actor_system() else 0.0
        configured = {each.agent_type for each in (*spec.agents, *removed_agents)}
        for name, pid in find_unconfigured_members(configured, self.directories.agents).items():
            to_end = build_kill_command([pid])
            self._print_line(f"{name} keeps running, but its agent is no longer configured; to stop it: {to_end}")
        check_ports(spec, self.actor_system_endpoint, timeout_s)

    def _kill_leftover_actor_system(self) -> bool:
        """Kill the actor system that a killed launcher left behind, and return whether there was one."""
        runtime = self.directories.runtime
        process = runtime_directory.find_running_actor_system(runtime)
        leftover = None if process is None else processes.watch(process)
        if leftover is None and (holder := process_locks.find_lock_holder(ProcessRole.ACTOR_SYSTEM, runtime)):
            # The directory was removed after the launcher had been killed.
            leftover = processes.watch(holder)
        if leftover is None:
            return False
        self._print_line(
            f"adopting the members of a launcher that was killed (actor system pid {leftover.process.pid})"
        )
        kill_and_wait(leftover)
        return True

    def needs_other_endpoint(self, spec: ClusterSpec) -> bool:
        """Return whether the actors must restart, as when this host gets its first other host or loses its last."""
        own = self.actor_system_endpoint
        return find_own_endpoint(spec) != (None if own.admin_port is None else (own.interface.address, own.admin_port))

    def switch_endpoint_if_needed(self, deploys: DeployManager) -> None:
        """Take the address and the cookie of the running configuration, while no tree runs.

        Raises:
            OperationError: the cookie cannot be used.
        """
        if not self.needs_other_endpoint(deploys.running_spec):
            return
        before, self.actor_system_endpoint = self.actor_system_endpoint, build_host_endpoint(deploys.running_spec)
        try:
            self._configure_transport(deploys.running_spec)
        except OperationError:
            self.actor_system_endpoint = before
            raise
        self.prepare_host_for_spec(deploys)

    def prepare_host_for_spec(self, deploys: DeployManager) -> None:
        """Set up cgroups and etcd certificates for the running configuration, and write its runtime files.

        Those files tell CLI commands and the next launcher the scaling, the etcd connection and how to stop members.
        """
        spec = deploys.running_spec
        if self.needs_other_endpoint(spec):
            return
        listed = build_host_endpoint(spec)
        self.actor_system_endpoint = replace(
            self.actor_system_endpoint, interface=listed.interface, peer_admin_addresses=listed.peer_admin_addresses
        )
        settings.update_access(
            allowed_networks=listed.interface.allowed_networks, peer_admin_addresses=listed.peer_admin_addresses
        )
        self.spec = spec
        self._cgroup_setup.enable_needed_controllers(spec)
        if error := write_etcd_certificates(spec, self.directories.runtime):
            self._print_line(error)
        scale_file.save_scaling(deploys.spec, deploys.changes.change, self.runtime_files)
        self.runtime_files.write_and_maintain(
            store_file.STORES_FILE_NAME, store_file.serialize_cluster_etcd_settings(spec, self.member_environ)
        )
        agents = (*deploys.removed_agents, *spec.agents)
        self.etcd_access.configure(spec, agents)
        self.runtime_files.write_and_maintain(
            stop_file.STOP_FILE_NAME,
            self._stop_file_serializer.serialize(agents, shutdown_deadline_s=spec.shutdown_deadline_s),
        )

    def has_state_file(self, agent: str) -> bool:
        """Return whether an agent has a state file, and so may have members."""
        return (self.directories.agents / f"{agent}.json").exists()

    def record_config_refusal(self, reason: str) -> None:
        """Write the reason why the configuration files cannot be used to a file that commands read.

        An empty reason means that they can be used.
        """
        self.runtime_files.write_and_maintain(
            refused_configuration.REFUSED_CONFIG_FILE_NAME, reason.encode(errors="replace")
        )

    def clean_up(self, deploys: DeployManager) -> bool:
        """End the leftover members that must stop with the cluster, and return whether all of them have ended."""
        spec = deploys.running_spec
        self.runtime_files.remove(scale_file.SCALE_FILE_NAME)
        self.runtime_files.remove(runtime_directory.LOG_DIRECTORY_ERROR_FILE_NAME)
        ending = replace(spec, agents=(*spec.agents, *deploys.removed_agents))
        is_any_left = stop_leftover_members(ending, self.directories.agents, print_line=self._print_line)
        self._cgroup_setup.clean_up()
        survivors = find_live_members(self.directories.agents)
        if not survivors:
            self.runtime_files.remove(stop_file.STOP_FILE_NAME)
        self._print_line(f"stopped; {describe_leftover_members(survivors, spec.name)}" if survivors else "stopped")
        return not is_any_left
