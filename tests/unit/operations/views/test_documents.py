"""A document and its schema follow from its declaration, which has the fields of the view that it is made from."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields
from types import SimpleNamespace
from typing import Annotated, NotRequired, TypedDict, final, get_type_hints

import pytest
from support.schema_generator import build_schema

from quaestor_actors.actors.messages import view
from quaestor_actors.core.diagnosis.problems import Finding
from quaestor_actors.core.event import Event
from quaestor_actors.core.registry.store_keys import LeaseOwner
from quaestor_actors.core.xds.clients import Rejection
from quaestor_actors.operations.views import (
    command_documents,
    events,
    member_documents,
    registry,
    status_documents,
    xds,
)
from quaestor_actors.operations.views.fields import Age, Count, Field, Filled, Time, build_document, rounded


@pytest.mark.parametrize(
    ("source", "document", "left_out"),
    [
        (
            view.MemberView,
            member_documents.MemberDocument,
            {
                "crashed_at",
                "is_step",
                "is_excused",
                "will_restart",
                "withheld_at",
                "withholding",
                "takes_grpc_calls",
                "is_spare",
            },
        ),
        (
            view.AgentView,
            status_documents.AgentDocument,
            {
                "is_one_off",
                "strategy",
                "restart",
                "depends_on",
                "dependencies_away",
                "services",
                "is_probed_by_grpc",
                "trial_remarks",
            },
        ),
        (view.ActorView, status_documents.ActorDocument, {"crashed_at", "last_failure"}),
        (view.RegistryView, status_documents.RegistryDocument, set()),
        (view.ConfigurationView, status_documents.ConfigurationDocument, {"digest", "lack", "unrecorded"}),
        (view.CoordinationView, status_documents.CoordinationDocument, {"release_number", "is_rollback", "deploy"}),
        (view.PlaceView, status_documents.PlaceDocument, set()),
        (Rejection, xds.RejectionDocument, set()),
        (Event, events.EventDocument, set()),
        (Finding, command_documents.DoctorFindingDocument, {"is_advice"}),
        (LeaseOwner, registry.OwnerDocument, set()),
    ],
)
def test__each_field_of_a_view__is_in_its_document(source: type, document: type, left_out: set[str]) -> None:
    assert {each.name for each in fields(source)} - get_type_hints(document).keys() == left_out


@final
class Part(TypedDict):
    """A part."""

    share: Annotated[float, rounded(1)]


class Head(TypedDict):
    name: Annotated[str | None, Field("owner.name")]
    """The first line.

    The second.
    """


class Whole(Head):
    """`quaestor whole`."""

    since: Time
    for_s: Age
    parts: Sequence[Part]
    host: NotRequired[Filled]
    count: NotRequired[Count | None]


VIEW = SimpleNamespace(owner=None, since=0.0, parts=(SimpleNamespace(share=0.26),), host="", count=None)


def test__document__has_the_converted_attributes_in_the_declared_order() -> None:
    assert list(build_document(Whole, VIEW, 2.5).items()) == [
        ("name", None),
        ("since", "1970-01-01T00:00:00.000+00:00"),
        ("for_s", 2.5),
        ("parts", [{"share": 0.3}]),
        ("count", None),
    ]


def test__values__take_the_place_of_attributes() -> None:
    document = build_document(Whole, VIEW, host="a1", parts=[SimpleNamespace(share=0.51)])
    assert (document["host"], document["parts"]) == ("a1", [{"share": 0.5}])


def test__unknown_value_or_missing_attribute__is_an_error() -> None:
    with pytest.raises(TypeError, match="Whole has no field hots"):
        build_document(Whole, VIEW, hots="a1")
    with pytest.raises(AttributeError, match="share"):
        build_document(Part, VIEW)


def test__schema__has_the_types_and_docstrings() -> None:
    part = {"properties": {"share": {"type": "number"}}, "required": ["share"], "additionalProperties": False}
    assert build_schema(Whole) == {
        "type": "object",
        "description": "quaestor whole",
        "properties": {
            "name": {"type": ["string", "null"], "description": "The first line. The second."},
            "since": {"type": "string", "format": "date-time"},
            "for_s": {"type": "number", "minimum": 0},
            "parts": {"type": "array", "items": {"type": "object", "description": "A part.", **part}},
            "host": {"type": "string"},
            "count": {"type": ["integer", "null"], "minimum": 0},
        },
        "required": ["name", "since", "for_s", "parts"],
    }
