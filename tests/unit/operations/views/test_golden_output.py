"""All lists in all forms, compared with files in golden, and their JSON with docs/reference/schemas."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import yaml
from support.golden import expect_golden
from support.listings import listings
from testbed.cluster import ROOT
from unit.cli.history_listings import history_listings
from unit.cli.peers_listings import peers_listings

from quaestor_actors.core.states import ActorState, AgentPhase, MemberState
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing, render_listing

GOLDEN = Path(__file__).with_name("golden")
SCHEMAS = ROOT / "docs" / "reference" / "schemas"
NAMES = (
    *("status", "tree", "registry-list", "plan", "discover", "health", "load", "events", "doctor", "notify", "xds"),
    *("hosts", "status-of-hosts", "tree-of-hosts", "events-of-hosts", "top", "top-of-hosts"),
    *("history", "history-entry", "explain-service", "silence"),
    *("peers", "peers-of-hosts", "explain-group", "explain-group-of-hosts", "explain-peer"),
)
LIKE = {
    "tree": "status",
    "status-of-hosts": "status",
    "tree-of-hosts": "status",
    "events-of-hosts": "events",
    "top-of-hosts": "top",
    "peers-of-hosts": "peers",
    "explain-group": "explain",
    "explain-group-of-hosts": "explain",
    "explain-peer": "explain",
    "explain-service": "explain",
    "history-entry": "history",
}
"""Lists whose document has the schema of another list."""


def every_list() -> dict[str, OutputListing[Any]]:
    """Return one list of each kind, by name."""
    return {**listings(), **peers_listings(), **history_listings()}


def schema_of(name: str) -> dict[str, Any]:
    """Return the published schema of a list."""
    document: dict[str, Any] = json.loads((SCHEMAS / f"{LIKE.get(name, name)}.json").read_text())
    return document


def strict(schema: Any) -> Any:
    """Return a schema that forbids further fields, so that all fields are documented."""
    if isinstance(schema, list):
        return [strict(each) for each in schema]
    if not isinstance(schema, dict):
        return schema
    parts = {key: strict(value) for key, value in schema.items()}
    return {**parts, "additionalProperties": False} if "properties" in parts else parts


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("width", [60, 100, 160])
def test__table__at_a_width(name: str, width: int) -> None:
    expect_golden(GOLDEN / f"{name}-{width}.txt", render_listing(every_list()[name], OutputFormat.TABLE, width=width))


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("form", [OutputFormat.WIDE, OutputFormat.TSV, OutputFormat.YAML])
def test__other_forms(name: str, form: OutputFormat) -> None:
    suffix = "txt" if form is OutputFormat.WIDE else form.value
    expect_golden(GOLDEN / f"{name}-{form.value}.{suffix}", render_listing(every_list()[name], form))


@pytest.mark.parametrize(
    "name", ["status", "tree", "events", "hosts", "status-of-hosts", "doctor", "top", "peers", "history", "xds"]
)
def test__colours__in_a_terminal(name: str) -> None:
    expect_golden(
        GOLDEN / f"{name}-colours.txt",
        render_listing(every_list()[name], OutputFormat.TABLE, width=100, has_colours=True),
    )


@pytest.mark.parametrize("name", [*NAMES, "version"])
def test__json__matches_its_schema_without_further_fields(name: str) -> None:
    document = json.loads(render_listing(every_list()[name], OutputFormat.JSON))
    schema = schema_of(name)
    jsonschema.Draft7Validator.check_schema(schema)
    jsonschema.Draft7Validator(schema).validate(document)
    jsonschema.Draft7Validator(strict(schema)).validate(document)
    assert document["schemaVersion"] == 1


@pytest.mark.parametrize("name", [*NAMES, "version"])
def test__yaml__is_the_same_document(name: str) -> None:
    listing = every_list()[name]
    assert yaml.safe_load(render_listing(listing, OutputFormat.YAML)) == json.loads(
        render_listing(listing, OutputFormat.JSON)
    )


def test__compact__documents_can_be_concatenated() -> None:
    listing = every_list()["plan"]
    assert "\n" not in render_listing(listing, OutputFormat.JSON, is_compact=True)
    two = "\n".join([render_listing(listing, OutputFormat.YAML, is_compact=True)] * 2)
    assert list(yaml.safe_load_all(two)) == [json.loads(render_listing(listing, OutputFormat.JSON))] * 2


OF_THE_API = {"maintenance", "overview", "signal", "usage", "calls", "change", "logs"}
"""Documents that no command prints."""


def test__every_schema__belongs_to_a_list() -> None:
    assert {file.stem for file in SCHEMAS.glob("*.json")} - OF_THE_API == {
        *NAMES,
        "version",
        "registry-watch",
        "call-log",
        "explain",
    } - LIKE.keys()


def test__schema__has_all_states() -> None:
    properties = schema_of("status")["properties"]
    for kind, field, words in (
        ("members", "state", MemberState),
        ("agents", "phase", AgentPhase),
        ("actors", "state", ActorState),
    ):
        documented = properties[kind]["items"]["properties"][field]["examples"]
        assert set(documented) == {word.value for word in words}
