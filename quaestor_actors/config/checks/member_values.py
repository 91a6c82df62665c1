"""Checks `memberValues`, and the placeholders by which an agent's members differ."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.config.keys.placeholders import find_misspelt_placeholder
from quaestor_actors.core.placeholders import (
    MEMBER_NUMBER_PLACEHOLDER,
    MEMBER_VALUE_PLACEHOLDER,
    PID_PLACEHOLDER,
    has_placeholder,
)

if TYPE_CHECKING:
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport


def check_member_placeholders(agent: AgentSection, report: ConfigReport) -> None:
    """Report placeholders that would not be replaced, and a list of values that does not fit the members."""
    section, keys = agent.parsed_section, agent.parsed_section.keys
    texts_by_key = {
        "commandLineArguments": [keys.command_line_arguments],
        "environmentVariables": list(keys.environment_variables.values()),
        "probeCommand": [keys.probe_command],
        "stopCommand": [keys.stop_command],
    }
    if section.invalid_keys & {*texts_by_key, "memberValues", "processCount", "floating"}:
        return
    for key, texts in texts_by_key.items():
        known = (MEMBER_NUMBER_PLACEHOLDER, MEMBER_VALUE_PLACEHOLDER, *([PID_PLACEHOLDER] * (key == "stopCommand")))
        # Only a warning: programs may get such text from configurations that are older than these placeholders.
        if found := next(filter(None, (find_misspelt_placeholder(text, known) for text in texts)), None):
            report.warn(section.locate_key(key), f"{found[0]} is not replaced (did you mean {found[1]}?)")
        if key != "stopCommand" and has_placeholder(PID_PLACEHOLDER, texts):
            report.warn(section.locate_key(key), f"{PID_PLACEHOLDER} is not replaced; only stopCommand has it")
    users = [key for key, texts in texts_by_key.items() if has_placeholder(MEMBER_VALUE_PLACEHOLDER, texts)]
    if users and not keys.member_values:
        report.add_error(
            section.locate_key(users[0]),
            f"{MEMBER_VALUE_PLACEHOLDER} needs memberValues, a list with one value for each member",
        )
    elif keys.member_values:
        _check_value_count(agent, report)
        if not users:
            report.warn(
                section.locate_key("memberValues"),
                f"no member gets its value; write {MEMBER_VALUE_PLACEHOLDER} in commandLineArguments or "
                "environmentVariables",
            )


def _check_value_count(agent: AgentSection, report: ConfigReport) -> None:
    section = agent.parsed_section
    values, count = len(section.keys.member_values), section.keys.process_count
    source = "processCount" if agent.floating_placement_settings is None else "the count of floating"
    found = f"{values} {'value' if values == 1 else 'values'} for {count} {'member' if count == 1 else 'members'}"
    if values < count:
        report.add_error(section.locate_key("memberValues"), f"{found}; name at least as many as {source}")
    elif values > count and section.entries.keys().isdisjoint({"processCount", "floating"}):
        report.add_error(section.locate_key("memberValues"), f"{found}; set processCount")
