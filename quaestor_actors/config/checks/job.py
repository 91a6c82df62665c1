"""Checks the keys of an agent that runs by the clock."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.keys.models import JOB_KEYS, SERVICE_KEYS
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import Report


MAX_JOBS: Final = 500
"""The status of a host has the last runs of each job, and must fit into one message."""


def check_job_count(agents: Iterable[AgentSection], report: Report) -> None:
    """Report the first job that is too many."""
    jobs = [agent.section.entries["schedule"] for agent in agents if "schedule" in agent.section.entries]
    if len(jobs) > MAX_JOBS:
        report.fault(jobs[MAX_JOBS].key, f"a cluster can have {MAX_JOBS} jobs, and this one has {len(jobs)}")


def check_job(agent: AgentSection, report: Report, *, is_one_off: bool) -> None:
    """Report keys of a job on a service, and keys of a service on a job.

    Args:
        agent: the agent as the file gives it.
        report: takes the errors.
        is_one_off: another agent depends on it with `completed`.
    """
    section = agent.section
    if "schedule" not in section.entries:
        for key in () if "schedule" in section.broken else JOB_KEYS & section.entries.keys():
            if key != "maxRunSeconds":
                report.fault(section.entries[key].key, "only a job has this key; add schedule, or remove this")
            elif not is_one_off:
                remedy = "add schedule, let another agent depend on this one with completed, or remove this"
                report.fault(section.entries[key].key, f"only a job or a one-off step has this key; {remedy}")
        return
    if agent.agent_type in {KEY_VALUE_STORE, LOAD_BALANCER}:
        report.fault(section.entries["schedule"].key, f"{agent.agent_type} runs all the time; remove this")
        return
    for key in SERVICE_KEYS & section.entries.keys():
        message = "has no meaning beside schedule: a job has one process for each run, and no health check; remove this"
        report.fault(section.entries[key].key, message)
    if agent.floating is not None and agent.floating.count != 1:
        report.fault(section.entries["floating"].part("count").value, "a floating job runs on one host; remove count")
