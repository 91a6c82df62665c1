"""Checks an agent's keys against each other: those of jobs, etcd, members on demand, and members that differ."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.probing import check_probe_keys
from quaestor_actors.config.checks.supervision import check_restart_keys, warn_of_idle_drain
from quaestor_actors.config.keys.placeholders import find_misspelt_placeholder
from quaestor_actors.config.keys.value_rules import MANUAL_SCHEDULE
from quaestor_actors.config.yaml.values import excerpt
from quaestor_actors.core.keys.agent import JOB_ONLY_KEYS, SERVICE_ONLY_KEYS
from quaestor_actors.core.placeholders import (
    MEMBER_NUMBER_PLACEHOLDER,
    MEMBER_VALUE_PLACEHOLDER,
    PID_PLACEHOLDER,
    has_placeholder,
)
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER
from quaestor_actors.util.time_zone import load_zone_of_tz_variable

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport


MAX_JOBS: Final = 500
"""A host's status has the last runs of each job, and must fit into one message."""

ETCD_CLIENT_KEYS: Final = frozenset({"endpoints", "hosts", "leaseTtlSeconds", "storeUser", "storePasswordFile"})
"""The keys that say how clients connect to etcd."""

ETCD_MEMBER_KEYS: Final = frozenset({"peerPort", "dataDirectory"})
"""The keys of the etcd process that the cluster starts."""


def check_agent_keys(agent: AgentSection, queued: Collection[str], report: ConfigReport, *, is_one_off: bool) -> None:
    """`queued` are the services with a queue. An agent is a one-off step if another waits for it with `completed`."""
    _check_job(agent, report, is_one_off=is_one_off)
    if agent.is_builtin_balancer:
        return
    reject_etcd_keys(agent, report, may_be_pinned=True)
    _check_placeholders(agent, report)
    _check_pool(agent, queued, report, is_one_off=is_one_off)
    if "schedule" not in agent.section.entries:
        check_restart_keys(agent, report)
        check_probe_keys(agent, report)
        warn_of_idle_drain(agent, report)


# etcd


def reject_etcd_keys(agent: AgentSection, report: ConfigReport, *, may_be_pinned: bool = False) -> None:
    """Only `KeyValueStore` has these keys, except `hosts` where other agents may be pinned with it."""
    if agent.agent_type in {"", KEY_VALUE_STORE}:
        return
    is_nearly_etcd = agent.agent_type.lower() == KEY_VALUE_STORE.lower()
    hint = f" (did you mean the agent type {KEY_VALUE_STORE}?)" if is_nearly_etcd else ""
    entries = agent.section.entries
    misplaced = (ETCD_CLIENT_KEYS | ETCD_MEMBER_KEYS) - ({"hosts"} if may_be_pinned and not is_nearly_etcd else set())
    for key in misplaced & entries.keys():
        report.add_error(entries[key].key_place, f"only a {KEY_VALUE_STORE} agent has this key{hint}; remove it")


# Jobs


def check_job_count(agents: Iterable[AgentSection], report: ConfigReport) -> None:
    jobs = [agent.section.entries["schedule"] for agent in agents if "schedule" in agent.section.entries]
    if len(jobs) > MAX_JOBS:
        report.add_error(jobs[MAX_JOBS].key_place, f"a cluster can have {MAX_JOBS} jobs, and this one has {len(jobs)}")


def _check_job(agent: AgentSection, report: ConfigReport, *, is_one_off: bool) -> None:
    section = agent.section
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
    if agent.floating is not None and agent.floating.count != 1:
        report.add_error(
            section.entries["floating"].find_child("count").value_place, "a floating job runs on one host; remove count"
        )


def check_local_zone(agent: AgentSection, environ: Mapping[str, str], report: ConfigReport) -> None:
    """Warn of a job whose times depend on a value of TZ that means no time zone."""
    keys, value = agent.keys, environ.get("TZ", "")
    is_in_local_time = keys.schedule not in {None, MANUAL_SCHEDULE} and keys.time_zone is None
    if is_in_local_time and value and load_zone_of_tz_variable(value) is None:
        report.warn(
            agent.section.locate_key("schedule"),
            f"TZ={excerpt(value)} is no time zone that this machine knows, so its own zone counts; "
            "correct TZ, or set timeZone",
        )


# Members on demand, and other keys that need a queue


def _check_pool(agent: AgentSection, queued: Collection[str], report: ConfigReport, *, is_one_off: bool) -> None:
    section, keys = agent.section, agent.keys
    if section.invalid_keys or "schedule" in section.entries:
        return

    services = () if keys.exclude_from_service_registry else keys.service_names
    unqueued = [name for name in services if name not in queued]
    if unqueued:
        remedy = f"write {unqueued[0]}: {{queue: true}} in services of loadBalancerConfig, with an agent LoadBalancer"
    else:
        remedy = "give the agent serviceNames that clients can find, with queue: true"
    least, is_floating = keys.min_process_count, agent.floating is not None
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


# `memberValues`, and the placeholders by which members differ


def _check_placeholders(agent: AgentSection, report: ConfigReport) -> None:
    """Report placeholders that would not be replaced, and a list of values that does not fit the members."""
    section, keys = agent.section, agent.keys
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
    section = agent.section
    values, count = len(section.keys.member_values), section.keys.process_count
    source = "processCount" if agent.floating is None else "the count of floating"
    found = f"{values} {'value' if values == 1 else 'values'} for {count} {'member' if count == 1 else 'members'}"
    if values < count:
        report.add_error(section.locate_key("memberValues"), f"{found}; name at least as many as {source}")
    elif values > count and section.entries.keys().isdisjoint({"processCount", "floating"}):
        report.add_error(section.locate_key("memberValues"), f"{found}; set processCount")
