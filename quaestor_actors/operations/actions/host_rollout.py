"""Rolls a new configuration out to one or more hosts, by fetching their plans and requesting the change."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import field, replace

from quaestor_actors.actors.messages.configuration import (
    ConfigurationReply,
    ConfigurationRequest,
    DeployClaim,
    RecordDeployRequest,
)
from quaestor_actors.actors.messages.hosts import MaintenanceReply
from quaestor_actors.actors.messages.view import ConfigurationView, HostView, TreeView
from quaestor_actors.adapters.machine.proc_stat import identify_self
from quaestor_actors.core.changes.confirmation import (
    compute_plan_digest,
    explain_digest_mismatch,
    split_plan_digest_by_host,
)
from quaestor_actors.core.changes.plan import CANARY_ACTION_SUBJECT, ChangePlan
from quaestor_actors.core.changes.request import ChangeOrigin
from quaestor_actors.core.changes.rollback_target import Histories
from quaestor_actors.core.changes.verdict import try_parse_canary
from quaestor_actors.core.hosts.grants import FinishedDeploy
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import ConfigurationOutcome, PlanActionKind
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.trial import Decision, submit_decision
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster, explain_unreachable_host
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.waiting.goals import build_plan_goals
from quaestor_actors.operations.waiting.outcome import (
    FAILED_OUTCOMES,
    AwaitedConfiguration,
    RequestedChange,
    explain_late_canary,
)
from quaestor_actors.operations.waiting.polling import watch_hosts
from quaestor_actors.util.data_classes import dataclass

CONFIG_READ_TIMEOUT_S = 35.0
"""The seconds within which a launcher reads its configuration, or gives up."""
RECORD_TIMEOUT_S = 15.0
"""The seconds for which a deploy waits until etcd names its release."""
OTHER_CLAIM_GRACE_S = 1.0
"""The seconds for which a deploy waits for the claim of another, which may just have ended."""
MAX_ATTEMPTS = 3
"""At a host that keeps answering that its plan is outdated, while the operator's confirmation covers the new one."""


class ConfigurationRefusedError(ConflictError):
    """A host has refused a new configuration because it cannot use it."""


class OutdatedPlanError(ConflictError):
    """A host's plan has changed since the operator confirmed it."""

    def __init__(self, plans: Mapping[str, ChangePlan], host: str, reason: str) -> None:
        super().__init__(f"the plan{f' of {host}' if host else ''} has changed: {reason}")
        self.plans = plans


class _HostSkippedError(Exception):
    """Ends the turn of a host that `roll_out` goes on without."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRollout:
    """The rollout of a configuration to one host after the other."""

    cluster: RunningCluster
    request: ConfigurationRequest
    host_order: tuple[str, ...] = (LOCAL_HOST_PLACEHOLDER,)
    is_for_all: bool = False
    skipped_hosts: dict[str, str] = field(default_factory=dict)
    """Each with the reason. A host of `host_order` is added if it does not answer at its turn."""
    asked_hosts: set[str] = field(default_factory=set)
    """Those to which the change was sent. They may have begun it even without an answer."""
    histories: Histories = field(default_factory=dict)
    """Those of the hosts at the start, if the rollout is for all hosts."""
    entries: Mapping[str, int] = field(default_factory=dict)
    """In a rollback of all hosts: each host's number for the release, or 0 if it has never run that."""
    base_release: str = ""
    """In a deploy to all hosts: the release to which they return if it fails."""
    promotion: Decision | None = None
    """What the first host does instead of the request."""
    wanted_release: str = ""
    """The one that etcd named at the start, if any."""

    @property
    def release(self) -> str:
        """The release that the whole cluster gets, if the rollout is for all hosts."""
        return self.request.release if self.histories else ""


def ask_for_plans(rollout: HostRollout) -> dict[str, ConfigurationReply]:
    return _ask_hosts(rollout, rollout.host_order, replace(rollout.request, only_plans=True))


def fetch_plans(rollout: HostRollout, replies: Mapping[str, ConfigurationReply] | None = None) -> dict[str, ChangePlan]:
    """Return each host's plan, from the `replies` of `ask_for_plans` if given, or raise `ConfigurationRefusedError`."""
    replies = replies or ask_for_plans(rollout)
    if LOCAL_HOST_PLACEHOLDER in replies and replies[LOCAL_HOST_PLACEHOLDER].refusal:
        raise ConfigurationRefusedError(f"{replies[LOCAL_HOST_PLACEHOLDER].refusal}\nnothing was done")
    if found := [f"{host}: {reply.refusal}" for host, reply in replies.items() if reply.refusal]:
        raise ConfigurationRefusedError("\n".join([*found, "nothing was done on any host"]))
    return {host: reply.plan or ChangePlan() for host, reply in replies.items()}


def check_digest(rollout: HostRollout, plans: Mapping[str, ChangePlan], digest: str) -> None:
    """Raise an `OutdatedPlanError` unless the digest of a confirmed plan matches the current plans."""
    if rollout.request.canary:
        # `plan` shows the whole change, of which a canary is a part. That plan is the later one here, so the launcher
        # refuses the canary's own digest if something has changed between the two.
        plans = fetch_plans(replace(rollout, request=replace(rollout.request, canary="")))
    digests = split_plan_digest_by_host(digest)
    if len(digests) != len(plans):
        raise OutdatedPlanError(plans, "", f"it was made for {len(digests)} hosts, and there are {len(plans)}")
    for (host, plan), confirmed in zip(plans.items(), digests, strict=True):
        if reason := explain_digest_mismatch(plan, confirmed):
            raise OutdatedPlanError(plans, host, reason)


@contextmanager
def claim_deploy(rollout: HostRollout) -> Iterator[None]:
    """Have etcd record a rollout to named hosts, or to all, for the block. Without etcd, nothing keeps another out.

    Raises:
        ConflictError: another one runs, or has ended since this one was planned.
    """
    cluster, request = rollout.cluster, rollout.request
    view = None if LOCAL_HOST_PLACEHOLDER in rollout.host_order else cluster.fetch_tree().coordination
    if view is None or view.deploy is None:
        yield
        return
    what = f"{'rollback' if request.goes_back else 'deploy'} {os.urandom(3).hex()}"
    text = f"{what}{request.release and f' to release {request.release}'} by {request.by}"
    process = identify_self()
    try:
        cluster.ask(DeployClaim(request_id="", text=text, process=process), MaintenanceReply)
        _await_claim(rollout, text)
        yield
    finally:
        with suppress(NotRunningError):
            cluster.ask(DeployClaim(request_id="", text=text, process=None), MaintenanceReply)


def _await_claim(rollout: HostRollout, text: str) -> None:
    began = time.monotonic()
    for look in watch_hosts(lambda: rollout.cluster, began + RECORD_TIMEOUT_S, only_here=True):
        tree = look.hosts[LOCAL_HOST_PLACEHOLDER].tree if look.hosts else None
        if tree is None or (view := tree.coordination) is None:
            continue
        if view.trouble:
            break
        if view.deploy == text:
            if rollout.wanted_release and view.releases[-1:] not in {(rollout.wanted_release,), (rollout.release,)}:
                raise ConflictError(f"the hosts have got release {view.releases[-1]} meanwhile; nothing was done")
            return
        if view.deploy and time.monotonic() >= began + OTHER_CLAIM_GRACE_S:
            raise ConflictError(f"{view.deploy} is under way; wait for that command, or end it; nothing was done")
    emit_remark("etcd does not record this command, so make sure that nobody else deploys now")


def roll_out(rollout: HostRollout, begin: Callable[[str], RequestedChange]) -> Iterator[RequestedChange]:
    """Begin the change on one host after the other, and yield what to wait for.

    The caller stops at the first failure, and follows `take_back`. Otherwise it calls `finish_rollout`.
    """
    changes = []
    for host in rollout.host_order:
        try:
            changes.append(begin(host))
        except _HostSkippedError:
            continue
        # A member that is broken in every release must not keep the other hosts from going back.
        yield ignore_untouched(changes[-1]) if rollout.entries else changes[-1]
    # A later host may be the coordinator, and have placed new floating members on an earlier one.
    for change in changes if rollout.entries else changes[:-1]:
        wanted = change.configuration
        yield replace(change, configuration=wanted and replace(wanted, has_passed=True))


def ignore_untouched(change: RequestedChange) -> RequestedChange:
    """Return a change that is complete even if members that it does not replace fail."""
    wanted = change.configuration
    return replace(change, configuration=wanted and replace(wanted, needs_untouched=False))


def finish_rollout(rollout: HostRollout) -> None:
    """Have etcd name the release that all hosts now run.

    Raises:
        OperationError: a host was left out.
    """
    will_catch_up = rollout.release and _record_release(rollout)
    if rollout.skipped_hosts:
        remedy = "the skipped hosts catch up if they have the release" if will_catch_up else "repeat this"
        raise OperationError(f"not all hosts have the configuration; {remedy} when they are back")


def _record_release(rollout: HostRollout) -> bool:
    """Return whether etcd knows that the skipped hosts are behind. They are not if only secrets have changed."""
    absent, deploy = frozenset(rollout.skipped_hosts), None
    for look in watch_hosts(lambda: rollout.cluster, time.monotonic() + RECORD_TIMEOUT_S, only_here=True):
        if not look.hosts or (tree := look.hosts[LOCAL_HOST_PLACEHOLDER].tree) is None:
            continue
        if (view := tree.coordination) is None or tree.release != rollout.release:
            return False
        if (number := view.release_number) is None or (deploy is not None and deploy.number == number):
            continue
        if rollout.release in view.releases[-1:] and (deploy is not None or absent == {*view.behind}):
            return absent <= {*view.behind}
        deploy = FinishedDeploy(
            number=number, release=rollout.release, is_rollback=rollout.request.goes_back, absent_hosts=absent
        )
        request = RecordDeployRequest(request_id="", deploy=deploy)
        rollout.cluster.ask(request, MaintenanceReply, timeout_s=RECORD_TIMEOUT_S)
    emit_remark(f"etcd has not recorded release {rollout.release} within {RECORD_TIMEOUT_S:g} s")
    return False


def change_host(
    rollout: HostRollout, host: str, confirmed: ChangePlan, command: str, *, is_binding: bool = True
) -> RequestedChange:
    """Ask one host to apply the configuration. `command` is `apply` or `rollback`.

    `confirmed` is the plan that was displayed for it. If that `is_binding`, no other one may run.

    Raises:
        ConfigurationRefusedError: the host cannot use the configuration.
        OutdatedPlanError: its plan has changed meanwhile.
        ConflictError: a canary comes too late.
    """
    if rollout.promotion is not None and host == rollout.host_order[0]:
        return submit_decision(rollout.cluster, rollout.promotion, by=rollout.request.by)
    plan = confirmed
    if is_binding and rollout.request.canary:
        # A canary must know whether the change has begun meanwhile.
        plan = _recheck_plan(rollout, host, confirmed)
    for _ in range(MAX_ATTEMPTS):
        view = rollout.cluster.fetch_hosts(only_here=not host, timeout_s=CONFIG_READ_TIMEOUT_S)[host]
        if not view.is_current:
            _skip_if_allowed(rollout, view)
        before = view.tree
        _refuse_late_canary(rollout.request, plan, before)
        rollout.asked_hosts.add(host)
        request = replace(rollout.request, digest=plan.digest if is_binding else "")
        reply = _ask_hosts(rollout, (host,), request, is_turn=True)[host]
        if not reply.is_outdated:
            break
        plan = _recheck_plan(rollout, host, confirmed)
    else:
        raise OutdatedPlanError({host: plan}, host, f"it differed in each of {MAX_ATTEMPTS} attempts")
    if reply.refusal:
        raise ConfigurationRefusedError(reply.refusal)
    return RequestedChange(
        display_name=f"{command} on {host}" if host else command,
        reconfigured_host=host,
        goals=() if before is None else build_plan_goals(plan, ClusterSpec(name=before.cluster), before, host=host),
        configuration=_expect(rollout.request, plan, before, reply.number),
    )


def _skip_if_allowed(rollout: HostRollout, silent: HostView) -> None:
    """Leave a host out of `all`, unless it is the first, whose trial the others rely on.

    That is safe even if the host has got the request: it leads to the release with which the host would catch up.
    """
    if rollout.is_for_all and silent.name != rollout.host_order[0]:
        rollout.skipped_hosts[silent.name] = reason = explain_unreachable_host(silent)
        emit_remark(
            f"left out: {reason}{'; it may have begun the change' if silent.name in rollout.asked_hosts else ''}"
        )
        raise _HostSkippedError


def _recheck_plan(rollout: HostRollout, host: str, confirmed: ChangePlan) -> ChangePlan:
    """Fetch a host's current plan, and raise an error unless the operator's confirmation still holds for it."""
    reply = _ask_hosts(rollout, (host,), replace(rollout.request, only_plans=True), is_turn=True)[host]
    if reply.refusal or reply.plan is None:
        raise ConfigurationRefusedError(reply.refusal)
    if reason := explain_digest_mismatch(reply.plan, compute_plan_digest(confirmed)):
        raise OutdatedPlanError({host: reply.plan}, host, reason)
    return reply.plan


def _refuse_late_canary(request: ConfigurationRequest, plan: ChangePlan, before: TreeView | None) -> None:
    """Refuse `--canary` if the change has already begun, and has reached more members than the canary allows."""
    canary = try_parse_canary(request.canary)
    # Another number of canaries is no new configuration. An agent named `canary` has `changes` in its action.
    is_new = any(each.subject != CANARY_ACTION_SUBJECT or each.changes for each in plan.actions)
    if canary is None or is_new or before is None or before.change is None:
        return
    if _is_open_to_canary(before.change) and (reason := explain_late_canary(before, canary)):
        raise ConflictError(reason)


def _is_open_to_canary(last: ConfigurationView) -> bool:
    """Return whether a canary request with no new changes still applies to the cluster's latest configuration.

    It does not if an operator has applied that configuration and it has passed its trial: nothing is left to try out.
    """
    return last.result != ConfigurationOutcome.GOOD or last.how == ChangeOrigin.WATCHER


def _expect(
    request: ConfigurationRequest, plan: ChangePlan, before: TreeView | None, number: int
) -> AwaitedConfiguration:
    """Return which configuration the command must wait for, and whether that must pass a trial.

    `number` comes from the launcher's reply. It names a new configuration, or the latest one if nothing has changed.
    """
    wanted = AwaitedConfiguration(
        number=number,
        canary=try_parse_canary(request.canary),
        added_agents=frozenset(action.subject for action in plan.actions if action.verb == PlanActionKind.START),
    )
    last = None if before is None else before.change
    if last is None or last.number != number:
        return wanted
    # The first configuration has no trial. After one that was rolled back, the last good one is in force.
    is_tried = last.former is not None and (
        last.result not in FAILED_OUTCOMES or last.result == ConfigurationOutcome.PAUSED
    )
    return replace(wanted, must_pass_trial=is_tried, was_on_trial=_is_open_to_canary(last))


def _ask_hosts(
    rollout: HostRollout, hosts: tuple[str, ...], request: ConfigurationRequest, *, is_turn: bool = False
) -> dict[str, ConfigurationReply]:
    """If a host refuses or does not answer, the `refusal` of its reply says why."""
    requests = {host: replace(request, entry=rollout.entries.get(host, request.entry)) for host in hosts}
    views, replies = rollout.cluster.ask_hosts(requests, timeout_s=CONFIG_READ_TIMEOUT_S)
    for host in hosts:
        if is_turn and host not in replies:
            _skip_if_allowed(rollout, views[host])
        reply = replies.get(host) or ConfigurationReply(request_id="", refusal=views[host].reason or "does not answer")
        replies[host] = replace(reply, refusal=reply.refusal or (reply.plan and reply.plan.refusal) or "")
    return {host: replies[host] for host in hosts}
