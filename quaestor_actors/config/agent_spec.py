"""Builds an `AgentSpec` from an agent's keys in the configuration file."""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.config.checks.probing import parse_assume_healthy
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.value_rules import MANUAL_SCHEDULE
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.pool_question import OVERRUN_FOUND_S
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import Backoff, Intensity, RestartType
from quaestor_actors.core.spec import (
    KEY_VALUE_STORE,
    AgentSpec,
    Condition,
    JobSpec,
    OutputSpec,
    RecyclingSpec,
    RestartSpec,
    ShutdownAction,
    StopSpec,
)
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.directory_names import find_release_directory, follow_links

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from quaestor_actors.config.checks.process import Executable
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.core.keys.agent import AgentKeys


def build_agent_spec(
    agent: AgentSection,
    *,
    process_count: int,
    environ: Mapping[str, str],
    executable: Executable | None = None,
    working_directory: str | None = None,
    depends_on: tuple[tuple[str, Condition], ...] = (),
    tls: ClientTls | None = None,
) -> AgentSpec:
    """Turn an agent's validated keys into its specification.

    `executable` is None if the cluster does not start the members. Without `tls`, the system's roots are trusted.
    """
    keys = agent.keys
    has_drain_time = "drainSeconds" in agent.section.entries
    longest_call_s = (keys.max_call_seconds or 0) + OVERRUN_FOUND_S
    is_job = keys.schedule is not None
    return build_spec(
        AgentSpec,
        keys,
        agent_type=agent.agent_type,
        executable=None if executable is None else executable.path,
        places=() if executable is None else executable.places,
        process_count=process_count,
        hosts=agent.hosts,
        floating=agent.floating,
        numbers=None if agent.floating is None else (),
        tls=tls or ClientTls(),
        working_directory=working_directory,
        # The caller reads the files of `envFile`, for members that start on this host.
        secrets=(),
        output=build_spec(OutputSpec, keys),
        probe=_build_probe(keys, environ=environ),
        depends_on=depends_on,
        restart=_build_restart(keys),
        stop=build_spec(
            StopSpec,
            keys,
            signal_target=keys.stop_signal_target.value,
            drain_s=keys.drain_seconds if has_drain_time else max(keys.drain_seconds, longest_call_s),
            waits_without_load_report=has_drain_time and bool(keys.service_names),
        ),
        recycling=build_spec(RecyclingSpec, keys),
        job=build_spec(JobSpec, keys, schedule=None if keys.schedule == MANUAL_SCHEDULE else keys.schedule)
        if is_job
        else None,
        max_run_s=None if is_job else keys.max_run_seconds,
        # Another host may start a floating member as soon as this cluster stops.
        shutdown_action=ShutdownAction(keys.cluster_shutdown_action) if agent.floating is None else ShutdownAction.KILL,
    )


def _build_probe(keys: AgentKeys, *, environ: Mapping[str, str]) -> ProbeSpec:
    if keys.schedule is not None or parse_assume_healthy(keys.environment_variables) or parse_assume_healthy(environ):
        return ProbeSpec(kind=ProbeKind.NONE)
    return build_spec(ProbeSpec, keys, notify_access=keys.notify_access.value, notify_socket=keys.notify_socket.value)


def _build_restart(keys: AgentKeys) -> RestartSpec:
    return build_spec(
        RestartSpec,
        keys,
        type=keys.restart if keys.schedule is None else RestartType.TEMPORARY,
        intensity=None if keys.intensity is None else Intensity(limit=keys.intensity, period_s=keys.period_seconds),
        backoff=build_spec(Backoff, keys),
    )


def with_release(spec: AgentSpec, directory: Path, links: Mapping[str, str], *, is_one_off: bool) -> AgentSpec:
    """Set `release` to the target of the symbolic link in the path of an agent's program or files.

    If only the command of its health check lies behind the link, the health check records the target.
    A one-off step runs for every release: a migration that is left out does harm, and one too many does not.
    """
    if not links:
        return spec
    # A new release does not concern etcd: it keeps its data, and reads changed certificates by itself.
    files = () if spec.agent_type == KEY_VALUE_STORE else _iter_named_files(spec, directory, links)
    release = find_release_directory(
        directory, spec.executable, spec.working_directory, *files, str(directory) if is_one_off else None, links=links
    )
    if release is not None:
        return replace(spec, release=release, links=tuple(links.items()))
    if follow_links(spec.probe.command, links) != spec.probe.command:
        return replace(spec, probe=replace(spec.probe, links=tuple(links.items())))
    return spec


def _iter_named_files(spec: AgentSpec, directory: Path, links: Mapping[str, str]) -> Iterator[str]:
    """Yield the existing files that an agent's arguments name, such as an interpreter's script."""
    start = Path(spec.working_directory or directory)
    for word in shlex.split(spec.arguments):
        # Of `--config=app.toml` the value counts.
        name = word.rpartition("=")[2]
        real = follow_links(str(start / name), links)
        with suppress(UnresponsiveError):
            if name and bounded.read_with_timeout(real, os.path.exists, real):
                yield str(start / name)
