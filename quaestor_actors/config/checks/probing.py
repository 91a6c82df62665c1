"""Checks the keys for the health check of an agent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.keys.models import PROBE_KEYS
from quaestor_actors.config.yaml.values import TRUTHS, shown
from quaestor_actors.core.probe import ProbeKind

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import Place, Report

ASSUME_HEALTHY = "QUAESTOR_ASSUME_PROCESS_ALWAYS_HEALTHY"
"""With the value `true` there are no health checks: for all agents, or for the agent that has the variable."""

_TRUTHS: Final = {**TRUTHS, "1": True, "0": False, "": False}


def warn_of_switch(variables: Mapping[str, str], place: Place, report: Report) -> None:
    """Warn of a meaningless value of the variable that turns health checks off.

    Args:
        variables: the environment of this process, or the variables of an agent.
        place: the place of the variables in the file, or the file as a whole.
        report: takes the warning.
    """
    if assumes_health(variables) is None:
        found = shown(variables[ASSUME_HEALTHY])
        report.warn(place, f"{ASSUME_HEALTHY} is '{found}', which has no effect; write true or false")


def check_probe(agent: AgentSection, report: Report) -> None:
    """Report keys that do not fit the kind of health check, and missing ones."""
    section = agent.section
    warn_of_switch(section.keys.environment_variables, section.place_of("environmentVariables"), report)
    if "probe" in section.broken:
        return
    kind = section.keys.probe
    for key, needed in PROBE_KEYS.items():
        if key in section.entries and kind is not needed:
            found = f"found probe {kind}" if "probe" in section.entries else f"and {kind} is the default"
            report.fault(
                section.entries[key].key,
                f"only probe {needed} has this key, {found}; set probe to {needed}, or remove this",
            )
    if kind is ProbeKind.EXEC and "probeCommand" not in section.entries.keys() | section.broken:
        report.fault(
            section.place_of("probe"), "needs probeCommand, a command that exits with 0 if the member is healthy"
        )


def assumes_health(variables: Mapping[str, str]) -> bool | None:
    """Return the value of the variable, False if it is missing; None: its value is meaningless."""
    return _TRUTHS.get(variables.get(ASSUME_HEALTHY, "").strip().lower())
