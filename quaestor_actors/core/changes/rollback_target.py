"""Chooses the one release to which all hosts go back, from their histories and the releases that etcd names."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from quaestor_actors.core.changes.history import ConfigurationHistory
from quaestor_actors.core.changes.request import ChangeOrigin
from quaestor_actors.core.states import ConfigurationOutcome

BY_FAILED_DEPLOY = "the failed deploy of "
"""How the history names the user when a deploy takes back its own change."""

Histories = Mapping[str, ConfigurationHistory]


def _find_most_common(releases: Iterable[str]) -> str:
    """Return the most frequent release, the first of equals, or an empty string if there is none."""
    return next((each for each, _ in Counter(releases).most_common() if each), "")


def find_base_release(histories: Histories, releases: Sequence[str]) -> str:
    """Return the release that the hosts ran before any unfinished deploy, or that an unfinished rollback goes to."""
    running = [each.release for each in histories.values()]
    ahead = [each for each in histories.values() if each.previous_release in {*running} - {each.release}]
    wanted = releases[-1] if releases else ""
    returned = (each.release for each in ahead if each.has_rolled_back and each.release != wanted)
    left = (each.previous_release for each in ahead)
    return _find_most_common(returned) or wanted or _find_most_common(left) or _find_most_common(running)


def choose_rollback_release(histories: Histories, releases: Sequence[str]) -> str:
    """Return the release for `rollback --hosts all`, or an empty string if there is no earlier one.

    After a deploy that has failed or is unfinished, that is the release before this deploy, even if all hosts run it.

    Args:
        histories: those of the hosts that answer, and are not behind.
        releases: as in `ReleaseRecord`; without etcd there are none.
    """
    base = find_base_release(histories, releases)
    # Without etcd, a host that has missed several deploys is no sign of an unfinished one.
    current = [each for each in histories.values() if releases or base in {each.release, each.previous_release}]
    if has_failed_deploy(histories) or any(each.release != base for each in current):
        return base
    previous = [each.previous_release for each in current]
    # New secrets make no other release. They are taken back only if they were the last change of all hosts.
    previous = [each for each in previous if each != base] or previous
    # A host that has caught up has skipped some releases.
    return next((each for each in reversed(releases) if each in previous), "") or _find_most_common(previous)


def has_failed_deploy(histories: Histories) -> bool:
    """Return whether the last change of some host has failed, or has taken back one that failed elsewhere."""
    latest = filter(None, (each.latest_entry for each in histories.values()))
    return any(
        each.by.startswith(BY_FAILED_DEPLOY)
        or (each.result is ConfigurationOutcome.ROLLED_BACK and not each.how.startswith(ChangeOrigin.ROLLBACK))
        for each in latest
    )
