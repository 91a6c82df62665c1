"""The subcommands of `quaestor`. A command's module is imported when the command is used."""

from __future__ import annotations

import contextlib
import errno
import gc
import inspect
import os
import sys
import textwrap
from collections.abc import Iterator, Sequence
from enum import StrEnum
from importlib import import_module
from io import TextIOWrapper
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

import click

from quaestor_actors.errors import OperationError, QuaestorError
from quaestor_actors.operations.advice import get_cluster_option
from quaestor_actors.operations.exit_codes import ExitCode, choose_exit_code

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

EXAMPLE_PREFIX = "Example: "
"""The text with which the last paragraph of a command's docstring begins."""


class HelpSection(StrEnum):
    """The headings under which `quaestor --help` groups the commands.

    A command without a heading is listed by its name alone, without a summary, so that the help fits one screen.
    """

    BEGIN = "Begin"
    INSPECT = "Look"
    CHANGE = "Change"
    SERVICES = "Services"


class Subcommand(NamedTuple):
    """What is known of a subcommand without importing it."""

    place: str
    """Its module in `cli.commands` and its name there, as `MODULE:NAME`."""
    summary: str
    section: HelpSection | None = None


COMMANDS = {
    "init": Subcommand("init:init", "Write a configuration for your program.", HelpSection.BEGIN),
    "import": Subcommand("importing:import_", "Translate the files of supervisord, pm2, systemd and others."),
    "check": Subcommand("check:check", "Check the configuration for errors.", HelpSection.BEGIN),
    "cluster": Subcommand("launch:cluster", "Run a cluster until Ctrl+C, or in the background.", HelpSection.BEGIN),
    "status": Subcommand("status:status", "Show the members of a running cluster.", HelpSection.BEGIN),
    "down": Subcommand("down:down", "Stop a running cluster.", HelpSection.BEGIN),
    "api": Subcommand(
        "api:api", "Print the API's address, or with --page a link to the web page.", HelpSection.INSPECT
    ),
    "logs": Subcommand("logs:logs", "Show or search the output of members.", HelpSection.INSPECT),
    "explain": Subcommand("explain:explain", "Show why a member is in its state, and what to do.", HelpSection.INSPECT),
    "events": Subcommand("events:events", "Show the events of a running or stopped cluster.", HelpSection.INSPECT),
    "calls": Subcommand("calls:calls", "Show the ended, running and waiting calls of services.", HelpSection.INSPECT),
    "top": Subcommand("top:top", "Watch the members, with CPU, memory and load.", HelpSection.INSPECT),
    "tree": Subcommand("status:tree", "Show the actors and members as a tree.", HelpSection.INSPECT),
    "hosts": Subcommand("hosts:hosts", "Show the hosts of a cluster.", HelpSection.INSPECT),
    "wait": Subcommand("wait:wait", "Wait until members are serving, or have stopped.", HelpSection.INSPECT),
    "doctor": Subcommand("doctor:doctor", "Find problems with the clusters on this machine.", HelpSection.INSPECT),
    "notify": Subcommand("notify:notify", "Show the receivers of alerts, or send a test alert."),
    "silence": Subcommand("silence:silence", "Hold back the alerts about agents or hosts for a time."),
    "restart": Subcommand("control:restart", "Stop members gracefully, and start them again.", HelpSection.CHANGE),
    "stop": Subcommand("control:stop", "Stop members until you start them again.", HelpSection.CHANGE),
    "start": Subcommand("control:start", "Start members, or put drained ones back into discovery.", HelpSection.CHANGE),
    "drain": Subcommand("control:drain", "Take members out of discovery, and keep them running.", HelpSection.CHANGE),
    "run-now": Subcommand("control:run_now", "Run a job now, and wait for its result."),
    "signal": Subcommand("signals:signal", "Send a signal to members, such as HUP."),
    "exec": Subcommand("execute:execute", "Run a command with an agent's user, directory and variables."),
    "scale": Subcommand("scale:scale", "Change the number of members of an agent.", HelpSection.CHANGE),
    "plan": Subcommand("plan:plan", "Show what the configuration files would change.", HelpSection.CHANGE),
    "apply": Subcommand("apply:apply", "Apply the configuration files, and wait for the result.", HelpSection.CHANGE),
    "promote": Subcommand("trial:promote", "Apply a canary's change to all members.", HelpSection.CHANGE),
    "abort": Subcommand("trial:abort", "Roll back a configuration that is on trial.", HelpSection.CHANGE),
    "history": Subcommand("history:history", "Show the configurations that were in force.", HelpSection.CHANGE),
    "rollback": Subcommand("rollback:rollback", "Roll back to a previous configuration.", HelpSection.CHANGE),
    "backup": Subcommand("backup:backup", "Write shared states and the records of jobs to a file."),
    "restore": Subcommand("backup:restore", "Restore a backup, and raise all fencing tokens."),
    "discover": Subcommand("discover:discover", "Ask the balancer where a service is.", HelpSection.SERVICES),
    "health": Subcommand("health:health", "Ask a server whether it is serving."),
    "load": Subcommand("load:load", "Ask a server how busy it is."),
    "registry": Subcommand(
        "registry:registry", "Show the registered services, or remove an entry.", HelpSection.SERVICES
    ),
    "xds": Subcommand("xds:xds", "Show the xDS clients, and what each has received."),
    "xds-bootstrap": Subcommand("xds_bootstrap:xds_bootstrap", "Print what gRPC clients need to use xDS."),
    "peers": Subcommand("peers:peers", "Show groups, with their peers and leaders.", HelpSection.SERVICES),
    "load-balancer": Subcommand("launch:load_balancer", "Run only the balancer, for services that run elsewhere."),
    "join": Subcommand("joining:join", "Join a running cluster as a new host."),
    "install-service": Subcommand("install_service:install_service", "Write the systemd unit file for a cluster."),
    "chaos": Subcommand("chaos:chaos", "Inject faults into a test cluster, and check that it recovers."),
    "schema": Subcommand("schema:schema", "Print the JSON schema of a configuration file, for editors."),
    "completion": Subcommand("completion:completion", "Print the completion script for a shell."),
    "version": Subcommand("version:version", "Show the versions of quaestor and its libraries."),
}
"""All subcommands by name, in the order in which a new user needs them."""

ALIASES = {
    "ps": "status",
    "ls": "status",
    "tail": "logs",
    "describe": "explain",
    "reload": "apply",
    "up": "cluster",
    "shutdown": "down",
}
"""The equivalent `quaestor` command for each command name that operators know from other tools."""

HELP_COMMAND = "help"

MIN_PYTHON_VERSION = (3, 15)


class Dispatcher:
    """Imports and runs the subcommands of `quaestor`.

    The commands that start a launcher receive this object as click's `obj`. They pass it to the launcher, which uses
    it to run the commands that are delegated to it.
    """

    def import_command(self, name: str) -> click.Command:
        """Import a subcommand's module with the garbage collector turned off, and return the command.

        Imported objects live until the process exits, so they are also excluded from later collections. Scanning them
        would take a fifth of the time of a command such as `status`.
        """
        module, _, attribute = COMMANDS[name].place.partition(":")
        module_count = len(sys.modules)
        gc.disable()
        try:
            command: click.Command = getattr(import_module(f"quaestor_actors.cli.commands.{module}"), attribute)
        finally:
            if len(sys.modules) != module_count:
                gc.freeze()
            gc.enable()
        return command

    def run_command(self, arguments: Sequence[str]) -> NoReturn:
        """Make sure that Python uses UTF-8 and has its standard streams, then run a command and exit."""
        if sys.getfilesystemencoding() != "utf-8" and sys.executable:
            # The directory of a cluster with an umlaut in its name would depend on the locale of each shell.
            os.execv(sys.executable, (sys.executable, "-X", "utf8", *sys.orig_argv[1:]))  # noqa: S606 - this command itself
        if None in {sys.stdin, sys.stdout, sys.stderr}:
            # Usually all three are open.
            from quaestor_actors.adapters.machine.standard_streams import open_missing_streams

            open_missing_streams()
        try:
            _run_and_exit(arguments)
        finally:
            _flush_output()


DISPATCHER = Dispatcher()


@contextlib.contextmanager
def _guard_output() -> Iterator[None]:
    """Handle errors in writing the output: exit with success on a broken pipe, and report any other error.

    The pipe breaks when its reader, such as `head`, has exited.
    """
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
        if _is_from_echo(error):
            raise OperationError(f"cannot write the output: {error.strerror}") from error
        # Commands report errors of their own files themselves.
        if error.errno not in {errno.ENOSPC, errno.EDQUOT} or error.filename is not None:
            raise
        raise OperationError(f"a write has failed, probably that of the output: {error.strerror}") from error


def _is_from_echo(error: OSError) -> bool:
    import traceback

    return any(frame.f_code is click.echo.__code__ for frame, _ in traceback.walk_tb(error.__traceback__))


def _move_example(command: click.Command) -> click.Command:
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
        _move_example(subcommand)
    return command


def _read_cluster_option() -> str | None:
    context = click.get_current_context(silent=True)
    return None if context is None else context.params.get("name")


class LazyGroup(click.Group):
    """The group of all commands. It imports a command's module only on use, so that help appears at once."""

    def list_commands(self, _context: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, _context: click.Context, name: str) -> click.Command | None:
        return _move_example(DISPATCHER.import_command(name)) if name in COMMANDS else None

    def make_context(self, *arguments: Any, **others: Any) -> click.Context:
        """This may print the help."""
        with _guard_output():
            return super().make_context(*arguments, **others)

    def invoke(self, ctx: click.Context) -> Any:
        get_cluster_option.set(_read_cluster_option)
        with _guard_output():
            return super().invoke(ctx)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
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
        """Return the shell completions for command names and options, without importing the commands."""
        # Only a shell that completes needs this module.
        from click.shell_completion import CompletionItem

        commands = [
            CompletionItem(name, help=each.summary) for name, each in COMMANDS.items() if name.startswith(incomplete)
        ]
        if HELP_COMMAND.startswith(incomplete):
            commands.append(CompletionItem(HELP_COMMAND, help="Explain a command."))
        return [*commands, *click.Command.shell_complete(self, ctx, incomplete)]

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the help without importing the commands. It fits a terminal of 80 x 40 characters."""
        self.format_usage(ctx, formatter)
        formatter.write_text(str(self.help))
        width = max(len(name) for name, each in COMMANDS.items() if each.section is not None)
        for section in HelpSection:
            formatter.write_heading(section)
            formatter.indent()
            formatter.write_dl(
                [(name.ljust(width), each.summary) for name, each in COMMANDS.items() if each.section is section]
            )
            formatter.dedent()
        formatter.write_paragraph()
        others = ", ".join(name for name, each in COMMANDS.items() if each.section is None)
        also = f"Also: {others}. Synonyms: {', '.join(ALIASES)}."
        # click would end a line at the hyphen within a command name.
        formatter.write(f"{textwrap.fill(also, formatter.width, break_on_hyphens=False)}\n")
        formatter.write_text("`quaestor help COMMAND` explains a command. -V, --version shows the version.")


def _print_version(context: click.Context, _parameter: click.Parameter, wanted: bool) -> None:  # noqa: FBT001 - click's signature
    if not wanted:
        return
    # This module is slow, and only --version needs it.
    from importlib import metadata

    click.echo(f"quaestor {metadata.version('quaestor-actors')}")
    context.exit()


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["-h", "--help"], "obj": DISPATCHER},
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
    """Run pools of unchanged, slow servers that withstand overload and bad inputs."""


def _flush_output() -> None:
    """Flush standard output and error, discarding them if their reader has exited.

    Otherwise Python would report the error at exit.
    """
    for descriptor, stream in ((1, sys.stdout), (2, sys.stderr)):
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)


def _invoke(arguments: Sequence[str]) -> int | None:
    """Run one command, and return its exit code.

    After an unexpected `OSError`, check whether this machine lacks a system call that quaestor needs. If so, report
    that as the cause.
    """
    try:
        exit_code: int | None = quaestor.main(list(arguments), prog_name="quaestor", standalone_mode=False)
    except OSError:
        from quaestor_actors.adapters.machine.kernel import require_system_calls

        require_system_calls()
        raise
    return exit_code


def _run_and_exit(arguments: Sequence[str]) -> NoReturn:
    """Run one command and exit with its code, printing any `QuaestorError` as a single message."""
    if not sys.platform.startswith("linux") or sys.version_info < MIN_PYTHON_VERSION:
        here = f"{sys.platform}, Python {sys.version_info[0]}.{sys.version_info[1]}"
        click.echo(f"quaestor: needs Linux and Python 3.15 or later, but this is {here}; nothing was started", err=True)
        sys.exit(ExitCode.FAILED)
    if isinstance(sys.stdout, TextIOWrapper):
        # A character that the terminal cannot show is escaped, as on standard error.
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        sys.exit(_invoke(arguments) or ExitCode.OK)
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
    except click.Abort, KeyboardInterrupt:
        sys.exit(ExitCode.INTERRUPTED)
