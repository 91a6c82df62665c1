"""The TLS settings and the deadline with which a command calls a gRPC server."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    import grpc


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcConnectionOptions:
    timeout_s: float
    use_tls: bool = False
    ca_certificate: str | None = None
    client_certificate: str | None = None
    client_key: str | None = None
    server_name: str | None = None

    @contextmanager
    def open_channel(self, address: str) -> Iterator[grpc.Channel]:
        """Open a gRPC channel to a server. The channel connects on the first call.

        Raises:
            OperationError: a file that the options name cannot be used.
        """
        # Otherwise gRPC itself prints a line about a refused certificate. It reads this when it is imported.
        os.environ.setdefault("GRPC_VERBOSITY", "NONE")
        # Importing gRPC is slow: help and usage errors do without it.
        import grpc

        # The server is in the internal network; a proxy from the environment is for the internet.
        options: list[tuple[str, int | str]] = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        if not self.use_tls:
            with grpc.insecure_channel(address, options=options) as channel:
                yield channel
            return
        from quaestor_actors.adapters.connections.tls import load_channel_credentials

        credentials = load_channel_credentials(
            ca_certificate_file=self.ca_certificate,
            client_certificate=self.client_certificate,
            client_private_key_file=self.client_key,
        )
        if self.server_name is not None:
            options.append(("grpc.ssl_target_name_override", self.server_name))
        with grpc.secure_channel(address, credentials, options=options) as channel:
            yield channel
