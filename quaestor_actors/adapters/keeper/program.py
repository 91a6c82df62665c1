"""Replaces this process by etcd, with the settings that every etcd of quaestor has."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NoReturn

from quaestor_actors.core.etcd.flags import convert_variable_to_flag, parse_flags
from quaestor_actors.core.etcd.known_bugs import Version, list_workaround_arguments
from quaestor_actors.core.etcd.upkeep import LOG_ENTRIES_PER_SNAPSHOT

DEFAULT_ETCD_VARIABLES: Final = {"ETCD_SNAPSHOT_COUNT": str(LOG_ENTRIES_PER_SNAPSHOT), "ETCD_LOGGER": "zap"}
"""These are variables, because etcd refuses to start with an unknown argument, while it only logs an unknown variable.

The logger is set because etcd 3.4 has another log format by default.
"""
CHECKS_BEFORE_3_6: Final = {
    "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true",
    "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME": "1h",
}
"""The variables that make etcd check for damaged data at its start, and each hour."""
CHECKS_SINCE_3_6: Final = {"ETCD_FEATURE_GATES": "InitialCorruptCheck=true", "ETCD_CORRUPT_CHECK_TIME": "1h"}
"""These versions do not start if they also get the variables for earlier ones."""
ETCD_3_6: Final = (3, 6)
NO_PROXY_VARIABLES: Final = {"NO_PROXY": "*"}
"""The variables that keep etcd from reaching other hosts through HTTPS_PROXY, meant for the internet."""


def execute_etcd(
    program: str,
    version: Version,
    arguments: Sequence[str],
    environment: Mapping[str, str],
    *,
    checks_corruption: bool,
    is_attended: bool,
) -> NoReturn:
    """The arguments and the environment take precedence over the settings here.

    With `checks_corruption`, etcd compares its data with that of others, and ends if they differ at its start.
    `list_workaround_arguments` explains `is_attended`.
    """
    given = parse_flags(arguments).keys() | set(filter(None, map(convert_variable_to_flag, environment)))
    has_own_checks = any("corrupt-check" in flag for flag in given)
    settings = DEFAULT_ETCD_VARIABLES | (
        (CHECKS_SINCE_3_6 if version >= ETCD_3_6 else CHECKS_BEFORE_3_6)
        if checks_corruption and not has_own_checks
        else {}
    )
    # etcd refuses a variable beside the argument for the same flag.
    variables = {name: value for name, value in settings.items() if convert_variable_to_flag(name) not in given}
    careful = (
        word
        for word in list_workaround_arguments(version, is_attended=is_attended)
        if given.isdisjoint(parse_flags([word]))
    )
    command = [program, *arguments, *careful]
    _remove_dead_sockets(command)
    os.execve(program, command, {**environment, **variables, **NO_PROXY_VARIABLES})  # noqa: S606 - it needs no shell


def _remove_dead_sockets(arguments: Iterable[str]) -> None:
    """Remove the Unix sockets that a killed etcd has left behind, because etcd 3.4 does not start while they exist."""
    lists = (value for flag, value in parse_flags(arguments).items() if flag.startswith("listen-"))
    for url in ",".join(lists).split(","):
        scheme, _, path = url.partition("://")
        if scheme in {"unix", "unixs"} and Path(path).is_socket():
            with socket.socket(socket.AF_UNIX) as probe:
                probe.setblocking(False)  # noqa: FBT003 - it has no name
                if probe.connect_ex(path) == errno.ECONNREFUSED:
                    Path(path).unlink(missing_ok=True)
