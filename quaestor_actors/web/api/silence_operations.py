"""Declares and handles the HTTP API's endpoints that set and end silences."""

from __future__ import annotations

from collections.abc import Iterable

from quaestor_actors.core.access.api_access import ApiPermission
from quaestor_actors.core.alerts.silences import SilenceView
from quaestor_actors.operations.actions.silences import add_silences, end_silences
from quaestor_actors.operations.periods import parse_duration_with_unit
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.status_documents import SilenceCommandDocument
from quaestor_actors.web.api.operations import ApiOperation, ApiParameter, ApiRequest


def handle_silence(api_request: ApiRequest) -> SilenceCommandDocument:
    """Silence agents or hosts, and return the new silences."""
    values, by = api_request.values, api_request.token.name
    added = add_silences(
        api_request.cluster, api_request.selectors, duration_s=values["duration"], comment=values["comment"], by=by
    )
    return _build_document(api_request, added)


def handle_unsilence(api_request: ApiRequest) -> SilenceCommandDocument:
    """End silences, and return them as they were."""
    ended = end_silences(api_request.cluster, api_request.selectors, by=api_request.token.name)
    return _build_document(api_request, ended)


def _build_document(api_request: ApiRequest, silences: Iterable[SilenceView]) -> SilenceCommandDocument:
    return build_document(SilenceCommandDocument, cluster=api_request.directory.name, silences=silences)


OPERATIONS = (
    ApiOperation(
        method="POST",
        path="/v1/silence",
        summary="Hold back the alerts about agents (`Web`, `Web@a3`) or hosts (`@a3`) for a time.",
        handler=handle_silence,
        permission=ApiPermission.OPERATE,
        accepts_selectors=True,
        needs_selectors=True,
        parameters=(
            ApiParameter(
                name="duration",
                description="How long the silence holds: `30m`, `2h`, `1d`.",
                parse=lambda value: parse_duration_with_unit(str(value)),
                is_required=True,
            ),
            ApiParameter(name="comment", description="Why, for other people.", default=""),
        ),
        schema_name="silence",
        success_statuses=((200, "The new silences."),),
    ),
    ApiOperation(
        method="POST",
        path="/v1/unsilence",
        summary="End the silences of agents or hosts now.",
        handler=handle_unsilence,
        permission=ApiPermission.OPERATE,
        accepts_selectors=True,
        needs_selectors=True,
        schema_name="silence",
        success_statuses=((200, "The silences that have ended, as they were."),),
    ),
)
