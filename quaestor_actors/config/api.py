"""Reads the address of the HTTP API, and checks its certificate and its file of tokens."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.config.checks.certificate import check_certificate
from quaestor_actors.config.checks.ports import Claim
from quaestor_actors.config.checks.private_file import Need, read_private_file
from quaestor_actors.config.keys.models import ApiKeys, ClusterKeys
from quaestor_actors.config.keys.sections import Section
from quaestor_actors.config.server import read_server
from quaestor_actors.core.access.api_access import find_unknown_agents
from quaestor_actors.core.spec import ApiSpec
from quaestor_actors.util.paths import absolute
from quaestor_actors.util.secret_file import PRIVATE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quaestor_actors.config.yaml.report import Report


def read_api(
    cluster: Section[ClusterKeys], *, names: Sequence[str], folder: Path, report: Report
) -> tuple[ApiSpec | None, tuple[Claim, ...]]:
    """Return the specification of the API and the claim on its port; report its faults.

    Args:
        cluster: the keys of `clusterConfig`.
        names: of the agents and the users' actors, to which tokens may be limited.
        folder: the folder in which relative paths start.
        report: takes the faults and warnings.
    """
    section = read_server(cluster, "api", ApiKeys, report, port=5180, package="uvicorn")
    if section is None or section.keys.port is None:
        return None, ()
    keys = section.keys
    certificate, key = check_certificate(section, folder=folder, report=report)
    spec = ApiSpec(
        port=section.keys.port,
        host=keys.host,
        host_names=keys.host_names,
        certificate=certificate,
        private_key_file=key,
        tokens_file=_tokens_file(section, names, folder, report),
    )
    return spec, (Claim(owner="the API", host_name=keys.host, port=spec.port, place=section.place_of("port")),)


def _tokens_file(section: Section[ApiKeys], names: Sequence[str], folder: Path, report: Report) -> str | None:
    """Return the absolute path of the file with the tokens; None: no file is named. Report an unusable one."""
    if section.keys.tokens_file is None:
        return None
    path, place = absolute(folder / section.keys.tokens_file), section.place_of("tokensFile")
    to_make = f'make one with: (umask 077; echo "deploy-bot operate $(openssl rand -hex 32)" > {shlex.quote(path)})'
    file = read_private_file(path, PRIVATE, Need.MAY_NOT_ANSWER, to_make=to_make, place=place, report=report)
    if file is not None:
        try:
            # An error would refuse every change that removes an agent, and the next launch.
            for message in find_unknown_agents(file.content, names):
                report.warn(place, f"{path}: {message}")
        except ValueError as error:
            report.fault(place, f"{path}: {error}")
    return path
