"""`quaestor hosts admit`, `quaestor join` and `quaestor hosts remove`: add a host to a cluster, or remove one."""

from __future__ import annotations

import os
import re
import sys
from contextlib import AbstractContextManager
from ipaddress import IPv4Address
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quaestor_actors.cli.options import (
    SecondsParamType,
    cluster_option,
    declare_config_directory_option,
    declare_timeout_option,
)
from quaestor_actors.core.duration import format_duration
from quaestor_actors.operations.queries.hosts import find_running_cluster

if TYPE_CHECKING:
    from quaestor_actors.operations.waiting.command_run import CommandRun

_timeout_option = declare_timeout_option(
    type=SecondsParamType(min=1, max=86400), default=300, help="Stop waiting after this many seconds. Default: 300."
)


def _validate_name(_context: click.Context, _parameter: click.Parameter, text: str | None) -> str | None:
    if text is not None and not re.fullmatch(r"[A-Za-z][A-Za-z0-9._-]{0,59}", text):
        raise click.BadParameter(
            f"{text!r} must begin with a letter, and have at most 60 letters, digits, `.`, `-` or `_`"
        )
    return text


def _validate_address(_context: click.Context, _parameter: click.Parameter, text: str | None) -> str | None:
    try:
        return None if text is None else str(IPv4Address(text))
    except ValueError:
        raise click.BadParameter(f"{text!r} is not an IPv4 address such as 10.0.0.7") from None


def _run_with_progress(timeout_s: float, *, reports_to_stderr: bool = False) -> AbstractContextManager[CommandRun]:
    from quaestor_actors.cli.terminal.following import run_with_progress

    # Otherwise gRPC prints a line for each attempt while etcd restarts with new certificates.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    return run_with_progress(timeout_s, reports_to_stderr=reports_to_stderr)


@click.command()
@click.argument("host", metavar="NAME", callback=_validate_name)
@click.argument("address", callback=_validate_address)
@click.option(
    "--admin-port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="The new host's adminPort, and that of this machine if it has none. Default: as here, or 7071.",
)
@click.option(
    "--expires",
    "valid_s",
    type=SecondsParamType(min=1, max=7 * 86400),
    default=3600,
    metavar="S",
    help="The token expires after this many seconds. Default: 3600.",
)
@click.option(
    "--own-name",
    metavar="NAME",
    callback=_validate_name,
    help="This machine's name, if no hosts are listed yet. Default: its host name.",
)
@click.option(
    "--own-address",
    metavar="ADDRESS",
    callback=_validate_address,
    help="This machine's address, if no hosts are listed yet. Default: the one with a route to the new host.",
)
@_timeout_option
@cluster_option
def admit(
    *,
    host: str,
    address: str,
    admin_port: int | None,
    valid_s: float,
    own_name: str | None,
    own_address: str | None,
    timeout_s: float,
    name: str | None,
) -> None:
    """Add a host, and print the command to run there.

    Each host writes the new one into its configuration. A machine that was alone also lists itself, and creates the
    cookie's file. Its actors, its etcd and its services without a hostName then restart once, at its address.

    Example: quaestor hosts admit a2 10.0.0.8
    """
    from quaestor_actors.operations.actions.host_admission import AdmissionOptions, admit_host

    options = AdmissionOptions(
        name=host, address=address, valid_s=valid_s, admin_port=admin_port, own_name=own_name, own_address=own_address
    )
    with _run_with_progress(timeout_s, reports_to_stderr=True) as run:
        token = admit_host(find_running_cluster(name), options, run)
        if token is None:
            run.report(f"{host} has joined already")
        else:
            run.report(f"run this on {host} within {format_duration(valid_s)}, in the directory for its configuration:")
            click.echo(f"quaestor join {token}")


@click.command()
@click.argument("text", metavar="TOKEN")
@declare_config_directory_option(
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    default=".",
    help="Directory for the configuration files. Default: the current directory.",
)
@click.option("--no-start", is_flag=True, help="Fetch and check everything, but do not start the cluster.")
@_timeout_option
def join(*, text: str, directory: Path, no_start: bool, timeout_s: float) -> None:
    """Join a running cluster with the token from `quaestor hosts admit`.

    The command fetches the configuration and the cookie, checks them and the ports, and starts the cluster in the
    background. If it fails, the same command continues. With `-` as TOKEN it reads the token from standard input,
    where other users cannot see it.

    Example: quaestor join qj1-TOKEN -c /srv/shop
    """
    from quaestor_actors.core.hosts.admission import JoinToken
    from quaestor_actors.operations.actions.host_join import join_cluster
    from quaestor_actors.util.directory_names import locate_directory

    if text == "-":
        text = sys.stdin.buffer.readline(1000).decode(errors="replace")
    if (token := JoinToken.parse(text.strip().removeprefix("quaestor join"))) is None:
        raise click.UsageError("the token is incomplete or mistyped; copy the line that `quaestor hosts admit` prints")
    with _run_with_progress(timeout_s) as run:
        join_cluster(token, locate_directory(directory), run, should_start=not no_start)


@click.command()
@click.argument("host", metavar="NAME", callback=_validate_name)
@click.option(
    "--force",
    is_flag=True,
    help="Drain it as `hosts drain --force` does, and lose its stored requests. etcd must still keep its majority.",
)
@_timeout_option
@cluster_option
def remove(*, host: str, force: bool, timeout_s: float, name: str | None) -> None:
    """Remove another host from the cluster, even if it is down.

    A running host is drained, and then stops with all its members. The host leaves etcd, and each other host removes
    it from its configuration. The command changes nothing if etcd would lose its majority.

    Example: quaestor hosts remove a3
    """
    from quaestor_actors.operations.actions.host_removal import remove_host

    with _run_with_progress(timeout_s) as run:
        remove_host(find_running_cluster(name), host, run, force=force)
