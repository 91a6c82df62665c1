"""When the database of an etcd gives a warning, and which quota the configuration names."""

from __future__ import annotations

import pytest

from quaestor_actors.core.etcd.agent import DEFAULT_QUOTA_BYTES, derive_quota_settings
from quaestor_actors.core.etcd.space import DatabaseSpace, describe_space_warning
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec, ClusterSpec


@pytest.mark.parametrize(
    ("size", "used", "quota", "warned"),
    [
        (79, 79, 100, []),
        (80, 80, 100, [True, False]),
        # quaestor defragments the one, and nobody may do so for the other.
        (90, 60, 100, [False]),
        (99, 10, 100, []),
        (99, 99, 0, []),
    ],
)
def test__free_space_in_the_file__counts_only_where_it_may_stay(
    size: int, used: int, quota: int, warned: list[bool]
) -> None:
    space = DatabaseSpace(size_bytes=size, used_bytes=used, quota_bytes=quota, has_alarm=False)
    assert [is_kept for is_kept in (True, False) if describe_space_warning(space, is_managed=is_kept)] == warned


@pytest.mark.parametrize("is_kept", [True, False])
def test__an_alarm__always_warns_and_needs_etcdctl_only_for_an_etcd_of_others(*, is_kept: bool) -> None:
    space = DatabaseSpace(size_bytes=3 << 20, used_bytes=1 << 20, quota_bytes=2 << 30, has_alarm=True)
    what, remedy = describe_space_warning(space, is_managed=is_kept) or ("", "")
    assert what.endswith("refuses all changes: 1.0 MiB in use, in a file of 3.0 MiB, with a quota of 2,048.0 MiB")
    assert ("etcdctl" in remedy) is not is_kept


@pytest.mark.parametrize(
    ("arguments", "variable", "quota"),
    [
        ("", "", DEFAULT_QUOTA_BYTES),
        ("", "7", 7),
        ("--quota-backend-bytes 9", "", 9),
        ("--quota-backend-bytes=-1", "", 0),
    ],
)
def test__the_quota__is_that_of_the_agent(arguments: str, variable: str, quota: int) -> None:
    environment = (("ETCD_QUOTA_BACKEND_BYTES", variable),)
    agent = AgentSpec(agent_type=KEY_VALUE_STORE, arguments=arguments, environment=environment)
    assert derive_quota_settings(ClusterSpec(name="c", agents=(agent,))).quota_bytes == quota
