"""Pure functions that describe the outcome of a host's last configuration change as text.

They return no text if the configuration is in force on all members.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import ceil

from quaestor_actors.actors.messages.view import AgentView, ConfigurationView
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.states import CONFIG_OUTCOMES_DURING_TRIAL, WAITING_FILES_PREFIX, ConfigurationOutcome
from quaestor_actors.operations.advice import format_advised_command


def describe_change(
    change: ConfigurationView | None,
    agents: Sequence[AgentView],
    now: float,
    config_errors: Sequence[str] = (),
    *,
    is_elsewhere: bool = False,
) -> list[str]:
    """Describe the last change, with advice. `change` is None if the cluster has no files.

    With `is_elsewhere`, it is that of another host, where the commands must be run.
    """
    there = "there " if is_elsewhere else ""
    trial = list(filter(None, [describe_unrecorded(change)]))
    if change is not None and change.result in CONFIG_OUTCOMES_DURING_TRIAL and change.former is not None:
        trial += [_describe_trial(change, agents, now, there)]
    if change is not None and change.result == ConfigurationOutcome.PAUSED:
        back = f"{there}`{format_advised_command('abort')}` brings back {change.former}"
        return [f"{change.differs}; correct the files, or {back}", *describe_config_errors(config_errors)]
    # The files of a host that lacks the cluster's release are the wrong ones to deploy.
    if config_errors or change is None or not change.differs or change.lack:
        return [*trial, *describe_config_errors(config_errors)]
    return [*trial, f"{change.differs}; {there}`{format_advised_command('apply')}` deploys the current files"]


def describe_unrecorded(change: ConfigurationView | None) -> str:
    """Return why the last change may not last, or an empty string."""
    if change is None or not change.unrecorded:
        return ""
    return (
        f"configuration {change.number} is not recorded, so a reboot may undo that change: {change.unrecorded}; "
        "the cluster records it as soon as it can"
    )


def mention_waiting_files(change: ConfigurationView | None) -> list[str]:
    """Return the advice for somebody who may have corrected the files, and expects a restart to use them."""
    if change is None or change.lack or not change.differs.startswith(WAITING_FILES_PREFIX):
        return []
    return [f"the files have changed, and no process gets that before `{format_advised_command('apply')}`"]


def describe_config_errors(config_errors: Sequence[str]) -> list[str]:
    if not config_errors:
        return []
    first, *others = config_errors
    more = f"; `{format_advised_command('check')}` names {len(others)} more" if others else ""
    return [f"the changed configuration cannot be used, and the previous one stays in force: {first}{more}"]


def _describe_trial(change: ConfigurationView, agents: Sequence[AgentView], now: float, there: str) -> str:
    what = "is a canary" if change.canary else "is on trial"
    facts = "; ".join(filter(None, (change.step, describe_progress(agents), describe_settle_time(agents, now))))
    begun = (
        f"configuration {change.number} {what} for {format_duration(now - change.at)}{f': {facts}' if facts else ''}"
    )
    if not change.canary:
        return begun
    back = f"`{format_advised_command('abort')}` brings back {change.former}"
    return f"{begun}; {there}`{format_advised_command('promote')}` gives it to all, {back}"


def describe_progress(agents: Iterable[AgentView]) -> str:
    """Return a text such as `1 of 4 members has it`, or an empty one if the trial changes no member."""
    affected, changed = count_trial_members(agents)
    return f"{changed} of {affected} members {'has' if changed == 1 else 'have'} it" if affected else ""


def count_trial_members(agents: Iterable[AgentView]) -> tuple[int, int]:
    """Count the members that the configuration on trial affects, and those that already run it."""
    affected = changed = 0
    for agent in agents:
        affected, changed = affected + agent.affected, changed + agent.changed
    return affected, changed


def find_settle_end(agents: Iterable[AgentView]) -> float | None:
    """Return the earliest end of a settle time, or None if all have ended, or no successor serves yet."""
    return min((agent.settles_at for agent in agents if agent.settles_at is not None), default=None)


def describe_settle_time(agents: Iterable[AgentView], now: float) -> str:
    settles_at = find_settle_end(agents)
    return "" if settles_at is None else f"the first successor must serve for {max(1, ceil(settles_at - now))}s more"
