"""The operations that show something, and change nothing."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.history import history_in
from quaestor_actors.operations.queries.hosts import fetch_status_in
from quaestor_actors.operations.queries.loads import fetch_with_loads
from quaestor_actors.operations.queries.records import logs_in
from quaestor_actors.operations.queries.registry import ask_contents
from quaestor_actors.operations.queries.selection import only
from quaestor_actors.operations.reports.explain import explain_list
from quaestor_actors.operations.reports.hosts import hosts_list
from quaestor_actors.operations.reports.peers import peers_list
from quaestor_actors.operations.reports.status import status_list
from quaestor_actors.operations.reports.top import top_list
from quaestor_actors.operations.reports.xds import xds_list
from quaestor_actors.operations.views.history import history_listing
from quaestor_actors.operations.views.listing import document_of
from quaestor_actors.operations.views.registry import contents_listing
from quaestor_actors.operations.views.status import troubles
from quaestor_actors.web.api.documents import shared
from quaestor_actors.web.api.operations import Asked, Operation, Parameter, text, truth
from quaestor_actors.web.api.own_process import document_of_command
from quaestor_actors.web.api.rights import select_running


def status(asked: Asked) -> Mapping[str, Any]:
    """Return the members and their states."""
    return document_of(status_list(asked.directory, only(fetch_with_loads(asked.directory), asked.selectors)))


def top(asked: Asked) -> Mapping[str, Any]:
    """Return the members with what they take of the machine."""
    return document_of(top_list(asked.directory, asked.selectors))


def explain(asked: Asked) -> Mapping[str, Any]:
    """Return why something is in its state. Further explanations are in the first one."""
    subjects = select_running(asked)
    if not subjects:
        found = troubles(fetch_with_loads(asked.directory))
        if not found:
            raise ConflictError("no member fails; name one with select, such as Worker/2")
        subjects = found[0].members[:1]
    has_groups = not asked.token.agents
    first, *others = [document_of(explain_list(asked.directory, each, has_groups=has_groups)) for each in subjects]
    return {**first, "others": others} if others else first


def hosts(asked: Asked) -> Mapping[str, Any]:
    """Return the hosts and their states."""
    return document_of(hosts_list(asked.directory))


def history(asked: Asked) -> Mapping[str, Any]:
    """Return the configurations that were in force, or one of them with its difference."""
    number = asked.values["number"]
    if number is not None:
        return document_of_command(asked.directory, "history", str(number))
    return document_of(history_listing(history_in(logs_in(asked.directory)), cluster=asked.directory.name))


def registry(asked: Asked) -> Mapping[str, Any]:
    """Return the registered services, and whether they serve."""
    if not asked.values["health"]:
        return document_of(contents_listing(ask_contents(asked.directory), {}))
    return document_of_command(asked.directory, "registry", "list")


def peers(asked: Asked) -> Mapping[str, Any]:
    """Return the groups of services."""
    return document_of(peers_list(asked.values["group"]))


def xds(asked: Asked) -> Mapping[str, Any]:
    """Return the clients that get their services by xDS."""
    return document_of(xds_list(asked.directory, fetch_status_in(asked.directory), asked.values["service"]))


def _number(value: Any) -> int:
    if not str(value).isdecimal() or int(value) < 1:
        raise ValueError(f"{value!r} is no number of a configuration")
    return int(value)


OPERATIONS = (
    Operation(
        method="GET",
        path="/v1/status",
        summary="The members of all hosts: their state, since when, and why.",
        answer=shared(status),
        has_selectors=True,
        schema="status",
    ),
    Operation(
        method="GET",
        path="/v1/top",
        summary="The members of all hosts with their CPU use, memory and load, measured over half a second.",
        answer=shared(top),
        has_selectors=True,
        schema="top",
    ),
    Operation(
        method="GET",
        path="/v1/explain",
        summary="Why a member, agent, actor, service or group is in its state, and the next step. Without `select`, "
        "it explains the member with the most serious failure.",
        answer=shared(explain),
        has_selectors=True,
        schema="explain",
    ),
    Operation(
        method="GET",
        path="/v1/hosts",
        summary="The hosts of the cluster, and the coordinator.",
        answer=shared(hosts),
        schema="hosts",
    ),
    Operation(
        method="GET",
        path="/v1/history",
        summary="The configurations that were in force: when, who applied them, the result, and what they changed.",
        answer=shared(history),
        parameters=(
            Parameter(
                name="number",
                description="Show only this configuration, and how it differs from the last good one before it.",
                schema={"type": "integer", "minimum": 1},
                read=_number,
            ),
        ),
        schema="history",
    ),
    Operation(
        method="GET",
        path="/v1/registry",
        summary="The registered services, and whether they are serving.",
        answer=shared(registry),
        parameters=(
            Parameter(
                name="health",
                description="Send each service a health check. Turning this off makes the request much cheaper.",
                schema={"type": "boolean"},
                read=truth,
                default=True,
            ),
        ),
        schema="registry-list",
    ),
    Operation(
        method="GET",
        path="/v1/peers",
        summary="The groups that local services have joined: the members on all hosts, the leader, and the metadata.",
        answer=shared(peers),
        parameters=(Parameter(name="group", description="Only this group.", schema={"type": "string"}, read=text),),
        schema="peers",
    ),
    Operation(
        method="GET",
        path="/v1/xds",
        summary="The xDS clients, and what each has received.",
        answer=shared(xds),
        parameters=(
            Parameter(
                name="service",
                description="Only clients of this service.",
                schema={"type": "string"},
                read=text,
                is_list=True,
            ),
        ),
        schema="xds",
    ),
)
