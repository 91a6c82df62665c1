"""Finds and creates the runtime and log directories of one launcher."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.machine import disk_errors
from quaestor_actors.adapters.records import kept_secrets, runtime_directory
from quaestor_actors.errors import ConflictError
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError


class LauncherDirectories:
    """The directories to which a cluster's launcher writes, as its environment variables determine them."""

    def __init__(self, environ: Mapping[str, str], cluster: str) -> None:
        """Work out the paths of the directories without creating them."""
        base = runtime_directory.find_runtime_base_directory(environ)
        self.runtime = base / cluster
        self.agents = self.runtime / "agents"
        """The directory of the agent supervisors' state files.

        Its path is also part of every member's environment tag, and so identifies the processes of this cluster.
        """
        self.required_directories = (base, self.runtime, self.agents)
        """The directories that must exist for the cluster to start, with parents before their children."""
        self.logs = runtime_directory.find_default_log_directory(environ, cluster)
        self.actor_system_log_path = self.logs / f"system{environ.get('QUAESTOR_LOGFILE_SUFFIX', '')}.log"
        self.persistent_secrets: Path | None = kept_secrets.find_persistent_directory(environ, self.logs)
        """The directory that keeps secrets across a reboot, or None if there is none."""
        self._cluster = cluster
        self._alternative_runtime_directories = [
            each / cluster for each in runtime_directory.list_alternative_runtime_base_dirs(environ)
        ]
        """The runtime directories that this cluster would get if it were started with other environment variables.

        They are checked to detect that the same user already runs this cluster.
        """

    def create(self) -> None:
        """Create the runtime and log directories.

        The cluster also starts if the disk of its logs does not answer.

        Raises:
            ConflictError: another launcher runs this cluster in another runtime directory.
        """
        for directory in self._alternative_runtime_directories:
            if (launcher := runtime_directory.find_launcher_pid(directory)) is not None:
                raise ConflictError(
                    f"the cluster {self._cluster!r} is running already (launcher pid {launcher}, {directory}): stop "
                    "it with `quaestor down`, or give the new one another clusterConfig.name or QUAESTOR_RUNTIME_DIR"
                )
        for directory in self.required_directories:
            runtime_directory.make_private_directory(directory)
        if not disk_errors.is_blocked_by_disk(self.logs):
            with suppress(UnresponsiveError):
                bounded.write_with_timeout(self.logs, runtime_directory.make_private_directory, self.logs)
