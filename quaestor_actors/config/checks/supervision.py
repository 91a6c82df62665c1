"""Checks the restart keys of agents, against each other and against those of the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.core.restart import AutoShutdown, Backoff, RestartType

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.models import AgentKeys, ClusterKeys
    from quaestor_actors.config.keys.sections import Section
    from quaestor_actors.config.yaml.report import Report

_SHORTEST: Final = 0.0
"""The random number that gives the shortest pause."""


def check_supervision(agent: AgentSection, report: Report) -> None:
    """Report restart keys of an agent that contradict each other."""
    section, keys = agent.section, agent.section.keys
    if "periodSeconds" in section.entries and "intensity" not in section.entries.keys() | section.broken:
        report.fault(section.place_of("periodSeconds"), "needs intensity, the number of restarts within the period")
    if keys.never_run_twice:
        _check_runs_once(agent, report)
    if keys.restart is RestartType.PERMANENT and "restart" not in section.broken:
        _check_ends(section, report)
    is_complete = not section.broken & {"backoffInitialSeconds", "backoffMaxSeconds"}
    if is_complete and keys.backoff_max_seconds < keys.backoff_initial_seconds:
        initial, longest = keys.backoff_initial_seconds, keys.backoff_max_seconds
        given = "backoffMaxSeconds" if "backoffMaxSeconds" in section.entries else "backoffInitialSeconds"
        message = (
            f"backoffMaxSeconds ({longest:g}) is below backoffInitialSeconds ({initial:g}); raise it at least to that"
        )
        report.fault(section.place_of(given), message)
        return
    _check_reachable(section, report)


def _check_runs_once(agent: AgentSection, report: Report) -> None:
    """Report keys that ask for a second process of an agent with `neverRunTwice`."""
    section, keys = agent.section, agent.section.keys
    if keys.max_surge:
        message = "contradicts neverRunTwice: a successor is a second process of its member; remove one of them"
        report.fault(section.place_of("maxSurge"), message)
    if keys.process_count > 1:
        remedy = "if each has its own data, write maxSurge: 0 in place of neverRunTwice"
        place = section.place_of("processCount" if agent.floating is None else "floating")
        report.fault(place, f"{keys.process_count} members contradict neverRunTwice; {remedy}")


def _check_ends(section: Section[AgentKeys], report: Report) -> None:
    """Report keys that react to the end of members that never end. OTP refuses the same."""
    message = "members with restart permanent never end for good; set restart to transient or temporary"
    if section.keys.significant:
        report.fault(section.place_of("significant"), message)
    if section.keys.auto_shutdown is not AutoShutdown.NEVER:
        report.fault(section.place_of("autoShutdown"), message)


def _check_reachable(section: Section[AgentKeys], report: Report) -> None:
    """Warn of an intensity that the agent can never exceed, because of the pauses between restarts."""
    keys = section.keys
    used = {
        "intensity",
        "periodSeconds",
        "processCount",
        "restart",
        "backoffInitialSeconds",
        "backoffFactor",
        "backoffMaxSeconds",
        "backoffJitter",
    }
    if keys.intensity is None or keys.process_count == 0 or section.broken & used:
        return
    place = section.place_of("intensity")
    if keys.restart is RestartType.TEMPORARY:
        report.warn(place, "has no effect; members with restart temporary are not restarted")
        return
    most = _most_restarts(keys.intensity, keys)
    if most <= keys.intensity:
        members = (
            "1 member that ends at once is"
            if keys.process_count == 1
            else f"{keys.process_count} members that end at once are"
        )
        report.warn(
            place,
            f"can never be exceeded: {members} restarted at most {most} times in {keys.period_seconds:g} s; "
            "lower it, raise periodSeconds or shorten the backoff",
        )


def _most_restarts(limit: int, keys: AgentKeys) -> int:
    """Return the number of restarts within the period if every member ends at once; stop counting above the limit."""
    backoff = backoff_spec(keys)
    restarts, elapsed_s = 1, 0.0
    while restarts * keys.process_count <= limit:
        # A restart counts from the moment when it is due, so the pause before it decides whether it is in the period.
        elapsed_s += backoff.delay_s(restarts, _SHORTEST)
        if elapsed_s >= keys.period_seconds:
            break
        restarts += 1
    return restarts * keys.process_count


def check_auto_shutdown(cluster: Section[ClusterKeys], agents: Iterable[AgentSection], report: Report) -> None:
    """Warn of significant agents without `autoShutdown` of the cluster, and the other way round."""
    if "autoShutdown" in cluster.broken:
        return
    sections = [agent.section for agent in agents if not agent.is_builtin_balancer]
    significant = [section for section in sections if section.keys.significant]
    if cluster.keys.auto_shutdown is AutoShutdown.NEVER:
        for section in significant:
            place = section.place_of("significant")
            report.warn(place, "has no effect while autoShutdown of clusterConfig is never")
    elif not significant and not any("significant" in section.broken for section in sections):
        report.warn(
            cluster.place_of("autoShutdown"),
            "has no effect, because no agent is significant; set significant: true on one",
        )


def backoff_spec(keys: AgentKeys) -> Backoff:
    """Return the pauses between an agent's restarts."""
    return Backoff(
        initial_s=keys.backoff_initial_seconds,
        factor=keys.backoff_factor,
        cap_s=keys.backoff_max_seconds,
        jitter=keys.backoff_jitter,
        stable_s=keys.stable_seconds,
    )
