"""Declares and handles the HTTP API's read-only endpoints, such as `/v1/status` and `/v1/history`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.history import read_history
from quaestor_actors.operations.queries.history_of_hosts import fetch_history_of_host
from quaestor_actors.operations.queries.loads import fetch_status_with_loads
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.operations.queries.registry import fetch_registry_contents
from quaestor_actors.operations.queries.selection import restrict_status_to_selectors
from quaestor_actors.operations.reports.explain import fetch_explain_listing
from quaestor_actors.operations.reports.hosts import fetch_hosts_listing
from quaestor_actors.operations.reports.peers import fetch_peers_listing
from quaestor_actors.operations.reports.status import fetch_status_listing
from quaestor_actors.operations.reports.top import fetch_top_listing
from quaestor_actors.operations.reports.xds import fetch_xds_listing
from quaestor_actors.operations.views.history import build_history_listing
from quaestor_actors.operations.views.listing import resolve_listing_document
from quaestor_actors.operations.views.registry import build_registry_listing
from quaestor_actors.operations.views.status import list_problems
from quaestor_actors.web.api.command_subprocess import run_json_command
from quaestor_actors.web.api.operations import (
    ApiOperation,
    ApiParameter,
    ApiRequest,
    define_flag,
)
from quaestor_actors.web.api.responses import coalesce_requests
from quaestor_actors.web.api.rights import limit_member_selectors_to_token

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json


def handle_status(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/status` by returning the members and their states."""
    return resolve_listing_document(
        fetch_status_listing(
            api_request.cluster,
            restrict_status_to_selectors(fetch_status_with_loads(api_request.cluster), api_request.selectors),
        )
    )


def handle_top(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/top` by returning the members with their resource usage."""
    return resolve_listing_document(fetch_top_listing(api_request.cluster, api_request.selectors))


def handle_explain(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/explain` by returning why each selected subject is in its state.

    The first explanation holds any further ones under `others`.
    """
    subjects = limit_member_selectors_to_token(api_request)
    if not subjects:
        found = list_problems(fetch_status_with_loads(api_request.cluster))
        if not found:
            raise ConflictError("no member fails; name one with select, such as Worker/2")
        subjects = found[0].members[:1]
    has_groups = not api_request.token.agents
    first, *others = [
        resolve_listing_document(fetch_explain_listing(api_request.cluster, each, has_groups=has_groups))
        for each in subjects
    ]
    return {**first, "others": others} if others else first


def handle_hosts(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/hosts` by returning the hosts and their states."""
    return resolve_listing_document(fetch_hosts_listing(api_request.cluster))


def handle_history(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/history` by returning the configuration history, or one entry with its diff."""
    directory, number = api_request.directory, api_request.values["number"]
    host = _find_other_host(api_request)
    if number is not None:
        return run_json_command(directory, "history", str(number), *([f"--api-host={host}"] if host else []))
    history = (
        fetch_history_of_host(api_request.cluster, host) if host else read_history(require_log_directory(directory))
    )
    return resolve_listing_document(build_history_listing(history, cluster=directory.name))


def _find_other_host(api_request: ApiRequest) -> str:
    """Return the host that the parameter `host` names, or "" if it names this host or none."""
    host = match_name_ignoring_case(api_request.values["host"], api_request.hosts)
    if host and host not in api_request.hosts:
        there = f"there are {', '.join(api_request.hosts)}" if any(api_request.hosts) else "leave out host"
        raise ConflictError(f"there is no host {host!r}; {there}")
    return "" if host == api_request.cluster.own_host else host


def handle_registry(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/registry` by returning the registered services and, if requested, their health."""
    if not api_request.values["health"]:
        return resolve_listing_document(build_registry_listing(fetch_registry_contents(api_request.cluster), {}))
    return run_json_command(api_request.directory, "registry", "list")


def handle_peers(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/peers` by returning the peer groups that local services have joined."""
    return resolve_listing_document(fetch_peers_listing(api_request.values["group"]))


def handle_xds(api_request: ApiRequest) -> Mapping[str, object]:
    """Handle `GET /v1/xds` by returning the xDS clients of the balancers."""
    return resolve_listing_document(
        fetch_xds_listing(api_request.cluster, api_request.cluster.fetch_status(), api_request.values["service"])
    )


def _parse_configuration_number(value: Json) -> int:
    if not (text := str(value)).isdecimal() or int(text) < 1:
        raise ValueError(f"{value!r} is no number of a configuration")
    return int(text)


OPERATIONS = (
    ApiOperation(
        method="GET",
        path="/v1/status",
        summary="The members of all hosts: their state, since when, and why.",
        handler=coalesce_requests(handle_status),
        accepts_selectors=True,
        schema_name="status",
    ),
    ApiOperation(
        method="GET",
        path="/v1/top",
        summary="The members of all hosts with their CPU use, memory and load, measured over half a second.",
        handler=coalesce_requests(handle_top),
        accepts_selectors=True,
        schema_name="top",
    ),
    ApiOperation(
        method="GET",
        path="/v1/explain",
        summary="Why a member, agent, actor, service or group is in its state, and the next step. Without `select`, "
        "it explains the member with the most serious failure.",
        handler=coalesce_requests(handle_explain),
        accepts_selectors=True,
        schema_name="explain",
    ),
    ApiOperation(
        method="GET",
        path="/v1/hosts",
        summary="The hosts of the cluster, and the coordinator.",
        handler=coalesce_requests(handle_hosts),
        schema_name="hosts",
    ),
    ApiOperation(
        method="GET",
        path="/v1/history",
        summary="The configurations that were in force: when, who applied them, the result, and what they changed.",
        handler=coalesce_requests(handle_history),
        parameters=(
            ApiParameter(
                name="number",
                description="Show only this configuration, and how it differs from the last good one before it.",
                schema={"type": "integer", "minimum": 1},
                parse=_parse_configuration_number,
            ),
            ApiParameter(name="host", description="The host whose history it is. Default: this one.", default=""),
        ),
        schema_name="history",
    ),
    ApiOperation(
        method="GET",
        path="/v1/registry",
        summary="The registered services, and whether they are serving.",
        handler=coalesce_requests(handle_registry),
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
        summary="The groups that local services have joined: the members on all hosts, the leader, and the metadata.",
        handler=coalesce_requests(handle_peers),
        parameters=(ApiParameter(name="group", description="Only this group."),),
        schema_name="peers",
    ),
    ApiOperation(
        method="GET",
        path="/v1/xds",
        summary="The xDS clients, and what each has received.",
        handler=coalesce_requests(handle_xds),
        parameters=(ApiParameter(name="service", description="Only clients of this service.", is_repeatable=True),),
        schema_name="xds",
    ),
)
