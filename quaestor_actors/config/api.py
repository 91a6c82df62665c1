"""Reads the HTTP API's address from the configuration, and checks its certificate and tokens file."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from quaestor_actors.config.checks.certificate import check_server_certificate
from quaestor_actors.config.checks.ports import PortClaim
from quaestor_actors.config.checks.private_file import SecretFileRequirement, read_private_file
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.config.server import read_server_section
from quaestor_actors.core.access.api_access import describe_unknown_token_agents
from quaestor_actors.core.keys.cluster import ApiKeys, ClusterKeys
from quaestor_actors.core.spec import ApiSpec
from quaestor_actors.util.paths import make_absolute
from quaestor_actors.util.secret_file import PRIVATE_FILE_RULES

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quaestor_actors.config.yaml.report import ConfigReport


def read_api_section(
    cluster: ConfigSection[ClusterKeys], *, names: Sequence[str], directory: Path, report: ConfigReport
) -> tuple[ApiSpec | None, tuple[PortClaim, ...]]:
    """Return the HTTP API's specification and the port that it needs, and report errors in `api`.

    Args:
        cluster: the keys of `clusterConfig`.
        names: the names of the agents and the users' actors, to which tokens may be limited.
        directory: the directory in which relative paths start.
        report: collects the errors and warnings.
    """
    section = read_server_section(cluster, "api", ApiKeys, report, port=5180, packages=("uvicorn",))
    if section is None or section.keys.port is None:
        return None, ()
    keys = section.keys
    certificate, key = check_server_certificate(section, directory=directory, report=report)
    spec = build_spec(
        ApiSpec,
        keys,
        port=section.keys.port,
        host_names=_list_host_names(keys),
        certificate=certificate,
        private_key_file=key,
        tokens_file=_check_tokens_file(section, names, directory, report),
    )
    return spec, (
        PortClaim(program_label="the API", host_name=keys.host, port=spec.port, place=section.locate_key("port")),
    )


def _list_host_names(keys: ApiKeys) -> tuple[str, ...]:
    """Return `hostNames`, and the host of `url`."""
    name = urlsplit(keys.url or "").hostname
    return keys.host_names if name is None or name in keys.host_names else (*keys.host_names, name)


def _check_tokens_file(
    section: ConfigSection[ApiKeys], names: Sequence[str], directory: Path, report: ConfigReport
) -> str | None:
    """Validate the API's tokens file and return its absolute path, or None if none is configured.

    An unusable file is reported.
    """
    if section.keys.tokens_file is None:
        return None
    path, place = make_absolute(directory / section.keys.tokens_file), section.locate_key("tokensFile")
    to_make = f'make one with: (umask 077; echo "deploy-bot operate $(openssl rand -hex 32)" > {shlex.quote(path)})'
    file = read_private_file(
        path,
        PRIVATE_FILE_RULES,
        SecretFileRequirement.MAY_NOT_ANSWER,
        creation_hint=to_make,
        place=place,
        report=report,
    )
    if file is not None:
        try:
            # An error would refuse every change that removes an agent, and the next launch.
            for message in describe_unknown_token_agents(file.content, names):
                report.warn(place, f"{path}: {message}")
        except ValueError as error:
            report.add_error(place, f"{path}: {error}")
    return path
