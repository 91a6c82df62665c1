"""Writes this host's certificates for the etcd of `clusterConfig.etcd`, before an actor needs them."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME
from quaestor_actors.core.etcd.agent import find_certificate_directory, find_etcd_agent, find_managed_etcd
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.util.paths import require_responsive_file_system


def write_etcd_certificates(spec: ClusterSpec, runtime_directory: Path) -> str:
    """Write the certificates for the cluster's own etcd, if it has one, and return any error message.

    The result is empty if there was no error.
    """
    agent = find_etcd_agent(spec)
    if agent is None or (directory := find_certificate_directory(agent)) is None:
        return ""
    # Imported only where it is needed, as each actor would carry it.
    from quaestor_actors.adapters.keeper.certificates import write_certificates  # noqa: PLC0415

    cookie_file = runtime_directory / COOKIE_COPY_FILE_NAME if spec.has_other_hosts else None
    try:
        require_responsive_file_system(Path(directory))
        write_certificates(Path(directory), host_name=agent.host_name, cookie_file=cookie_file)
    except (OSError, OperationError) as error:
        return f"cannot write the certificates for etcd, so this host cannot use it: {error}"
    return ""


def find_cookie_etcd_directory(spec: ClusterSpec) -> Path | None:
    """Return the data directory of this host's member of etcd, if it has one whose certificates need the cookie."""
    agent = find_managed_etcd(spec) if spec.has_other_hosts else None
    return Path(found) if agent is not None and (found := find_certificate_directory(agent)) else None


def is_etcd_outdated(directory: Path) -> bool:
    """Return whether the etcd with this data directory must restart to trust the CAs of the current cookies.

    Raises:
        OSError: the directory cannot be read.
    """
    from quaestor_actors.adapters.keeper.certificates import are_cas_loaded  # noqa: PLC0415 - as above

    require_responsive_file_system(directory)
    return not are_cas_loaded(directory)
