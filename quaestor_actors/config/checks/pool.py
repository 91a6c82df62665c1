"""Checks the keys of an agent that need a queue: `maxCallSeconds`, and those of members on demand."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport


def check_pool_keys(agent: AgentSection, queued: Collection[str], report: ConfigReport, *, is_one_off: bool) -> None:
    section, keys = agent.parsed_section, agent.parsed_section.keys
    if section.invalid_keys or "schedule" in section.entries:
        return

    services = () if keys.exclude_from_service_registry else keys.service_names
    unqueued = [name for name in services if name not in queued]
    if unqueued:
        remedy = f"write {unqueued[0]}: {{queue: true}} in services of loadBalancerConfig, with an agent LoadBalancer"
    else:
        remedy = "give the agent serviceNames that clients can find, with queue: true"
    least, is_floating = keys.min_process_count, agent.floating_placement_settings is not None
    if keys.max_call_seconds is not None and len(unqueued) == len(services):
        report.add_error(section.locate_key("maxCallSeconds"), f"only a queue measures calls; {remedy}, or remove this")
    if least is None:
        place = section.locate_key("idleSeconds")
        if "idleSeconds" in section.entries and not place.key_path.startswith("agentDefaults."):
            report.add_error(place, "needs minProcessCount, the number of members that never stop")
        return
    refusals = (
        (is_floating, "floating members always run; remove this, or floating"),
        (is_one_off, "another agent waits until all these members have completed; remove this"),
        (unqueued or not services, f"members start for the calls that wait in a queue; {remedy}, or remove this"),
        (least > keys.process_count, f"is above processCount ({keys.process_count}), the most members; lower it"),
    )
    if refusal := next((message for applies, message in refusals if applies), ""):
        report.add_error(section.locate_key("minProcessCount"), refusal)
