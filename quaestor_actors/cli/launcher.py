"""Runs a launcher in the foreground, which prints its cluster's events and serves delegated CLI commands."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.adapters.machine.standard_streams import open_missing_streams
from quaestor_actors.adapters.output.own_output import make_stream_nonblocking
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli import handover
from quaestor_actors.cli.loaded_code import LoadedCodeSnapshot
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.daemon.launcher.command_socket import CommandSocket
from quaestor_actors.daemon.launcher.console import Console, TextConsole
from quaestor_actors.daemon.launcher.loop import Launcher
from quaestor_actors.daemon.launcher.narrator import Narrator
from quaestor_actors.util import running_code

if TYPE_CHECKING:
    import socket

    from quaestor_actors.cli.command_server import CommandRunner


def run_launcher(
    spec: ClusterSpec,
    *,
    load_runner: Callable[[], CommandRunner],
    environ: Mapping[str, str] | None = None,
    console: Console | None = None,
    source: ConfigurationSource | None = None,
    ready: Callable[[str], None] | None = None,
) -> int:
    """Run a cluster in the foreground, and return the exit code.

    `load_runner` returns the object that runs CLI commands which are delegated to the launcher. It is called only in
    the process that is forked for them. For the other arguments, see the public function `run_cluster`.
    """
    open_missing_streams()
    require_system_calls()
    running_code.keep_package_copy()
    narrator = Narrator(spec, console or TextConsole(make_stream_nonblocking(sys.stderr)))
    environ = os.environ if environ is None else environ
    callbacks = Callbacks()
    commands = _make_socket(environ, spec.name, load_runner, callbacks)
    return Launcher(
        spec, callbacks, environ=environ, narrator=narrator, on_ready=ready, source=source, commands=commands
    ).run()


def _make_socket(
    environ: Mapping[str, str], cluster: str, load_runner: Callable[[], CommandRunner], callbacks: Callbacks
) -> CommandSocket:
    """Create the socket on which the launcher accepts CLI commands from `cli.handover`."""
    if environ.get(handover.HANDOVER_VARIABLE) == handover.HANDOVER_DISABLED_VALUE:
        return CommandSocket(callbacks)
    code = LoadedCodeSnapshot()

    def run_command_server(listener: socket.socket, first: socket.socket) -> None:
        # A command runs the installed code, as in its own process.
        running_code.drop_package_copy()
        # The launcher itself needs neither this module nor the commands.
        from quaestor_actors.cli import command_server

        command_server.serve_delegated_commands(listener, first, code, load_runner(), cluster=cluster)

    return CommandSocket(
        callbacks,
        runtime_directory.find_runtime_base_directory(environ) / cluster / handover.SOCKET_NAME,
        run_command_server,
    )
