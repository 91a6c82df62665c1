"""The subcommands of `quaestor`. A command's module is imported when the command is used."""

from __future__ import annotations

import contextlib
import errno
import gc
import importlib
import inspect
import os
import sys
import textwrap
from collections.abc import Callable, Iterator, Sequence
from io import TextIOWrapper
from types import ModuleType
from typing import TYPE_CHECKING, Any, NoReturn

import click

from quaestor_actors.errors import OperationError, QuaestorError
from quaestor_actors.operations.advice import cluster_option_reader
from quaestor_actors.operations.exit_codes import ExitCode, choose_exit_code

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

EXAMPLE_PREFIX = "Example: "
"""The text with which the last paragraph of a command's docstring begins."""

COMMANDS = {
    # The command; its module in `cli.commands`; its function there; its description in `quaestor --help`.
    "init": ("init", "init", "Write a configuration for your program."),
    "import": ("importing", "import_", "Translate the files of supervisord, pm2, systemd and others."),
    "check": ("check", "check", "Check the configuration for errors."),
    "cluster": ("launch", "cluster", "Run your cluster, or the sample, until Ctrl+C."),
    "status": ("status", "status", "Show the members of a running cluster."),
    "down": ("down", "down", "Stop a running cluster."),
    "logs": ("logs", "logs", "Show the output of members."),
    "explain": ("explain", "explain", "Show why a member is in its state, and what to do."),
    "events": ("events", "events", "Show the events of a running or stopped cluster."),
    "top": ("top", "top", "Watch the members, with CPU, memory and load."),
    "tree": ("status", "tree", "Show the actors and members as a tree."),
    "hosts": ("hosts", "hosts", "Show the hosts of a cluster."),
    "wait": ("wait", "wait", "Wait until members are serving, or have stopped."),
    "doctor": ("doctor", "doctor", "Find problems with the clusters on this machine."),
    "notify": ("notify", "notify", "Show the receivers of incidents, or send a test message."),
    "restart": ("control", "restart", "Stop members gracefully, and start them again."),
    "stop": ("control", "stop", "Stop members until you start them again."),
    "start": ("control", "start", "Start members, or put drained ones back into discovery."),
    "drain": ("control", "drain", "Take members out of discovery, and keep them running."),
    "run-now": ("control", "run_now", "Run a job now, and wait for its result."),
    "scale": ("scale", "scale", "Change the number of members of an agent."),
    "plan": ("plan", "plan", "Show what the configuration files would change."),
    "apply": ("apply", "apply", "Read the configuration again, and wait until it is in force."),
    "promote": ("trial", "promote", "Give the canaries' configuration to all members."),
    "abort": ("trial", "abort", "Roll back a configuration that is on trial."),
    "history": ("history", "history", "Show the configurations that were in force."),
    "rollback": ("rollback", "rollback", "Roll back to a previous configuration."),
    "backup": ("backup", "backup", "Write shared states and the records of jobs to a file."),
    "restore": ("backup", "restore", "Restore a backup, and raise all fencing tokens."),
    "discover": ("discover", "discover", "Ask the balancer where a service is."),
    "health": ("health", "health", "Ask a server whether it is serving."),
    "load": ("load", "load", "Ask a server how busy it is."),
    "registry": ("registry", "registry", "Show the registered services, or remove an entry."),
    "xds": ("xds", "xds", "Show the xDS clients, and what each has received."),
    "api": ("api", "api", "Print the address of the HTTP API, or a token for it."),
    "xds-bootstrap": ("xds_bootstrap", "xds_bootstrap", "Print what gRPC clients need to use xDS."),
    "peers": ("peers", "peers", "Show groups of services, their members and leaders."),
    "load-balancer": ("launch", "load_balancer", "Run only the balancer, for services that run elsewhere."),
    "install-service": ("install_service", "install_service", "Write the systemd unit file for a cluster."),
    "chaos": ("chaos", "chaos", "Inject faults into a test cluster, and check that it recovers."),
    "schema": ("schema", "schema", "Print the JSON schema of a configuration file, for editors."),
    "completion": ("completion", "completion", "Print the completion script for a shell."),
    "version": ("version", "version", "Show the versions of quaestor and its libraries."),
}
"""All commands, in the order in which a new user needs them."""

HELP_SECTIONS = {
    "Begin": ("init", "check", "cluster", "status", "down"),
    "Look": ("logs", "explain", "events", "top", "tree", "hosts", "wait", "doctor"),
    "Change": ("restart", "stop", "start", "drain", "scale", "plan", "apply", "history", "rollback"),
    "Services": ("discover", "health", "registry", "xds-bootstrap", "peers"),
}
"""The commands that `quaestor --help` describes. It only names the others, so that it fits one screen."""

ALIASES = {
    "ps": "status",
    "ls": "status",
    "tail": "logs",
    "describe": "explain",
    "reload": "apply",
    "up": "cluster",
    "shutdown": "down",
}
"""Words that operators know from other tools, and the commands that do the same here."""

HELP_COMMAND = "help"

MIN_PYTHON_VERSION = (3, 11)


def import_without_gc(name: str) -> ModuleType:
    """Import a module and its dependencies with the garbage collector off.

    Imported objects stay until the end. Collecting garbage among them again and again, and once more at the end, takes
    a fifth of the time of a command such as `status`.
    """
    if name in sys.modules:
        return sys.modules[name]
    gc.disable()
    try:
        return importlib.import_module(name)
    finally:
        gc.freeze()
        gc.enable()


@contextlib.contextmanager
def _handle_output_errors() -> Iterator[None]:
    """Exit with success when the reader of the output has gone, as `head` does; report an output that is full."""
    try:
        yield
    except BrokenPipeError as error:
        # A broken connection to a cluster raises the same error.
        import select

        poll = select.poll()
        for descriptor in (1, 2):
            poll.register(descriptor, 0)
        if not any(events & select.POLLERR for _, events in poll.poll(0)):
            raise OperationError("the other side closed a connection in the middle of a message") from error
        raise click.exceptions.Exit(ExitCode.OK) from error
    except OSError as error:
        # Commands report errors of their own files themselves.
        if error.errno not in {errno.ENOSPC, errno.EDQUOT} or error.filename is not None:
            raise
        raise OperationError(f"a write has failed, probably that of the output: {error.strerror}") from error


def with_example_last(command: click.Command) -> click.Command:
    """Move the example of a command, and of its subcommands, from the description to the end of the help.

    The example is the last paragraph of the command's docstring; click would print it above the options.
    """
    if command.epilog is None and command.help is not None:
        description, separator, example = inspect.cleandoc(command.help).rpartition(f"\n\n{EXAMPLE_PREFIX}")
        if separator:
            command.help = description
            # \b keeps click from wrapping the line, so that it can be copied.
            command.epilog = f"\b\n{EXAMPLE_PREFIX}{example}"
    for subcommand in getattr(command, "commands", {}).values():
        with_example_last(subcommand)
    return command


def _read_cluster_option() -> str | None:
    context = click.get_current_context(silent=True)
    return None if context is None else context.params.get("name")


class LazyGroup(click.Group):
    """The group of all commands. It imports a command's module only on use, so that help appears at once."""

    def list_commands(self, _context: click.Context) -> list[str]:
        """Return the commands in the order in which a new user needs them."""
        return list(COMMANDS)

    def get_command(self, _context: click.Context, name: str) -> click.Command | None:
        """Import and return one command."""
        if name not in COMMANDS:
            return None
        module, attribute, _ = COMMANDS[name]
        command: click.Command = getattr(import_without_gc(f"quaestor_actors.cli.commands.{module}"), attribute)
        return with_example_last(command)

    def make_context(self, *arguments: Any, **others: Any) -> click.Context:
        """Read the command line, which may print help."""
        with _handle_output_errors():
            return super().make_context(*arguments, **others)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command."""
        cluster_option_reader.set(_read_cluster_option)
        with _handle_output_errors():
            return super().invoke(ctx)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Return the command; for an unknown word, suggest the command that the user may want."""
        if args[:1] == [HELP_COMMAND]:
            args = args[1:]
            if ctx.resilient_parsing:
                # A shell completes the word after `help`.
                return self.resolve_command(ctx, args) if args else (None, None, [])
            if args in ([], [HELP_COMMAND]):
                click.echo(ctx.get_help())
                ctx.exit()
            args = [*args, "--help"]
        command_name = args[0].lower() if args else ""
        if command_name in ALIASES:
            # Only another tool's command or a mistyped one needs this module.
            from quaestor_actors.cli.suggestions import translate_arguments

            args = [ALIASES[command_name], *translate_arguments(command_name, args[1:])]
        elif command_name in COMMANDS:
            args = [command_name, *args[1:]]
        elif command_name and not command_name.startswith("-") and not ctx.resilient_parsing:
            from quaestor_actors.cli.suggestions import suggest_command

            ctx.fail(
                f"there is no command {args[0]!r}: {suggest_command(command_name, (*COMMANDS, *ALIASES, HELP_COMMAND))}"
            )
        return super().resolve_command(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Return the commands, without importing them, and the options."""
        # Only a shell that completes needs this module.
        from click.shell_completion import CompletionItem

        commands = [
            CompletionItem(name, help=text) for name, (_, _, text) in COMMANDS.items() if name.startswith(incomplete)
        ]
        if HELP_COMMAND.startswith(incomplete):
            commands.append(CompletionItem(HELP_COMMAND, help="Explain a command."))
        return [*commands, *click.Command.shell_complete(self, ctx, incomplete)]

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the help without importing the commands. It fits a terminal of 80 x 40 characters."""
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        formatter.write_text(str(self.help))
        formatter.write_paragraph()
        width = max(len(name) for names in HELP_SECTIONS.values() for name in names)
        for heading, names in HELP_SECTIONS.items():
            formatter.write_heading(heading)
            formatter.indent()
            formatter.write_dl([(name.ljust(width), COMMANDS[name][2]) for name in names])
            formatter.dedent()
        described_commands = {name for names in HELP_SECTIONS.values() for name in names}
        formatter.write_paragraph()
        others = ", ".join(name for name in COMMANDS if name not in described_commands)
        also = f"Also: {others}. Synonyms: {', '.join(ALIASES)}."
        # click would end a line at the hyphen within a command name.
        formatter.write(f"{textwrap.fill(also, formatter.width, break_on_hyphens=False)}\n")
        formatter.write_text("`quaestor help COMMAND` explains a command. -V, --version shows the version.")


def _print_version(context: click.Context, _parameter: click.Parameter, wanted: bool) -> None:  # noqa: FBT001 - click's signature
    if not wanted:
        return
    # This module is slow, and only --version needs it.
    metadata = importlib.import_module("importlib.metadata")
    click.echo(f"quaestor {metadata.version('quaestor-actors')}")
    context.exit()


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["-h", "--help"]},
    options_metavar="",
    subcommand_metavar="COMMAND [OPTIONS] [ARGUMENTS]",
)
@click.option(
    "-V",
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Show the version.",
)
def quaestor() -> None:
    """Keep gRPC services running, healthy and balanced."""


def run_command(arguments: Sequence[str]) -> NoReturn:
    """Run one command with UTF-8 and all three standard streams, and exit with its code."""
    if sys.getfilesystemencoding() != "utf-8" and sys.executable:
        # The directory of a cluster with an umlaut in its name would depend on the locale of each shell.
        os.execv(sys.executable, (sys.executable, "-X", "utf8", *sys.orig_argv[1:]))  # noqa: S606 - this command itself
    if None in {sys.stdin, sys.stdout, sys.stderr}:
        # Usually all three are open.
        from quaestor_actors.adapters.machine.standard_streams import open_missing_streams

        open_missing_streams()
    try:
        _run_and_exit(quaestor.main, arguments)
    finally:
        _flush_output()


def _flush_output() -> None:
    """Flush the output, or discard it if the reader has gone: Python would report that at its end."""
    for descriptor, stream in ((1, sys.stdout), (2, sys.stderr)):
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)


def _invoke_command(command: Callable[..., Any], arguments: Sequence[str]) -> Any:
    """Run one command. If an unexpected error comes from a system call that this machine refuses, say that instead."""
    try:
        return command(list(arguments), prog_name="quaestor", standalone_mode=False)
    except OSError:
        from quaestor_actors.adapters.machine.kernel import require_system_calls

        require_system_calls()
        raise


def _run_and_exit(command: Callable[..., Any], arguments: Sequence[str]) -> NoReturn:
    """Run one command, and exit with its code; an error of ours becomes one message."""
    if not sys.platform.startswith("linux") or sys.version_info < MIN_PYTHON_VERSION:
        here = f"{sys.platform}, Python {sys.version_info[0]}.{sys.version_info[1]}"
        click.echo(f"quaestor: needs Linux and Python 3.11 or later, but this is {here}; nothing was started", err=True)
        sys.exit(ExitCode.FAILED)
    if isinstance(sys.stdout, TextIOWrapper):
        # A character that the terminal cannot show is escaped, as on standard error.
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        sys.exit(_invoke_command(command, arguments) or ExitCode.OK)
    except QuaestorError as error:
        click.echo(f"quaestor: {error}" if "\n" not in str(error) else str(error), err=True)
        sys.exit(choose_exit_code(error))
    except click.exceptions.Exit as ended:
        sys.exit(ended.exit_code)
    except click.UsageError as error:
        # Only a wrong command line needs this module.
        from quaestor_actors.cli.suggestions import with_hint

        with_hint(error).show()
        sys.exit(ExitCode.USAGE)
    except click.ClickException as error:
        error.show()
        sys.exit(ExitCode.USAGE)
    except (click.Abort, KeyboardInterrupt):
        sys.exit(ExitCode.INTERRUPTED)
