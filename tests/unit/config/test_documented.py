"""The reference in docs/configuration.md has exactly the keys of the files, with their defaults."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from quaestor_actors.config.keys.models import (
    KEY_MODELS,
    ActorKeys,
    AgentKeys,
    ApiKeys,
    BalancingKeys,
    ClusterKeys,
    DnsKeys,
    EtcdKeys,
    FloatingKeys,
    HostKeys,
    LoadBalancerKeys,
    MailKeys,
    MetricsKeys,
    NotifyKeys,
    SectionKeys,
    WebhookKeys,
    XdsKeys,
)

REFERENCE = Path(__file__).parents[3] / "docs" / "configuration.md"

SECTIONS: dict[str, tuple[type[SectionKeys], ...]] = {
    "clusterConfig": (ClusterKeys, HostKeys, MetricsKeys),
    "etcd": (EtcdKeys,),
    "api": (ApiKeys,),
    "notify": (NotifyKeys, WebhookKeys, MailKeys),
    "actors": (ActorKeys,),
    "agents": (AgentKeys, FloatingKeys),
    "loadBalancerConfig": (LoadBalancerKeys, XdsKeys, DnsKeys, BalancingKeys),
}


def rows() -> Iterator[tuple[str, str, str]]:
    """Yield the section, the name and the default of each key in the reference."""
    section = ""
    for line in REFERENCE.read_text(encoding="utf-8").splitlines():
        section = line.strip("# `") if line.startswith("## ") else section
        if line.startswith("| `") and section in SECTIONS:
            _, keys, default, *_ = line.split("|")
            names = re.findall(r"`(\w+)`", keys)
            # Keys that share a row have a default each.
            defaults = default.strip().split(", ", len(names) - 1) if len(names) > 1 else [default.strip()]
            yield from ((section, name, each) for name, each in zip(names, defaults * len(names), strict=False))


def test__reference__lists_exactly_the_known_keys() -> None:
    listed = {(section, name) for section, name, _ in rows()}
    assert listed == {
        (section, name) for section, kinds in SECTIONS.items() for kind in kinds for name in kind.list_key_names()
    }
    assert {kind for kinds in SECTIONS.values() for kind in kinds} == set(KEY_MODELS)


def test__reference__has_the_defaults() -> None:
    for section, name, written in rows():
        default = next(filter(None, (default_of(kind, name) for kind in SECTIONS[section])), "")
        # Where there is no value, the reference describes what happens.
        assert written.strip("`").lower().startswith(default), f"{section}: {name} has the default {default}"


def default_of(kind: type[SectionKeys], name: str) -> str:
    """Return the default of a key as it is written in a file; empty: it has none, or no value."""
    info = next((info for info in kind.model_fields.values() if info.alias == name), None)
    default: Any = None if info is None else info.get_default(call_default_factory=True, validated_data={})
    if default in (None, "", (), {}):
        return ""
    return f"{default:g}" if isinstance(default, float) else str(default).lower()
