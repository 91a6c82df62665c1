"""Sends configuration requests to a launcher of version 0.1.0, which does not know `ConfigurationRequest`."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest, ReloadReply, ReloadRequest
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.operations.actions.trial import wait_until_launcher_has_reloaded
from quaestor_actors.operations.queries.hosts import ask_root, fetch_local_status


def send_config_request_to_old_launcher(
    directory: Path, request: ConfigurationRequest, read_spec: Callable[[], ClusterSpec]
) -> ConfigurationReply:
    """Perform a configuration request with the messages of version 0.1.0, and return a current-style reply.

    Args:
        directory: the cluster's runtime directory.
        request: an operator's request.
        read_spec: returns the configuration of the files.
    """
    if request.canary or request.entry:
        refusal = "the launcher is of 0.1.0, which has neither canaries nor rollbacks; restart the cluster first"
        return ConfigurationReply(request_id="", refusal=refusal)
    if request.only_plans:
        spec = read_spec()
        planned = ask_root(directory, lambda request_id: PlanRequest(request_id=request_id, spec=spec), PlanReply)
        return ConfigurationReply(request_id="", plan=planned.plan)
    reloads = fetch_local_status(directory).tree.reloads
    ask_root(directory, lambda request_id: ReloadRequest(request_id=request_id), ReloadReply)
    wait_until_launcher_has_reloaded(directory, lambda tree: tree.reloads != reloads)
    return ConfigurationReply(request_id="")
