"""Checks the restart keys of agents, against each other and against those of the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.core.keys.cluster import ActorKeys
from quaestor_actors.core.restart import AutoShutdown, Backoff, RestartType

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.sections import ConfigSection
    from quaestor_actors.config.yaml.report import ConfigReport
    from quaestor_actors.core.keys.agent import AgentKeys
    from quaestor_actors.core.keys.cluster import ClusterKeys

_SHORTEST_DRAW: Final = 0.0
"""The random number with which `Backoff.delay_s` returns its shortest delay."""


def check_restart_keys(agent: AgentSection, report: ConfigReport) -> None:
    section, keys = agent.section, agent.keys
    check_restart_period(section, report)
    if keys.never_run_twice:
        _check_run_once(agent, report)
    if keys.restart is RestartType.PERMANENT and "restart" not in section.invalid_keys:
        _check_permanent(section, report)
    is_complete = not section.invalid_keys & {"backoffInitialSeconds", "backoffMaxSeconds"}
    if is_complete and keys.backoff_max_seconds < keys.backoff_initial_seconds:
        initial, longest = keys.backoff_initial_seconds, keys.backoff_max_seconds
        given = "backoffMaxSeconds" if "backoffMaxSeconds" in section.entries else "backoffInitialSeconds"
        message = (
            f"backoffMaxSeconds ({longest:g}) is below backoffInitialSeconds ({initial:g}); raise it at least to that"
        )
        report.add_error(section.locate_key(given), message)
        return
    _check_intensity(section, report)


def check_restart_period(section: ConfigSection[AgentKeys] | ConfigSection[ActorKeys], report: ConfigReport) -> None:
    if "periodSeconds" in section.entries and section.lacks("intensity"):
        message = "needs intensity, the number of restarts within the period"
        report.add_error(section.locate_key("periodSeconds"), message)


def warn_of_idle_drain(agent: AgentSection, report: ConfigReport) -> None:
    """Warn of an agent's own `drainSeconds` if its members are not in discovery, which is what a drain leaves."""
    section = agent.section
    is_own = "drainSeconds" in section.entries and not section.locate_key("drainSeconds").key_path.startswith(
        "agentDefaults."
    )
    if is_own and section.keys.drain_seconds and not section.keys.service_names and not section.invalid_keys:
        report.warn(
            section.locate_key("drainSeconds"),
            "has no effect without serviceNames; "
            "to give members more time after the stop signal, set maxShutdownTimeSeconds",
        )


def _check_run_once(agent: AgentSection, report: ConfigReport) -> None:
    section, keys = agent.section, agent.keys
    if keys.max_surge:
        message = "contradicts neverRunTwice: a successor is a second process of its member; remove one of them"
        report.add_error(section.locate_key("maxSurge"), message)
    if keys.process_count > 1:
        remedy = "if each has its own data, write maxSurge: 0 in place of neverRunTwice, or use memberValues"
        place = section.locate_key("processCount" if agent.floating is None else "floating")
        report.add_error(place, f"{keys.process_count} members contradict neverRunTwice; {remedy}")


def _check_permanent(section: ConfigSection[AgentKeys], report: ConfigReport) -> None:
    """`significant` and `autoShutdown` need members that end for good. Erlang's OTP rejects this combination, too."""
    message = "members with restart permanent never end for good; set restart to transient or temporary"
    if section.keys.significant:
        report.add_error(section.locate_key("significant"), message)
    if section.keys.auto_shutdown is not AutoShutdown.NEVER:
        report.add_error(section.locate_key("autoShutdown"), message)


def _check_intensity(section: ConfigSection[AgentKeys], report: ConfigReport) -> None:
    """Warn if the backoff delays keep an agent from ever exceeding its restart `intensity`."""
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
    if keys.intensity is None or keys.process_count == 0 or section.invalid_keys & used:
        return
    place = section.locate_key("intensity")
    if keys.restart is RestartType.TEMPORARY:
        report.warn(place, "has no effect; members with restart temporary are not restarted")
        return
    most = _count_restarts(keys.intensity, keys)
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


def _count_restarts(limit: int, keys: AgentKeys) -> int:
    """Count the restarts that fit into `periodSeconds` if every member exits at once, but stop above `limit`."""
    backoff = build_spec(Backoff, keys)
    restarts, elapsed_s = 1, 0.0
    while restarts * keys.process_count <= limit:
        # A restart counts from the moment when it is due, so the delay before it decides whether it is in the period.
        elapsed_s += backoff.delay_s(restarts, _SHORTEST_DRAW)
        if elapsed_s >= keys.period_seconds:
            break
        restarts += 1
    return restarts * keys.process_count


def check_auto_shutdown(
    cluster: ConfigSection[ClusterKeys], agents: Iterable[AgentSection], report: ConfigReport
) -> None:
    """Warn of significant agents without `autoShutdown` of the cluster, and vice versa."""
    if "autoShutdown" in cluster.invalid_keys:
        return
    sections = [agent.section for agent in agents if not agent.is_builtin_balancer]
    significant = [section for section in sections if section.keys.significant]
    if cluster.keys.auto_shutdown is AutoShutdown.NEVER:
        for section in significant:
            place = section.locate_key("significant")
            report.warn(place, "has no effect while autoShutdown of clusterConfig is never")
    elif not significant and not any("significant" in section.invalid_keys for section in sections):
        report.warn(
            cluster.locate_key("autoShutdown"),
            "has no effect, because no agent is significant; set significant: true on one",
        )
