"""`quaestor cluster` and `quaestor load-balancer`: run in the foreground until Ctrl+C, or in the background."""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import signal
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.adapters.output.own_output import without_blocking
from quaestor_actors.cli.options import config_option, host_option
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.console import (
    LOG_FORMAT_VARIABLE,
    LOGGER,
    Console,
    LogFormat,
    News,
    console_of,
    take_over_stderr,
)
from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.exit_codes import exit_code
from quaestor_actors.operations.queries.configuration import Reader, Reading, read_cluster, read_load_balancer
from quaestor_actors.util import bounded, paths, running_code
from quaestor_actors.util.directory_names import current_folder, followed, remember_current_folder, stable_name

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


def _launch(read: Callable[..., Reading], directory: Path | None, log_format: LogFormat, *, detach: bool) -> int:
    console = console_of(log_format, without_blocking(sys.stderr))
    if log_format is not LogFormat.CONSOLE:
        take_over_stderr(sys.stderr)
    # It asks for the files to be read again, and waits until the launcher takes signals.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, () if detach else {signal.SIGHUP})
    try:
        return _run(read, directory, console, log_format, detach=detach)
    except QuaestorError as error:
        if log_format is LogFormat.CONSOLE:
            raise
        console(News(text=str(error), level=logging.ERROR))
        return exit_code(error)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _run(
    read: Callable[..., Reading], directory: Path | None, console: Console, log_format: LogFormat, *, detach: bool
) -> int:
    require_system_calls()
    # The garbage collector would look at hundreds of new modules again and again, in this process and in the reader.
    gc.disable()
    # At the start, missing programs may still come, like a disk at boot. A later change that needs them is refused.
    reader = Reader(partial(read, is_tolerant=True), directory)
    # These imports take about as long as the reading, which uses another core.
    from quaestor_actors.adapters.machine.file_writers import FileWriters
    from quaestor_actors.cli.launcher import run_cluster
    from quaestor_actors.cli.starting import Launch
    from quaestor_actors.daemon.launcher.configuration_source import Source

    running_code.keep()
    gc.enable()
    launch = Launch(
        read=read,
        directory=directory,
        is_balancer=read is read_load_balancer,
        writers=FileWriters(),
        warn=lambda text: _print_remarks((f"{LOGGER}: {text}",), console),
    )
    start = launch.choose_start(reader)
    reading = start.reading
    _print_remarks(reading.remarks, console)
    if start.refusal:
        launch.warn(f"running {reading.spec.name} from its history, because the files cannot be used:\n{start.refusal}")
    else:
        file = f"{reading.files[0]}{_sample(reading, directory)}"
        console(News(text=f"{LOGGER}: running {reading.spec.name} from {file}"))
    # Later readings use the folder by its name, not by where its links lead today: that may become the next release.
    place = stable_name(reading.files[0].parent)
    here = _launched_in(place)
    if systemd.has_started(os.getpid(), os.environ) and here == Path(os.sep) and not paths.is_folder(place):
        # The unit's WorkingDirectory is a link that leads nowhere. The release in force may still be there.
        here, release = place, followed(str(place), reading.configuration.links)
        with contextlib.suppress(OSError):
            bounded.write(release, os.chdir, release)
    # Members without a workingDirectory start here.
    remember_current_folder(here)

    def read_again(directory: Path | None, former: Configuration | None) -> Reading:
        # A process group of its own: cancelling the reader also ends the processes that it has started.
        os.setpgid(0, 0)
        # If the folder has gone, a configuration that needs no files there is still valid.
        with contextlib.suppress(OSError):
            bounded.write(here, os.chdir, here)
            os.environ["PWD"] = str(here)
        if former is None:
            return read(directory)
        # Programs may be missing only for files that were in force before.
        return read(directory, former=former, is_tolerant=bool(former.digest))

    def begin_reading(former: Configuration | None) -> _Rereading:
        return _Rereading(Reader(partial(read_again, former=former), place), console)

    source = Source(
        files=tuple(place / file.name for file in reading.files),
        begin_reading=begin_reading,
        watched=reading.configuration.watched,
        read_at_ns=reader.began_at_ns,
        writers=launch.writers,
        refusal=start.refusal,
    )
    spec = replace(reading.spec, origin=reading.configuration)
    if not detach:
        return run_cluster(spec, console=console, source=source)
    from quaestor_actors.cli.commands.detach import log_of, open_log_stream, run_in_background

    # The readers' remarks go to the log, too.
    console = console_of(log_format, open_log_stream(log_of(spec.name)))
    return run_in_background(spec, lambda ready: run_cluster(spec, console=console, source=source, ready=ready))


def _sample(reading: Reading, directory: Path | None) -> str:
    """Return the reason if the sample runs, which comes with the project; else nothing."""
    here = current_folder()
    if directory is not None or reading.files[0].parent.resolve() == here.resolve():
        return ""
    return f", the sample: there is no configuration in {here}; `quaestor init` writes one"


def _launched_in(place: Path) -> Path:
    """Return the current folder, by the name of the configuration's folder if it is the same one.

    That name may be a link that will lead to the next release.
    """
    here = current_folder()
    # A service manager changes the folder, but does not set PWD, which would have the name.
    return place if here == here.resolve() == place.resolve() else here


class _Rereading:
    """A reader for a running cluster: it prints the remarks, and returns only the specification."""

    def __init__(self, reader: Reader, console: Console) -> None:
        self._reader = reader
        self._console = console
        self.fileno, self.cancel = reader.fileno, reader.cancel

    def result(self) -> ClusterSpec:
        reading = self._reader.result()
        _print_remarks(reading.remarks, self._console)
        return replace(reading.spec, origin=reading.configuration)


def _print_remarks(remarks: tuple[str, ...], console: Console) -> None:
    for remark in remarks:
        console(News(text=remark, level=logging.WARNING))


@click.command
@config_option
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
    read = partial(read_cluster, host=host, environ=environ)
    return _launch(read, config_directory, LogFormat(log_format), detach=detach)


@click.command("load-balancer")
@config_option
@detach_option
@log_format_option
def load_balancer(config_directory: Path | None, detach: bool, log_format: str) -> int:  # noqa: FBT001 - likewise
    """Run only the balancer, in the foreground until Ctrl+C or SIGTERM.

    It balances the Worker agents in quaestor.loadbalancer.config.yml. It does not start or stop them.

    Example: quaestor load-balancer -c conf
    """
    return _launch(read_load_balancer, config_directory, LogFormat(log_format), detach=detach)
