"""Builds the xDS resource names of services, such as `Greeter`, or `prod/Greeter` in the scope `prod`."""

from __future__ import annotations

CERTIFICATE_PROVIDER_NAME = "quaestor"
"""The provider in the bootstrap of gRPC clients. The xDS clusters of services with TLS refer to it."""

CA_SECRET_NAME = "quaestor-authorities"  # noqa: S105 - a name
"""The name under which Envoy's bootstrap configuration lists the CA certificates of the services.

Envoy calls such an entry a secret. The secret with Envoy's own certificate is named `CERTIFICATE_PROVIDER_NAME`.
"""


def build_resource_name(scope: str, service_name: str) -> str:
    """Return the name by which clients ask for a service."""
    return f"{scope}/{service_name}" if scope or "/" in service_name else service_name
