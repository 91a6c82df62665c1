"""The arguments of an etcd, and the environment variables that are meant for another one."""

from __future__ import annotations

from quaestor_actors.core.etcd.flags import (
    GENERATED_FLAGS,
    drop_foreign_etcd_variables,
    has_generated_arguments,
    overrides_initial_state,
)
from quaestor_actors.core.etcd.known_bugs import WORKAROUND, strip_workaround

OURS = tuple(f"--{flag}=x" for flag in GENERATED_FLAGS)
ENVIRONMENT = {"ETCD_NAME": "other", "ETCD_WAL_DIR": "/other", "ETCDCTL_API": "3", "PATH": "/bin"}


def test__derived_arguments__get_no_variable_of_another_etcd() -> None:
    assert has_generated_arguments((*OURS, "--log-level", "warn"))
    assert drop_foreign_etcd_variables(OURS, ENVIRONMENT) == {"ETCDCTL_API": "3", "PATH": "/bin"}


def test__own_arguments__get_the_variables_that_they_do_not_override() -> None:
    arguments = ("--name", "mine", "--data-dir=d")
    assert not has_generated_arguments(arguments)
    assert drop_foreign_etcd_variables(arguments, ENVIRONMENT).keys() == {"ETCD_WAL_DIR", "ETCDCTL_API", "PATH"}


def test__state_among_the_arguments_of_the_user__decides_the_start() -> None:
    assert not overrides_initial_state((*OURS, "--log-level", "warn"))
    assert overrides_initial_state((*OURS, "--initial-cluster-state", "existing"))


def test__careful_arguments__are_removed_only_where_the_configuration_has_put_them() -> None:
    assert strip_workaround((*OURS, *WORKAROUND, "--debug")) == (*OURS, "--debug")
    assert strip_workaround((*OURS, "--debug", *WORKAROUND)) == (
        *OURS,
        "--debug",
        *WORKAROUND,
    )
