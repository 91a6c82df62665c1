"""Declares and handles the HTTP API's endpoints that set and end silences."""

from __future__ import annotations

from quaestor_actors.core.access.api_access import ApiPermission
from quaestor_actors.operations.actions.silences import add_silences, end_silences
from quaestor_actors.operations.periods import parse_duration_with_unit
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.status_documents import SilenceCommandDocument
from quaestor_actors.web.api.operations import ApiOperation, ApiParameter, ApiRequest


def _silence(request: ApiRequest) -> SilenceCommandDocument:
    duration_s, comment, by = request.values["duration"], request.values["comment"], request.token.name
    added = add_silences(request.cluster, request.selectors, duration_s=duration_s, comment=comment, by=by)
    return build_document(SilenceCommandDocument, cluster=request.cluster.name, silences=added)


def _unsilence(request: ApiRequest) -> SilenceCommandDocument:
    ended = end_silences(request.cluster, request.selectors, by=request.token.name)
    return build_document(SilenceCommandDocument, cluster=request.cluster.name, silences=ended)


OPERATIONS = (
    ApiOperation(
        method="POST",
        path="/v1/silence",
        summary="Hold back the alerts about agents (`Web`, `Web@a3`) or hosts (`@a3`) for a time.",
        handler=_silence,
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
        handler=_unsilence,
        permission=ApiPermission.OPERATE,
        accepts_selectors=True,
        needs_selectors=True,
        schema_name="silence",
        success_statuses=((200, "The silences that have ended, as they were."),),
    ),
)
