"""The address of a gRPC server on the command line, and the options for asking it: TLS and a deadline.

The server need not be one of quaestor's.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import wraps
from typing import TYPE_CHECKING, Any

import click

from quaestor_actors.cli.options import Seconds
from quaestor_actors.core.location import join_address

if TYPE_CHECKING:
    import grpc

LAST_PORT = 65535
_ADDRESS = re.compile(r"(?:\[(?P<bracketed>[^\]]+)\]|(?P<plain>[^:\[\]\s/]+)):(?P<port>[1-9][0-9]{0,4})", re.ASCII)


def parsed_address(text: str) -> tuple[str, int]:
    """Return host and port.

    Raises:
        click.UsageError: the text is not an address.
    """
    parts = _ADDRESS.fullmatch(text)
    if parts is None or int(parts["port"]) > LAST_PORT:
        raise click.UsageError(f"{text!r} is not HOST:PORT; an IPv6 address is written [::1]:5161")
    return parts["bracketed"] or parts["plain"], int(parts["port"])


def address_of(_context: click.Context, _parameter: click.Parameter, text: str | None) -> str | None:
    """Return an address in gRPC's form; this is the callback of an argument or an option."""
    return None if text is None else join_address(*parsed_address(text))


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """How to connect to a server, and how long to wait for its answer."""

    timeout_s: float
    use_tls: bool = False
    ca_certificate: str | None = None
    client_certificate: str | None = None
    client_key: str | None = None
    server_name: str | None = None

    @contextmanager
    def channel(self, address: str) -> Iterator[grpc.Channel]:
        """Return a channel to a server, which connects with the first call.

        Raises:
            OperationError: a file that the options name cannot be used.
        """
        # Otherwise gRPC itself prints a line about a refused certificate. It reads this when it is imported.
        os.environ.setdefault("GRPC_VERBOSITY", "NONE")
        # Importing gRPC is slow: help and usage errors do without it.
        import grpc

        # The server is in the internal network; a proxy from the environment is for the internet.
        options: list[tuple[str, Any]] = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        if not self.use_tls:
            with grpc.insecure_channel(address, options=options) as channel:
                yield channel
            return
        from quaestor_actors.adapters.connections.tls import channel_credentials

        credentials = channel_credentials(
            ca_certificate_file=self.ca_certificate,
            client_certificate=self.client_certificate,
            client_private_key_file=self.client_key,
        )
        if self.server_name is not None:
            options.append(("grpc.ssl_target_name_override", self.server_name))
        with grpc.secure_channel(address, credentials, options=options) as channel:
            yield channel


def _file(name: str, purpose: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    return click.option(name, type=click.Path(), metavar="FILE", help=f"{purpose} Implies --tls.")


def server_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a verb the options; it gets their values as the argument `access`."""

    @wraps(command)
    def with_access(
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
        access = Access(
            timeout_s=timeout_s,
            use_tls=use_tls or means_tls,
            ca_certificate=ca_certificate,
            client_certificate=client_certificate,
            client_key=client_key,
            server_name=server_name,
        )
        return command(*arguments, access=access, **others)

    optioned: Callable[..., Any] = with_access
    for option in (
        click.option(
            "--timeout",
            "timeout_s",
            type=Seconds(min=0, min_open=True, max=86400),
            default=5.0,
            show_default=True,
            metavar="S",
            help="Seconds to wait for the server's answer.",
        ),
        click.option(
            "--server-name", metavar="NAME", help="Name in the server's certificate. Default: HOST. Implies --tls."
        ),
        _file("--client-key", "PEM file with the client's private key."),
        _file("--client-certificate", "PEM file with the client certificate. It may also hold the key."),
        _file("--ca-certificate", "PEM file with the CA certificates to trust. Default: the system's."),
        click.option("--tls", "use_tls", is_flag=True, help="Connect with TLS."),
    ):
        optioned = option(optioned)
    return optioned
