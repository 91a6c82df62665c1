"""Derives openapi.json and the JSON schemas from the API's operations and the declarations of the documents."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path

from support.schema_generator import DOCUMENTS, build_schema

from quaestor_actors.core.access.api_access import ApiPermission
from quaestor_actors.util.json_types import Json, JsonObject
from quaestor_actors.web.api.app import OPERATIONS
from quaestor_actors.web.api.guards import TOKEN_HEADER
from quaestor_actors.web.api.openapi import OPENAPI_DOCUMENT_PATH
from quaestor_actors.web.api.operations import JSON_MEDIA_TYPE, ApiOperation, ApiParameter
from quaestor_actors.web.documents import ErrorDocument, RemarksFields

_SELECT_PARAMETER = ApiParameter(
    name="select",
    description="Members (`Worker/2`), agents (`Worker`) or `all`. To name one host, write `Worker/2@a3`.",
    is_repeatable=True,
)

_ERROR_DESCRIPTIONS = {
    "400": "A parameter is wrong, missing or unknown.",
    "401": "The request has no valid token.",
    "403": "The token does not allow this, or a web page of another site sent the request.",
    "409": "The request conflicts with the state of the cluster, or names something that does not exist.",
    "413": "The body is larger than 64 KB.",
    "421": "The host name in the URL does not belong to this server.",
    "500": "The request has failed for another reason.",
    "503": "The cluster does not answer; try again.",
}


def _build_openapi_document() -> JsonObject:
    paths: dict[str, dict[str, Json]] = {}
    for each in OPERATIONS:
        paths.setdefault(each.path, {})[each.method.lower()] = _describe_operation(each)
    names = sorted({each.schema_name for each in OPERATIONS if each.schema_name})
    documents = {"error": ErrorDocument, "remarks": RemarksFields} | {name: DOCUMENTS[name] for name in names}
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "quaestor",
            "version": "1",
            "description": "Read and control a cluster. A version only gains fields and operations.",
        },
        "security": [{"token": []}, {"tokenBehindProxy": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": "`quaestor api --token` prints one."},
                "tokenBehindProxy": {
                    "type": "apiKey",
                    "in": "header",
                    "name": TOKEN_HEADER,
                    "description": "The same token, where a proxy needs Authorization for its own login.",
                },
            },
            "responses": {
                code: {"description": text, "content": {JSON_MEDIA_TYPE: {"schema": _build_schema_reference("error")}}}
                for code, text in _ERROR_DESCRIPTIONS.items()
            },
            "schemas": {name: build_schema(document) for name, document in documents.items()},
        },
    }


def _describe_operation(operation: ApiOperation) -> JsonObject:
    parameters = [*([_SELECT_PARAMETER] if operation.accepts_selectors else []), *operation.parameters]
    required = [each.name for each in parameters if _is_parameter_required(each, operation)]
    return {
        "operationId": operation.path.removeprefix("/v1/").removesuffix(".json").replace("/", "-"),
        "summary": operation.summary,
        "description": f"Needs a token for {operation.permission.value}.",
        "tags": ["change" if operation.permission is ApiPermission.OPERATE else "read"],
        **(
            _describe_request_body(parameters, required)
            if operation.method == "POST"
            else _describe_query_parameters(parameters, required)
        ),
        "responses": {
            **{code: {"$ref": f"#/components/responses/{code}"} for code in _ERROR_DESCRIPTIONS},
            **{
                str(code): {"description": meaning, **_describe_response_content(operation)}
                for code, meaning in operation.success_statuses
            },
        },
    }


def _is_parameter_required(parameter: ApiParameter, operation: ApiOperation) -> bool:
    return parameter.is_required or (parameter is _SELECT_PARAMETER and operation.needs_selectors)


def _describe_query_parameters(parameters: Iterable[ApiParameter], required: list[str]) -> JsonObject:
    found: list[JsonObject] = [
        {
            "name": each.name,
            "in": "query",
            "description": each.description,
            "required": each.name in required,
            "schema": _build_parameter_schema(each),
        }
        for each in parameters
    ]
    return {"parameters": found} if found else {}


def _describe_request_body(parameters: Iterable[ApiParameter], required: list[str]) -> JsonObject:
    fields = {each.name: {**_build_parameter_schema(each), "description": each.description} for each in parameters}
    schema: JsonObject = {"type": "object", "properties": fields, "required": required, "additionalProperties": False}
    return {"requestBody": {"required": bool(required), "content": {JSON_MEDIA_TYPE: {"schema": schema}}}}


def _build_parameter_schema(parameter: ApiParameter) -> JsonObject:
    one = dict(parameter.schema)
    schema: JsonObject = {"type": "array", "items": one, "minItems": 1} if parameter.is_repeatable else one
    return schema if parameter.default in {None, "", ()} else {**schema, "default": parameter.default}


def _describe_response_content(operation: ApiOperation) -> JsonObject:
    if not operation.schema_name:
        return {"content": {JSON_MEDIA_TYPE: {"schema": {"type": "object"}}}}
    schema = _build_schema_reference(operation.schema_name)
    whole = {"allOf": [schema, _build_schema_reference("remarks")]}
    lines: JsonObject = {"type": "string", "description": "Each line is a document.", "contentSchema": schema}
    return {
        "content": {each: {"schema": whole if each == JSON_MEDIA_TYPE else lines} for each in operation.media_types}
    }


def _build_schema_reference(schema: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{schema}"}


def render_files(schema_directory: Path) -> dict[Path, str]:
    """Return the texts of openapi.json and of the schemas, by their paths."""
    files = {OPENAPI_DOCUMENT_PATH: json.dumps(_build_openapi_document(), indent=1)}
    for name, document in DOCUMENTS.items():
        schema = build_schema(document)
        # openapi.json has no titles, because tools would name classes after them.
        head = {"$schema": "http://json-schema.org/draft-07/schema#", "title": schema.pop("description")}
        files[schema_directory / f"{name}.json"] = json.dumps(head | schema, indent=2)
    return files
