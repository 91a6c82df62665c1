"""The OpenAPI document of the HTTP API, from the rows of its operations and from docs/schemas.

Run as a program, it writes it to the package: `PYTHONPATH=tests:benchmarks python -m e2e.api.openapi_document`
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from testbed.cluster import ROOT

from quaestor_actors.core.access.api_access import Permission
from quaestor_actors.web.api.app import OPERATIONS
from quaestor_actors.web.api.openapi import DOCUMENT_PATH
from quaestor_actors.web.api.operations import JSON_MEDIA_TYPE, ApiOperation, ApiParameter

_SELECT = ApiParameter(
    name="select",
    description="Members (`Worker/2`), agents (`Worker`) or `all`. To name one host, write `Worker/2@a3`.",
    schema={"type": "string"},
    parse=str,
    is_list=True,
)

_ERRORS = {
    "400": "A parameter is wrong, missing or unknown.",
    "401": "The request has no valid token.",
    "403": "The token does not allow this, or a web page of another site sent the request.",
    "409": "The request conflicts with the state of the cluster, or names something that does not exist.",
    "413": "The body is larger than 64 KB.",
    "421": "The host name in the URL does not belong to this server.",
    "500": "The request has failed for another reason.",
    "503": "The cluster does not answer; try again.",
}

_ERROR = {
    "type": "object",
    "properties": {
        "error": {"type": "string", "description": "The reason, and usually the remedy, for people."},
        "is_outdated": {"type": "boolean", "description": "The request had the digest of a plan that has changed."},
    },
    "required": ["error"],
}
_REMARKS = {
    "type": "object",
    "properties": {
        "remarks": {
            "type": "array",
            "description": "What the document lacks, for people; missing: nothing.",
            "items": {"type": "string"},
        }
    },
}


def openapi_document() -> dict[str, Any]:
    """Return the document."""
    paths: dict[str, Any] = {}
    for each in OPERATIONS:
        paths.setdefault(each.path, {})[each.method.lower()] = _operation(each)
    schemas = {each.schema: _schema(each.schema) for each in OPERATIONS if each.schema}
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "quaestor",
            "version": "1",
            "description": "Read and control a cluster. A version only gains fields and operations.",
        },
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": "`quaestor api --token` prints one."}
            },
            "responses": {
                code: {"description": text, "content": {JSON_MEDIA_TYPE: {"schema": _reference("error")}}}
                for code, text in _ERRORS.items()
            },
            "schemas": {"error": _ERROR, "remarks": _REMARKS, **dict(sorted(schemas.items()))},
        },
    }


def _operation(operation: ApiOperation) -> dict[str, Any]:
    parameters = [*([_SELECT] if operation.has_selectors else []), *operation.parameters]
    required = [each.name for each in parameters if _is_required(each, operation)]
    return {
        "operationId": operation.path.removeprefix("/v1/").removesuffix(".json").replace("/", "-"),
        "summary": operation.summary,
        "description": f"Needs a token for {operation.permission.value}.",
        "tags": ["change" if operation.permission is Permission.OPERATE else "read"],
        **(_body(parameters, required) if operation.method == "POST" else _query(parameters, required)),
        "responses": {
            **{code: {"$ref": f"#/components/responses/{code}"} for code in _ERRORS},
            **{str(code): {"description": meaning, **_content(operation)} for code, meaning in operation.statuses},
        },
    }


def _is_required(parameter: ApiParameter, operation: ApiOperation) -> bool:
    return parameter.is_required or (parameter is _SELECT and operation.needs_selectors)


def _query(parameters: Iterable[ApiParameter], required: list[str]) -> dict[str, Any]:
    found = [
        {
            "name": each.name,
            "in": "query",
            "description": each.description,
            "required": each.name in required,
            "schema": _value(each),
        }
        for each in parameters
    ]
    return {"parameters": found} if found else {}


def _body(parameters: Iterable[ApiParameter], required: list[str]) -> dict[str, Any]:
    fields = {each.name: {**_value(each), "description": each.description} for each in parameters}
    schema = {"type": "object", "properties": fields, "required": required, "additionalProperties": False}
    return {"requestBody": {"required": bool(required), "content": {JSON_MEDIA_TYPE: {"schema": schema}}}}


def _value(parameter: ApiParameter) -> dict[str, Any]:
    one = dict(parameter.schema)
    schema = {"type": "array", "items": one, "minItems": 1} if parameter.is_list else one
    return schema if parameter.default in {None, "", ()} else {**schema, "default": parameter.default}


def _content(operation: ApiOperation) -> dict[str, Any]:
    if not operation.schema:
        return {"content": {JSON_MEDIA_TYPE: {"schema": {"type": "object"}}}}
    schema = _reference(operation.schema)
    whole = {"allOf": [schema, _reference("remarks")]}
    lines = {"type": "string", "description": "Each line is a document.", "contentSchema": schema}
    return {
        "content": {each: {"schema": whole if each == JSON_MEDIA_TYPE else lines} for each in operation.media_types}
    }


def _reference(schema: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{schema}"}


def _schema(name: str) -> dict[str, Any]:
    schema = json.loads((ROOT / "docs" / "schemas" / f"{name}.json").read_text(encoding="utf-8"))
    # It names an older version of JSON schemas; the rules that are used here are the same in both.
    del schema["$schema"]
    # Tools would name classes after the title.
    return {"description": schema.pop("title"), **schema}


def text() -> str:
    """Return the document as the package has it."""
    return json.dumps(openapi_document(), indent=1) + "\n"


if __name__ == "__main__":
    DOCUMENT_PATH.write_text(text(), encoding="utf-8")
