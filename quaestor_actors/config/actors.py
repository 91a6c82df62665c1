"""Reads `actors` of `clusterConfig`: the user's classes, their hosts and their restart rules."""

from __future__ import annotations

import json
import subprocess
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from quaestor_actors.config.agent_hosts import known_hosts
from quaestor_actors.config.keys.messages import name_hint
from quaestor_actors.config.keys.models import ActorKeys
from quaestor_actors.config.keys.plain_data import plain_data
from quaestor_actors.config.keys.sections import read_entries, read_section
from quaestor_actors.config.yaml.values import shown
from quaestor_actors.core.restart import Intensity, RestartType
from quaestor_actors.core.spec import ActorSpec
from quaestor_actors.core.tree.user_actor_hosts import hosts_of, lacking
from quaestor_actors.util import running_code
from quaestor_actors.util.directory_names import folder_of_release, release_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from quaestor_actors.config.hosts import Hosts
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.keys.models import ClusterKeys
    from quaestor_actors.config.keys.sections import Section
    from quaestor_actors.config.yaml.report import Place, Report

_TRIAL_S: Final = 10.0
"""Imports should take far less."""


def read_actors(
    cluster: Section[ClusterKeys],
    hosts: Hosts,
    *,
    agent_types: Iterable[str],
    folder: Path,
    links: Mapping[str, str],
    report: Report,
) -> tuple[ActorSpec, ...]:
    """Return the actors of a cluster; report their faults.

    If an actor may run on this host, its class is tried out, and the capabilities that the class requires are added.

    Args:
        cluster: the keys of `clusterConfig`.
        hosts: the hosts of the cluster.
        agent_types: names that are taken.
        folder: the folder of the file, which may hold the modules of the classes.
        links: those in the path of the folder.
        report: takes the faults and warnings.
    """
    entry = cluster.entries.get("actors")
    if entry is None or "actors" in cluster.broken:
        return ()
    taken = {agent_type.lower() for agent_type in agent_types}
    actors = []
    for name, inner in read_entries(entry.node, None, report=report, path=entry.value.path).items():
        section = read_section(inner.node, ActorKeys, report=report, place=inner.value)
        if name.lower() in taken:
            report.fault(inner.key, f"an agent already has the name {shown(name)}; use another one")
        actors.append(_actor(name, section, hosts, folder=folder, links=links, report=report))
    return tuple(actors)


def _actor(
    name: str, section: Section[ActorKeys], hosts: Hosts, *, folder: Path, links: Mapping[str, str], report: Report
) -> ActorSpec:
    keys, before = section.keys, len(report.faults)
    if "class" not in section.entries.keys() | section.broken:
        report.fault(section.place.named(section.path_of("class")), "missing; write package.module:Class")
    _check_restarts(section, report)
    spec = ActorSpec(
        name=name,
        class_name=keys.class_name or "",
        folder=str(folder.absolute()),
        release=release_of(folder, str(folder.absolute()), links=links),
        settings=_settings(section.entries.get("settings"), report) if "settings" not in section.broken else {},
        hosts=_hosts(section, hosts, report),
        requires=tuple(dict.fromkeys(keys.requires)),
        restart=keys.restart,
        intensity=None if keys.intensity is None else Intensity(limit=keys.intensity, period_s=keys.period_seconds),
        essential=keys.essential,
    )
    _check_requirements(spec, section, hosts, report)
    if len(report.faults) > before or section.broken or not _may_be_here(spec, hosts):
        return spec
    return _with_class_requirements(spec, section, hosts, report)


def _check_restarts(section: Section[ActorKeys], report: Report) -> None:
    if "periodSeconds" in section.entries and "intensity" not in section.entries.keys() | section.broken:
        report.fault(section.place_of("periodSeconds"), "needs intensity, the number of restarts within the period")
    if section.keys.restart is RestartType.TEMPORARY and "intensity" in section.entries:
        report.warn(section.place_of("intensity"), "has no effect; an actor with restart temporary is not restarted")


# Where it runs


def _hosts(section: Section[ActorKeys], hosts: Hosts, report: Report) -> tuple[str, ...]:
    if not hosts.is_given:
        for key in ("hosts", "requires"):
            if key in section.entries:
                report.fault(section.entries[key].key, "clusterConfig has no hosts; add them there, or remove this")
        return ()
    if "hosts" not in section.entries or "hosts" in section.broken:
        return ()
    if not section.keys.hosts:
        report.fault(section.place_of("hosts"), "names no host; remove it to allow all hosts")
    return known_hosts(section.entries["hosts"], section.keys.hosts, hosts, report)


def _check_requirements(spec: ActorSpec, section: Section[ActorKeys], hosts: Hosts, report: Report) -> None:
    """Report capabilities that no host has, and named hosts that lack a required capability."""
    if not hosts.is_complete or not hosts.specs or section.broken & {"hosts", "requires"}:
        return
    entry = section.entries.get("requires")
    for at, capability in enumerate(section.keys.requires):
        if entry is not None and (problem := _unknown_capability(capability, hosts)):
            report.fault(entry.item(at), problem)
            return
    place = section.place_of("hosts") if spec.hosts else section.place_of("requires")
    if problem := _unplaceable(spec, hosts):
        report.fault(place, problem)


def _unknown_capability(capability: str, hosts: Hosts) -> str:
    known = sorted({each for host in hosts.specs for each in host.capabilities})
    if capability in known:
        return ""
    hint = name_hint(capability, known) if known else "none has any"
    return f"no host has the capability {shown(capability)} ({hint})"


def _unplaceable(spec: ActorSpec, hosts: Hosts) -> str:
    """Return the reason why an actor cannot run on its hosts; empty: it can."""
    for host in hosts.specs:
        if host.name in spec.hosts and (missing := lacking(spec.requires, host.capabilities)):
            return f"{host.name} lacks the required capability {missing[0]}"
    if spec.requires and not hosts_of(spec, hosts.specs):
        return f"no host has all of {', '.join(spec.requires)}"
    return ""


def _may_be_here(spec: ActorSpec, hosts: Hosts) -> bool:
    if not hosts.is_given:
        return True
    return hosts.own is not None and hosts.own.name in hosts_of(spec, hosts.specs)


# Its class


def _with_class_requirements(spec: ActorSpec, section: Section[ActorKeys], hosts: Hosts, report: Report) -> ActorSpec:
    """Add the capabilities that the class of an actor requires; report a class that cannot be used."""
    place = section.place_of("class")
    own = _try_out(spec, place, report)
    if not hosts.specs:
        # Capabilities only choose between hosts.
        return spec
    spec = replace(spec, requires=tuple(dict.fromkeys((*spec.requires, *own))))
    for capability in own:
        if problem := _unknown_capability(capability, hosts):
            report.fault(place, f"{spec.class_name} requires a capability: {problem}")
            return spec
    if problem := _unplaceable(spec, hosts):
        report.fault(place, f"{spec.class_name} requires {', '.join(own)}: {problem}")
    return spec


def _try_out(spec: ActorSpec, place: Place, report: Report) -> tuple[str, ...]:
    """Load a class in a separate process, because it is the user's code; return the capabilities that it requires."""
    # The actor does not load classes from the current directory, either.
    command = running_code.build_command("quaestor_actors.adapters.actor_class")
    request = {
        "class": spec.class_name,
        "folder": folder_of_release(spec.folder, spec.release),
        "settings": spec.settings,
    }
    try:
        trial = subprocess.run(
            command,
            input=json.dumps(request).encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=_TRIAL_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        report.lack(place, f"{spec.class_name} takes longer than {_TRIAL_S:g} s to import")
        return ()
    try:
        answer = json.loads(trial.stdout or b"")
    except ValueError:
        report.fault(place, f"the process exited with code {trial.returncode} while it imported {spec.class_name}")
        return ()
    if answer.get("mayPass"):
        report.lack(place, answer["problem"])
    elif "problem" in answer:
        report.fault(place, answer["problem"])
    return tuple(answer.get("requires", ()))


def _settings(entry: KeyEntry | None, report: Report) -> dict[str, Any]:
    if entry is None:
        return {}
    found = plain_data(entry.node, entry.value.path, report)
    return found if isinstance(found, dict) else {}
