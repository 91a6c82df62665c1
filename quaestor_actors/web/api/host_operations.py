"""Declares and handles the HTTP API's endpoints that drain, undrain and rebalance hosts."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from starlette.responses import Response

from quaestor_actors.core.access.api_access import ApiPermission
from quaestor_actors.operations.waiting.goals import GoalProgress
from quaestor_actors.web.api.command_subprocess import COMMAND_TIMEOUT_S, run_command
from quaestor_actors.web.api.operations import ApiOperation, ApiParameter, ApiRequest, define_flag, parse_text
from quaestor_actors.web.api.responses import build_json_response
from quaestor_actors.web.api.write_operations import STATUS_DONE, STATUS_FAILED, STATUS_TIMED_OUT, WAIT_PARAMETER

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json

_STATUSES = {
    GoalProgress.REACHED: (STATUS_DONE, "It is done."),
    GoalProgress.OPEN: (STATUS_TIMED_OUT, "It is not done after `wait` seconds. Repeat it to continue."),
    GoalProgress.FAILED: (STATUS_FAILED, "It has failed. The finished steps stay."),
}


def _run(command: str, request: ApiRequest) -> Response:
    values = request.values
    arguments = [
        *("hosts", command, "--cluster", request.directory.name),
        *(f"--api-client={request.token.name}", f"--timeout={values['wait']}"),
        *(["--force"] if values.get("force") else []),
        *(["--", values["host"]] if "host" in values else []),
    ]
    document = run_command(request.directory, arguments, timeout_s=values["wait"] + COMMAND_TIMEOUT_S)
    return build_json_response(document, _STATUSES[GoalProgress(str(document["progress"]))][0])


def _parse_host(value: Json) -> str:
    if not (name := parse_text(value)) or not name.isprintable():
        raise ValueError(f"{name!r} is no name of a host")
    return name


def _define(command: str, summary: str, *parameters: ApiParameter) -> ApiOperation:
    wait = replace(WAIT_PARAMETER, description="Work on it for up to this many seconds. Default: 300.", default=300.0)
    return ApiOperation(
        method="POST",
        path=f"/v1/hosts/{command}",
        summary=summary,
        handler=partial(_run, command),
        permission=ApiPermission.OPERATE,
        parameters=(*parameters, wait),
        schema_name="maintenance",
        success_statuses=tuple(_STATUSES.values()),
    )


_HOST = ApiParameter(name="host", description="The host's name.", parse=_parse_host, is_required=True)
_FORCE = define_flag("force", "Drain it even if etcd or a service needs it, or a moved member fails.")

OPERATIONS = (
    _define("drain", "Move the work off a host, and wait until the host may be switched off.", _HOST, _FORCE),
    _define("undrain", "Put a drained host back into use.", _HOST),
    _define("rebalance", "Spread the floating members over the hosts again."),
)
