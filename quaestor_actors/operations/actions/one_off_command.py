"""Running a console or a one-off command on this host, with the settings of an agent's members."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from quaestor_actors.actors.messages.operator import MemberSettings, MemberSettingsReply, MemberSettingsRequest
from quaestor_actors.adapters.members.one_off_command import exec_command
from quaestor_actors.adapters.records.runtime_directory import read_system_record
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.hosts.member_choice import choose_member
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.errors import ConfigError, ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.transport.running_clusters import find_live_cluster
from quaestor_actors.util.directory_names import find_current_directory


def find_settings(selector: str, *, cluster: str | None, config_directory: Path | None) -> MemberSettings:
    """Return what a member is started with: from its running cluster, or else from the configuration files.

    Args:
        selector: a member, or an agent for its first member.
        cluster: the name of a running cluster, or None for the only one.
        config_directory: names the cluster by its files instead. They are used only if it does not run.

    Raises:
        ConfigError: the files are needed, and have errors.
        ConflictError: there is no such member on this host, or the current directory leaves in doubt which cluster
            is meant.
        NotRunningError: the cluster does not answer; or none runs, and there are no files.
    """
    if config_directory is None:
        try:
            directory = find_live_cluster(os.environ, cluster)
        except NotRunningError:
            config_directory = find_current_directory()
            if cluster is not None or not _has_cluster_file(config_directory):
                raise
        else:
            if cluster is None:
                _refuse_other_files(directory)
            return _fetch_settings(directory, selector)
    return _read_settings(config_directory, selector, cluster)


def _has_cluster_file(directory: Path) -> bool:
    # Not every command needs the loader.
    from quaestor_actors.config import CLUSTER_FILE
    from quaestor_actors.config.locate import find_files_in_any_spelling

    return bool(find_files_in_any_spelling(directory, CLUSTER_FILE))


def _refuse_other_files(running: Path) -> None:
    """Refuse to guess between the running cluster and another one here: a migration could reach the wrong database."""
    here, record = find_current_directory(), read_system_record(running)
    launched_from = None if record is None or record.configuration is None else Path(record.configuration).parent
    if launched_from == here or not _has_cluster_file(here):
        return
    from quaestor_actors.operations.queries.configuration import ConfigurationReader, read_cluster_config

    try:
        name = ConfigurationReader(read_cluster_config, here).wait_for_result(allow_missing=True).spec.name
    except ConfigError:
        found = "has a configuration with errors"
    else:
        if name == running.name:
            return
        found = f"configures the cluster {name!r}"
    raise ConflictError(
        f"the cluster {running.name!r} runs, but the current directory {found}; nothing was run. "
        f"Write `--cluster {shlex.quote(running.name)}` for the one that runs, or `-c .` for these files"
    )


def _fetch_settings(directory: Path, selector: str) -> MemberSettings:
    cluster = RunningCluster(directory)
    cluster.require_recent_launcher()
    reply = cluster.ask(MemberSettingsRequest(request_id="", selector=selector), MemberSettingsReply)
    if reply.settings is None:
        raise ConflictError(reply.refusal)
    # The launcher may be of a version with fewer keys.
    fill_missing_fields(reply.settings.agent)
    return reply.settings


def _read_settings(config_directory: Path, selector: str, cluster: str | None) -> MemberSettings:
    from quaestor_actors.operations.queries.configuration import ConfigurationReader, read_cluster_config

    # Other agents may lack their programs, and the command may be the one that installs them.
    reading = ConfigurationReader(read_cluster_config, config_directory).wait_for_result(allow_missing=True)
    spec = reading.spec
    if cluster not in {None, spec.name}:
        raise ConflictError(f"{reading.watched_files[0]} configures the cluster {spec.name!r}, not {cluster!r}")
    try:
        directory = find_live_cluster(os.environ, spec.name)
    except NotRunningError:
        agent, number = choose_member(selector, spec.agents, host=spec.host)
        emit_remark(f"the cluster {spec.name!r} does not run: using its files, and this shell's environment")
        environment = tuple((name, value) for name, value in os.environ.items() if name != COOKIE_VARIABLE)
        return MemberSettings(agent=agent, number=number, environment=environment)
    return _fetch_settings(directory, selector)


def run_as_member(settings: MemberSettings, words: Sequence[str]) -> NoReturn:
    """Replace this process by the command."""
    if settings.agent.missing_env_file is not None:
        raise OperationError(f"there is no envFile {settings.agent.missing_env_file}; nothing was run")
    launch = build_launch_spec(settings.agent, settings.number)
    launch = replace(
        launch,
        number=settings.number,
        working_directory=launch.working_directory or settings.directory,
        umask=settings.umask if launch.umask is None else launch.umask,
    )
    port = settings.port or launch.port
    exec_command(launch, words, port=port, environment=dict(settings.environment), rlimits=settings.rlimits)
