"""The types of the documents agree with docs/reference/schemas, and with the views that they are made from."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import fields
from typing import Any, get_args, get_origin, get_type_hints, is_typeddict

import pytest
from testbed.cluster import ROOT

from quaestor_actors.actors.messages import view
from quaestor_actors.core.diagnosis.problems import Finding
from quaestor_actors.core.event import Event
from quaestor_actors.core.registry.owner_record import LeaseOwner
from quaestor_actors.operations.views.documents import listings, status
from quaestor_actors.web import documents as api

TYPES_BY_SCHEMA = {
    "change": [api.ClusterChangeResponseDocument],
    "discover": [listings.DiscoverCommandDocument],
    "doctor": [listings.DoctorCommandDocument],
    "events": [listings.EventsDocument],
    "explain": [listings.ExplainMemberDocument, listings.ExplainServiceDocument],
    "health": [listings.HealthCommandDocument],
    "history": [listings.HistoryDocument],
    "hosts": [status.HostsCommandDocument],
    "load": [listings.LoadCommandDocument],
    "logs": [api.LogStreamRemarkDocument],
    "notify": [listings.NotifyCommandDocument],
    "overview": [api.OverviewDocument, api.OverviewChangedSections],
    "plan": [listings.PlanDocument],
    "registry-list": [listings.RegistryListDocument],
    "registry-watch": [listings.RegistryChangeDocument],
    "status": [status.StatusCommandDocument],
    "top": [status.TopCommandDocument],
    "usage": [api.UsageHistoryDocument],
    "version": [listings.VersionsDocument],
    "xds": [listings.XdsCommandDocument],
}


def iter_undescribed_keys(hint: Any, schema: dict[str, Any], path: str = "") -> Iterator[str]:
    """Yield the paths of the keys of a type that its schema lacks, where the schema lists keys."""
    for choice in (*schema.get("oneOf", ()), *schema.get("anyOf", ())):
        yield from iter_undescribed_keys(hint, choice, path)
    if is_typeddict(hint):
        for key, value in get_type_hints(hint).items() if "properties" in schema else ():
            if key in schema["properties"]:
                yield from iter_undescribed_keys(value, schema["properties"][key], f"{path}.{key}")
            else:
                yield f"{path}.{key}"
        return
    inner = schema.get("additionalProperties") if get_origin(hint) is Mapping else schema.get("items", schema)
    for argument in get_args(hint) if isinstance(inner, dict) else ():
        yield from iter_undescribed_keys(argument, inner, path)


@pytest.mark.parametrize("name", TYPES_BY_SCHEMA)
def test__each_key_of_a_type__is_in_its_schema(name: str) -> None:
    schema = json.loads((ROOT / "docs" / "reference" / "schemas" / f"{name}.json").read_text(encoding="utf-8"))
    assert [key for each in TYPES_BY_SCHEMA[name] for key in iter_undescribed_keys(each, schema)] == []


@pytest.mark.parametrize(
    ("source", "document", "left_out"),
    [
        (view.MemberView, status.MemberDocument, {"crashed_at", "is_step", "is_excused", "will_restart"}),
        (
            view.AgentView,
            status.AgentDocument,
            {"is_one_off", "strategy", "restart", "depends_on", "dependencies_away"},
        ),
        (view.ActorView, status.ActorDocument, {"crashed_at", "last_failure"}),
        (view.RegistryView, status.RegistryStateDocument, set()),
        (view.ConfigurationView, status.ConfigurationDocument, {"digest"}),
        (view.CoordinationView, status.HostCoordinationDocument, set()),
        (view.PlaceView, status.FloatingPlacementDocument, set()),
        (view.RejectionView, listings.XdsRejectionDocument, set()),
        (Event, listings.EventDocument, set()),
        (Finding, listings.DoctorFindingDocument, {"is_advice"}),
        (LeaseOwner, listings.EtcdLeaseOwnerDocument, set()),
    ],
)
def test__each_field_of_a_view__is_in_its_document(source: type, document: type, left_out: set[str]) -> None:
    assert {each.name for each in fields(source)} - get_type_hints(document).keys() == left_out
