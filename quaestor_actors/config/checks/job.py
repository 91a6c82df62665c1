"""Checks the keys of a job, which is an agent that runs on a schedule."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.keys.value_rules import MANUAL_SCHEDULE
from quaestor_actors.config.yaml.values import format_safe_excerpt
from quaestor_actors.core.keys.agent import JOB_ONLY_KEYS, SERVICE_ONLY_KEYS
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER
from quaestor_actors.util.time_zone import load_zone_of_tz_variable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport


MAX_JOBS: Final = 500
"""The maximum number of jobs in a cluster.

A host's status has the last runs of each job, and must fit into one message.
"""


def check_job_count(agents: Iterable[AgentSection], report: ConfigReport) -> None:
    """Report the first job that exceeds `MAX_JOBS`."""
    jobs = [agent.parsed_section.entries["schedule"] for agent in agents if "schedule" in agent.parsed_section.entries]
    if len(jobs) > MAX_JOBS:
        report.add_error(jobs[MAX_JOBS].key_place, f"a cluster can have {MAX_JOBS} jobs, and this one has {len(jobs)}")


def check_job_keys(agent: AgentSection, report: ConfigReport, *, is_one_off: bool) -> None:
    """Report job-only keys on an agent without a schedule, and service-only keys on a job.

    Args:
        agent: the agent as the file gives it.
        report: collects the errors.
        is_one_off: another agent depends on it with `completed`.
    """
    section = agent.parsed_section
    if "schedule" not in section.entries:
        for key in () if "schedule" in section.invalid_keys else JOB_ONLY_KEYS & section.entries.keys():
            if key != "maxRunSeconds":
                report.add_error(
                    section.entries[key].key_place, "only a job has this key; add schedule, or remove this"
                )
            elif not is_one_off:
                remedy = "add schedule, let another agent depend on this one with completed, or remove this"
                message = f"only a job or a one-off step has this key; {remedy}"
                report.add_error(section.entries[key].key_place, message, may_be_temporary=report.may_lack_agents)
        return
    if agent.agent_type in {KEY_VALUE_STORE, LOAD_BALANCER}:
        report.add_error(section.entries["schedule"].key_place, f"{agent.agent_type} runs all the time; remove this")
        return
    for key in SERVICE_ONLY_KEYS & section.entries.keys():
        message = "has no meaning beside schedule: a job has one process for each run, and no health check; remove this"
        report.add_error(section.entries[key].key_place, message)
    if agent.floating_placement_settings is not None and agent.floating_placement_settings.count != 1:
        report.add_error(
            section.entries["floating"].find_child("count").value_place, "a floating job runs on one host; remove count"
        )


def warn_of_unknown_local_zone(agent: AgentSection, environ: Mapping[str, str], report: ConfigReport) -> None:
    """Warn of a job whose times depend on a value of TZ that means no time zone."""
    keys, value = agent.parsed_section.keys, environ.get("TZ", "")
    is_in_local_time = keys.schedule not in {None, MANUAL_SCHEDULE} and keys.time_zone is None
    if is_in_local_time and value and load_zone_of_tz_variable(value) is None:
        report.warn(
            agent.parsed_section.locate_key("schedule"),
            f"TZ={format_safe_excerpt(value)} is no time zone that this machine knows, so its own zone counts; "
            "correct TZ, or set timeZone",
        )
