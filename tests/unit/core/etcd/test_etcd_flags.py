"""The arguments of an etcd, and the environment variables that are meant for another one."""

from __future__ import annotations

from quaestor_actors.core.etcd.faults import UNATTENDED
from quaestor_actors.core.etcd.flags import (
    DERIVED,
    chooses_own_start,
    is_derived,
    without_careful_arguments,
    without_variables_of_others,
)

OURS = tuple(f"--{flag}=x" for flag in DERIVED)
ENVIRONMENT = {"ETCD_NAME": "other", "ETCD_WAL_DIR": "/other", "ETCDCTL_API": "3", "PATH": "/bin"}


def test__derived_arguments__get_no_variable_of_another_etcd() -> None:
    assert is_derived((*OURS, "--log-level", "warn"))
    assert without_variables_of_others(OURS, ENVIRONMENT) == {"ETCDCTL_API": "3", "PATH": "/bin"}


def test__own_arguments__get_the_variables_that_they_do_not_override() -> None:
    arguments = ("--name", "mine", "--data-dir=d")
    assert not is_derived(arguments)
    assert without_variables_of_others(arguments, ENVIRONMENT).keys() == {"ETCD_WAL_DIR", "ETCDCTL_API", "PATH"}


def test__state_among_the_arguments_of_the_user__decides_the_start() -> None:
    assert not chooses_own_start((*OURS, "--log-level", "warn"))
    assert chooses_own_start((*OURS, "--initial-cluster-state", "existing"))


def test__careful_arguments__are_removed_only_where_the_configuration_has_put_them() -> None:
    assert without_careful_arguments((*OURS, *UNATTENDED, "--debug")) == (*OURS, "--debug")
    assert without_careful_arguments((*OURS, "--debug", *UNATTENDED)) == (*OURS, "--debug", *UNATTENDED)
