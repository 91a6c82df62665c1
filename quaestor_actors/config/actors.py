"""Reads the `actors` section of `clusterConfig`: the user's classes, their hosts and their restart rules."""

from __future__ import annotations

import json
import subprocess
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.agent_hosts import reject_host_keys, resolve_hosts
from quaestor_actors.config.checks.supervision import check_restart_period
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.keys.entries import read_json_value
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.messages import suggest_name
from quaestor_actors.config.yaml.values import excerpt
from quaestor_actors.core.keys.cluster import ActorKeys
from quaestor_actors.core.restart import Intensity, RestartType
from quaestor_actors.core.spec import ActorSpec
from quaestor_actors.core.tree.user_actor_hosts import list_missing_capabilities, select_actor_hosts
from quaestor_actors.util import running_code
from quaestor_actors.util.directory_names import choose_directory, find_release_directory
from quaestor_actors.util.json_types import JsonObject

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.config.hosts import ConfiguredHosts
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.keys.sections import ConfigSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
    from quaestor_actors.core.keys.cluster import ClusterKeys

_IMPORT_TIMEOUT_S: Final = 10.0


def read_actors(
    cluster: ConfigSection[ClusterKeys], hosts: ConfiguredHosts, agent_types: Iterable[str], context: LoadContext
) -> tuple[ActorSpec, ...]:
    """If an actor may run on this host, its class is imported as a test, and adds the capabilities that it requires."""
    taken = {agent_type.lower() for agent_type in agent_types}
    actors = []
    for name, place, section in cluster.read_named("actors", ActorKeys, context.report):
        if name.lower() in taken:
            message = f"an agent already has the name {excerpt(name)}; use another one"
            context.report.add_error(place, message)
        actors.append(_read_actor(name, section, hosts, context))
    return tuple(actors)


def _read_actor(
    name: str, section: ConfigSection[ActorKeys], hosts: ConfiguredHosts, context: LoadContext
) -> ActorSpec:
    keys, directory, report = section.keys, context.directory, context.report
    before = len(report.errors)
    section.require("class", "write package.module:Class", report)
    check_restart_period(section, report)
    if keys.restart is RestartType.TEMPORARY and "intensity" in section.entries:
        report.warn(section.locate_key("intensity"), "has no effect; an actor with restart temporary is not restarted")
    spec = build_spec(
        ActorSpec,
        keys,
        name=name,
        class_name=keys.class_name or "",
        folder=str(directory.absolute()),
        release=find_release_directory(directory, str(directory.absolute()), links=context.links),
        settings=_read_settings(section.get_valid_entry("settings"), report),
        hosts=_read_hosts(section, hosts, report),
        requires=tuple(dict.fromkeys(keys.requires)),
        intensity=None if keys.intensity is None else Intensity(limit=keys.intensity, period_s=keys.period_seconds),
    )
    _check_placement(spec, section, hosts, report)
    if len(report.errors) > before or section.invalid_keys or not _may_run_here(spec, hosts):
        return spec
    return _add_class_needs(spec, section, hosts, report)


# The hosts of an actor


def _read_hosts(section: ConfigSection[ActorKeys], hosts: ConfiguredHosts, report: ConfigReport) -> tuple[str, ...]:
    if not hosts.has_hosts_key:
        reject_host_keys(section, ("hosts", "requires"), report)
        return ()
    if (entry := section.get_valid_entry("hosts")) is None:
        return ()
    if not section.keys.hosts:
        report.add_error(section.locate_key("hosts"), "names no host; remove it to allow all hosts")
    return resolve_hosts(entry, section.keys.hosts, hosts, report)


def _check_placement(
    spec: ActorSpec, section: ConfigSection[ActorKeys], hosts: ConfiguredHosts, report: ConfigReport
) -> None:
    if not hosts.are_all_valid or not hosts.specs or section.invalid_keys & {"hosts", "requires"}:
        return
    entry = section.entries.get("requires")
    for at, capability in enumerate(section.keys.requires):
        if entry is not None and (problem := _explain_capability(capability, hosts)):
            report.add_error(entry.locate_item(at), problem)
            return
    place = section.locate_key("hosts") if spec.hosts else section.locate_key("requires")
    if problem := _explain_placement(spec, hosts):
        report.add_error(place, problem)


def _explain_capability(capability: str, hosts: ConfiguredHosts) -> str:
    known = sorted({each for host in hosts.specs for each in host.capabilities})
    if capability in known:
        return ""
    hint = suggest_name(capability, known) if known else "none has any"
    return f"no host has the capability {excerpt(capability)} ({hint})"


def _explain_placement(spec: ActorSpec, hosts: ConfiguredHosts) -> str:
    for host in hosts.specs:
        if host.name in spec.hosts and (missing := list_missing_capabilities(spec.requires, host.capabilities)):
            return f"{host.name} lacks the required capability {missing[0]}"
    if spec.requires and not select_actor_hosts(spec, hosts.specs):
        return f"no host has all of {', '.join(spec.requires)}"
    return ""


def _may_run_here(spec: ActorSpec, hosts: ConfiguredHosts) -> bool:
    if not hosts.has_hosts_key:
        return True
    return hosts.own_host is not None and hosts.own_host.name in select_actor_hosts(spec, hosts.specs)


# The class of an actor


def _add_class_needs(
    spec: ActorSpec, section: ConfigSection[ActorKeys], hosts: ConfiguredHosts, report: ConfigReport
) -> ActorSpec:
    place = section.locate_key("class")
    own = _try_class(spec, place, report)
    if not hosts.specs:
        # Capabilities only choose between hosts.
        return spec
    spec = replace(spec, requires=tuple(dict.fromkeys((*spec.requires, *own))))
    for capability in own:
        if problem := _explain_capability(capability, hosts):
            report.add_error(place, f"{spec.class_name} requires a capability: {problem}")
            return spec
    if problem := _explain_placement(spec, hosts):
        report.add_error(place, f"{spec.class_name} requires {', '.join(own)}: {problem}")
    return spec


def _try_class(spec: ActorSpec, place: PlaceInFile, report: ConfigReport) -> tuple[str, ...]:
    """Return the capabilities that a class requires. It is the user's code, so another process imports it."""
    # The actor does not load classes from the current directory, either.
    command = running_code.build_module_command("quaestor_actors.adapters.actor_class")
    request = {
        "class": spec.class_name,
        "folder": choose_directory(spec.folder, spec.release),
        "settings": spec.settings,
    }
    try:
        trial = subprocess.run(
            command,
            input=json.dumps(request).encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=_IMPORT_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        report.add_lack(place, f"{spec.class_name} takes longer than {_IMPORT_TIMEOUT_S:g} s to import")
        return ()
    try:
        answer = json.loads(trial.stdout or b"")
    except ValueError:
        report.add_error(place, f"the process exited with code {trial.returncode} while it imported {spec.class_name}")
        return ()
    if answer.get("mayPass"):
        report.add_lack(place, answer["problem"])
    elif "problem" in answer:
        report.add_error(place, answer["problem"])
    return tuple(answer.get("requires", ()))


def _read_settings(entry: KeyEntry | None, report: ConfigReport) -> JsonObject:
    if entry is None:
        return {}
    found = read_json_value(entry.value_node, entry.value_place.key_path, report)
    return found if isinstance(found, dict) else {}
