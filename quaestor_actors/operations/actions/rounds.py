"""A new configuration for one host or several: what would change there, and the request for the confirmed change."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.view import ConfigurationView, HostView, TreeView
from quaestor_actors.core.changes.confirmation import digest_plan, find_difference, split_digest
from quaestor_actors.core.changes.history import SAVED, Result
from quaestor_actors.core.changes.plan import CANARY, Plan
from quaestor_actors.core.changes.verdict import canary_of
from quaestor_actors.core.hosts.turns import turns
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.actions.first_release import ask_first_release
from quaestor_actors.operations.queries.hosts import THIS_HOST, ask_hosts, ask_status, own_host, why_not
from quaestor_actors.operations.waiting.goals import goals_of_plan
from quaestor_actors.operations.waiting.outcome import FAILED, Change, WantedConfiguration, explain_late_canary
from quaestor_actors.operations.waiting.polling import ask_about

READ_S = 35.0
"""A launcher reads its configuration within this time, or gives up."""
ATTEMPTS = 3
"""How often a host gets the request, while its digest changes and the confirmation still holds."""


class RefusedError(ConflictError):
    """A host cannot use the configuration."""


class OutdatedPlanError(ConflictError):
    """The plan is no longer the confirmed one."""

    def __init__(self, plans: Mapping[str, Plan], host: str, reason: str) -> None:
        """Take the current plans by host, the host whose plan differs, and the cause."""
        super().__init__(f"the plan{f' of {host}' if host else ''} has changed: {reason}")
        self.plans = plans


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """A configuration that goes from host to host."""

    directory: Path
    """The cluster's runtime folder on this host."""
    request: ConfigurationRequest
    """To each host."""
    order: tuple[str, ...] = (THIS_HOST,)
    """The hosts that get it."""
    left_out: tuple[str, ...] = ()
    """The other ones, each with the reason."""
    read: Callable[[], ClusterSpec] | None = None
    """Reads the files for a launcher of 0.1.0; None: the launcher is of a later version."""


def begin(directory: Path, named: str, request: ConfigurationRequest) -> Round:
    """Return a round of the hosts that an operator has named.

    Args:
        directory: the cluster's runtime folder on this host.
        named: the hosts with commas between them, or `all`.
        request: to each of them.

    Raises:
        ConflictError: there is no such host.
        OperationError: a named host cannot be reached.
    """
    own = own_host(directory)
    if not own:
        raise ConflictError(f"the cluster {directory.name!r} has no other hosts; name none")
    hosts = ask_status(directory)
    chosen = turns(named.split(","), {name: host.is_current for name, host in hosts.items()}, own=own)
    if chosen.unknown:
        raise ConflictError(f"there is no host {chosen.unknown[0]!r}; the hosts are {', '.join(hosts)}")
    if chosen.out_of_reach:
        raise OperationError(f"{why_not(hosts[chosen.out_of_reach[0]])}; nothing was done")
    return Round(
        directory=directory,
        order=chosen.order,
        left_out=tuple(why_not(hosts[name]) for name in chosen.left_out),
        request=replace(request, by=f"{request.by} on {own}"),
    )


def plans_of(this: Round) -> dict[str, Plan]:
    """Return the changes that each host of a round would make.

    Raises:
        RefusedError: a host cannot use the configuration.
    """
    replies = _ask(this, this.order, replace(this.request, only_plans=True))
    if THIS_HOST in replies and replies[THIS_HOST].refusal:
        raise RefusedError(f"{replies[THIS_HOST].refusal}\nnothing was done")
    if found := [f"{host}: {reply.refusal}" for host, reply in replies.items() if reply.refusal]:
        raise RefusedError("\n".join([*found, "nothing was done on any host"]))
    return {host: reply.plan or Plan() for host, reply in replies.items()}


def check_digest(this: Round, plans: Mapping[str, Plan], digest: str) -> None:
    """Check that the digest of an earlier plan confirms the current plans of a round.

    Raises:
        OutdatedPlanError: it does not.
    """
    if this.request.canary:
        # `plan` shows the whole change, of which a canary is a part. That plan is the later one here, so the launcher
        # refuses the canary's own digest if something has changed between the two.
        plans = plans_of(replace(this, request=replace(this.request, canary="")))
    digests = split_digest(digest)
    if len(digests) != len(plans):
        raise OutdatedPlanError(plans, "", f"it was made for {len(digests)} hosts, and there are {len(plans)}")
    for (host, plan), confirmed in zip(plans.items(), digests, strict=True):
        if reason := find_difference(plan, confirmed):
            raise OutdatedPlanError(plans, host, reason)


def change_host(this: Round, host: str, shown: Plan, verb: str, *, is_binding: bool = True) -> Change:
    """Have one host of a round change, and return the change for which to wait.

    Args:
        this: the round.
        host: the one whose turn it is.
        shown: its plan.
        verb: `apply` or `rollback`.
        is_binding: an operator has confirmed the plan, so no other one may run.

    Raises:
        RefusedError: the host cannot use the configuration.
        OutdatedPlanError: its plan is another one by now.
        ConflictError: a canary comes too late.
    """
    # A launcher of an earlier version checks no digest. And a canary must know whether the change has begun meanwhile.
    plan = _plan_again(this, host, shown) if is_binding and (this.request.canary or not shown.digest) else shown
    for _ in range(ATTEMPTS):
        before = ask_about(this.directory, has_others=bool(host))[host].tree
        _check_canary(this.request, plan, before)
        reply = _ask(this, (host,), replace(this.request, digest=plan.digest if is_binding else ""))[host]
        if not reply.is_outdated:
            break
        plan = _plan_again(this, host, shown)
    else:
        raise OutdatedPlanError({host: plan}, host, f"it was another one at each of {ATTEMPTS} attempts")
    if reply.refusal:
        raise RefusedError(reply.refusal)
    return Change(
        title=f"{verb} on {host}" if host else verb,
        host=host,
        goals=() if before is None else goals_of_plan(plan, ClusterSpec(name=before.cluster), before, host=host),
        configuration=_describe_wanted(this.request, plan, before, reply.number),
    )


def _plan_again(this: Round, host: str, shown: Plan) -> Plan:
    """Return the current plan of a host, if the confirmation of the shown one holds for it."""
    reply = _ask(this, (host,), replace(this.request, only_plans=True))[host]
    if reply.refusal or reply.plan is None:
        raise RefusedError(reply.refusal)
    if reason := find_difference(reply.plan, digest_plan(shown)):
        raise OutdatedPlanError({host: reply.plan}, host, reason)
    return reply.plan


def _check_canary(request: ConfigurationRequest, plan: Plan, before: TreeView | None) -> None:
    """Refuse a canary of a configuration that too many members have got already."""
    canary = canary_of(request.canary)
    # Another number of canaries is no new configuration. An agent named `canary` has `changes` in its action.
    is_new = any(each.subject != CANARY or each.changes for each in plan.actions)
    if canary is None or is_new or before is None or before.change is None:
        return
    if _could_have_waited(before.change) and (reason := explain_late_canary(before, canary)):
        raise ConflictError(reason)


def _could_have_waited(last: ConfigurationView) -> bool:
    """Return whether a canary is meant for the last configuration. If an operator has completed it, nothing is new."""
    return last.result != Result.GOOD or last.how == SAVED


def _describe_wanted(
    request: ConfigurationRequest, plan: Plan, before: TreeView | None, number: int
) -> WantedConfiguration:
    """Return the configuration that a launcher has answered with: a new one, or the one that it had before."""
    wanted = WantedConfiguration(
        number=number,
        canary=canary_of(request.canary),
        starts=frozenset(action.subject for action in plan.actions if action.verb == "start"),
    )
    last = None if before is None else before.change
    if last is None or last.number != number:
        return wanted
    # The first configuration has no trial. After one that was taken back, the last good one is in force.
    is_tried = last.former is not None and (last.result not in FAILED or last.result == Result.PAUSED)
    return replace(wanted, needs_verdict=is_tried, limits_trial=_could_have_waited(last))


def _ask(this: Round, hosts: tuple[str, ...], request: ConfigurationRequest) -> dict[str, ConfigurationReply]:
    """Return a reply for each host. It has a refusal whenever the host has not done what it was asked for."""
    if this.read is not None:
        return {THIS_HOST: _add_refusal(ask_first_release(this.directory, request, this.read))}
    asks = dict.fromkeys(hosts, request)
    views, replies = ask_hosts(this.directory, asks, timeout_s=READ_S, others_timeout_s=READ_S)
    return {host: _add_refusal(replies[host]) if host in replies else _report_silence(views[host]) for host in hosts}


def _add_refusal(reply: ConfigurationReply) -> ConfigurationReply:
    return replace(reply, refusal=reply.refusal or (reply.plan.refusal if reply.plan is not None else None) or "")


def _report_silence(host: HostView) -> ConfigurationReply:
    return ConfigurationReply(request_id="", refusal=host.reason or "does not answer")
