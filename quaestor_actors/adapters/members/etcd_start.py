"""Builds the command that starts a cluster's etcd through `keeper.etcd_starter`, if quaestor derives its arguments.

It is apart from that program, so that a supervisor need not load the keeper.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, MutableMapping, Sequence
from typing import Final, NamedTuple

from quaestor_actors.util import running_code

_START_OPTIONS_VARIABLE: Final = "QUAESTOR_ETCD_START"


class EtcdUserAccount(NamedTuple):
    uid: int
    gid: int
    groups: Sequence[int]


class EtcdStartOptions(NamedTuple):
    """All have defaults, because a launcher of an earlier version passes no options."""

    directory: str = ""
    """The cluster's runtime directory."""
    host_name: str = ""
    is_program_found: bool = False
    """Whether quaestor chooses the etcd program at the start, because the configuration names none."""
    account: EtcdUserAccount | None = None
    """None for the cluster's user."""
    variables: Mapping[str, str] = {}
    """The environment variables that only etcd gets, not the Python process that starts it."""


def build_etcd_start_command(
    command: Sequence[str], environment: Mapping[str, str], options: EtcdStartOptions
) -> tuple[list[str], dict[str, str]]:
    if options.account is not None:
        # Python would import from that user's home, with the rights of root.
        options = options._replace(variables={"HOME": environment["HOME"]})
        environment = {name: value for name, value in environment.items() if name != "HOME"}
    starter = running_code.build_module_command("quaestor_actors.adapters.etcd_with_others")
    return [*starter, *command], {**environment, _START_OPTIONS_VARIABLE: json.dumps(options._asdict())}


def pop_start_options(environment: MutableMapping[str, str]) -> EtcdStartOptions:
    found = EtcdStartOptions(**json.loads(environment.pop(_START_OPTIONS_VARIABLE, "{}")))
    return found if found.account is None else found._replace(account=EtcdUserAccount(*found.account))
