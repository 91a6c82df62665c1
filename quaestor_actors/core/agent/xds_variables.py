"""Tells the gRPC clients in a member where the xDS control plane is, unless the user has done that."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quaestor_actors.core.agent.launch import LaunchSpec
    from quaestor_actors.core.spec import AgentSpec
    from quaestor_actors.core.xds.bootstrap import ControlPlaneTarget


def add_xds_bootstrap(
    environment: Mapping[str, str], spec: AgentSpec | LaunchSpec, plane: ControlPlaneTarget | None, node: str
) -> Mapping[str, str]:
    """Return the variables that a member inherits, with the xDS bootstrap if neither they nor its own have one.

    `node` is the name under which `quaestor xds` lists its clients.
    """
    if plane is None:
        return environment
    # Few clusters serve xDS.
    from quaestor_actors.core.xds.bootstrap import (  # noqa: PLC0415
        BOOTSTRAP_FILE_VARIABLE,
        BOOTSTRAP_VARIABLE,
        build_bootstrap_variable,
    )

    if {BOOTSTRAP_FILE_VARIABLE, BOOTSTRAP_VARIABLE} & {*environment, *dict(spec.environment), *dict(spec.secrets)}:
        return environment
    return {**environment, **build_bootstrap_variable(plane, node)}
