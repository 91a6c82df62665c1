"""Derives the JSON schema of each document from its declaration."""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Mapping
from functools import cache
from itertools import pairwise
from types import ModuleType, UnionType
from typing import Any, Union, get_args, get_origin, is_typeddict

from quaestor_actors.operations.views import (
    calls,
    command_documents,
    events,
    history,
    hosts,
    peers,
    plan,
    registry,
    report_documents,
    status_documents,
    top,
    xds,
)
from quaestor_actors.operations.views.fields import Shape, read_shape, read_shapes
from quaestor_actors.web import documents, overview_documents

DOCUMENTS: Mapping[str, type] = {
    "change": documents.ClusterChangeResponseDocument,
    "discover": command_documents.DiscoverCommandDocument,
    "doctor": command_documents.DoctorCommandDocument,
    "events": events.EventsDocument,
    "explain": report_documents.ExplainDocument,
    "health": command_documents.HealthCommandDocument,
    "history": history.HistoryDocument,
    "hosts": hosts.HostsDocument,
    "load": command_documents.LoadCommandDocument,
    "logs": documents.LogStreamRemarkDocument,
    "maintenance": documents.MaintenanceResponseDocument,
    "notify": command_documents.NotifyCommandDocument,
    "overview": overview_documents.OverviewDocument,
    "peers": peers.PeersDocument,
    "plan": plan.PlanDocument,
    "registry-list": registry.RegistryListDocument,
    "registry-watch": registry.RegistryChangeDocument,
    "signal": documents.SignalResponseDocument,
    "silence": status_documents.SilenceCommandDocument,
    "status": report_documents.StatusDocument,
    "top": top.TopDocument,
    "call-log": calls.CallLogDocument,
    "calls": documents.CallHistoryDocument,
    "usage": documents.UsageHistoryDocument,
    "version": command_documents.VersionsDocument,
    "xds": xds.XdsDocument,
}
"""The declaration of each whole output, by the name of its schema."""

_SCALAR_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean"}


def build_schema(document: type) -> dict[str, Any]:
    """Return the schema of a whole output. Its description is the declaration's docstring, as a plain heading."""
    schema = _describe_document(document)
    return schema | {"description": schema["description"].replace("`", "").removesuffix(".")}


def _describe_type(kind: Any) -> dict[str, Any]:
    origin, arguments = get_origin(kind), get_args(kind)
    if is_typeddict(kind):
        return _describe_document(kind)
    if origin is None:
        return {"type": _SCALAR_TYPES[kind]}
    if origin in {Union, UnionType}:
        choices = [_describe_type(each) for each in arguments]
        keywords = {key: value for each in choices for key, value in each.items()}
        return keywords | {"type": [each["type"] for each in choices]}
    if origin is not Mapping:
        return {"type": "array", "items": _describe_shape(read_shape(arguments[0]))}
    if arguments[1] is object:
        return {"type": "object"}
    return {"type": "object", "additionalProperties": _describe_shape(read_shape(arguments[1]))}


def _describe_shape(shape: Shape) -> dict[str, Any]:
    schema = _describe_type(shape.kind)
    if shape.is_nullable:
        types = schema["type"]
        schema["type"] = [types, "null"] if isinstance(types, str) else [*types, "null"]
    words = {key: list(shape.keywords[key]) for key in ("enum", "examples") if key in shape.keywords}
    return {**schema, **shape.keywords, **words}


def _describe_document(document: type) -> dict[str, Any]:
    shapes = read_shapes(document)
    properties = {key: _describe_shape(shape) for key, shape in shapes.items()}
    for key, text in _read_field_docstrings(document).items():
        properties[key]["description"] = text
    schema = {
        "type": "object",
        "description": _join_lines(document.__doc__ or ""),
        "properties": properties,
        "required": [key for key, shape in shapes.items() if shape.is_required],
    }
    return schema | {"additionalProperties": False} if hasattr(document, "__final__") else schema


@cache
def _read_field_docstrings(document: type) -> dict[str, str]:
    """Return the docstrings of a document's fields. Python keeps neither these nor the bases of a `TypedDict`."""
    module = sys.modules[document.__module__]
    classes = {each.name: each for each in _parse_module(module).body if isinstance(each, ast.ClassDef)}
    declaration = classes[document.__name__]
    found: dict[str, str] = {}
    for base in (getattr(module, ast.unparse(each)) for each in declaration.bases):
        if is_typeddict(base):
            found |= _read_field_docstrings(base)
    for pair in pairwise(declaration.body):
        match pair:
            case ast.AnnAssign(target=ast.Name(id=key)), ast.Expr(value=ast.Constant(value=str(text))):
                found[key] = _join_lines(text)
    return found


@cache
def _parse_module(module: ModuleType) -> ast.Module:
    return ast.parse(inspect.getsource(module))


def _join_lines(text: str) -> str:
    return " ".join(text.split())
