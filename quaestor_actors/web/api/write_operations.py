"""Declares and handles the HTTP API's endpoints that change a cluster, such as `/v1/restart` and `/v1/apply`.

With the parameter `wait`, the response is delayed until the change is complete.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from contextvars import copy_context
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.responses import Response

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.core.access.api_access import ApiPermission
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.verdict import parse_canary
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.host_rollout import (
    ConfigurationRefusedError,
    HostRollout,
    OutdatedPlanError,
    change_host,
    check_digest,
    claim_deploy,
    fetch_plans,
    finish_rollout,
    roll_out,
)
from quaestor_actors.operations.actions.members import run_member_command
from quaestor_actors.operations.actions.release_rollout import plan_rollout, take_back
from quaestor_actors.operations.actions.scaling import scale_agent
from quaestor_actors.operations.actions.signals import SignalReport, send_signal
from quaestor_actors.operations.actions.trial import (
    Decision,
    prepare_abort,
    prepare_promotion,
    submit_decision,
)
from quaestor_actors.operations.queries.history import read_history, require_entry, require_rollback_entry
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.operations.remarks import collect_remarks, emit_remark
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, resolve_document
from quaestor_actors.operations.views.plan import (
    build_action_documents,
    build_plan_listing,
    list_unfinished,
)
from quaestor_actors.operations.waiting.goals import GoalCheckResult, GoalProgress, WantedState
from quaestor_actors.operations.waiting.outcome import (
    ChangeEvaluation,
    RequestedChange,
    describe_timeout,
)
from quaestor_actors.operations.waiting.polling import follow_change
from quaestor_actors.util.background import run_in_thread
from quaestor_actors.util.signal_names import parse_signal_name
from quaestor_actors.web.api.operations import (
    ApiOperation,
    ApiParameter,
    ApiRequest,
    define_flag,
    parse_text,
)
from quaestor_actors.web.api.responses import build_json_response
from quaestor_actors.web.documents import (
    ClusterChangeResponseDocument,
    ErrorDocument,
    HostConfigurationDocument,
    MemberGoalProgressDocument,
    SignalResponseDocument,
    SignalResultDocument,
)

if TYPE_CHECKING:
    from quaestor_actors.operations.views.plan import PlanActionDocument
    from quaestor_actors.util.json_types import Json


STATUS_DONE, STATUS_IN_PROGRESS, STATUS_TIMED_OUT, STATUS_FAILED = 200, 202, 417, 424
"""The HTTP status codes for the outcomes of a request that changes the cluster.

Timeouts and failures avoid 408 and the 5xx codes, because clients such as curl retry after most of them. A retry
would restart members twice, or undo a rollback by rolling back again.
"""

MAX_WAIT_S = 86_400.0


# Waiting


async def _run_change(request: ApiRequest, begin: Callable[[], RequestedChange]) -> Response:

    def iter_changes() -> Iterator[RequestedChange]:
        yield begin()

    with collect_remarks() as remarks:
        return _respond(request, await _wait_for_changes(request, iter_changes()), remarks)


async def _wait_for_changes(
    request: ApiRequest, changes: Iterable[RequestedChange], after_failure: Iterable[RequestedChange] = ()
) -> list[ChangeEvaluation]:
    """Follow the changes while the client stays. The cluster continues its change in any case."""
    loop, is_over = asyncio.get_running_loop(), threading.Event()

    def is_abandoned(outcome: ChangeEvaluation) -> bool:
        return is_over.is_set() or (
            outcome.progress is GoalProgress.OPEN
            and asyncio.run_coroutine_threadsafe(request.is_disconnected(), loop).result()
        )

    try:
        # Waiting clients must not use up the pool of threads that answers all others. The context collects the remarks.
        follow = partial(_follow_changes, request, changes, after_failure, is_abandoned)
        return await run_in_thread(copy_context().run, follow)
    finally:
        # A request that is cancelled must not go on to the next host.
        is_over.set()


def _follow_changes(
    request: ApiRequest,
    changes: Iterable[RequestedChange],
    after_failure: Iterable[RequestedChange],
    is_abandoned: Callable[[ChangeEvaluation], bool],
) -> list[ChangeEvaluation]:
    """Follow changes in turn, until one fails, times out or is abandoned. Return the last outcome on each host."""
    cluster, wait_s = request.cluster, request.values["wait"]
    outcomes: dict[str, ChangeEvaluation] = {}
    try:
        for change in changes:
            for outcome, _ in follow_change(lambda: cluster, change, time.monotonic() + wait_s):
                outcomes[change.reconfigured_host] = outcome
                if is_abandoned(outcome):
                    return list(outcomes.values())
            for back in after_failure if outcome.progress is GoalProgress.FAILED else ():
                last, _ = deque(follow_change(lambda: cluster, back, time.monotonic() + wait_s), maxlen=1)[0]
                emit_remark(last.error or f"{back.display_name}: {last.progress.value}")
                if last.progress is GoalProgress.REACHED and back.reconfigured_host != change.reconfigured_host:
                    outcomes[back.reconfigured_host] = last
                    if is_abandoned(last):
                        break
            if outcome.progress is not GoalProgress.REACHED:
                break
    except (NotRunningError, OperationError) as error:
        # The cluster may have got it or not, so no client must repeat it by itself.
        unknown = RequestedChange(display_name="")
        failed = ChangeEvaluation(change=unknown, progress=GoalProgress.FAILED, results=(), error=str(error))
        return [*outcomes.values(), failed]
    return list(outcomes.values())


# The documents


def _respond(
    request: ApiRequest,
    outcomes: Sequence[ChangeEvaluation],
    remarks: Sequence[str],
    actions: Sequence[PlanActionDocument] | None = None,
) -> Response:
    own, wait_s = request.cluster.own_host, request.values["wait"]
    last = next((each for each in outcomes if each.progress is not GoalProgress.REACHED), outcomes[-1])
    status, problem = {
        GoalProgress.REACHED: (STATUS_DONE, ""),
        GoalProgress.FAILED: (STATUS_FAILED, last.error),
        GoalProgress.OPEN: (STATUS_IN_PROGRESS, ""),
    }[last.progress]
    if last.progress is GoalProgress.OPEN and wait_s:
        status, problem = STATUS_TIMED_OUT, describe_timeout(last, wait_s)
    document: ClusterChangeResponseDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": request.directory.name,
        "progress": last.progress.value,
        "members": [_describe_goal(state, own) for outcome in outcomes for state in outcome.results],
        "configurations": [
            build_document(
                HostConfigurationDocument,
                each.configuration,
                cluster_host=_name_host(each.change.reconfigured_host, own),
            )
            for each in outcomes
            if each.configuration is not None
        ],
    }
    if actions is not None:
        document["actions"] = actions
    if problem:
        document["error"] = problem
    return build_json_response(document, status, remarks=remarks)


def _describe_goal(state: GoalCheckResult, own: str) -> MemberGoalProgressDocument:
    goal = state.goal
    # To a client, the goal of a member that is replaced or added is `serving`.
    wanted = WantedState.SERVING if goal.outcome is WantedState.REPLACED else goal.outcome
    host = _name_host(goal.host, own)
    return build_document(MemberGoalProgressDocument, state, member=goal.member, cluster_host=host, goal=wanted.value)


def _name_host(host: str, own: str) -> str:
    """Return the `cluster_host` of a document, which is empty if the cluster has only one host."""
    return (host or own) if own else ""


# Members


async def _command_members(command: MemberCommand, request: ApiRequest) -> Response:
    chosen = MemberCommand.RESTART_ROLLING if request.values.get("rolling") else command
    begin = partial(run_member_command, request.cluster, chosen, request.selectors, by=request.token.name)
    return await _run_change(request, begin)


def _signal(request: ApiRequest) -> Response:
    cluster, signal = request.cluster, request.values["signal"]
    own = cluster.own_host
    with collect_remarks() as remarks:
        try:
            report = send_signal(cluster, signal, request.selectors, by=request.token.name)
            problem = "" if report.is_complete else "not every member is known to have got the signal"
        except OperationError as error:
            report, problem = SignalReport(signal=signal, results_by_host={}), str(error)
    document: SignalResponseDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster.name,
        "signal": signal,
        "members": [
            build_document(SignalResultDocument, each, cluster_host=_name_host(host, own))
            for host, results in report.results_by_host.items()
            for each in results
        ],
    }
    if problem:
        document["error"] = problem
    status = STATUS_FAILED if problem else STATUS_DONE
    return build_json_response(document, status, remarks=remarks)


async def _scale(request: ApiRequest) -> Response:
    cluster, agent, count = request.cluster, request.values["agent"], request.values["count"]
    return await _run_change(request, lambda: scale_agent(cluster, agent, count, by=request.token.name).change)


# Configurations


def _get_plan(request: ApiRequest) -> Mapping[str, object]:
    goes_back = request.values["rollback"]
    if request.values["number"] is not None and not goes_back:
        raise HTTPException(400, "number is for the plan of a rollback: add rollback=true")
    rollout = _plan_rollout(request, _find_rollback(request) if goes_back else ConfigurationRequest(request_id=""))
    plans = fetch_plans(rollout)
    if rollout.request.entry:
        emit_remark(f"the rollback returns to configuration {rollout.request.entry}")
    is_local = rollout.host_order == (LOCAL_HOST_PLACEHOLDER,)
    doing = list_unfinished(request.cluster.fetch_tree()) if is_local else ()
    return resolve_document(build_plan_listing(plans, cluster=request.directory.name, unfinished_actions=doing))


async def _apply(request: ApiRequest) -> Response:
    canary = request.values["canary"]
    if canary and request.values["hosts"]:
        raise HTTPException(400, "hosts and canary exclude each other: give only one of them")
    return await _reconfigure(request, "apply", ConfigurationRequest(request_id="", canary=canary))


async def _roll_back(request: ApiRequest) -> Response:
    return await _reconfigure(request, "rollback", await run_in_threadpool(_find_rollback, request))


def _find_rollback(request: ApiRequest) -> ConfigurationRequest:
    number = request.values["number"]
    if request.values["hosts"]:
        if number is not None and [*request.values["hosts"]] != ["all"]:
            raise HTTPException(400, "each named host goes back to its own last good one: leave out number")
        return ConfigurationRequest(request_id="", goes_back=True, entry=number or 0)
    past = read_history(require_log_directory(request.directory))
    entry = require_rollback_entry(past) if number is None else require_entry(past, number)
    return ConfigurationRequest(request_id="", entry=entry.number)


def _plan_rollout(request: ApiRequest, wanted: ConfigurationRequest) -> HostRollout:
    if not (named := request.values["hosts"]):
        return HostRollout(cluster=request.cluster, request=wanted)
    rollout = plan_rollout(request.cluster, ",".join(named), wanted)
    for reason in rollout.skipped_hosts.values():
        emit_remark(f"left out: {reason}")
    if rollout.release:
        emit_remark(f"all hosts get release {rollout.release}")
    return rollout


async def _reconfigure(request: ApiRequest, command: str, wanted: ConfigurationRequest) -> Response:
    if request.values["hosts"] and not request.values["wait"]:
        raise HTTPException(400, "hosts needs wait: the seconds that each host may take")
    wanted, digest = replace(wanted, by=request.token.name), request.values["digest"]
    with collect_remarks() as remarks:
        rollout = await run_in_threadpool(_plan_rollout, request, wanted)
        plans = await run_in_threadpool(fetch_plans, rollout)
        begin = partial(_begin_on_host, rollout, plans, command, is_binding=bool(digest))

        def iter_changes() -> Iterator[RequestedChange]:
            yield from roll_out(rollout, begin)
            finish_rollout(rollout)

        claim = ExitStack()
        try:
            if digest:
                await run_in_threadpool(check_digest, rollout, plans, digest)
            await run_in_threadpool(claim.enter_context, claim_deploy(rollout))
            outcomes = await _wait_for_changes(request, iter_changes(), take_back(rollout))
        except OutdatedPlanError as error:
            refusal: ErrorDocument = {"error": f"{error}; nothing was done", "is_outdated": True}
            return build_json_response(refusal, 409, remarks=remarks)
        finally:
            # Not awaited: a request that is cancelled must end its claim, too.
            asyncio.get_running_loop().run_in_executor(None, claim.close)
        return _respond(request, outcomes, remarks, build_action_documents(plans))


def _begin_on_host(
    rollout: HostRollout, plans: Mapping[str, ChangePlan], command: str, host: str, *, is_binding: bool
) -> RequestedChange:
    try:
        return change_host(rollout, host, plans[host], command, is_binding=is_binding)
    except ConflictError as error:
        # A raised error becomes 409, which promises that nothing has changed. But a refusal may be that of a host
        # that has not answered, and may have made the change.
        if host == rollout.host_order[0] and not isinstance(error, ConfigurationRefusedError):
            raise
        return RequestedChange(
            display_name=f"{command} on {host}" if host else command, reconfigured_host=host, error=str(error)
        )


async def _decide(prepare: Callable[[RunningCluster], Decision], request: ApiRequest) -> Response:
    """Promote or abort the configuration on trial."""

    def submit() -> RequestedChange:
        decision, number = prepare(request.cluster), request.values["number"]
        if number not in {None, decision.change.number}:
            raise ConflictError(f"configuration {decision.change.number} is on trial, not {number}; nothing was done")
        return submit_decision(request.cluster, decision, by=request.token.name)

    return await _run_change(request, submit)


# The table of operations


def _parse_seconds(value: Json) -> float:
    try:
        seconds = float(str(value))
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds <= MAX_WAIT_S:
        raise ValueError(f"{value!r} is no number of seconds from 0 to {MAX_WAIT_S:.0f}")
    return seconds


def _parse_number(value: Json) -> int:
    # `+1` could mean one more, and would leave one member.
    if not str(value).isdecimal():
        raise ValueError(f"{value!r} is no whole number")
    return int(str(value))


def _parse_canary(value: Json) -> str:
    return str(parse_canary(str(value)))


def _parse_digest(value: Json) -> str:
    # An empty variable in a script must not confirm every plan.
    if not (digest := parse_text(value)):
        raise ValueError("it is empty; GET /v1/plan has the digest of a plan")
    return digest


_DIGEST = ApiParameter(
    name="digest",
    description="The digest from /v1/plan. If the plan has changed since, the answer is 409. Default: any plan.",
    schema={"type": "string", "minLength": 1},
    parse=_parse_digest,
    default="",
)
_NUMBER = ApiParameter(
    name="number",
    description="A number from /v1/history. Default: the last good configuration before the current one.",
    schema={"type": "integer", "minimum": 1},
    parse=_parse_number,
)
_NUMBER_ON_TRIAL = replace(
    _NUMBER,
    description="The configuration that is meant. If another is on trial, the answer is 409. Default: any.",
)
WAIT_PARAMETER = ApiParameter(
    name="wait",
    description="Wait up to this many seconds for the change to finish. Default: 0, which answers at once.",
    schema={"type": "number", "minimum": 0, "maximum": MAX_WAIT_S},
    parse=_parse_seconds,
    default=0.0,
)
_HOSTS = ApiParameter(
    name="hosts",
    description="Host names, which each read their own files; or `all`, for one release. Default: only this host.",
    default=(),
    is_repeatable=True,
)


def _define_change(
    path: str,
    summary: str,
    answer: Callable[[ApiRequest], Awaitable[Response]],
    *parameters: ApiParameter,
    is_for_members: bool = False,
    names_agent: bool = False,
) -> ApiOperation:
    return ApiOperation(
        method="POST",
        path=path,
        summary=summary,
        handler=answer,
        permission=ApiPermission.OPERATE,
        parameters=(*parameters, WAIT_PARAMETER),
        schema_name="change",
        success_statuses=(
            (STATUS_DONE, "The change is done."),
            (STATUS_IN_PROGRESS, "The request had no `wait`. The cluster has received the change and continues it."),
            (STATUS_TIMED_OUT, "The change did not finish within `wait` seconds. The cluster continues it."),
            (STATUS_FAILED, "The change failed, and will not finish by itself."),
        ),
        accepts_selectors=is_for_members,
        needs_selectors=is_for_members,
        has_agent_parameter=names_agent,
    )


def _define_command(path: str, summary: str, command: MemberCommand, *parameters: ApiParameter) -> ApiOperation:
    return _define_change(path, summary, partial(_command_members, command), *parameters, is_for_members=True)


OPERATIONS = (
    _define_command(
        "/v1/start",
        "Start members that were stopped or given up, and put drained members back into discovery.",
        MemberCommand.START,
    ),
    _define_command(
        "/v1/stop",
        "Let members finish their requests, and stop them. They stay stopped until you start them.",
        MemberCommand.STOP,
    ),
    _define_command(
        "/v1/restart",
        "Stop members gracefully, and start them again. Stopped members start too.",
        MemberCommand.RESTART,
        define_flag(
            "rolling", "Restart one member after another. Each waits until the previous replacement is serving."
        ),
    ),
    _define_command(
        "/v1/drain",
        "Take members out of discovery. They keep running, finish their requests and get no new ones.",
        MemberCommand.DRAIN,
    ),
    _define_command(
        "/v1/run-now", "Run jobs now. The change is done when the runs have succeeded.", MemberCommand.RUN_NOW
    ),
    ApiOperation(
        method="POST",
        path="/v1/signal",
        summary="Send a signal once to the main process of members.",
        handler=_signal,
        permission=ApiPermission.OPERATE,
        parameters=(
            ApiParameter(
                name="signal",
                description="The signal's name or number: `HUP`, `SIGHUP` or `1`.",
                schema={"type": ["string", "integer"]},
                parse=lambda value: parse_signal_name(str(value)),
                is_required=True,
            ),
        ),
        schema_name="signal",
        success_statuses=(
            (STATUS_DONE, "The signal was sent to every member."),
            (STATUS_FAILED, "Some member has not got the signal, or that is not known. Others may have."),
        ),
        accepts_selectors=True,
        needs_selectors=True,
    ),
    _define_change(
        "/v1/scale",
        "Change the number of members of a running agent, until the configuration is read again.",
        _scale,
        ApiParameter(name="agent", description="The agent. To name another host, write `Worker@a3`.", is_required=True),
        ApiParameter(
            name="count",
            description="The new number of members.",
            schema={"type": "integer", "minimum": 0},
            parse=_parse_number,
            is_required=True,
        ),
        names_agent=True,
    ),
    ApiOperation(
        method="GET",
        path="/v1/plan",
        summary="What the configuration files would change in the running cluster.",
        handler=_get_plan,
        parameters=(
            _HOSTS,
            define_flag("rollback", "Return the plan of /v1/rollback, and not that of the files."),
            _NUMBER,
        ),
        schema_name="plan",
    ),
    _define_change(
        "/v1/apply",
        "Read the configuration files again, and apply them. By default, the cluster rolls back to the last good "
        "configuration if a new process fails.",
        _apply,
        ApiParameter(
            name="canary",
            description="Change only this many members of each agent (`1` or `25%`), until /v1/promote or /v1/abort.",
            schema={"type": ["string", "integer"]},
            parse=_parse_canary,
            default="",
        ),
        _HOSTS,
        _DIGEST,
    ),
    _define_change(
        "/v1/rollback",
        "Roll back to a previous configuration.",
        _roll_back,
        _NUMBER,
        _HOSTS,
        _DIGEST,
    ),
    _define_change(
        "/v1/promote",
        "Give the canaries' configuration to all members.",
        partial(_decide, prepare_promotion),
        _NUMBER_ON_TRIAL,
    ),
    _define_change(
        "/v1/abort",
        "Abort the trial of a configuration, and roll back to the last good one.",
        partial(_decide, prepare_abort),
        _NUMBER_ON_TRIAL,
    ),
)
