"""`quaestor init`: write a configuration for a program, with comments, or add a pool to one."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
import unicodedata
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import takewhile
from pathlib import Path, PurePath
from typing import Any, get_args

import click

from quaestor_actors.cli.new_configuration import (
    choose_new_config_path,
    directory_option,
    force_option,
    format_config_option,
)
from quaestor_actors.core.agent.known_programs import (
    detect_program_needs,
    detect_single_instance_program,
    strip_wrappers,
)
from quaestor_actors.core.location import join_address
from quaestor_actors.core.placeholders import (
    MEMBER_NUMBER_PLACEHOLDER,
    MEMBER_VALUE_PLACEHOLDER,
    PORT_PLACEHOLDER,
    has_placeholder,
)
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, MAX_MEMBERS, WORKER
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.views.starter import (
    BALANCER_PORT,
    GATEWAY_PORT,
    POOL_LIMIT,
    InitialConfig,
    PoolProtocol,
    list_starter_warnings,
    render_initial_config,
)
from quaestor_actors.util.directory_names import find_current_directory

EXAMPLE_COMMAND = f"quaestor init --service Greeter -- python server.py {PORT_PLACEHOLDER}"

_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.ASCII | re.DOTALL)

_INTERPRETER = re.compile(
    r"(?:python|pypy|node|deno|bun|ruby|perl|php|java|go|dotnet|bash|sh|env|uv|uvx|poetry|pipenv|npm|npx|yarn|pnpm|run|"
    r"start|exec|uvicorn|hypercorn|gunicorn|granian|daphne|flask)[\d.]*"
)
"""Interpreters and wrappers precede a program's name."""

_NO_NAME = re.compile(r"-.*|[\d.:\[\]]+|.*[=;(].*", re.DOTALL)
"""Options, addresses, assignments and code. They name no agent, and may hold a secret."""

_SCRIPT_FILE = re.compile(r"(.+)\.(?:py|pyz|js|mjs|cjs|ts|rb|pl|php|java|go|jar|war|dll|sh|exe)", re.IGNORECASE)
_VERSION_SUFFIX = re.compile(r"[-_]v?\d+(?:\.\d+)*(?:[-.]\w+)*$")
_GENERIC_MODULES = frozenset({"main", "__main__", "app", "application", "asgi", "wsgi"})
"""They cannot name an agent, so their package's name is used."""

_GENERIC_DIRECTORIES = frozenset({"conf", "config", "etc", "quaestor"})
"""They cannot name a cluster, so their parent's name is used."""


_GATEWAY_OPTIONS = frozenset({"--port", "--model", "--prefix", "--strip-prefix"})
"""Many servers have options with these names, too."""


class _CommandWithProgram(click.Command):
    """A click command whose last argument is a program's command line, which has its own options."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and reject an option of `quaestor init` that is written after the user's program.

        In that position it would be passed to the program, which is probably not what the user means.
        """
        has_separator = "--" in args
        own = {name for each in self.params for name in each.opts if name.startswith("--")} - _GATEWAY_OPTIONS
        rest = super().parse_args(ctx, args)
        for word in () if has_separator else ctx.params.get("command", ()):
            if (name := word.partition("=")[0]) in own:
                ctx.fail(f"{name} would be passed to your program; write it before COMMAND, as in: {EXAMPLE_COMMAND}")
        return rest


@click.command(cls=_CommandWithProgram, context_settings={"allow_interspersed_args": False})
@click.option(
    "--pool",
    type=click.Choice(get_args(PoolProtocol)),
    help="Give each call to the first free member. An existing configuration gets a further pool.",
)
@click.option(
    "--service",
    "services",
    multiple=True,
    metavar="NAME",
    help="A gRPC service of the program to check and balance. Can be repeated. With --pool, the pool's name.",
)
@click.option(
    "--count", type=click.IntRange(1, MAX_MEMBERS), default=1, show_default=True, help="Number of members to run."
)
@click.option(
    "--port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help=f"With --pool http, the port for clients. Default: that of the file's only gateway, or {GATEWAY_PORT}.",
)
@click.option(
    "--model",
    "models",
    multiple=True,
    metavar="NAME",
    help="With --pool http, take only the requests that name this model. Can be repeated.",
)
@click.option("--prefix", metavar="PATH", help="With --pool http, take only the requests whose path begins so.")
@click.option("--strip-prefix", is_flag=True, help="Give the members the path without the prefix.")
@directory_option
@force_option
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="-- COMMAND...")
def init(  # noqa: PLR0913 - one for each option
    command: tuple[str, ...],
    *,
    pool: PoolProtocol | None,
    services: tuple[str, ...],
    count: int,
    port: int | None,
    models: tuple[str, ...],
    prefix: str | None,
    strip_prefix: bool,
    directory: Path,
    force: bool,
) -> None:
    """Write a configuration that runs COMMAND, with comments on the keys that most services need.

    {Port} in COMMAND stands for the port of each member, and {MemberNumber} for its number. If the program reads its
    port from a variable, write: -- PORT={Port} node server.js. With --service, clients find the program through the
    balancer. With --pool, their calls also wait in a queue, and each member gets one call at a time. A server that
    keeps sessions or needs WebSockets does not fit a pool. HTTP pools share a port if --model or --prefix tells them
    apart.

    The health check is `tcp`. It is `http` with --pool http, gRPC's with --service and without --pool, and `none` if
    COMMAND has no {Port}. For well-known programs, the command adds the keys that they need, such as `neverRunTwice` or
    the stop signal.

    Example: quaestor init --pool http --count 3 -- uvicorn app:app --port {Port}
    """
    # Only this command needs the package of the configuration, and only when it runs.
    from quaestor_actors.cli.added_pool import add_pool
    from quaestor_actors.config import LOAD_BALANCER_FILE
    from quaestor_actors.config.locate import find_files_in_any_spelling

    is_added = pool is not None and not force and choose_new_config_path(directory, force=True).exists()
    file = choose_new_config_path(directory, force=force or is_added)
    absolute_directory = file.parent
    balancer_files = find_files_in_any_spelling(absolute_directory, LOAD_BALANCER_FILE)
    starter = build_initial_config(
        command,
        services=services,
        count=count,
        pool=pool,
        directory=absolute_directory,
        environ=os.environ,
        balancer_file=balancer_files[0].name if balancer_files and not is_added else "",
    )
    starter = replace(starter, port=port, models=models, prefix=prefix, strips_prefix=strip_prefix)
    _validate_gateway(starter)
    if is_added:
        starter = add_pool(starter, directory, directory / file.name)
        address = f", at http://{join_address(starter.host, starter.gateway_port)}" if pool == "http" else ""
        click.echo(f"added {starter.agent} to {directory / file.name}{address}")
        if models:
            click.echo("note: on this port, a request gets 404 if no pool lists its model in `models`", err=True)
    else:
        _write(starter, file, directory / file.name)
    for warning in list_starter_warnings(starter):
        click.echo(f"warning: {warning}", err=True)
    if pool == "http":
        click.echo(f"note: {POOL_LIMIT}", err=True)
    where = format_config_option(directory)
    first = (
        f"`quaestor apply{where}` adds it to a running cluster" if is_added else f"`quaestor cluster{where}` runs it"
    )
    click.echo(f"next: {first}, and `quaestor status` shows it", err=True)


def _write(starter: InitialConfig, file: Path, shown: Path) -> None:
    is_new = not file.parent.exists()
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(render_initial_config(starter), encoding="utf-8")
    except OSError as error:
        raise OperationError(f"cannot write {error.filename}: {error.strerror}") from error
    click.echo(f"wrote {shown}{', in a new directory' if is_new else ''}")


def build_initial_config(
    command: tuple[str, ...],
    *,
    services: tuple[str, ...],
    count: int,
    directory: Path,
    environ: Mapping[str, str],
    pool: PoolProtocol | None = None,
    balancer_file: str = "",
) -> InitialConfig:
    """Return the initial configuration that runs the given command as an agent.

    `command` has variables, the program and its arguments, as a shell has split them. `directory` is the absolute path
    of the configuration's. A usage error is raised if `quaestor check` would refuse the result, or if clients would
    not find the services.
    """
    for text in (*command, *services, str(directory)):
        if (escaped := text.encode(errors="backslashreplace")) != text.encode(errors="replace"):
            raise click.UsageError(f"{escaped.decode()} is not in UTF-8")
    here = find_current_directory()
    if len(command) == 1 and not (here / command[0]).exists():
        # The whole command in one pair of quotes.
        with contextlib.suppress(ValueError):
            command = tuple(shlex.split(command[0]))
    assignments = [found for word in takewhile(_ASSIGNMENT.fullmatch, command) if (found := _ASSIGNMENT.match(word))]
    words = command[len(assignments) :]
    if not words:
        raise click.UsageError(f"name the command that runs your service, as in: {EXAMPLE_COMMAND}")
    agent = _name_agent(words, services)
    starter = InitialConfig(
        cluster=_name_cluster(directory),
        agent=agent,
        program=_resolve_program(words[0], directory=directory, here=here, environ=environ),
        arguments=words[1:],
        variables=tuple((found[1], found[2]) for found in assignments),
        working_directory=_make_relative(directory, here, here=here),
        services=tuple(dict.fromkeys(services or ([agent] if pool else []))),
        count=count,
        pool=pool,
        balancer_file=balancer_file,
        stateful_program=detect_single_instance_program(words),
        needs=detect_program_needs(words),
    )
    _validate(starter)
    return starter


def _validate(starter: InitialConfig) -> None:
    """Raise a usage error for any value that the configuration's validation would reject."""
    # Imported late for the same reason as in `init`.
    from quaestor_actors.config.keys.value_rules import FileName, ServiceName, ValidatedCommandArguments
    from quaestor_actors.config.keys.variables import find_variable_placeholder

    for word in (starter.program, *starter.arguments, *dict(starter.variables).values(), *starter.services):
        if (found := find_variable_placeholder(word)) is not None:
            raise click.UsageError(f"{found} would not reach the program as it is; write it into the new file yourself")
        if has_placeholder(MEMBER_VALUE_PLACEHOLDER, [word]):
            raise click.UsageError(
                f"{MEMBER_VALUE_PLACEHOLDER} needs the list memberValues; write both into the new file yourself, "
                f"or use {MEMBER_NUMBER_PLACEHOLDER}"
            )
    texts: list[tuple[Any, str]] = [
        (FileName, starter.program),
        (FileName, starter.working_directory),
        *((ValidatedCommandArguments, shlex.quote(argument)) for argument in starter.arguments),
        *((ServiceName, service) for service in starter.services),
    ]
    for rule, text in texts:
        _check_text(rule, text)
    if not starter.takes_port and any(re.search(r"(?:^|[=:])\{?Port\}?$", argument) for argument in starter.arguments):
        # Some shells remove the braces.
        raise click.UsageError(f"{PORT_PLACEHOLDER} needs both braces; put it in quotes: '{PORT_PLACEHOLDER}'")
    if starter.services and not starter.takes_port:
        raise click.UsageError(
            f"write {PORT_PLACEHOLDER} where the program takes its port, "
            f"as in `python server.py {PORT_PLACEHOLDER}` or "
            f"`PORT={PORT_PLACEHOLDER} node server.js`: without it the cluster does not know where "
            f"{starter.services[0]} is"
        )
    if starter.pool and len(starter.services) > 1:
        raise click.UsageError("a pool has one name, which covers all methods of its server; pass --service only once")
    if starter.pool and starter.balancer_file:
        raise click.UsageError(
            f"--pool sets up the balancer, as {starter.balancer_file} does already; move that file away, "
            "or choose another directory with -c"
        )


def _validate_gateway(starter: InitialConfig) -> None:
    # Imported late for the same reason as in `init`.
    from quaestor_actors.config.keys.value_rules import add_validators
    from quaestor_actors.core.keys.value_types import ModelName, PathPrefix

    if starter.pool != "http" and (starter.port or starter.has_route):
        raise click.UsageError("--port, --model and --prefix need --pool http; write your program's own after COMMAND")
    if starter.strips_prefix and starter.prefix is None:
        raise click.UsageError("--strip-prefix needs --prefix")
    if starter.port == BALANCER_PORT:
        raise click.UsageError(f"--port: {BALANCER_PORT} is the balancer's port; choose another")
    for model in starter.models:
        _check_text(add_validators(ModelName), model, "--model: ")
    if starter.prefix is not None:
        _check_text(add_validators(PathPrefix), starter.prefix, "--prefix: ")


def _check_text(rule: Any, text: str, place: str = "") -> None:
    # Imported late for the same reason as in `init`.
    from pydantic import TypeAdapter, ValidationError

    try:
        TypeAdapter(rule).validate_python(text)
    except ValidationError as error:
        raise click.UsageError(place + error.errors()[0]["msg"]) from error


def _resolve_program(word: str, *, directory: Path, here: Path, environ: Mapping[str, str]) -> str:
    """Check that the program exists, and return the name or path to write into the configuration."""
    # Imported late for the same reason as in `init`.
    from quaestor_actors.config.checks.process import ExecutableNotFoundError, ProgramCannotStartError, find_executable

    try:
        found = find_executable(word, directories=[here], links={}, search_path=environ.get("PATH", os.defpath))
    except ExecutableNotFoundError as error:
        where = "" if os.sep in word else ", nor in PATH"
        # Debian has no `python`.
        other = f"; did you mean {word}3?" if shutil.which(f"{word}3", path=environ.get("PATH")) else ""
        raise click.UsageError(f"there is no program {word} in {here}{where}{other}") from error
    except ProgramCannotStartError as error:
        raise click.UsageError(str(error)) from error
    environment = environ.get("VIRTUAL_ENV", "")
    # Without its directory, a program of a virtual environment is found only where that is active.
    is_of_environment = bool(environment) and PurePath(found).is_relative_to(environment)
    if os.path.isabs(word) or not (os.sep in word or PurePath(found).parent == here or is_of_environment):  # noqa: PTH117
        return word
    return _make_relative(directory, Path(found), here=here)


def _make_relative(directory: Path, path: Path, *, here: Path) -> str:
    """Return the path relative to the configuration's directory, but only if both are under the current one."""
    are_here = path.is_relative_to(here) and directory.is_relative_to(here)
    return os.path.relpath(path, directory) if are_here else str(path)


def _name_cluster(directory: Path) -> str:
    """Derive a cluster's name from its configuration directory, such as `shop` from `/srv/shop/conf`."""
    is_named = directory.name.lower() not in _GENERIC_DIRECTORIES
    return _sanitize_name(directory.name if is_named else directory.parent.name) or "cluster"


def _name_agent(words: Sequence[str], services: tuple[str, ...]) -> str:
    """Name it after its first service, or else its program: `python3 -u server.py` gives `Server`."""
    if services:
        name = _sanitize_name(services[0].rpartition(".")[2])
    else:
        names = _list_names(strip_wrappers(words)) or _list_names(words)
        own = next(
            (name for name in names if not _INTERPRETER.fullmatch(PurePath(name).name)), names[0] if names else ""
        )
        name = _sanitize_name(_name_program(own))
    name = name[:1].upper() + name[1:]
    is_taken = name.lower() in {LOAD_BALANCER.lower(), KEY_VALUE_STORE.lower()}
    return WORKER if is_taken or not name else name


def _list_names(words: Sequence[str]) -> list[str]:
    """Return the words of a command that may name its program."""
    shared = (word for word in words if PORT_PLACEHOLDER not in word and MEMBER_NUMBER_PLACEHOLDER not in word)
    return [word for word in shared if not _NO_NAME.fullmatch(word)]


def _name_program(word: str) -> str:
    """`bin/server.py` gives `server`. Both `shop.main:app` and `shop-1.0.jar` give `shop`."""
    name = PurePath(word.partition(":")[0]).name
    if script := _SCRIPT_FILE.fullmatch(name):
        return _VERSION_SUFFIX.sub("", script[1])
    return next((part for part in reversed(name.split(".")) if part.lower() not in _GENERIC_MODULES), name)


def _sanitize_name(text: str) -> str:
    """Turn a text into a name that the configuration accepts, and that needs no quotes in a shell."""
    return re.sub(r"[^\w.-]+", "-", unicodedata.normalize("NFC", text)).strip(".-_")[:60]
