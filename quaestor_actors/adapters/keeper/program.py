"""Replaces this process by etcd, with the settings that every etcd of quaestor has."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Final, NoReturn

from quaestor_actors.adapters.etcd.sockets import remove_dead_sockets
from quaestor_actors.core.etcd.faults import Version, careful_arguments
from quaestor_actors.core.etcd.flags import flag_of, flags_of
from quaestor_actors.core.etcd.upkeep import SNAPSHOT_ENTRIES

SETTINGS: Final = {"ETCD_SNAPSHOT_COUNT": str(SNAPSHOT_ENTRIES), "ETCD_LOGGER": "zap"}
"""These are variables, because an etcd does not start with an argument that it does not know, and only mentions an
unknown variable in its log. 3.4 has another form of the log by default."""
CHECKS: Final = {"ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true", "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME": "1h"}
"""etcd looks for damaged data at its start, and each hour."""
NEW_CHECKS: Final = {"ETCD_FEATURE_GATES": "InitialCorruptCheck=true", "ETCD_CORRUPT_CHECK_TIME": "1h"}
"""The same from 3.6 on, which does not start if it gets both."""
NEW_SINCE: Final = (3, 6)
DIRECT: Final = {"NO_PROXY": "*"}
"""etcd would connect to the other hosts through the proxy in HTTPS_PROXY, which is meant for the internet."""


def execute_etcd(
    program: str,
    version: Version,
    arguments: Sequence[str],
    environment: Mapping[str, str],
    *,
    checks: bool,
    is_attended: bool,
) -> NoReturn:
    """Replace this process by etcd.

    Args:
        program: the path of etcd.
        version: its version.
        arguments: they take precedence over the settings here.
        environment: it does, too.
        checks: whether etcd compares its data with that of others. If they differ at its start, it ends.
        is_attended: see `careful_arguments`.
    """
    given = flags_of(arguments).keys() | set(filter(None, map(flag_of, environment)))
    has_own_checks = any("corrupt-check" in flag for flag in given)
    settings = SETTINGS | ((NEW_CHECKS if version >= NEW_SINCE else CHECKS) if checks and not has_own_checks else {})
    # etcd refuses a variable beside the argument for the same flag.
    variables = {name: value for name, value in settings.items() if flag_of(name) not in given}
    careful = (
        word for word in careful_arguments(version, is_attended=is_attended) if given.isdisjoint(flags_of([word]))
    )
    command = [program, *arguments, *careful]
    remove_dead_sockets(command)
    os.execve(program, command, {**environment, **variables, **DIRECT})  # noqa: S606 - it needs no shell
