"""Adds a pool to an existing configuration file, for `quaestor init --pool`. The rest of the file stays as it is."""

from __future__ import annotations

import os
import stat
from dataclasses import replace
from pathlib import Path

import yaml

from quaestor_actors.config import load_cluster
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.config.yaml.editing import EditableYaml
from quaestor_actors.config.yaml.nodes import find_value
from quaestor_actors.core.gateway import GatewaySpec, read_gateway
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.operations.views.starter import POOL_BALANCER, InitialConfig, render_agent, render_pool_service
from quaestor_actors.util.atomic_file import write_temporary_replacement


def add_pool(starter: InitialConfig, directory: Path, shown: Path) -> InitialConfig:
    """Return `starter` with the address of its gateway. Write nothing unless `quaestor check` would accept the result.

    `shown` is the file, as messages name it.
    """
    try:
        loaded = load_cluster(directory, environ=os.environ, is_tolerant=True)
    except ConfigError as error:
        raise _refuse(shown, f"has an error: {error.faults[0]}") from error
    gateways = [each for agent in loaded.spec.agents for each in read_gateway(agent.arguments)]
    starter = _choose_address(starter, gateways)
    if obstacle := _find_obstacle(starter, loaded, gateways):
        raise _refuse(shown, obstacle)
    files = loaded.configuration.files
    path, content = next(iter(files.items()))
    try:
        content = _edit(EditableYaml(str(shown), content), starter, has_balancer=loaded.spec.balancer is not None)
        edited = replace(loaded.configuration, files={**files, path: content})
        load_cluster(directory, environ=os.environ, is_tolerant=True, previous=edited)
    except ConfigError as error:
        fault = error.faults[0]
        raise _refuse(shown, f"would get an error in {fault.path}: {fault.message}") from error
    except OperationError as error:
        raise _refuse(shown, "is written in a way that only you can change, such as with aliases") from error
    _replace(Path(path).resolve(), content)
    return starter


def _refuse(file: Path, reason: str) -> ConflictError:
    return ConflictError(f"{file} is there already, and {reason}; nothing was written")


def _choose_address(starter: InitialConfig, gateways: list[GatewaySpec]) -> InitialConfig:
    """Without `--port`, that is the port of the file's gateway, if it has only one."""
    ports = {each.port for each in gateways}
    port = starter.port or (ports.pop() if len(ports) == 1 else None)
    starter = replace(starter, port=port)
    hosts = (each.host for each in gateways if each.port == starter.gateway_port)
    return replace(starter, host=next(hosts, starter.host))


def _find_obstacle(starter: InitialConfig, loaded: LoadedClusterConfig, gateways: list[GatewaySpec]) -> str:
    if len(loaded.files) > 1:
        return f"{loaded.files[1].name} sets up its balancer; move loadBalancerConfig into the cluster's file first"
    for agent in loaded.spec.agents:
        if agent.agent_type.lower() == starter.agent.lower() or starter.services[0] in agent.service_names:
            return f"has {agent.agent_type}; give a further pool another --service (--force drops all agents)"
    for each in gateways if starter.pool == "http" and not starter.has_route else ():
        if each.port == starter.gateway_port and not each.has_route:
            return f"{each.name} takes all of port {each.port}; to add a pool, pass --model, --prefix or another --port"
    return ""


def _edit(document: EditableYaml, starter: InitialConfig, *, has_balancer: bool) -> bytes:
    is_list = not isinstance(find_value(document.root, "agents"), yaml.MappingNode)
    document.append_lines(("agents",), render_agent(starter, is_item=is_list))
    if not has_balancer:
        document.append_lines(("agents",), [POOL_BALANCER if is_list else "LoadBalancer: {}"])
    document.append_lines(("loadBalancerConfig", "services"), render_pool_service(starter))
    return document.content


def _replace(file: Path, content: bytes) -> None:
    try:
        old = file.stat()
        # A rename would also replace a file that is protected.
        file.open("r+b").close()
        mode, owner = stat.S_IMODE(old.st_mode), (old.st_uid, old.st_gid)
        write_temporary_replacement(file, content, mode=mode, owner=owner, is_synced=True).replace(file)
    except OSError as error:
        raise OperationError(f"cannot write {file}: {error.strerror}") from error
