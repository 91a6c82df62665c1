"""The fields that most documents have. `events` and `logs` need them without the messages of the actors."""

from __future__ import annotations

from typing import Annotated, TypedDict

from quaestor_actors.operations.views.fields import Field, Filled
from quaestor_actors.operations.views.listing import SCHEMA_VERSION


class SchemaVersionField(TypedDict):
    """The beginning of every whole output."""

    schemaVersion: Annotated[int, Field(lambda _view, _now: SCHEMA_VERSION, const=SCHEMA_VERSION)]
    """Within one version, fields are only added."""


class OptionalHostNameField(TypedDict, total=False):
    """The host of an entry."""

    cluster_host: Filled
    """The host, in a cluster of several hosts; otherwise this is missing."""
