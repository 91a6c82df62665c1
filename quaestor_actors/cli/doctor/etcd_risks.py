"""Checks whether a working etcd is exposed to a network, or its database is nearly full."""

from __future__ import annotations

import pickle
import subprocess
from collections.abc import Iterator, Sequence
from itertools import starmap

from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.exposure import OPEN_ETCD_REMEDY, OPEN_ETCD_WARNING
from quaestor_actors.core.etcd.space import DatabaseSpace, describe_space_warning
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.util import running_code

ETCD_INSPECTION_TIMEOUT_S = 60.0


def check_etcd_exposure_and_space(
    store: StoreSpec, rules: EtcdQuotaSettings | None, *, configured_addresses: Sequence[str] = ()
) -> Iterator[Finding]:
    """Query an etcd, and yield findings if it is exposed to a network or is running out of space.

    Args:
        store: the etcd.
        rules: the rules for its database space, or None to skip that check.
        configured_addresses: the addresses that are open by the configuration; they count if none is observed.
    """
    where = ", ".join(starmap(join_address, store.endpoints))
    command = running_code.build_module_command("quaestor_actors.adapters.etcd.observation")
    question = pickle.dumps((store, rules))
    try:
        done = subprocess.run(
            command, input=question, capture_output=True, check=True, timeout=ETCD_INSPECTION_TIMEOUT_S
        )
    except (OSError, subprocess.SubprocessError) as error:
        output = getattr(error, "stderr", None) or b""
        reason = output.decode(errors="replace").strip().rpartition("\n")[2] or error
        what = f"the space and the ports of etcd were not checked: {reason}"
        yield Finding(
            check="etcd",
            severity=Severity.WARNING,
            what=what,
            where=where,
            remedy="correct that, and check again",
        )
        yield from check_exposed_addresses(configured_addresses)
        return
    addresses, space = pickle.loads(done.stdout)  # noqa: S301 - from its own child
    yield from check_exposed_addresses(addresses or configured_addresses)
    if space is not None and rules is not None:
        yield from check_database_space(space, describe_space_warning(space, is_managed=rules.is_managed), where=where)


def check_exposed_addresses(addresses: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if there are addresses at which an etcd is exposed to a network."""
    if addresses:
        yield Finding(
            check="etcd",
            severity=Severity.WARNING,
            what=OPEN_ETCD_WARNING,
            where=", ".join(addresses),
            remedy=OPEN_ETCD_REMEDY,
        )


def check_database_space(
    space: DatabaseSpace | None, shortage: tuple[str, str] | None, *, where: str
) -> Iterator[Finding]:
    """Yield a finding if an etcd's database is full or nearly full."""
    if space is not None and shortage is not None:
        severity = Severity.ERROR if space.has_alarm else Severity.WARNING
        yield Finding(
            check="etcd",
            severity=severity,
            what=shortage[0],
            where=where,
            remedy=shortage[1],
        )
