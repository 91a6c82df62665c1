"""Declares and handles the HTTP API's read-only endpoints, such as `/v1/status` and `/v1/history`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.explain import fetch_explain_listing
from quaestor_actors.operations.queries.history import read_history
from quaestor_actors.operations.queries.history_of_hosts import fetch_history
from quaestor_actors.operations.queries.hosts import fetch_hosts_listing
from quaestor_actors.operations.queries.loads import fetch_status_with_loads
from quaestor_actors.operations.queries.peers import fetch_peers_listing
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.operations.queries.registry import fetch_registry
from quaestor_actors.operations.queries.selection import narrow_status
from quaestor_actors.operations.queries.status import fetch_status_listing
from quaestor_actors.operations.queries.top import fetch_top_listing
from quaestor_actors.operations.queries.xds_clients import fetch_xds_listing
from quaestor_actors.operations.views.history import build_history_listing
from quaestor_actors.operations.views.listing import resolve_document
from quaestor_actors.operations.views.registry import build_registry_listing
from quaestor_actors.operations.views.status import list_problems
from quaestor_actors.web.api.command_subprocess import run_json_command
from quaestor_actors.web.api.operations import ApiOperation, ApiParameter, ApiRequest, define_flag
from quaestor_actors.web.api.responses import coalesce_requests
from quaestor_actors.web.api.rights import limit_to_members

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json


def _get_status(request: ApiRequest) -> Mapping[str, object]:
    status = narrow_status(fetch_status_with_loads(request.cluster), request.selectors)
    return resolve_document(fetch_status_listing(request.cluster, status))


def _get_top(request: ApiRequest) -> Mapping[str, object]:
    return resolve_document(fetch_top_listing(request.cluster, request.selectors))


def _explain(request: ApiRequest) -> Mapping[str, object]:
    """The first explanation holds any further ones under `others`."""
    subjects = limit_to_members(request)
    if not subjects:
        found = list_problems(fetch_status_with_loads(request.cluster))
        if not found:
            raise ConflictError("no member fails; name one with select, such as Worker/2")
        subjects = found[0].members[:1]
    has_groups = not request.token.agents
    first, *others = [
        resolve_document(fetch_explain_listing(request.cluster, each, has_groups=has_groups)) for each in subjects
    ]
    return {**first, "others": others} if others else first


def _get_hosts(request: ApiRequest) -> Mapping[str, object]:
    return resolve_document(fetch_hosts_listing(request.cluster))


def _get_history(request: ApiRequest) -> Mapping[str, object]:
    directory, number = request.directory, request.values["number"]
    host = _find_other_host(request)
    if number is not None:
        return run_json_command(directory, "history", str(number), *([f"--api-host={host}"] if host else []))
    history = fetch_history(request.cluster, host) if host else read_history(require_log_directory(directory))
    return resolve_document(build_history_listing(history, cluster=directory.name))


def _find_other_host(request: ApiRequest) -> str:
    """Return the host that the parameter `host` names, or "" if it names this host or none."""
    host = match_name_ignoring_case(request.values["host"], request.hosts)
    if host and host not in request.hosts:
        there = f"there are {', '.join(request.hosts)}" if any(request.hosts) else "leave out host"
        raise ConflictError(f"there is no host {host!r}; {there}")
    return "" if host == request.cluster.own_host else host


def _get_registry(request: ApiRequest) -> Mapping[str, object]:
    if not request.values["health"]:
        return resolve_document(build_registry_listing(fetch_registry(request.cluster), {}))
    return run_json_command(request.directory, "registry", "list")


def _get_peers(request: ApiRequest) -> Mapping[str, object]:
    return resolve_document(fetch_peers_listing(request.values["group"]))


def _get_xds(request: ApiRequest) -> Mapping[str, object]:
    return resolve_document(
        fetch_xds_listing(request.cluster, request.cluster.fetch_status(), request.values["service"])
    )


def _parse_number(value: Json) -> int:
    if not (text := str(value)).isdecimal() or int(text) < 1:
        raise ValueError(f"{value!r} is no number of a configuration")
    return int(text)


OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/status",
        summary="The members of all hosts: their state, since when, and why.",
        handler=coalesce_requests(_get_status),
        accepts_selectors=True,
        schema_name="status",
    ),
    ApiOperation(
        method="GET",
        path="/v1/top",
        summary="The members of all hosts with their CPU use, memory and load, measured over half a second.",
        handler=coalesce_requests(_get_top),
        accepts_selectors=True,
        schema_name="top",
    ),
    ApiOperation(
        method="GET",
        path="/v1/explain",
        summary="Why a member, agent, actor, service or group is in its state, and what to do. Without `select`, "
        "it explains the member with the most serious failure.",
        handler=coalesce_requests(_explain),
        accepts_selectors=True,
        schema_name="explain",
    ),
    ApiOperation(
        method="GET",
        path="/v1/hosts",
        summary="The hosts of the cluster, and the coordinator.",
        handler=coalesce_requests(_get_hosts),
        schema_name="hosts",
    ),
    ApiOperation(
        method="GET",
        path="/v1/history",
        summary="The configurations that were in force: when, who applied them, the result, and what they changed.",
        handler=coalesce_requests(_get_history),
        parameters=(
            ApiParameter(
                name="number",
                description="Show only this configuration, and how it differs from the last good one before it.",
                schema={"type": "integer", "minimum": 1},
                parse=_parse_number,
            ),
            ApiParameter(name="host", description="The host whose history it is. Default: this one.", default=""),
        ),
        schema_name="history",
    ),
    ApiOperation(
        method="GET",
        path="/v1/registry",
        summary="The registered services, and whether they are serving.",
        handler=coalesce_requests(_get_registry),
        parameters=(
            define_flag(
                "health",
                "Send each service a health check. Turning this off makes the request much cheaper.",
                default=True,
            ),
        ),
        schema_name="registry-list",
    ),
    ApiOperation(
        method="GET",
        path="/v1/peers",
        summary="The groups that local services have joined: the peers on all hosts, the leader, and the metadata.",
        handler=coalesce_requests(_get_peers),
        parameters=(ApiParameter(name="group", description="Only this group."),),
        schema_name="peers",
    ),
    ApiOperation(
        method="GET",
        path="/v1/xds",
        summary="The xDS clients, and what each has received.",
        handler=coalesce_requests(_get_xds),
        parameters=(ApiParameter(name="service", description="Only clients of this service.", is_repeatable=True),),
        schema_name="xds",
    ),
)
