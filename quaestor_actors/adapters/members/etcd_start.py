"""The command that starts an etcd with derived arguments. It leads through `adapters.keeper.etcd_starter`."""

from __future__ import annotations

import json
from collections.abc import Mapping, MutableMapping, Sequence
from typing import Final, NamedTuple

from quaestor_actors.util import running_code

_VARIABLE: Final = "QUAESTOR_ETCD_START"


class EtcdAccount(NamedTuple):
    """The user that etcd runs as."""

    uid: int
    gid: int
    groups: Sequence[int]


class StartOptions(NamedTuple):
    """What the start needs besides etcd's arguments. A launcher of an earlier version passes none of it."""

    directory: str = ""
    """The cluster's runtime directory."""
    host_name: str = ""
    is_program_found: bool = False
    """The user has named no program, so the start chooses one."""
    account: EtcdAccount | None = None
    """None: the cluster's."""
    variables: Mapping[str, str] = {}
    """Those that only etcd gets."""


def build_start(
    command: Sequence[str], environment: Mapping[str, str], options: StartOptions
) -> tuple[list[str], dict[str, str]]:
    """Return the command and the environment that start an etcd, from those of etcd itself."""
    if options.account is not None:
        # Python would import from that user's home, with the rights of root.
        options = options._replace(variables={"HOME": environment["HOME"]})
        environment = {name: value for name, value in environment.items() if name != "HOME"}
    starter = running_code.build_command("quaestor_actors.adapters.etcd_with_others")
    return [*starter, *command], {**environment, _VARIABLE: json.dumps(options._asdict())}


def take_options(environment: MutableMapping[str, str]) -> StartOptions:
    """Return the options of this start, and remove them from its environment."""
    found = StartOptions(**json.loads(environment.pop(_VARIABLE, "{}")))
    return found if found.account is None else found._replace(account=EtcdAccount(*found.account))
