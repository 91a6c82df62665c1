"""Builds the command that starts a cluster's etcd through `adapters.keeper.etcd_starter`.

This applies to an etcd whose arguments quaestor derives.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, MutableMapping, Sequence
from typing import Final, NamedTuple

from quaestor_actors.util import running_code

_START_OPTIONS_VARIABLE: Final = "QUAESTOR_ETCD_START"


class EtcdUserAccount(NamedTuple):
    """The user that etcd runs as."""

    uid: int
    gid: int
    groups: Sequence[int]


class EtcdStartOptions(NamedTuple):
    """The options for starting etcd, besides its command-line arguments.

    All have defaults, because a launcher of an earlier quaestor version passes no options.
    """

    directory: str = ""
    """The cluster's runtime directory."""
    host_name: str = ""
    is_program_found: bool = False
    """Whether quaestor chooses the etcd program at the start, because the configuration names none."""
    account: EtcdUserAccount | None = None
    """The user that etcd runs as, or None for the cluster's user."""
    variables: Mapping[str, str] = {}
    """The environment variables that only etcd gets, not the Python process that starts it."""


def build_etcd_start_command(
    command: Sequence[str], environment: Mapping[str, str], options: EtcdStartOptions
) -> tuple[list[str], dict[str, str]]:
    """Wrap etcd's command and environment in those of the Python program that prepares its start."""
    if options.account is not None:
        # Python would import from that user's home, with the rights of root.
        options = options._replace(variables={"HOME": environment["HOME"]})
        environment = {name: value for name, value in environment.items() if name != "HOME"}
    starter = running_code.build_module_command("quaestor_actors.adapters.etcd_with_others")
    return [*starter, *command], {**environment, _START_OPTIONS_VARIABLE: json.dumps(options._asdict())}


def pop_start_options(environment: MutableMapping[str, str]) -> EtcdStartOptions:
    """Remove the variable with etcd's start options from an environment, and return the options."""
    found = EtcdStartOptions(**json.loads(environment.pop(_START_OPTIONS_VARIABLE, "{}")))
    return found if found.account is None else found._replace(account=EtcdUserAccount(*found.account))
