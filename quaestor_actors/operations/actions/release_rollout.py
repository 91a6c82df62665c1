"""Makes a rollout to all hosts end on one release: chooses it, and takes the hosts back when a deploy fails.

`plan_rollout` orders the hosts, and fetches their histories. For `apply`, `_choose_own` takes the release of this
host's files, and refuses it if another host has moved on. For `rollback`, `_choose_earlier` takes an earlier one.
A release is named by its directory and its settings, so two configurations of one release differ only in their secrets.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.actors.messages.view import CoordinationView, TreeView, collect_current_trees
from quaestor_actors.actors.problems import find_release_record
from quaestor_actors.core.changes import rollback_target
from quaestor_actors.core.changes.history import ConfigurationHistory
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.rollback_target import Histories
from quaestor_actors.core.changes.verdict import ChangeStepKind
from quaestor_actors.core.configuration import parse_release_name
from quaestor_actors.core.hosts.rollout_order import plan_host_rollout
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.actions.host_rollout import (
    CONFIG_READ_TIMEOUT_S,
    HostRollout,
    ask_for_plans,
    change_host,
    fetch_plans,
    ignore_untouched,
)
from quaestor_actors.operations.actions.trial import Decision
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.history import remark_on_repeat, require_entry
from quaestor_actors.operations.queries.history_of_hosts import fetch_history
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.waiting.outcome import RequestedChange

_NOTHING_DONE = "nothing was done on any host"


def plan_rollout(
    cluster: RunningCluster,
    host_names: str,
    request: ConfigurationRequest,
    promotion: Decision | None = None,
) -> HostRollout:
    """Return a rollout to the hosts that an operator has named, with commas between them, or to `all`.

    The request's `entry` is a number of this host's history. With a `promotion`, the others get the canary's release.

    Raises:
        ConflictError: there is no such host, or no release for all.
        OperationError: a named host cannot be reached.
    """
    own = cluster.own_host
    if not own:
        raise ConflictError(f"the cluster {cluster.name!r} has no other hosts; name none")
    hosts = cluster.fetch_hosts(timeout_s=CONFIG_READ_TIMEOUT_S)
    first, trees = (promotion and promotion.host) or own, collect_current_trees(hosts.values())
    chosen = plan_host_rollout(host_names.split(","), {name: name in trees for name in hosts}, own=first)
    if chosen.unknown_hosts:
        raise ConflictError(f"there is no host {chosen.unknown_hosts[0]!r}; the hosts are {', '.join(hosts)}")
    if chosen.unreachable_hosts:
        raise OperationError(f"{explain_unreachable_host(hosts[chosen.unreachable_hosts[0]])}; nothing was done")
    rollout = HostRollout(
        cluster=cluster,
        host_order=chosen.ordered_hosts,
        is_for_all=chosen.is_for_all,
        skipped_hosts={name: explain_unreachable_host(hosts[name]) for name in chosen.skipped_hosts},
        request=replace(request, by=f"{request.by} on {own}"),
        promotion=promotion,
        wanted_release="".join(record.releases[-1:]) if (record := find_release_record(trees.values())) else "",
    )
    histories = {host: _fetch_history(cluster, host) for host in rollout.host_order if chosen.is_for_all}
    if not (request.files or request.entry) and (other := _find_own_files(histories, own)):
        emit_remark(f"{other} has never had the same files as {own}, so each host goes by its own")
        return rollout
    rollout = replace(rollout, histories=histories)
    if request.goes_back:
        return _choose_earlier(rollout, trees) if histories else rollout
    return _choose_own(rollout, trees) if histories or request.files else rollout


def _find_own_files(histories: Histories, own: str) -> str:
    """Return a host that has never had the same settings as this one, or ""."""
    digests = {host: {entry.configuration.digest for entry in each.entries} for host, each in histories.items()}
    if any(parse_release_name(each.release) for each in histories.values()):
        return ""
    return next((host for host, each in digests.items() if each and each.isdisjoint(digests[own])), "")


def _fetch_history(cluster: RunningCluster, host: str) -> ConfigurationHistory:
    return fetch_history(cluster, host, is_brief=True, timeout_s=CONFIG_READ_TIMEOUT_S)


def _select_current(rollout: HostRollout, record: CoordinationView | None) -> Histories:
    """Return the histories of the hosts that have the cluster's release, or all histories if there is no such host."""
    behind = record.behind if record else ()
    return {host: each for host, each in rollout.histories.items() if host not in behind} or rollout.histories


def _ask_for_release(rollout: HostRollout, host: str) -> str:
    """Return the release to which the request would take one host."""
    replies = ask_for_plans(replace(rollout, host_order=(host,)))
    fetch_plans(rollout, replies)
    return replies[host].release


def _choose_own(rollout: HostRollout, trees: Mapping[str, TreeView]) -> HostRollout:
    """Return the rollout of the release that the files of this host have, or of the canary's."""
    own, record = rollout.host_order[0], find_release_record(trees.values())
    release, releases = _ask_for_release(rollout, own), record.releases if record else ()
    if rollout.promotion is not None and release != trees[own].release:
        raise ConflictError(f"the canary is release {trees[own].release}, but the files now have {release}")
    name, current = parse_release_name(release), _select_current(rollout, record)
    for host, history in current.items():
        has_moved_on = history.find_release(release) and parse_release_name(history.release) != name
        would_go_back = has_moved_on and not history.has_rolled_back and release == trees[own].release
        is_ahead = would_go_back or history.has_overtaken(rollout.histories[own], release)
        # A host may go back only to the release that the cluster wants, and never through an older migration.
        if (would_go_back and release not in releases[-1:]) or (is_ahead and _would_run_step(rollout, host, release)):
            raise ConflictError(
                f"{host} has moved on from this host's release {release} to {history.release}; run this there, or "
                f"run `{format_advised_command('rollback', '--hosts', 'all')}`; {_NOTHING_DONE}"
            )
    base = rollback_target.find_base_release(current, releases) if current and release else ""
    return replace(rollout, request=replace(rollout.request, release=release), base_release=base)


def _would_run_step(rollout: HostRollout, host: str, release: str) -> bool:
    plans = fetch_plans(replace(rollout, host_order=(host,), request=replace(rollout.request, release=release)))
    return any(each.rpartition("; ")[2].startswith(ChangeStepKind.RUN) for each in plans[host].steps)


def _choose_earlier(rollout: HostRollout, trees: Mapping[str, TreeView]) -> HostRollout:
    """Return the rollout that takes all hosts back to the same release."""
    own, record, histories = rollout.cluster.own_host, find_release_record(trees.values()), rollout.histories
    current, releases = _select_current(rollout, record), record.releases if record else ()
    chosen = {}
    if number := rollout.request.entry:
        release, chosen = require_entry(histories[own], number).configuration.release, {own: number}
    elif rollback_target.has_gone_back(current):
        remark_on_repeat("--hosts", "all")
        release = rollback_target.find_base_release(current, releases)
    elif not (release := rollback_target.choose_rollback_release(current, releases)):
        raise ConflictError(f"there is no good release before the current one; {_NOTHING_DONE}")
    elif all(each.release == release for each in current.values()):
        # All hosts have that release already, so their last change was one of secrets. Undo that.
        earlier = {host: each.previous_good_entry for host, each in current.items() if each.previous_release == release}
        chosen = {host: entry.number for host, entry in earlier.items() if entry is not None}
    entries = {host: _find_entry(each, release) for host, each in histories.items()} | chosen
    rollout = replace(rollout, entries=entries)
    # The release may get another name, because the list of hosts has changed since. So ask a host for it.
    lead = next((host for host, number in entries.items() if number), "")
    release = _ask_for_release(rollout, lead) if lead else release
    return replace(rollout, request=replace(rollout.request, release=release))


def _find_entry(history: ConfigurationHistory, release: str) -> int:
    entry = history.entry_in_force if history.release == release else history.find_release(release)
    return 0 if entry is None else entry.number


def take_back(rollout: HostRollout) -> Iterator[RequestedChange]:
    """After a deploy to all hosts has failed, return each host that has it to the release before, the last one first.

    A host that cannot go back yields a change with an error. One with `failedChange: pause` stays paused.
    """
    base, failed = rollout.base_release, rollout.request.release
    request = ConfigurationRequest(request_id="", by=f"the failed deploy of {rollout.request.by}", goes_back=True)
    for host in reversed(rollout.host_order if base else ()):
        if host in rollout.skipped_hosts and host not in rollout.asked_hosts:
            continue
        try:
            history = _fetch_history(rollout.cluster, host)
            entry = history.entry_in_force
            if entry is None or history.release != failed or entry.result is ConfigurationOutcome.PAUSED:
                continue
            if base != failed:
                back = replace(request, release=base, entry=_find_entry(history, base))
            elif history.previous_release == base and entry.number > rollout.histories[host].latest_number:
                # The deploy has kept the release, and changed only secrets.
                back = request
            else:
                continue
            one = HostRollout(cluster=rollout.cluster, request=back)
            change = change_host(one, host, ChangePlan(), "rollback", is_binding=False)
        except ConflictError as error:
            change = RequestedChange(display_name=f"rollback on {host}", reconfigured_host=host, error=str(error))
        yield ignore_untouched(change)
