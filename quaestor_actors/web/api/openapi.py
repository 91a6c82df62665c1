"""The description of the API for other programs, in the form of OpenAPI 3.1.

tests/e2e/api/openapi_document.py makes it from the rows of operations and from docs/schemas.
"""

from __future__ import annotations

from pathlib import Path

from starlette.responses import Response

from quaestor_actors.util import running_code
from quaestor_actors.web.api.operations import JSON, Asked, Operation

DOCUMENT = Path(__file__).with_name("openapi.json")


def openapi(_asked: Asked) -> Response:
    """Return the description."""
    return Response(running_code.read_files("web/api")[DOCUMENT.name], media_type=JSON)


OPERATIONS = (
    Operation(
        method="GET",
        path="/v1/openapi.json",
        summary="This OpenAPI document. Tools can generate clients from it.",
        answer=openapi,
        is_for_all=True,
    ),
)
