"""`quaestor cluster` and `quaestor load-balancer`: launch a cluster or a standalone balancer.

It runs in the foreground until Ctrl+C, or in the background.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import signal
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.adapters.output.own_output import make_stream_nonblocking
from quaestor_actors.cli.options import config_directory_option, host_option
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.console import (
    LOG_FORMAT_VARIABLE,
    LOGGER_NAME,
    Console,
    ConsoleLine,
    LogFormat,
    create_console,
    log_errors_as_json,
)
from quaestor_actors.errors import ConfigError, ConfigFaultKind, QuaestorError
from quaestor_actors.operations.exit_codes import choose_exit_code
from quaestor_actors.operations.queries.configuration import (
    ConfigurationReader,
    ConfigurationReadResult,
    read_cluster_config,
    read_load_balancer_config,
)
from quaestor_actors.operations.queries.past_clusters import describe_undone_stops
from quaestor_actors.util import bounded, paths, running_code
from quaestor_actors.util.directory_names import (
    find_current_directory,
    follow_links,
    locate_directory,
    remember_cwd,
)

_NEW_OBJECTS_PER_COLLECTION = 3000
_NEVER = 1_000_000
"""A threshold of the garbage collector that imports do not reach."""

log_format_option = click.option(
    "--log-format",
    "log_format",
    type=click.Choice([each.value for each in LogFormat], case_sensitive=False),
    default=LogFormat.CONSOLE.value,
    show_default=True,
    envvar=LOG_FORMAT_VARIABLE,
    show_envvar=True,
    help="Print events as text, or as one JSON object per line.",
)


detach_option = click.option(
    "-d",
    "--detach",
    is_flag=True,
    help="Run in the background. Return when all members are serving or the start has failed.",
)


def _launch(
    read: Callable[..., ConfigurationReadResult], directory: Path | None, log_format: LogFormat, *, detach: bool
) -> int:
    console = create_console(log_format, make_stream_nonblocking(sys.stderr))
    if log_format is not LogFormat.CONSOLE:
        log_errors_as_json(sys.stderr)
    # SIGHUP asks for the files to be read again. It stays blocked until the launcher handles signals.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, () if detach else {signal.SIGHUP})
    try:
        return _read_and_run(read, directory, console, log_format, detach=detach)
    except QuaestorError as error:
        if log_format is LogFormat.CONSOLE:
            raise
        console(ConsoleLine(text=str(error), level=logging.ERROR))
        return choose_exit_code(error)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


@contextlib.contextmanager
def _collect_new_objects() -> Iterator[None]:
    """Enable the garbage collector, and let it check the objects of this block only once.

    Later modules then take the place of the garbage of earlier ones, which every actor would otherwise inherit.
    """
    thresholds = gc.get_threshold()
    gc.set_threshold(_NEW_OBJECTS_PER_COLLECTION, _NEVER)
    gc.enable()
    try:
        yield
    finally:
        gc.freeze()
        gc.set_threshold(*thresholds)


def _read_and_run(
    read: Callable[..., ConfigurationReadResult],
    directory: Path | None,
    console: Console,
    log_format: LogFormat,
    *,
    detach: bool,
) -> int:
    require_system_calls()
    # The garbage collector would scan hundreds of new modules again and again, in this process and in the reader.
    gc.disable()
    # At the start, missing programs may still come, like a disk at boot. A later change that needs them is refused.
    reader = ConfigurationReader(partial(read, is_tolerant=True), directory)
    # These imports take about as long as the reading, which uses another core.
    with _collect_new_objects():
        from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
        from quaestor_actors.cli.launcher import run_launcher
        from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
        from quaestor_actors.daemon.launcher.changes.start import LaunchCommand

        running_code.keep_package_copy()
    launch = LaunchCommand(
        read_configuration=read,
        directory=directory,
        runs_only_a_balancer=read is read_load_balancer_config,
        writers=FileWriteDetector(),
        print_warning=lambda text: _print_warnings((f"{LOGGER_NAME}: {text}",), console),
    )
    start = launch.choose(reader)
    reading = start.reading
    _print_warnings(reading.warnings, console)
    if start.refusal:
        launch.print_warning(
            f"running {reading.spec.name} from its history, because the files cannot be used:\n{start.refusal}"
        )
    else:
        file = f"{reading.watched_files[0]}{_explain_sample(reading, directory)}"
        console(ConsoleLine(text=f"{LOGGER_NAME}: running {reading.spec.name} from {file}"))
    for remark in describe_undone_stops(reading.spec):
        launch.print_warning(remark)
    # Later readings use the directory by its name, not by where its links lead today: that may become the next release.
    place = locate_directory(reading.watched_files[0].parent)
    here = _find_launch_directory(place)
    if (
        systemd.is_started_by_systemd(os.getpid(), os.environ)
        and here == Path(os.sep)
        and not paths.is_directory(place)
    ):
        # The unit's WorkingDirectory is a link that leads nowhere. The release in force may still be there.
        here, release = place, follow_links(str(place), reading.configuration.links)
        with contextlib.suppress(OSError):
            bounded.write_with_timeout(release, os.chdir, release)
    # Members without a workingDirectory start here.
    remember_cwd(here)

    own_names: list[str] = []
    current_agents = reading.spec.agents

    def set_current_agents(agents: tuple[AgentSpec, ...]) -> None:
        nonlocal current_agents
        current_agents = agents

    def read_again(directory: Path | None, previous: Configuration | None) -> ConfigurationReadResult:
        # A process group of its own: cancelling the reader also ends the processes that it has started.
        os.setpgid(0, 0)
        # If the directory has gone, a configuration that needs no files there is still valid.
        with contextlib.suppress(OSError):
            bounded.write_with_timeout(here, os.chdir, here)
            os.environ["PWD"] = str(here)
        # Programs may be missing only for files that were in force before.
        reread = read if previous is None else partial(read, previous=previous, is_tolerant=bool(previous.digest))
        try:
            return reread(directory)
        except ConfigError as error:
            if not own_names or not error.has_fault(ConfigFaultKind.SEVERAL_OWN_HOSTS):
                raise
            return reread(directory, host=own_names[-1])

    def begin_reading(previous: Configuration | None) -> _ConfigurationReloadReader:
        return _ConfigurationReloadReader(
            ConfigurationReader(partial(read_again, previous=previous), place, known_agents=current_agents),
            console,
        )

    source = ConfigurationSource(
        files=tuple(place / file.name for file in reading.watched_files),
        begin_reading=begin_reading,
        watched_patterns=reading.configuration.watched,
        read_at_ns=reader.reading_started_at_ns,
        writers=launch.writers,
        refusal=start.refusal,
        name_this_host=own_names.append,
        set_current_agents=set_current_agents,
    )
    spec = replace(reading.spec, origin=reading.configuration)
    runner = click.get_current_context().obj
    run = partial(run_launcher, spec, load_runner=lambda: runner, source=source)
    if not detach:
        return run(console=console)
    from quaestor_actors.cli.commands.detach import get_log_path, open_log_stream, run_in_background

    # The readers' remarks go to the log, too.
    console = create_console(log_format, open_log_stream(get_log_path(spec.name)))
    return run_in_background(spec, lambda ready: run(console=console, ready=ready))


def _explain_sample(reading: ConfigurationReadResult, directory: Path | None) -> str:
    """Return the text that explains why the sample configuration runs, or an empty string if it does not."""
    here = find_current_directory()
    if directory is not None or reading.watched_files[0].parent.resolve() == here.resolve():
        return ""
    return f", the sample: there is no configuration in {here}; `quaestor init` writes one"


def _find_launch_directory(place: Path) -> Path:
    """Return the current directory, spelled as `place` (the configuration directory) if both are the same.

    `place` may be a symbolic link that a deployment later points to a new release, so it must not be resolved.
    """
    here = find_current_directory()
    # A service manager changes the directory, but does not set PWD, which would have the name.
    return place if here == here.resolve() == place.resolve() else here


class _ConfigurationReloadReader:
    """Rereads a running cluster's configuration, prints its remarks, and returns only the specification."""

    def __init__(self, reader: ConfigurationReader, console: Console) -> None:
        self._reader = reader
        self._console = console
        self.fileno, self.cancel = reader.fileno, reader.cancel
        self.warnings: tuple[str, ...] | None = None

    def wait_for_result(self) -> ClusterSpec:
        reading = self._reader.wait_for_result()
        _print_warnings(reading.warnings, self._console)
        # A command also warns of the limits that this launcher may not set.
        self.warnings = None if any(agent.has_limits for agent in reading.spec.agents) else reading.warnings
        return replace(reading.spec, origin=reading.configuration)


def _print_warnings(remarks: tuple[str, ...], console: Console) -> None:
    for remark in remarks:
        console(ConsoleLine(text=remark, level=logging.WARNING))


@click.command
@config_directory_option
@host_option
@detach_option
@log_format_option
def cluster(config_directory: Path | None, host: str | None, detach: bool, log_format: str) -> int:  # noqa: FBT001 - click's signature
    """Run a cluster in the foreground until Ctrl+C or SIGTERM.

    The command starts every agent in quaestor.cluster.config.yml and keeps the members serving. It balances them if
    there is a LoadBalancer agent. A second Ctrl+C kills members at once. With --detach the cluster runs in the
    background, and `quaestor down` stops it.

    If the cluster has several hosts, run the command on each host with the same files. A host runs every agent except
    those pinned to other hosts.

    Example: quaestor cluster -c conf
    """
    # Secrets are removed from the environment of this process; later readings still check whether they are set.
    environ = dict(os.environ)
    read = partial(read_cluster_config, host=host, environ=environ)
    return _launch(read, config_directory, LogFormat(log_format), detach=detach)


@click.command("load-balancer")
@config_directory_option
@detach_option
@log_format_option
def load_balancer(config_directory: Path | None, detach: bool, log_format: str) -> int:  # noqa: FBT001 - likewise
    """Run only the balancer, in the foreground until Ctrl+C or SIGTERM.

    It balances the services that are registered in the etcd of quaestor.loadbalancer.config.yml. While no etcd has
    answered, it balances the Worker agents in that file. It does not start or stop any service.

    Example: quaestor load-balancer -c conf
    """
    return _launch(read_load_balancer_config, config_directory, LogFormat(log_format), detach=detach)
