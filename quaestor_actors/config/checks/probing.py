"""Checks the keys for the health check of an agent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.yaml.values import BOOLEAN_WORDS, excerpt
from quaestor_actors.core.keys.agent import PROBE_KIND_BY_KEY
from quaestor_actors.core.probe import ProbeKind

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

ASSUME_HEALTHY_VARIABLE = "QUAESTOR_ASSUME_PROCESS_ALWAYS_HEALTHY"
"""Turns health checks off: for all agents in the launcher's environment, or for one in its `environmentVariables`."""

_BOOLEAN_VALUES: Final = {**BOOLEAN_WORDS, "1": True, "0": False, "": False}


def check_assume_healthy(variables: Mapping[str, str], place: PlaceInFile, report: ConfigReport) -> None:
    if parse_assume_healthy(variables) is None:
        found = excerpt(variables[ASSUME_HEALTHY_VARIABLE])
        report.warn(place, f"{ASSUME_HEALTHY_VARIABLE} is '{found}', which has no effect; write true or false")


def check_probe_keys(agent: AgentSection, report: ConfigReport) -> None:
    section = agent.section
    check_assume_healthy(section.keys.environment_variables, section.locate_key("environmentVariables"), report)
    if "probe" in section.invalid_keys:
        return
    kind = section.keys.probe
    for key, needed in PROBE_KIND_BY_KEY.items():
        if key in section.entries and kind is not needed:
            found = f"found probe {kind}" if "probe" in section.entries else f"and {kind} is the default"
            report.add_error(
                section.entries[key].key_place,
                f"only probe {needed} has this key, {found}; set probe to {needed}, or remove this",
            )
    if kind is ProbeKind.EXEC and section.lacks("probeCommand"):
        report.add_error(
            section.locate_key("probe"), "needs probeCommand, a command that exits with 0 if the member is healthy"
        )


def parse_assume_healthy(variables: Mapping[str, str]) -> bool | None:
    """Return False if the variable is not set, and None if its value is no boolean."""
    return _BOOLEAN_VALUES.get(variables.get(ASSUME_HEALTHY_VARIABLE, "").strip().lower())
