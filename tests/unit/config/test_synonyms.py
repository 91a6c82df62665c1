"""Keys and values of other tools are faults that name ours."""

from __future__ import annotations

import pytest

from quaestor_actors.config.keys import synonyms
from quaestor_actors.config.keys.messages import describe_unknown_key
from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.keys.cluster import ClusterKeys, MetricsKeys
from quaestor_actors.core.keys.notify import NotifyKeys
from quaestor_actors.core.keys.sections import KEY_SECTIONS

AGENT = AgentKeys.list_key_names()


@pytest.mark.parametrize(
    ("key", "ours"),
    [
        ("args", "commandLineArguments"),
        ("env", "environmentVariables"),
        ("numprocs", "processCount"),
        ("working_dir", "workingDirectory"),
        ("KillSignal", "stopSignal"),
        ("stop_grace_period", "maxShutdownTimeSeconds"),
        ("max_memory_restart", "recyclingMemoryMegabytes"),
        ("depends-on", "dependsOn"),
        ("healthcheck", "probe"),
    ],
)
def test__key_of_another_tool__fault_names_ours(key: str, ours: str) -> None:
    assert describe_unknown_key(key, AGENT) == f"unknown key (did you mean {ours}?)"


def test__key_without_counterpart__fault_gives_advice() -> None:
    assert describe_unknown_key("priority", AGENT) == "unknown key (dependsOn sets the order of starts)"
    assert describe_unknown_key("logging", AGENT).startswith("unknown key (each member has its own output file")
    assert describe_unknown_key("logging", ClusterKeys.list_key_names()) == "unknown key (did you mean logLevel?)"
    assert describe_unknown_key("command", AGENT) == (
        "unknown key (did you mean executablePath? Its arguments go into commandLineArguments)"
    )


def test__receiver__has_the_names_of_other_tools() -> None:
    assert describe_unknown_key("alerts", ClusterKeys.list_key_names()) == "unknown key (did you mean notify?)"
    assert describe_unknown_key("slack", NotifyKeys.list_key_names()) == "unknown key (did you mean webhook?)"


def test__unknown_key__fault_lists_only_a_few_keys() -> None:
    assert describe_unknown_key("qqq", AGENT) == "unknown key (`quaestor schema` lists all keys)"
    assert describe_unknown_key("qqq", MetricsKeys.list_key_names()) == "unknown key (known are port, host)"


def test__table__has_only_known_keys__and_hides_none() -> None:
    names = {
        "clusterConfig",
        "agents",
        "agentDefaults",
        "include",
        "loadBalancerConfig",
        *(name for kind in KEY_SECTIONS for name in kind.list_key_names()),
    }
    assert synonyms._SYNONYMS_BY_KEY.keys() <= names
    for kind in KEY_SECTIONS:
        for name in kind.list_key_names():
            assert synonyms.find_advice(name) is None
