"""The command-line arguments for calling a gRPC server: its address, TLS options and a timeout.

The server need not be one of quaestor's.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from quaestor_actors.cli.options import SecondsParamType, declare_timeout_option
from quaestor_actors.core.location import join_address
from quaestor_actors.operations.queries.server_access import GrpcConnectionOptions

MAX_PORT = 65535
_ADDRESS = re.compile(r"(?:\[(?P<bracketed>[^\]]+)\]|(?P<plain>[^:\[\]\s/]+)):(?P<port>[1-9][0-9]{0,4})", re.ASCII)


def parse_address(text: str) -> tuple[str, int]:
    """Parse `HOST:PORT`, or raise a usage error."""
    parts = _ADDRESS.fullmatch(text)
    if parts is None or int(parts["port"]) > MAX_PORT:
        raise click.UsageError(f"{text!r} is not HOST:PORT; an IPv6 address is written [::1]:5161")
    return parts["bracketed"] or parts["plain"], int(parts["port"])


def normalize_address(_context: click.Context, _parameter: click.Parameter, text: str | None) -> str | None:
    """Convert a command-line address to gRPC's form, as a click callback."""
    return None if text is None else join_address(*parse_address(text))


def _file_option(name: str, purpose: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    return click.option(name, type=click.Path(), metavar="FILE", help=f"{purpose} Implies --tls.")


def add_server_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the TLS and timeout options to a command; it gets their values as the argument `access`."""

    @wraps(command)
    def call(
        *arguments: Any,
        timeout_s: float,
        use_tls: bool,
        ca_certificate: str | None,
        client_certificate: str | None,
        client_key: str | None,
        server_name: str | None,
        **others: Any,
    ) -> Any:
        if client_key is not None and client_certificate is None:
            raise click.UsageError("--client-key needs a --client-certificate")
        means_tls = (ca_certificate, client_certificate, server_name) != (None, None, None)
        access = GrpcConnectionOptions(
            timeout_s=timeout_s,
            use_tls=use_tls or means_tls,
            ca_certificate=ca_certificate,
            client_certificate=client_certificate,
            client_key=client_key,
            server_name=server_name,
        )
        return command(*arguments, access=access, **others)

    decorated: Callable[..., Any] = call
    for option in (
        declare_timeout_option(
            type=SecondsParamType(min=0, min_open=True, max=86400),
            default=5.0,
            show_default=True,
            help="Seconds to wait for the server's answer.",
        ),
        click.option(
            "--server-name", metavar="NAME", help="Name in the server's certificate. Default: HOST. Implies --tls."
        ),
        _file_option("--client-key", "PEM file with the client's private key."),
        _file_option("--client-certificate", "PEM file with the client certificate. It may also hold the key."),
        _file_option("--ca-certificate", "PEM file with the CA certificates to trust. Default: the system's."),
        click.option("--tls", "use_tls", is_flag=True, help="Connect with TLS."),
    ):
        decorated = option(decorated)
    return decorated
