"""The OpenAPI document of the package, and the check of an answer against it."""

from __future__ import annotations

import json
from typing import Any

import jsonschema

from quaestor_actors.web.api.openapi import OPENAPI_DOCUMENT_PATH

DESCRIBED: dict[str, Any] = json.loads(OPENAPI_DOCUMENT_PATH.read_text())
OPERATIONS = sorted((method, path) for path, methods in DESCRIBED["paths"].items() for method in methods)


def check_described(method: str, path: str, code: int, media_type: str, text: str) -> None:
    """Check that an answer has a described code, media type and form. The text of a stream has a document a line."""
    described = DESCRIBED["paths"][path][method]["responses"][str(code)]
    if "$ref" in described:
        described = DESCRIBED["components"]["responses"][str(code)]
    schema = described["content"][media_type]["schema"]
    is_whole = media_type == "application/json"
    expected = {**(schema if is_whole else schema["contentSchema"]), "components": DESCRIBED["components"]}
    for document in [text] if is_whole else text.splitlines():
        jsonschema.Draft202012Validator(expected).validate(json.loads(document))
