"""Replaces this process by etcd, with the settings that every etcd of quaestor has."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Final, NoReturn

from quaestor_actors.adapters.etcd.sockets import remove_dead_sockets
from quaestor_actors.core.etcd.flags import convert_variable_to_flag, parse_flags
from quaestor_actors.core.etcd.known_bugs import Version, list_workaround_arguments
from quaestor_actors.core.etcd.upkeep import LOG_ENTRIES_PER_SNAPSHOT

DEFAULT_ETCD_VARIABLES: Final = {"ETCD_SNAPSHOT_COUNT": str(LOG_ENTRIES_PER_SNAPSHOT), "ETCD_LOGGER": "zap"}
"""The settings that quaestor gives every etcd, as environment variables.

They are not arguments, because etcd refuses to start with an unknown argument, while it only logs an unknown variable.
The logger is set because etcd 3.4 has another log format by default.
"""
CORRUPTION_CHECKS_BEFORE_3_6: Final = {
    "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true",
    "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME": "1h",
}
"""The variables that make etcd check for damaged data at its start, and each hour."""
CORRUPTION_CHECKS_SINCE_3_6: Final = {"ETCD_FEATURE_GATES": "InitialCorruptCheck=true", "ETCD_CORRUPT_CHECK_TIME": "1h"}
"""The environment variables that enable the corruption checks of etcd 3.6 and later.

These versions do not start if they also get the variables for earlier versions.
"""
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
    """Replace this process by etcd.

    Args:
        program: the path of etcd.
        version: its version.
        arguments: they take precedence over the settings here.
        environment: its variables take precedence, too.
        checks_corruption: whether etcd compares its data with that of others. If they differ at its start, it ends.
        is_attended: see `list_workaround_arguments`.
    """
    given = parse_flags(arguments).keys() | set(filter(None, map(convert_variable_to_flag, environment)))
    has_own_checks = any("corrupt-check" in flag for flag in given)
    settings = DEFAULT_ETCD_VARIABLES | (
        (CORRUPTION_CHECKS_SINCE_3_6 if version >= ETCD_3_6 else CORRUPTION_CHECKS_BEFORE_3_6)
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
    remove_dead_sockets(command)
    os.execve(program, command, {**environment, **variables, **NO_PROXY_VARIABLES})  # noqa: S606 - it needs no shell
