"""The operations that change a cluster. An answer can wait until the change has come true."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.responses import Response

from quaestor_actors.actors.messages.agent import Command
from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.access.api_access import Permission
from quaestor_actors.core.changes.plan import Plan
from quaestor_actors.core.changes.verdict import typed_canary
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.members import command_members
from quaestor_actors.operations.actions.rounds import (
    OutdatedPlanError,
    RefusedError,
    Round,
    begin,
    change_host,
    check_digest,
    plans_of,
)
from quaestor_actors.operations.actions.scaling import scale_agent
from quaestor_actors.operations.actions.trial import Decision, decide, to_abort, to_promote
from quaestor_actors.operations.queries.history import entry_before, entry_of, history_in
from quaestor_actors.operations.queries.hosts import THIS_HOST, fetch_here_in, own_host
from quaestor_actors.operations.queries.records import logs_in
from quaestor_actors.operations.remarks import collected_remarks, remark
from quaestor_actors.operations.views.changes import change_document
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, document_of
from quaestor_actors.operations.views.plan import listing_of_hosts, plan_listing, under_way
from quaestor_actors.operations.waiting.goals import GoalProgress, GoalState, WantedState
from quaestor_actors.operations.waiting.outcome import Change, Outcome, outcome_of, report_delay
from quaestor_actors.operations.waiting.polling import FIRST_POLL_S, POLL_S, ask_about
from quaestor_actors.web.api.documents import json_response
from quaestor_actors.web.api.operations import Asked, Operation, Parameter, text, truth

REACHED, UNDER_WAY, NOT_IN_TIME, FAILED = 200, 202, 417, 424
"""The status codes of a change. Programs such as curl repeat a request after 408 and most codes from 500 on: members
would restart twice, and a rollback would go back to where it came from."""

LONGEST_S = 86_400.0


# Waiting


async def _done(asked: Asked, begin_change: Callable[[], Change]) -> Response:
    """Make a change, and answer when it has come true, has failed, or the client waits no longer."""
    with collected_remarks() as remarks:
        return _answer(asked, [await _carried_out(asked, begin_change)], remarks)


async def _carried_out(asked: Asked, begin_change: Callable[[], Change]) -> Outcome:
    """Make a change, and follow it."""
    try:
        change = await run_in_threadpool(begin_change)
    except (NotRunningError, OperationError) as error:
        # The cluster may have got it or not, so no client must repeat it by itself.
        return Outcome(change=Change(title=""), progress=GoalProgress.FAILED, states=(), fault=str(error))
    return await _followed(asked, change)


async def _followed(asked: Asked, change: Change) -> Outcome:
    """Follow a change until it is over, the time is, or the client has gone. The cluster goes on in any case."""
    deadline, pause_s = time.monotonic() + asked.values["wait"], FIRST_POLL_S
    has_others = change.names_hosts
    hosts = await run_in_threadpool(_hosts, asked.directory, has_others)
    while True:
        outcome = outcome_of(change, hosts)
        left_s = deadline - time.monotonic()
        if outcome.progress is not GoalProgress.OPEN or left_s <= 0 or await asked.is_gone():
            return outcome
        if pause_s < POLL_S:
            # Many changes have come true after some milliseconds.
            await asyncio.sleep(min(pause_s, left_s))
            pause_s *= 2
            hosts = await run_in_threadpool(_hosts, asked.directory, has_others)
        else:
            hosts = await _next_look(asked.directory, has_others=has_others)


_looks: dict[tuple[Path, bool], asyncio.Task[Mapping[str, HostView]]] = {}
"""The next look at each cluster, for all clients that wait for it."""


async def _next_look(directory: Path, *, has_others: bool) -> Mapping[str, HostView]:
    """Return the hosts as they are in a moment. Clients that wait at the same time share the answer."""

    async def look() -> Mapping[str, HostView]:
        await asyncio.sleep(POLL_S)
        del _looks[directory, has_others]
        return await run_in_threadpool(_hosts, directory, has_others)

    if (directory, has_others) not in _looks:
        _looks[directory, has_others] = asyncio.create_task(look())
    return await asyncio.shield(_looks[directory, has_others])


def _hosts(directory: Path, has_others: bool) -> Mapping[str, HostView]:  # noqa: FBT001 - threads get arguments by place
    try:
        return ask_about(directory, has_others=has_others)
    except NotRunningError:
        # The members go on while their cluster's actors are replaced.
        return {}


# The documents


def _answer(asked: Asked, outcomes: Sequence[Outcome], remarks: Sequence[str], **more: Any) -> Response:
    last, own, wait_s = outcomes[-1], own_host(asked.directory), asked.values["wait"]
    status, fault = {
        GoalProgress.REACHED: (REACHED, ""),
        GoalProgress.FAILED: (FAILED, last.fault),
        GoalProgress.OPEN: (UNDER_WAY, ""),
    }[last.progress]
    if last.progress is GoalProgress.OPEN and wait_s:
        status, fault = NOT_IN_TIME, report_delay(last, wait_s)
    document = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": asked.directory.name,
        "progress": last.progress.value,
        "members": [_member(state, own) for outcome in outcomes for state in outcome.states],
        "configurations": [
            {**_located(outcome.change.host, own), **(change_document(outcome.configuration) or {})}
            for outcome in outcomes
            if outcome.configuration is not None
        ],
        **more,
        **({"error": fault} if fault else {}),
    }
    return json_response(document, status, remarks=remarks)


def _member(state: GoalState, own: str) -> dict[str, Any]:
    outcome = state.goal.outcome
    return {
        "member": state.goal.member,
        **_located(state.goal.host, own),
        # A member that is replaced if necessary serves in the end, and so does a new one.
        "goal": (WantedState.SERVING if outcome is WantedState.REPLACED else outcome).value,
        "progress": state.progress.value,
        "state": state.state,
        "reason": state.reason,
    }


def _located(host: str, own: str) -> dict[str, str]:
    """Return the host of something, if there are several."""
    return {"cluster_host": host or own} if own else {}


# Members


def _commanding(command: Command) -> Callable[[Asked], Any]:
    async def answer(asked: Asked) -> Response:
        chosen = Command.RESTART_ROLLING if asked.values.get("rolling") else command

        def send() -> Change:
            sent = command_members(asked.directory, chosen, asked.selectors, by=asked.token.name)
            title = f"{command.value.replace('_', '-')} {' '.join(asked.selectors)}"
            fault = "not every host has obeyed" if sent.has_failed else ""
            return Change(title=title, goals=sent.goals, fault=fault)

        return await _done(asked, send)

    return answer


async def scale(asked: Asked) -> Response:
    """Run another number of members of an agent."""
    agent, count = asked.values["agent"], asked.values["count"]

    def send() -> Change:
        scaled = scale_agent(asked.directory, agent, count, by=asked.token.name)
        if scaled.refusal:
            raise ConflictError(scaled.refusal)
        return Change(title=f"scale {scaled.agent} {count}", goals=scaled.goals)

    return await _done(asked, send)


# Configurations


def plan(asked: Asked) -> Any:
    """Return what the configuration files or a rollback would change, and change nothing."""
    goes_back = asked.values["rollback"]
    if asked.values["number"] is not None and not goes_back:
        raise HTTPException(400, "number is for the plan of a rollback: add rollback=true")
    this = _round(asked, _request_rollback(asked) if goes_back else ConfigurationRequest(request_id=""))
    plans = plans_of(this)
    if this.order != (THIS_HOST,):
        return document_of(listing_of_hosts(plans, cluster=asked.directory.name))
    doing = under_way(fetch_here_in(asked.directory).tree)
    return document_of(plan_listing(plans[THIS_HOST], cluster=asked.directory.name, file="", doing=doing))


async def apply(asked: Asked) -> Response:
    """Have the cluster read its configuration files again."""
    canary = asked.values["canary"]
    if canary and asked.values["hosts"]:
        raise HTTPException(400, "hosts takes one host after the other: leave out canary")
    return await _change_configuration(asked, "apply", ConfigurationRequest(request_id="", canary=canary))


async def rollback(asked: Asked) -> Response:
    """Roll back to a previous configuration."""
    return await _change_configuration(asked, "rollback", await run_in_threadpool(_request_rollback, asked))


def _request_rollback(asked: Asked) -> ConfigurationRequest:
    number = asked.values["number"]
    if asked.values["hosts"]:
        if number is not None:
            raise HTTPException(400, "with hosts, each host goes back to its own last good one: leave out number")
        return ConfigurationRequest(request_id="", goes_back=True)
    past = history_in(logs_in(asked.directory))
    entry = entry_before(past) if number is None else entry_of(past, number)
    return ConfigurationRequest(request_id="", entry=entry.number)


def _round(asked: Asked, request: ConfigurationRequest) -> Round:
    """Return the hosts that a client has named, or this one."""
    if not (named := asked.values["hosts"]):
        return Round(directory=asked.directory, request=request)
    this = begin(asked.directory, ",".join(named), request)
    for reason in this.left_out:
        remark(f"left out: {reason}")
    return this


async def _change_configuration(asked: Asked, verb: str, request: ConfigurationRequest) -> Response:
    """Change one host after the other, until one has failed."""
    if asked.values["hosts"] and not asked.values["wait"]:
        raise HTTPException(400, "hosts takes one host after the other: say with wait how long each may take")
    request, digest = replace(request, by=asked.token.name), asked.values["digest"]
    with collected_remarks() as remarks:
        this = await run_in_threadpool(_round, asked, request)
        plans = await run_in_threadpool(plans_of, this)
        outcomes: list[Outcome] = []
        try:
            if digest:
                await run_in_threadpool(check_digest, this, plans, digest)
            for host in this.order:
                send = partial(_begin_on, this, host, plans[host], verb, is_binding=bool(digest))
                outcomes.append(await _carried_out(asked, send))
                if outcomes[-1].progress is not GoalProgress.REACHED:
                    break
        except OutdatedPlanError as error:
            return json_response({"error": f"{error}; nothing was done", "is_outdated": True}, 409, remarks=remarks)
        if this.left_out and outcomes[-1].progress is GoalProgress.REACHED:
            fault = "not all hosts have the configuration; name those that were left out when they are back"
            outcomes[-1] = replace(outcomes[-1], progress=GoalProgress.FAILED, fault=fault)
        actions = document_of(listing_of_hosts(plans, cluster=asked.directory.name))["actions"]
        return _answer(asked, outcomes, remarks, actions=actions)


def _begin_on(this: Round, host: str, plan: Plan, verb: str, *, is_binding: bool) -> Change:
    try:
        return change_host(this, host, plan, verb, is_binding=is_binding)
    except ConflictError as error:
        # 409 says that nothing has changed. That is not known of a host that has not answered.
        if host == this.order[0] and not isinstance(error, RefusedError):
            raise
        return Change(title=f"{verb} on {host}" if host else verb, host=host, fault=str(error))


def _deciding(find: Callable[[Path], Decision]) -> Callable[[Asked], Any]:
    async def answer(asked: Asked) -> Response:
        def send() -> Change:
            decision, number = find(asked.directory), asked.values["number"]
            if number not in {None, decision.change.number}:
                raise ConflictError(
                    f"configuration {decision.change.number} is on trial, not {number}; nothing was done"
                )
            return decide(asked.directory, decision, by=asked.token.name)

        return await _done(asked, send)

    return answer


# The rows


def _seconds(value: Any) -> float:
    try:
        seconds = float(str(value))
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds <= LONGEST_S:
        raise ValueError(f"{value!r} is no number of seconds from 0 to {LONGEST_S:.0f}")
    return seconds


def _number(value: Any) -> int:
    # `+1` could mean one more, and would leave one member.
    if not str(value).isdecimal():
        raise ValueError(f"{value!r} is no whole number")
    return int(value)


def _canary(value: Any) -> str:
    return str(typed_canary(str(value)))


def _digest(value: Any) -> str:
    # An empty variable in a script must not confirm every plan.
    if not (digest := text(value)):
        raise ValueError("it is empty; GET /v1/plan has the digest of a plan")
    return digest


_DIGEST = Parameter(
    name="digest",
    description="The digest from /v1/plan. If the plan has changed since, the answer is 409. Default: any plan.",
    schema={"type": "string", "minLength": 1},
    read=_digest,
    default="",
)
_NUMBER = Parameter(
    name="number",
    description="A number from /v1/history. Default: the last good configuration before the current one.",
    schema={"type": "integer", "minimum": 1},
    read=_number,
)
_DECIDED = replace(
    _NUMBER, description="The configuration that is meant. If another is on trial, the answer is 409. Default: any."
)
_WAIT = Parameter(
    name="wait",
    description="Wait up to this many seconds for the change to finish. Default: 0, which answers at once.",
    schema={"type": "number", "minimum": 0, "maximum": LONGEST_S},
    read=_seconds,
    default=0.0,
)
_HOSTS = Parameter(
    name="hosts",
    description="Host names, or `all`. Each host reads its own files. Default: only the host that gets the request.",
    schema={"type": "string"},
    read=text,
    default=(),
    is_list=True,
)


def _changing(
    path: str,
    summary: str,
    answer: Callable[[Asked], Any],
    *parameters: Parameter,
    is_for_members: bool = False,
    names_agent: bool = False,
) -> Operation:
    return Operation(
        method="POST",
        path=path,
        summary=summary,
        answer=answer,
        permission=Permission.OPERATE,
        parameters=(*parameters, _WAIT),
        schema="change",
        statuses=(
            (REACHED, "The change is done."),
            (UNDER_WAY, "The request had no `wait`. The cluster has received the change and continues it."),
            (NOT_IN_TIME, "The change did not finish within `wait` seconds. The cluster continues it."),
            (FAILED, "The change failed, and will not finish by itself."),
        ),
        has_selectors=is_for_members,
        needs_selectors=is_for_members,
        names_agent=names_agent,
    )


def _of_members(path: str, summary: str, command: Command, *parameters: Parameter) -> Operation:
    return _changing(path, summary, _commanding(command), *parameters, is_for_members=True)


OPERATIONS = (
    _of_members(
        "/v1/start",
        "Start members that were stopped or given up, and put drained members back into discovery.",
        Command.START,
    ),
    _of_members(
        "/v1/stop",
        "Let members finish their requests, and stop them. They stay stopped until you start them.",
        Command.STOP,
    ),
    _of_members(
        "/v1/restart",
        "Stop members gracefully, and start them again. Stopped members start too.",
        Command.RESTART,
        Parameter(
            name="rolling",
            description="Restart one member after another. Each waits until the previous replacement is serving.",
            schema={"type": "boolean"},
            read=truth,
            default=False,
        ),
    ),
    _of_members(
        "/v1/drain",
        "Take members out of discovery. They keep running, finish their requests and get no new ones.",
        Command.DRAIN,
    ),
    _of_members("/v1/run-now", "Run jobs now. The change is done when the runs have succeeded.", Command.RUN_NOW),
    _changing(
        "/v1/scale",
        "Change the number of members of a running agent, until the configuration is read again.",
        scale,
        Parameter(
            name="agent",
            description="The agent. To name another host, write `Worker@a3`.",
            schema={"type": "string"},
            read=text,
            is_required=True,
        ),
        Parameter(
            name="count",
            description="The new number of members.",
            schema={"type": "integer", "minimum": 0},
            read=_number,
            is_required=True,
        ),
        names_agent=True,
    ),
    Operation(
        method="GET",
        path="/v1/plan",
        summary="What the configuration files would change in the running cluster.",
        answer=plan,
        parameters=(
            _HOSTS,
            Parameter(
                name="rollback",
                description="Return the plan of /v1/rollback, and not that of the files.",
                schema={"type": "boolean"},
                read=truth,
                default=False,
            ),
            _NUMBER,
        ),
        schema="plan",
    ),
    _changing(
        "/v1/apply",
        "Read the configuration files again, and apply them. By default, the cluster rolls back to the last good "
        "configuration if the first new process fails.",
        apply,
        Parameter(
            name="canary",
            description="Change only this many members of each agent (`1` or `25%`), until /v1/promote or /v1/abort.",
            schema={"type": ["string", "integer"]},
            read=_canary,
            default="",
        ),
        _HOSTS,
        _DIGEST,
    ),
    _changing(
        "/v1/rollback",
        "Roll back to a previous configuration.",
        rollback,
        _NUMBER,
        _HOSTS,
        _DIGEST,
    ),
    _changing("/v1/promote", "Give the canaries' configuration to all members.", _deciding(to_promote), _DECIDED),
    _changing(
        "/v1/abort",
        "Abort the trial of a configuration, and roll back to the last good one.",
        _deciding(to_abort),
        _DECIDED,
    ),
)
