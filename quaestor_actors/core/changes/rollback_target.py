"""Chooses the one release to which all hosts go back, from their histories and the releases that etcd names."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from quaestor_actors.core.changes.history import ConfigurationHistory
from quaestor_actors.core.changes.request import ChangeOrigin
from quaestor_actors.core.states import ConfigurationOutcome

Histories = Mapping[str, ConfigurationHistory]


def _most_common(releases: Iterable[str]) -> str:
    """Return the most frequent release, the first of equals, or an empty string if there is none."""
    return next((each for each, _ in Counter(releases).most_common() if each), "")


def find_base_release(histories: Histories, releases: Sequence[str]) -> str:
    """Return the release that the hosts ran before any unfinished deploy, or that an unfinished rollback goes to."""
    running = [each.release for each in histories.values()]
    ahead = [each for each in histories.values() if each.previous_release in {*running} - {each.release}]
    wanted = releases[-1] if releases else ""
    returned = (each.release for each in ahead if each.has_rolled_back and each.release != wanted)
    left = (each.previous_release for each in ahead)
    return _most_common(returned) or wanted or _most_common(left) or _most_common(running)


def choose_rollback_release(histories: Histories, releases: Sequence[str]) -> str:
    """Return the release for `rollback --hosts all`, or an empty string if there is no earlier one.

    After an unfinished deploy, that is the release before it.

    Args:
        histories: those of the hosts that answer, and are not behind.
        releases: as in `ReleaseRecord`; without etcd there are none.
    """
    base = find_base_release(histories, releases)
    # Without etcd, a host that has missed several deploys is no sign of an unfinished one.
    current = [each for each in histories.values() if releases or base in {each.release, each.previous_release}]
    if any(each.release != base for each in current):
        return base
    previous = [each.previous_release for each in current]
    # New secrets make no other release. They are taken back if they were the last change of most hosts.
    if 2 * previous.count(base) >= len(previous):
        return base
    previous = [each for each in previous if each != base]
    # A host that has caught up has skipped some releases.
    return next((each for each in reversed(releases) if each in previous), "") or _most_common(previous)


def has_gone_back(histories: Histories) -> bool:
    """Return whether the last change of a host is a rollback, or a deploy that has failed.

    A rollback then ends on the base release. So a killed one can be repeated, and brings no bad release back.
    """
    latest = filter(None, (each.latest_entry for each in histories.values()))
    return any(each.has_rolled_back for each in histories.values()) or any(
        each.how.startswith(ChangeOrigin.ROLLBACK) != (each.result is ConfigurationOutcome.ROLLED_BACK)
        for each in latest
    )
