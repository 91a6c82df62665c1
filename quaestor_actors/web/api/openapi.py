"""Serves the OpenAPI 3.1 description of the HTTP API.

`make reference` writes it, so the server only sends a file.
"""

from __future__ import annotations

from pathlib import Path

from starlette.responses import Response

from quaestor_actors.util import running_code
from quaestor_actors.web.api.operations import JSON_MEDIA_TYPE, ApiOperation, ApiRequest

OPENAPI_DOCUMENT_PATH = Path(__file__).with_name("openapi.json")


def _get_openapi(_request: ApiRequest) -> Response:
    return Response(running_code.read_files("web/api")[OPENAPI_DOCUMENT_PATH.name], media_type=JSON_MEDIA_TYPE)


OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/openapi.json",
        summary="This OpenAPI document. Tools can generate clients from it.",
        handler=_get_openapi,
        has_no_cluster_data=True,
    ),
)
